//! Tests the warnings that clients and servers log when they lose contact with the cluster.

use atomix_sim::{Fault, Simulation, World};
use test_sizes::pick;

use crate::SECOND;

/// Checks the lines about outages in the logs of machines.
#[track_caller]
fn check(expected: &[(&str, &[&str])], scenario: impl FnOnce(&mut World) + Send) {
    let kinds = [
        ("the client has been unable to reach a leader", "client warns"),
        ("has had no leader", "server warns"),
        ("has a leader again", "back"),
        ("the client stopped after", "ended"),
    ];
    let coarsely = |world: &mut World| {
        world.coarse_timers();
        scenario(world);
    };
    for run in Simulation::seeds(0..pick(1, 5)).run(coarsely) {
        assert_eq!(run.failure, None);
        for (machine, expected) in expected {
            let lines = run.timeline.iter().filter(|line| line.machine == *machine);
            let said = lines.filter_map(|line| Some(kinds.iter().find(|kind| line.text.contains(kind.0))?.1));
            assert_eq!(Vec::from_iter(said), *expected, "the log of {machine} with seed {}", run.seed);
        }
    }
}

/// Starts a process with idle clients.
fn clients(world: &mut World, name: &str, count: usize, recovers: bool) {
    world.processes([name], async move |process| {
        let builder = if recovers { process.client() } else { process.client().end_with_session() };
        let mut clients = Vec::new();
        while clients.len() < count {
            clients.push(builder.clone().connect(process.servers()).await?);
        }
        std::future::pending().await
    });
}

#[test]
fn o2_a_process_warns_once_of_each_outage_however_many_sessions_it_has() {
    let twice = ["client warns", "back", "client warns", "back"];
    check(&[("one", &twice), ("gateway", &twice), ("plain", &["client warns", "ended"])], |world| {
        world.cluster(1);
        clients(world, "one", 1, true);
        clients(world, "gateway", pick(3, 100), true);
        clients(world, "plain", 2, false);
        world.run_for(pick(2, 10) * SECOND);
        for time in [12 * SECOND, pick(12, 90) * SECOND] {
            for name in ["one", "gateway", "plain"] {
                world.inject(name, Fault::Isolate, time);
            }
            world.run_for(time + pick(6, 15) * SECOND);
        }
    });
}

#[test]
fn o2_an_election_is_no_outage_and_a_lost_majority_is_one() {
    check(&[("alice", &["client warns", "back"]), ("server-3", &["server warns", "back"])], |world| {
        world.cluster(3);
        clients(world, "alice", 1, false);
        world.run_for(3 * SECOND);
        for _ in 0..pick(1, 5) {
            let leader = world.leader();
            world.inject(&leader, Fault::Crash, SECOND);
            world.run_for(4 * SECOND);
        }
        world.inject("server-1", Fault::Crash, 8 * SECOND);
        world.inject("server-2", Fault::Crash, 8 * SECOND);
        world.run_for(15 * SECOND);
    });
}

#[test]
fn o2_a_member_warns_for_its_own_client() {
    check(&[("instance-1", &["server warns", "back"])], |world| {
        world.instances(3, async |process| {
            let replica = process.replica().start(process.seeds()).await?;
            let _count = replica.atomix().long("/count").await?;
            std::future::pending().await
        });
        world.run_for(5 * SECOND);
        world.inject("instance-1", Fault::Isolate, 11 * SECOND);
        world.run_for(15 * SECOND);
    });
}
