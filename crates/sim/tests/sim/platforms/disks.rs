//! Tests a service with any mix of persistent and ephemeral disks. Servers with persistent disks must keep
//! their majority, and the last remaining voter must find its successors.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::MemberKind::{Learner, Voter};
use atomix::{MemberKind, Status};
use atomix_sim::{Fault, Simulation, World, mark, now};

use super::platform::{LIMIT, Platform};
use super::pods::{self, SHOP, STAGING, Spec, Tuning};
use super::{LOOKUP, check_writes, dns};
use crate::SECOND;

/// Returns a tidy platform with drawn sizes and speeds, for a service with this number of pods.
fn draw_platform(world: &mut World, pods: usize) -> Platform<'_> {
    let mut platform = Platform::tidy(world);
    let most_voters = if pods.is_multiple_of(2) { pods - 1 } else { pods };
    platform.tuning = Tuning {
        voters: platform.choose(&[1, 3, 3, 3, 5, 5]).min(most_voters),
        standbys: platform.choose(&[0, 1, 2, 2]),
        replace_after: platform.choose(&[2, 2, 3]) * SECOND,
        heartbeat: Duration::from_millis(platform.choose(&[50, 100, 150])),
        write_pause: SECOND,
    };
    platform.note(format!("{:?}", platform.tuning));
    platform
}

/// The pods with lasting disks, by machine.
#[derive(Default)]
struct Volumes(BTreeMap<String, Spec>);

impl Volumes {
    /// Returns the number of members in a role that have a lasting disk, and the number of all in that role.
    fn share(&self, status: &Status, kind: MemberKind) -> (usize, usize) {
        let all = status.members.iter().filter(|member| member.kind == kind);
        let lasts = |address: &str| self.0.keys().any(|machine| dns::address(machine) == address);
        (all.clone().filter(|member| lasts(member.peer_address.as_str())).count(), all.count())
    }
}

struct Service<'a> {
    platform: Platform<'a>,
    volumes: Volumes,
    zones: &'static [&'static str],
    /// Number of pods with ephemeral disks that should run.
    ephemeral: usize,
}

impl<'a> Service<'a> {
    /// Starts the pods in a drawn order, so that any of them may be the first voters.
    fn draw(world: &'a mut World) -> Self {
        let lasting = [1, 2, 2, 3, 3, 3, 5][world.random(0..7) as usize];
        let ephemeral = world.random(0..6) as usize;
        let zones = &["a", "b", "c"][..world.random(1..4) as usize];
        let mut disks = [vec![false; lasting], vec![true; ephemeral]].concat();
        disks.sort_by_cached_key(|_| world.random(0..u64::MAX));
        let platform = draw_platform(world, disks.len());
        let mut service = Service { platform, volumes: Volumes::default(), zones, ephemeral };
        for is_ephemeral in disks {
            service.start(is_ephemeral);
        }
        service
    }

    fn start(&mut self, has_ephemeral_disk: bool) {
        let zone = self.platform.choose(self.zones);
        let spec = Spec { has_ephemeral_disk, zone, ..self.platform.spec(SHOP) };
        let machine = self.platform.start_with(spec);
        self.platform.note(format!("{machine} is in zone {zone}, ephemeral: {has_ephemeral_disk}"));
        if !has_ephemeral_disk {
            self.volumes.0.insert(machine, spec);
        }
    }

    /// Returns the running pods in a drawn order: those with lasting disks, and the others.
    fn running(&mut self) -> (Vec<String>, Vec<String>) {
        self.platform.shuffled().into_iter().partition(|machine| self.volumes.0.contains_key(machine))
    }

    fn restart_lasting(&mut self) {
        for (machine, spec) in self.volumes.0.iter().filter(|(machine, _)| !pods::runs(machine)) {
            self.platform.restart_with(machine, *spec);
        }
    }

