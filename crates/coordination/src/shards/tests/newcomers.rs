//! Tests of crash loops and ordinary deployments with many different timings. The processes join but never
//! claim shards, so the tests count assignments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_resource::{Bytes, Feature, Handle, Registry, Sequence, SessionId, Sharing};
use atomix_testkit::loopback::{Loopback, ready};
use test_histories::{PATH, Step};

use crate::register;
use crate::shards::layout::rank_of;
use crate::shards::op::{Join, JoinWith, Leave, Terms};
use crate::shards::*;

const DEPLOYMENT_PAUSE_MS: u64 = 120_000;

/// All times are milliseconds.
struct Service {
    loopback: Loopback,
    shards: DistributedShards,
    now: u64,
    grace_ms: u64,
    /// Each process's handle, and the number of its `Join`.
    handles: BTreeMap<SessionId, (Handle<Shards>, Sequence)>,
    /// The sessions of dead processes, each after its end and its timeout.
    dead: BTreeSet<(u64, u64, SessionId)>,
    /// The members before and after each change.
    seen: Vec<Vec<MemberStatus>>,
}

/// Returns 1 to 1,024 times 100 ms.
fn time(dice: &Step) -> u64 {
    (100 + dice.below(101)) << dice.below(10)
}

impl Service {
    fn new(registry: Registry, dice: &Step) -> Self {
        let loopback = Loopback::new(registry);
        let count = 1 + dice.below(40) as u32;
        let shards = ready(DistributedShards::open(&loopback.session(), PATH, count)).unwrap();
        let grace_ms = time(dice) * dice.pick(&[0, 1, 1, 4]);
        let (handles, dead, seen) = Default::default();
        Service { loopback, shards, now: 0, grace_ms, handles, dead, seen }
    }

    fn join(&mut self, name: &str, release: u64, timeout: u64) -> SessionId {
        let session = self.loopback.session_with_timeout(Duration::from_millis(timeout));
        let handle = ready(Handle::<Shards>::open(&session, PATH, &None, Sharing::Shared)).unwrap();
        let join = Join { name: name.into(), data: Bytes::new(), grace_ms: self.grace_ms };
        let terms =
            Terms { stop_timeout_ms: None, release: Some(release.to_string()), rank: rank_of(PATH, name) };
        let mut process = Sequence::ZERO;
        let joined = handle.command_numbered(&JoinWith { join, terms }, |number| process = number);
        ready(joined).unwrap().1.unwrap();
        self.handles.insert(session.id(), (handle, process));
        self.advance_to(self.now);
        session.id()
    }

    fn kill(&mut self, session: SessionId, timeout: u64) {
        self.dead.insert((self.now + timeout, timeout, session));
    }

    fn leave(&mut self, session: SessionId, departure: Departure) {
        let (handle, process) = self.handles.remove(&session).unwrap();
        ready(handle.command(&Leave { process, departure })).unwrap();
    }

    fn change_leader(&mut self) {
        self.loopback.snapshot_and_restore(register(Registry::new()));
        self.loopback.change_leader();
        for (_, timeout, session) in std::mem::take(&mut self.dead) {
            self.kill(session, timeout);
        }
    }

    fn advance_to(&mut self, time: u64) {
        self.loopback.advance(Duration::from_millis(time - self.now));
        self.now = time;
        self.seen.push(ready(self.shards.inspect()).unwrap().members);
    }

    fn pass(&mut self, time: u64) {
        let end = self.now + time;
        while let Some(&(expiry, _, session)) = self.dead.first().filter(|(expiry, ..)| *expiry <= end) {
            self.dead.pop_first();
            self.advance_to(expiry);
            self.loopback.close(session);
            self.advance_to(expiry);
        }
        self.advance_to(end);
    }
}

/// Returns the shards of the members whose names have this prefix.
fn assigned(members: &[MemberStatus], prefix: &str) -> u32 {
    members.iter().filter(|member| member.name.starts_with(prefix)).map(|member| member.assigned).sum()
}

