//! Tests a custom resource whose behavior changes while its servers are upgraded one at a time (M10).

mod fleet;
mod limiter;
mod panics;
mod refusals;

use atomix::admin::{Change, ManageAction, manage_over};
use atomix::{ReplicaBuilder, ResourceError, Resumed};
use atomix_sim::{Fault, Simulation, World, mark};
use test_sizes::per_seed;
use tokio::time::sleep;

use self::fleet::{Fleet, Release, SERVERS};
use self::limiter::{careless, first, second};
use crate::drivers::{SECOND, script};

const FIRST: Release = |registry| registry.with::<first::Limiter>();
const SECOND_RELEASE: Release = |registry| registry.with::<second::Limiter>();
const CARELESS: Release = |registry| registry.with::<careless::Limiter>();

const OUTDATED: &str = "the cluster uses revision 2 of test/limiter";

fn many_snapshots(replica: ReplicaBuilder) -> ReplicaBuilder {
    replica.snapshot_log_bytes(512).log_tail_bytes(64)
}

fn no_snapshots(replica: ReplicaBuilder) -> ReplicaBuilder {
    replica.snapshot_log_bytes(64 << 20)
}

/// Starts clients of the first release.
fn load(world: &mut World) {
    world.coarse_timers();
    // At both sizes, a user exceeds the limit of two calls in a second.
    let users: u64 = per_seed(1, 3);
    let pause = per_seed(SECOND / 3, SECOND / 20);
    world.processes(["alice", "bob"], async move |process| {
        let limiter: first::DistributedLimiter = process.atomix().await?.get("/limiter").await?;
        loop {
            match limiter.take(process.random(0..users) as u32).await {
                Err(ResourceError::Stopped(reason)) => panic!("{reason}"),
                taken => taken?,
            };
            sleep(pause).await;
        }
    });
    world.run_for(3 * SECOND);
}

/// Returns the revision, the refusals and the windows. `None` if the cluster refuses the new query.
fn counters(world: &mut World) -> Option<(u16, u64, u64)> {
    world.complete("auditor", 60 * SECOND, async |process| {
        let limiter: second::DistributedLimiter = process.atomix().await?.get("/limiter").await?;
        Ok(limiter.counters().await.ok())
    })
}

#[track_caller]
fn assert_counts(world: &mut World) {
    world.run_for(3 * SECOND);
    let counters = counters(world);
    assert!(matches!(counters, Some((2, 1.., 1..))), "{counters:?}");
}

fn upgrade(world: &mut World, fleet: &Fleet, servers: &[&str]) {
    for name in servers {
        fleet.replace(world, name, SECOND_RELEASE);
    }
}

fn remove(world: &mut World, fleet: &Fleet, name: &str) {
    let status = fleet.status(name);
    let remove = Vec::from_iter(status.server);
    let action =
        ManageAction::Change(Change { expected: status.configuration_index, remove, ..Change::default() });
    world.complete("operator", 30 * SECOND, async move |process| {
        Ok(manage_over(process.transport(), process.servers(), action, 20 * SECOND).await?)
    });
}

#[test]
fn m10_a_limiter_gains_a_counter_under_load_and_faults_and_no_copy_differs() {
    atomix_programs::simulate(&["a server was rolled back"], 4, |world| {
        let fleet = Fleet::start(world, FIRST, |replica| replica);
        load(world);
        for (upgraded, name) in SERVERS.into_iter().enumerate() {
            fleet.replace(world, name, SECOND_RELEASE);
            world.run_with_faults(5 * SECOND);
            if upgraded == 1 && fleet.status(SERVERS[2]).counters.snapshots_installed > 0 {
                mark("an old server has installed a snapshot");
            }
            if upgraded < 2 && world.seed() % 3 == upgraded as u64 {
                mark("a server was rolled back");
                fleet.replace(world, name, FIRST);
                fleet.assert_all_run();
                fleet.replace(world, name, SECOND_RELEASE);
            }
        }
        world.run_for(per_seed(5, 20) * SECOND);
        fleet.assert_all_run();
        assert_counts(world);
    });
}

#[test]
fn m10_an_old_server_reads_the_snapshots_of_new_ones_and_its_own_after_a_rollback() {
    script(|world| {
        let fleet = Fleet::start(world, FIRST, many_snapshots);
        load(world);
        upgrade(world, &fleet, &["red", "green"]);
        world.inject("blue", Fault::Crash, 4 * SECOND);
        world.run_for(8 * SECOND);
        assert!(fleet.status("blue").counters.snapshots_installed > 0);
        assert_eq!(counters(world), None, "one old server holds the revision back");
        // A new server reads what it has written under the old revision, and then an old one does.
        upgrade(world, &fleet, &["red"]);
        fleet.replace(world, "red", FIRST);
        fleet.assert_all_run();
        upgrade(world, &fleet, &["red", "blue"]);
        assert_counts(world);
    });
}

