//! A simulated orchestrator that starts and stops pods, and checks the services as time passes.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix::{ClusterId, MemberKind, Status};
use atomix_sim::{Fault, World, mark, now};

use super::dns;
use super::pods::{self, COPY, SHOP, STAGING, Spec, Tuning};
use crate::SECOND;
use crate::instances::{acknowledged_writes, describe};

/// Time between two probes. It is short, so that a rollout uses each moment of false readiness.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// Nothing takes this long unless it needs an operator.
pub(super) const LIMIT: Duration = Duration::from_secs(40);

/// What becomes of the address of a pod that is gone.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Addresses {
    Silent,
    ReusedByShop,
    /// Staging gets the first one, and the shop the others.
    ReusedByBoth,
}

pub(super) struct Platform<'a> {
    pub(super) world: &'a mut World,
    pub(super) disks_last: bool,
    pub(super) dns_lag: Duration,
    pub(super) tuning: Tuning,
    /// A status with each configuration that a pod of the shop has shown, by its index.
    pub(super) configurations: BTreeMap<u64, Status>,
    addresses: Addresses,
    /// Machines whose pods have got SIGTERM, and still run.
    pub(super) stopping: Vec<String>,
    /// Machines whose pods won't return once they have ended.
    retiring: Vec<String>,
    free: Vec<String>,
    clusters: BTreeMap<&'static str, ClusterId>,
    history: Vec<String>,
}

impl<'a> Platform<'a> {
    /// Returns a platform without pods, whose DNS is current and which reuses no address.
    pub(super) fn tidy(world: &'a mut World) -> Self {
        world.instances(1, pods::run);
        world.coarse_timers();
        Platform {
            world,
            disks_last: false,
            dns_lag: Duration::ZERO,
            tuning: Tuning::USUAL,
            configurations: BTreeMap::new(),
            addresses: Addresses::Silent,
            stopping: Vec::new(),
            retiring: Vec::new(),
            free: Vec::new(),
            clusters: BTreeMap::new(),
            history: Vec::new(),
        }
    }

    /// Draws a platform, and starts staging on it. No time passes.
    pub(super) fn draw(world: &'a mut World) -> Self {
        let disks_last = world.random(0..3) == 0;
        let dns_lag = SECOND * [0, 0, 1, 3][world.random(0..4) as usize] / 2;
        let addresses = [Addresses::Silent, Addresses::ReusedByShop, Addresses::ReusedByBoth]
            [world.random(0..3) as usize];
        let mut platform = Platform { disks_last, dns_lag, addresses, ..Platform::tidy(world) };
        platform.note(format!("disks last: {disks_last}, DNS lag: {dns_lag:?}, addresses: {addresses:?}"));
        pods::assign("instance-1", Spec { dns_lag: Duration::ZERO, ..platform.spec(STAGING) });
        platform
    }

