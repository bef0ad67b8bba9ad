//! Tests a service with embedded servers whose instances are added, replaced and lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix::{Atomix, ClusterId, MemberKind, Replica, Status};
use atomix_sim::{Fault, Process, Result, Simulation, World};
use parking_lot::Mutex;
use test_sizes::{per_seed, pick};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// What the instances have seen. Each run has a process of its own.
struct Record {
    acknowledged: BTreeSet<u64>,
    clusters: BTreeSet<ClusterId>,
    statuses: BTreeMap<String, Status>,
}

static RECORD: Mutex<Record> = Mutex::new(Record {
    acknowledged: BTreeSet::new(),
    clusters: BTreeSet::new(),
    statuses: BTreeMap::new(),
});

fn start(world: &mut World, count: usize, replace_after: Duration) {
    let zones = world.random(1..4);
    world.instances(count, async move |process| {
        let builder =
            process.replica().replace_after(replace_after).zone(process.random(0..zones).to_string());
        let replica = builder.start(process.seeds()).await?;
        tokio::select! {
            () = process.stopping() => {}
            error = replica.failed() => panic!("the server has stopped: {error}"),
            () = observe(&process, &replica) => {}
            () = write(&process, &replica, SECOND) => {}
        }
        Ok(replica.shutdown().await?)
    });
}

pub(crate) async fn observe(process: &Process, replica: &Replica) {
    loop {
        let status = replica.status();
        {
            let mut record = RECORD.lock();
            record.clusters.extend(status.cluster);
            assert!(record.clusters.len() <= 1, "there are two clusters");
            record.statuses.insert(process.name(), status);
        }
        sleep(SECOND / 2).await;
    }
}

pub(crate) async fn write(process: &Process, replica: &Replica, pause: Duration) {
    loop {
        let number = process.random(0..u64::MAX);
        let written: Result =
            async { Ok(replica.atomix().set::<u64>("/written").await?.add(&number).await.map(drop)?) }.await;
        if written.is_ok() {
            RECORD.lock().acknowledged.insert(number);
        }
        sleep(pause).await;
    }
}

pub(crate) fn acknowledged_writes() -> usize {
    RECORD.lock().acknowledged.len()
}

/// Lets time pass until all instances are ready, and three of them are the voters.
#[track_caller]
pub(crate) fn settle(world: &mut World) {
    let names = world.instance_names();
    let is_settled = |status: &Status| {
        let voters = status.members.iter().filter(|member| member.kind == MemberKind::Voter);
        let runs = |address: &str| names.iter().any(|name| address.split(':').next() == Some(name));
        let voters: Vec<bool> = voters.map(|voter| runs(voter.peer_address.as_str())).collect();
        status.is_ready() && !status.joint && voters == [true; 3]
    };
    RECORD.lock().statuses.clear();
    for _ in 0..240 {
        world.run_for(SECOND / 2);
        let record = RECORD.lock();
        if names.iter().all(|name| record.statuses.get(name).is_some_and(is_settled)) {
            return;
        }
    }
    let statuses = describe(&RECORD.lock().statuses);
    panic!("the voters have not returned:\n{statuses}");
}

/// Returns a line for each instance, with the members and roles that it knows.
pub(crate) fn describe(statuses: &BTreeMap<String, Status>) -> String {
    let line = |(name, status): (&String, &Status)| {
        let Status { role, notice, .. } = status;
        let members =
            Vec::from_iter(status.members.iter().map(|it| (it.id.0, it.peer_address.as_str(), it.kind)));
        let id = status.server.map_or("no id".into(), |id| format!("server {}", id.0));
        let readiness = if status.is_ready() { "ready" } else { "not ready" };
        let joint = if status.joint { "joint " } else { "" };
        format!("{name}: {id}, {role}, {readiness}, {joint}{members:?} {notice}\n")
    };
    statuses.iter().map(line).collect()
}

pub(crate) fn check_writes(world: &mut World) {
    let lost = lost_writes(world, async |process| process.atomix().await);
    assert!(lost == 0, "{lost} acknowledged writes are lost");
}