#[test]
fn m10_a_server_that_applies_the_whole_log_again_switches_at_the_same_entry() {
    script(|world| {
        let fleet = Fleet::start(world, FIRST, no_snapshots);
        load(world);
        upgrade(world, &fleet, &SERVERS);
        assert_counts(world);
        upgrade(world, &fleet, &SERVERS);
        assert_eq!(fleet.status("red").snapshot_index.0, 0);
        assert_counts(world);
    });
}

#[test]
fn m10_a_rollback_after_the_agreement_stops_at_its_first_server() {
    for settings in [many_snapshots, no_snapshots] {
        script(move |world| {
            let fleet = Fleet::start(world, FIRST, settings);
            if world.seed() > 0 {
                load(world);
            }
            upgrade(world, &fleet, &SERVERS);
            world.run_for(3 * SECOND);
            fleet.replace(world, "red", FIRST);
            let error = fleet.error("red").expect("the server stops, also if no client uses the kind");
            assert!(error.contains(OUTDATED) && error.contains("start this server with"), "{error}");
            upgrade(world, &fleet, &["red"]);
            fleet.assert_all_run();
        });
    }
}

#[test]
fn m10_an_old_server_that_joins_late_stops() {
    for settings in [many_snapshots, no_snapshots] {
        script(move |world| {
            let fleet = Fleet::start(world, SECOND_RELEASE, settings);
            load(world);
            let error = world.complete("late", 30 * SECOND, async |process| {
                Ok(match process.replica().registry(FIRST).join(process.servers()).await {
                    Ok(replica) => replica.failed().await.to_string(),
                    Err(error) => error.to_string(),
                })
            });
            assert!(error.contains(OUTDATED), "{error}");
            fleet.assert_all_run();
            assert_counts(world);
        });
    }
}

#[test]
fn m10_a_new_cluster_begins_at_the_revision_of_its_servers() {
    script(|world| {
        Fleet::start(world, SECOND_RELEASE, no_snapshots);
        assert_eq!(counters(world), Some((2, 0, 0)));
    });
}

#[test]
fn m10_the_last_follower_completes_the_upgrade_without_an_election() {
    script(|world| {
        let fleet = Fleet::start(world, FIRST, many_snapshots);
        load(world);
        upgrade(world, &fleet, &["red", "green"]);
        world.inject("red", Fault::ChangeLeader, SECOND);
        world.run_for(2 * SECOND);
        let term = fleet.status("red").term;
        upgrade(world, &fleet, &["blue"]);
        assert_counts(world);
        assert_eq!(fleet.status("red").term, term);
    });
}

#[test]
fn m10_removing_a_dead_old_server_completes_the_upgrade() {
    script(|world| {
        let fleet = Fleet::start(world, FIRST, many_snapshots);
        load(world);
        upgrade(world, &fleet, &["red", "green"]);
        world.inject("blue", Fault::Crash, 600 * SECOND);
        world.run_for(5 * SECOND);
        assert_eq!(counters(world), None, "a server that is down may return with the old release");
        remove(world, &fleet, "blue");
        assert_counts(world);
    });
}

#[test]
fn m10_after_an_unguarded_change_the_error_names_the_upgrade() {
    let runs = Simulation::seeds(0..test_sizes::count(3) as u64).run(|world| {
        atomix_programs::coarse_if_small(world);
        // Each server begins to count at a snapshot of its own. So no majority has equal copies.
        let fleet = Fleet::start(world, FIRST, |replica| many_snapshots(replica).log_tail_bytes(1 << 20));
        let stopped = std::rc::Rc::new(std::cell::OnceCell::new());
        let seen = stopped.clone();
        world.processes(["carol"], async move |process| {
            let limiter: first::DistributedLimiter = process.atomix().await?.get("/limiter").await?;
            loop {
                if let Err(ResourceError::Stopped(reason)) = limiter.take(0).await {
                    seen.get_or_init(|| reason);
                    return Ok(());
                }
                sleep(SECOND / per_seed(10, 20)).await;
            }
        });
        world.run_for(3 * SECOND);
        for name in SERVERS {
            fleet.replace(world, name, CARELESS);
        }
        world.run_until(30 * SECOND, || stopped.get().is_some());
        let reason = stopped.get().expect("the resource has stopped");
        assert!(reason.contains("since an upgrade") && reason.contains("cx.revision()"), "{reason}");
        assert!(!reason.contains("HashMap"), "{reason}");

        // The remedy that the error names works. The operator keeps the copy of one server.
        world.run_for(3 * SECOND);
        for name in ["green", "blue"] {
            remove(world, &fleet, name);
            world.inject(name, Fault::Crash, 600 * SECOND);
            world.run_for(3 * SECOND);
        }
        upgrade(world, &fleet, &["red"]);
        let resumed = world.complete("operator", 30 * SECOND, async |process| {
            Ok(process.atomix().await?.resume("/limiter").await?)
        });
        assert_eq!(resumed, Resumed::Resumed);
        load(world);
        assert_counts(world);
    });
    for run in runs {
        let timeline: Vec<_> = run.timeline.iter().map(ToString::to_string).collect();
        assert_eq!(run.failure, None, "{}", timeline.join("\n"));
        assert!(timeline.iter().any(|line| line.contains("since an upgrade")), "the log says so too");
    }
}