/// An instance that keeps failing.
#[derive(Debug)]
struct CrashLoop {
    life: u64,
    pause: u64,
    timeout: u64,
    starts_per_name: u64,
    /// Successive starts cycle through this many releases, numbered from 1. If this is zero, they use release
    /// 0, like the healthy members.
    releases: u64,
    starts: u64,
}

impl CrashLoop {
    fn run_once(&mut self, service: &mut Service, dice: &Step) {
        let name = format!("failing-{}", self.starts / self.starts_per_name);
        let release = self.starts.checked_rem(self.releases).map_or(0, |release| release + 1);
        self.starts += 1;
        let session = service.join(&name, release, self.timeout);
        service.pass(self.life / dice.pick(&[1, 1, 2, 20]));
        service.kill(session, self.timeout);
        service.pass(self.pause / dice.pick(&[1, 1, 2, 20]));
    }

    fn run_for(&mut self, service: &mut Service, dice: &Step, time: u64) {
        let end = service.now + time;
        while service.now < end {
            self.run_once(service, dice);
        }
    }
}

fn check_crash_loop(seed: u64) {
    let dice = &Step::new("CrashLoop", seed);
    let service = &mut Service::new(register(Registry::new()), dice);
    let timeout = 2 * time(dice);
    let newcomer_timeout = 2 * time(dice);
    let wait = 2 * timeout.max(newcomer_timeout);
    let releases = dice.pick(&[0, 0, 1, u64::MAX]);
    let hold = if releases == 0 { 0 } else { DEPLOYMENT_PAUSE_MS };
    let life = time(dice);
    // More starts would only take longer.
    let pause = time(dice).max(((wait + hold + service.grace_ms) / 30).saturating_sub(life));
    let starts_per_name = dice.pick(&[1, 1, 2, u64::MAX]);
    let mut failing = CrashLoop { life, pause, timeout, starts_per_name, releases, starts: 0 };
    let context = format!("{failing:?}, grace {}; replay: {}", service.grace_ms, test_sizes::replay(seed));
    let mut sound = 1 + dice.below(5) as u32;
    (0..sound).for_each(|number| _ = service.join(&format!("sound-{number}"), 0, 2 * time(dice)));
    service.pass(time(dice));

    // Its first two names, with their sessions and grace periods.
    (0..2 * starts_per_name.min(2)).for_each(|_| failing.run_once(service, dice));
    failing.run_for(service, dice, timeout + service.grace_ms);
    // The names that joined before the loop was detected keep their shards until their sessions expire.
    failing.run_for(service, dice, timeout);
    service.seen.clear();
    let check = |service: &mut Service, sound: u32| {
        for members in service.seen.drain(..) {
            let share = assigned(&members, "").div_ceil(sound + 1);
            assert!(assigned(&members, "failing") <= share, "more than one share: {members:?}\n{context}");
        }
    };
    for _ in 0..6 {
        match dice.below(4) {
            0 if sound > 1 => {
                sound -= 1;
                ready(service.shards.remove(&format!("sound-{sound}"))).unwrap();
            }
            0 | 1 => {}
            _ => service.change_leader(),
        }
        failing.run_for(service, dice, timeout / 2);
        check(service, sound);
    }

    service.join("newcomer", dice.below(2).min(releases), newcomer_timeout);
    // A new label looks like a fix, so it may overtake the newcomer. That can double the wait.
    let overtaken = if releases == u64::MAX { wait } else { 0 };
    failing.run_for(service, dice, wait + overtaken + hold);
    let has_share = |members: &Vec<_>| assigned(members, "newcomer") >= assigned(members, "") / (sound + 2);
    assert!(service.seen.iter().any(has_share), "a sound newcomer lacks its share: {context}");
    check(service, sound);
}

#[test]
fn l32_an_instance_that_keeps_failing_has_at_most_one_share() {
    test_sizes::seeds(0..200).for_each(check_crash_loop);
}