    fn replace_ephemeral(&mut self) {
        for _ in self.running().1.len()..self.ephemeral {
            self.start(true);
        }
    }

    /// Waits until lasting disks have all the votes and copies that they can have.
    fn settle(&mut self) {
        let Tuning { voters, standbys, .. } = self.platform.tuning;
        let votes = self.volumes.0.len().min(voters);
        let copies = (self.volumes.0.len() - votes).min(standbys);
        self.platform.wait_for("lasting disks to get their votes and copies", LIMIT, |_| {
            let shop = pods::statuses(SHOP);
            let runs = |id| shop.values().any(|pod| pod.server == Some(id));
            let is_settled = |status: &Status| {
                status.is_ready()
                    && !status.joint
                    && status.members.iter().all(|member| member.kind != Voter || runs(member.id))
                    && self.volumes.share(status, Voter) == (votes, voters)
                    && self.volumes.share(status, Learner).0 == copies
            };
            shop.values().all(is_settled)
        });
        self.platform.configurations.clear();
    }

    /// Waits until no role has changed for longer than the leader's patience.
    fn rest(&mut self) {
        let end = now() + LIMIT;
        while self.platform.configurations.len() != 1 {
            if now() >= end {
                self.platform.fail("the roles flap");
            }
            self.platform.configurations.clear();
            self.platform.pass(self.platform.tuning.replace_after * 5 / 4);
        }
    }

    fn has_lasting_majority(&self) -> bool {
        self.volumes.0.len() * 2 > self.platform.tuning.voters
    }

    /// Checks each configuration since the service has last settled.
    fn check_majority(&self) {
        for (index, status) in &self.platform.configurations {
            let (lasting, all) = self.volumes.share(status, Voter);
            if lasting * 2 <= all && self.has_lasting_majority() {
                let problem = "graceful stops have taken the majority from lasting disks";
                self.platform.fail(&format!("{problem}: {lasting} of {all} votes in configuration {index}"));
            }
        }
    }

    /// Kills all pods with ephemeral disks. The others must serve without them.
    fn lose_host(&mut self) {
        mark("all ephemeral disks are lost");
        self.check_majority();
        while let Some(machine) = self.running().1.pop() {
            self.platform.retire(&machine);
            self.platform.kill(&machine);
        }
        self.restart_lasting();
        self.platform.wait_for_a_write();
    }

    fn rolling_restart(&mut self) {
        mark("a rolling restart");
        for machine in self.running().0 {
            self.platform.terminate(&machine);
            self.platform.wait_for_stops();
            let pause = self.platform.time_below(&[20, 1500]);
            self.platform.pass(pause);
            self.restart_lasting();
            self.platform.wait_until_ready(&machine);
        }
        self.check_majority();
    }

    /// Stops any of the pods at about the same time, perhaps for longer than `replace_after`.
    fn drain(&mut self) {
        let mut victims = self.platform.shuffled();
        victims.truncate(1 + self.platform.world.random(0..victims.len() as u64) as usize);
        for machine in &victims {
            self.platform.terminate(machine);
            if !self.volumes.0.contains_key(machine) {
                self.platform.retire(machine);
            }
            let gap = self.platform.time_below(&[1, 10, 200, 1500]);
            self.platform.pass(gap);
        }
        // Without a leader, an ephemeral voter uses all its time.
        victims.retain(|machine| self.volumes.0.contains_key(machine));
        self.platform
            .wait_for("lasting pods to stop", 16 * SECOND, |_| !victims.iter().any(|it| pods::runs(it)));
        if victims.len() > 1 {
            mark("several lasting pods are down");
        }
        for _ in 0..2 {
            let pause = self.platform.time_below(&[20, 4000]);
            self.platform.pass(pause);
            self.replace_ephemeral();
        }
        if self.platform.choose(&[true, false]) {
            self.lose_host();
        }
        self.restart_lasting();
        self.platform.wait_for("all stops to end", LIMIT, |platform| platform.stopping.is_empty());
        self.check_majority();
    }