/// Returns the number of acknowledged writes that a new client does not find.
pub(crate) fn lost_writes(
    world: &mut World,
    connect: impl AsyncFnOnce(Process) -> Result<Atomix, atomix::Error> + 'static,
) -> usize {
    let acknowledged = RECORD.lock().acknowledged.clone();
    let stored: BTreeSet<u64> = world.complete("auditor", 60 * SECOND, async move |process| {
        let mut values = connect(process).await?.set("/written").await?.range(..);
        let mut stored = BTreeSet::new();
        while let Some(value) = values.next().await {
            stored.insert(value?);
        }
        Ok(stored)
    });
    acknowledged.difference(&stored).count()
}

/// Returns a simulation whose runs use [`per_seed`]. The simulator's replay command does not know their size.
fn sized_seeds(seeds: std::ops::Range<u64>) -> Simulation {
    print!("{}", per_seed("put TEST_SIZE=small before a replay command\n", ""));
    Simulation::seeds(seeds)
}

#[test]
fn a_service_scales_is_replaced_and_loses_machines() {
    sized_seeds(test_sizes::seeds(0..2)).check(|world| {
        start(world, 3, per_seed(1, 3) * SECOND);
        world.coarse_timers();
        settle(world);
        let added = per_seed(3, 6);
        (0..added).for_each(|_| drop(world.add_instance()));
        settle(world);
        world.instance_names()[..added].iter().for_each(|name| world.stop_instance(name));
        settle(world);
        for name in world.instance_names() {
            world.add_instance();
            settle(world);
            world.stop_instance(&name);
            settle(world);
        }
        for _ in 0..per_seed(2, 3) {
            let leader = world.leader();
            world.kill_instance(&leader);
            world.add_instance();
            settle(world);
        }
        world.instance_names().iter().for_each(|name| world.inject(name, Fault::Restart, 10 * SECOND));
        settle(world);
        assert!(acknowledged_writes() > 50);
        check_writes(world);
    });
}

#[test]
fn an_instance_that_was_removed_sets_its_data_aside_and_joins_again() {
    sized_seeds(0..pick(2, 4)).check(|world| {
        // A leader removes a member that is absent for ten times `replace_after`.
        let replace_after = per_seed(SECOND * 6 / 10, SECOND);
        let absence = per_seed(9, 20) * SECOND;
        start(world, 4, replace_after);
        world.coarse_timers();
        settle(world);
        let victim = world.leader();
        let id = RECORD.lock().statuses[&victim].server;
        let fault = [Fault::Isolate, Fault::Crash][world.seed() as usize % 2];
        world.inject(&victim, fault, absence);
        world.run_for(absence);
        settle(world);
        assert!(RECORD.lock().statuses[&victim].server > id);
        check_writes(world);
    });
}

// Rule: U2
#[test]
fn one_cluster_keeps_its_writes_and_its_voters_under_all_faults() {
    let kinds = Fault::OF_INSTANCES.iter().map(|fault| format!("fault: {fault:?}"));
    // Seed 4 loses a voter early.
    sized_seeds(pick(4..5, 0..24)).must_reach(test_sizes::rare(kinds)).check(|world| {
        let count = world.random(3..7) as usize;
        let replace_after = [SECOND * 6 / 10, SECOND, 4 * SECOND][world.random(0..3) as usize];
        start(world, count, replace_after);
        world.run_with_faults(per_seed(10, 20) * SECOND);
        world.coarse_timers();
        settle(world);
        check_writes(world);
    });
}

#[test]
fn a_restart_of_an_instance_that_is_down_spares_its_next_process() {
    static LAST_SEEN: Mutex<Duration> = Mutex::new(Duration::ZERO);
    Simulation::seeds(0..1).tick(SECOND).check(|world| {
        world.instances(1, async |_| {
            loop {
                *LAST_SEEN.lock() = atomix_sim::now();
                sleep(SECOND).await;
            }
        });
        world.coarse_timers();
        world.run_for(SECOND);
        world.inject("instance-1", Fault::Crash, SECOND);
        world.inject("instance-1", Fault::Restart, SECOND);
        world.run_until(60 * SECOND, || *LAST_SEEN.lock() > 40 * SECOND);
    });
}