#[test]
fn l32_an_instance_that_keeps_handing_over_prolongs_no_deployment() {
    for (life, pause) in [(10, 5_000), (5_000, 10), (10_000, 10_000), (100_000, 100_000)] {
        let mut service = Service::new(register(Registry::new()), &Step::new("HandOvers", 0));
        ready(service.shards.set_layout(12)).unwrap();
        service.join("old", 0, 1_000);
        service.join("new", 1, 1_000);
        while service.now < 2 * (life + pause) + DEPLOYMENT_PAUSE_MS {
            let session = service.join(&format!("failing-{}", service.now), 1, 1_000);
            service.pass(life);
            service.leave(session, Departure::HandOver);
            service.pass(pause);
        }
        let shards = assigned(service.seen.last().unwrap(), "new");
        assert!(shards >= 4, "the sound member has {shards} shards, beside lives of {life} ms");
    }
}

/// Starts a service, scales it out, and replaces its instances in batches. Returns all assignments.
fn deploy(registry: Registry, seed: u64) -> Vec<Vec<(String, u32)>> {
    let dice = &Step::new("Deployment", seed);
    let mut service = Service::new(registry, dice);
    let mut old = Vec::new();
    for number in 0..2 + dice.below(6) {
        let name = format!("old-{number}");
        let timeout = 2 * time(dice);
        old.push((service.join(&name, 0, timeout), timeout, name));
        service.pass(time(dice) / 10);
    }
    old.sort_by_cached_key(|_| dice.below(100));
    let release = dice.below(2);
    let prefix = dice.pick(&["", "after-", "after-"]);
    for batch in old.chunks(dice.pick(&[1, 2, old.len()])) {
        for starts in dice.pick(&[[true, false], [false, true]]) {
            for (session, timeout, name) in batch {
                if starts {
                    service.join(&format!("{prefix}{name}"), release, 2 * time(dice));
                } else {
                    service.kill(*session, *timeout);
                }
            }
            service.pass(time(dice));
        }
    }
    (0..4).for_each(|_| service.pass(DEPLOYMENT_PAUSE_MS));
    let counts = |members: Vec<MemberStatus>| members.into_iter().map(|it| (it.name, it.assigned)).collect();
    service.seen.into_iter().map(counts).collect()
}

#[test]
fn l32_a_deployment_that_kills_is_no_crash_loop() {
    for seed in test_sizes::seeds(0..200) {
        let registry = register(Registry::new()).as_of(Feature::OneShare.name(), 0);
        let former = deploy(registry.as_of(Feature::EvenShares.name(), 0), seed);
        let present = deploy(register(Registry::new()), seed);
        assert_eq!(present, former, "0.1.4 deploys differently; replay: {}", test_sizes::replay(seed));
    }
}

/// Returns six shards whose two names have crashed. Sessions have a timeout of a second.
fn after_two_crashes(grace_ms: u64) -> Service {
    let mut service = Service::new(register(Registry::new()), &Step::new("Limits", 0));
    ready(service.shards.set_layout(6)).unwrap();
    service.join("sound", 0, 1_000);
    for (name, grace_ms) in [("first", 0), ("second", grace_ms)] {
        service.grace_ms = grace_ms;
        let session = service.join(name, 0, 1_000);
        service.kill(session, 1_000);
        service.pass(1_000);
    }
    service
}

#[test]
fn l32_a_new_name_waits_under_one_leader_and_then_replaces_its_predecessor() {
    let mut service = after_two_crashes(60_000);
    service.join("third", 0, 1_000);
    service.pass(1_999);
    service.change_leader();
    service.pass(1_999);
    assert_eq!(assigned(service.seen.last().unwrap(), "third"), 0, "a name that may be dead has shards");
    service.pass(1);
    assert_eq!(assigned(service.seen.last().unwrap(), "third"), 3, "the predecessor keeps shards");
}