    /// Lets a lasting pod fail for long enough to lose its role.
    fn fail_lasting(&mut self) {
        mark("a lasting pod fails");
        let victim = self.running().0.remove(0);
        let time = self.platform.tuning.replace_after * 2;
        let fault = self.platform.choose(&[Fault::Crash, Fault::FullDisk, Fault::SlowDisk, Fault::Isolate]);
        self.platform.note(format!("{fault:?} at {victim} for {time:?}"));
        if fault == Fault::Crash {
            self.platform.kill(&victim);
        } else {
            self.platform.world.inject(&victim, fault, time);
        }
        self.platform.pass(time);
        self.restart_lasting();
    }

    /// Stops the lasting pods for good, as after they have given the cluster its name.
    fn retire_lasting(&mut self) {
        mark("a lasting minority stops for good");
        for machine in std::mem::take(&mut self.volumes.0).keys() {
            self.platform.terminate(machine);
            self.platform.retire(machine);
            self.start(true);
        }
        self.platform.wait_for_stops();
        self.settle();
    }
}

// Rule: U9
#[test]
fn lasting_disks_keep_the_majority_and_get_their_roles_back() {
    let situations = test_sizes::rare([
        "a rolling restart",
        "several lasting pods are down",
        "a lasting pod fails",
        "all ephemeral disks are lost",
        "a lasting minority stops for good",
    ]);
    // Seed 56 is short, and stops pods beside a bare majority.
    Simulation::seeds(test_sizes::pick(56..57, 0..60)).must_reach(situations).check(|world| {
        let mut service = Service::draw(world);
        service.settle();
        service.platform.wait_for_a_write();
        match service.platform.world.random(0..6) {
            0..4 if service.has_lasting_majority() => service.drain(),
            0 | 4 => service.fail_lasting(),
            _ => service.rolling_restart(),
        }
        service.replace_ephemeral();
        service.settle();
        service.rest();
        if service.has_lasting_majority() {
            service.lose_host();
        } else {
            service.retire_lasting();
        }
        check_writes(&mut service.platform);
    });
}

// Rule: U3
#[test]
fn the_last_voter_finds_successors_whose_seeds_no_longer_name_it() {
    Simulation::seeds(0..test_sizes::pick(1, 20)).check(|world| {
        let count = world.random(1..6) as usize;
        let platform = &mut draw_platform(world, count);
        let old = Vec::from_iter((0..count).map(|_| platform.start(SHOP)));
        old.iter().for_each(|machine| platform.wait_until_ready(machine));
        platform.wait_for_a_write();
        // The shop's name also lists an empty server of another name, which must stay out.
        let stranger = platform.start_with(Spec { expects_cluster: true, ..platform.spec(STAGING) });
        dns::list(SHOP, &stranger, Duration::ZERO);
        for machine in platform.shuffled() {
            dns::unlist(SHOP, &machine, Duration::ZERO);
            platform.terminate(&machine);
            platform.retire(&machine);
            let gap = platform.time_below(&[1, 200]);
            platform.pass(gap);
        }
        let delay = platform.time_below(&[20, 2000, 10_000]);
        platform.pass(delay);
        let expects_cluster = platform.tuning.voters == 1 || platform.choose(&[true, false]);
        let spec = Spec { expects_cluster, ..platform.spec(SHOP) };
        platform.start_with(spec);
        // No server can know of the others if enough new ones start between two lookups of the last voter.
        platform.pass(if expects_cluster { Duration::ZERO } else { LOOKUP });
        for _ in 1..count {
            platform.start_with(spec);
        }
        platform
            .wait_for("a successor of the last voter", 8 * SECOND, |platform| platform.stopping.is_empty());
        pods::machines(SHOP).iter().for_each(|machine| platform.wait_until_ready(machine));
        check_writes(platform);
    });
}