    pub(super) fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.world.random(0..choices.len() as u64) as usize]
    }

    /// Draws a time below one of these bounds, which are in milliseconds.
    pub(super) fn time_below(&mut self, bounds: &[u64]) -> Duration {
        let bound = self.choose(bounds);
        Duration::from_millis(self.world.random(0..bound))
    }

    /// Returns the machines of the shop in a drawn order.
    pub(super) fn shuffled(&mut self) -> Vec<String> {
        let mut machines = pods::machines(SHOP);
        machines.sort_by_cached_key(|_| self.world.random(0..u64::MAX));
        machines
    }

    /// Returns the settings that the guide recommends.
    pub(super) fn spec(&self, service: &'static str) -> Spec {
        Spec {
            service,
            view: service,
            dns_lag: self.dns_lag,
            has_ephemeral_disk: !self.disks_last,
            expects_cluster: self.clusters.contains_key(service),
            zone: "",
            tuning: self.tuning,
        }
    }

    /// Starts a pod with an empty disk, at a used address if one is free. Returns its machine.
    pub(super) fn start(&mut self, service: &'static str) -> String {
        self.start_with(self.spec(service))
    }

    pub(super) fn start_with(&mut self, spec: Spec) -> String {
        let service = spec.service;
        let machine = match self.free.pop() {
            Some(machine) => {
                mark(&format!("{service} reuses an address"));
                self.world.inject(&machine, Fault::LoseDisk, Duration::ZERO);
                machine
            }
            None => self.world.add_instance(),
        };
        self.note(format!("{service} starts empty at {machine}"));
        pods::assign(&machine, spec);
        machine
    }

    /// Starts a pod of the shop again, with its address and its disk.
    pub(super) fn restart(&mut self, machine: &str) {
        self.restart_with(machine, self.spec(SHOP));
    }

    pub(super) fn restart_with(&mut self, machine: &str, spec: Spec) {
        // The process without a pod, which follows each pod, must end first.
        self.pass(PROBE_INTERVAL);
        self.note(format!("{machine} starts with its disk"));
        self.world.inject(machine, Fault::Restart, Duration::ZERO);
        pods::assign(machine, spec);
    }

    /// Gives up the address and the disk of a pod as soon as it has ended.
    pub(super) fn retire(&mut self, machine: &str) {
        self.retiring.retain(|other| other != machine);
        self.retiring.push(machine.into());
    }

    pub(super) fn terminate(&mut self, machine: &str) {
        self.note_signal("SIGTERM", machine);
        self.stopping.push(machine.into());
        self.world.inject(machine, Fault::Restart, Duration::ZERO);
    }

    pub(super) fn kill(&mut self, machine: &str) {
        self.note_signal("SIGKILL", machine);
        pods::remove(machine);
        self.world.inject(machine, Fault::Crash, Duration::ZERO);
        self.pass(PROBE_INTERVAL);
    }

    /// Kills the pods that have not stopped after this time.
    pub(super) fn kill_after(&mut self, grace: Duration) {
        self.pass(grace);
        while let Some(machine) = self.stopping.pop() {
            mark("SIGKILL during a graceful stop");
            self.kill(&machine);
        }
    }

    pub(super) fn pass(&mut self, time: Duration) {
        let end = now() + time;
        while now() < end {
            self.world.run_for(PROBE_INTERVAL.min(end - now()));
            self.check_clusters();
            self.stopping.retain(|machine| pods::runs(machine));
            for machine in Vec::from_iter(self.retiring.extract_if(.., |machine| !pods::runs(machine))) {
                self.release(machine);
            }
        }
    }

    fn release(&mut self, machine: String) {
        self.note(format!("{machine} is gone"));
        if self.addresses == Addresses::Silent {
            self.world.kill_instance(&machine);
        } else {
            self.free.push(machine);
        }
        if self.addresses == Addresses::ReusedByBoth && pods::machines(STAGING).len() == 1 {
            self.start(STAGING);
        }
    }

    pub(super) fn wait_for(&mut self, goal: &str, limit: Duration, is_reached: impl Fn(&Self) -> bool) {
        let end = now() + limit;
        while !is_reached(self) {
            if now() >= end {
                let has_leader = pods::statuses(SHOP).values().any(|status| status.role == "leader");
                let finding = if has_leader { "a leader" } else { "no majority" };
                self.fail(&format!(
                    "the platform has waited {limit:?} for {goal}, and the shop has {finding}"
                ));
            }
            self.pass(PROBE_INTERVAL);
        }
    }

    /// Waits for the pods that have got SIGTERM. None may need its whole hand-over timeout.
    pub(super) fn wait_for_stops(&mut self) {
        let limit = SECOND * if self.disks_last { 8 } else { 16 };
        let goal = format!("the graceful stop of {:?}", self.stopping);
        self.wait_for(&goal, limit, |platform| platform.stopping.is_empty());
    }

    pub(super) fn wait_until_ready(&mut self, machine: &str) {
        self.wait_for(&format!("{machine} to be ready"), LIMIT, |_| pods::statuses(SHOP)[machine].is_ready());
        self.note(format!("{machine} is ready"));
    }

    pub(super) fn wait_for_a_write(&mut self) {
        // Each pod may still get the answer to one earlier write.
        let earlier = acknowledged_writes() + pods::machines(SHOP).len();
        self.wait_for("a write of the running instances", LIMIT, |_| acknowledged_writes() > earlier);
    }

    /// Waits until all pods are ready, and three pods of the shop are its voters.
    pub(super) fn settle(&mut self) {
        self.wait_for("all pods to be ready, with three voters that run", LIMIT, |_| {
            let shop = pods::statuses(SHOP);
            let has_its_voters = |status: &Status| {
                let voters = status.members.iter().filter(|member| member.kind == MemberKind::Voter);
                let running = voters.map(|voter| shop.values().any(|pod| pod.server == Some(voter.id)));
                let is_final = !status.joint && status.committed_configuration == status.configuration_index;
                status.role == "leader" && is_final && running.eq([true; 3])
            };
            let staging = pods::statuses(STAGING);
            shop.values().chain(staging.values()).all(Status::is_ready) && shop.values().any(has_its_voters)
        });
    }

    /// Checks that each service has one cluster, and shares it with no other.
    fn check_clusters(&mut self) {
        for (service, other) in [(SHOP, STAGING), (STAGING, SHOP)] {
            for (machine, status) in pods::statuses(service) {
                let Some(cluster) = status.cluster else { continue };
                if self.clusters.get(other) == Some(&cluster) {
                    self.fail(&format!("{machine} of {service} is in the cluster of {other}"));
                }
                if *self.clusters.entry(service).or_insert(cluster) != cluster {
                    self.fail(&format!("{machine} is in a second cluster of {service}"));
                }
                if status.members.iter().any(|member| member.peer_address.as_str().starts_with(COPY)) {
                    self.fail(&format!("{machine} of {service} takes a copy for a member"));
                }
                if service == SHOP {
                    self.configurations.insert(status.configuration_index.0, status);
                }
            }
        }
    }

    /// Adds a line to the timeline, and to the report of a failure.
    pub(super) fn note(&mut self, text: String) {
        tracing::info!("{text}");
        self.history.push(format!("{:>7.3} {text}\n", now().as_secs_f64()));
    }

    fn note_signal(&mut self, signal: &str, machine: &str) {
        let mut statuses = pods::statuses(SHOP);
        statuses.retain(|name, _| name == machine);
        let victim = if statuses.is_empty() { machine.to_owned() } else { describe(&statuses) };
        self.note(format!("{signal} to {}", victim.trim_end()));
    }

    pub(super) fn fail(&self, problem: &str) -> ! {
        let services = [SHOP, STAGING].map(|name| {
            format!("{name}, whose name lists {:?}:\n{}", dns::look_up(name), describe(&pods::statuses(name)))
        });
        panic!("{problem}\n{}what the platform did:\n{}", services.concat(), self.history.concat())
    }
}
