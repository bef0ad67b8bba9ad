//! Tests of ordinary deployments and repeated handoffs with many different timings. The processes join but
//! never claim shards, so the tests count assignments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_resource::{Bytes, Handle, Registry, Sequence, SessionId, Sharing};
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
    fn new(dice: &Step) -> Self {
        let loopback = Loopback::new(register(Registry::new()));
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

#[test]
fn l32_an_instance_that_keeps_handing_over_starves_nobody() {
    for (life, pause) in [(10, 5_000), (5_000, 10), (10_000, 10_000), (100_000, 100_000)] {
        let mut service = Service::new(&Step::new("HandOvers", 0));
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

/// Starts a service, scales it out, and replaces its instances in batches. Returns the members over time.
fn deploy(seed: u64) -> Vec<Vec<MemberStatus>> {
    let dice = &Step::new("Deployment", seed);
    let mut service = Service::new(dice);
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
    service.seen
}

#[test]
fn l32_a_deployment_that_kills_is_no_crash_loop() {
    for seed in test_sizes::seeds(0..200) {
        let waiting = deploy(seed).into_iter().flatten().find(|member| member.suspension.is_some());
        assert_eq!(waiting, None, "a member waits; replay: {}", test_sizes::replay(seed));
    }
}
