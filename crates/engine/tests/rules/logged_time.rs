//! Tests the cluster time that queries observe (Q5).

use std::time::Duration;

use atomix_engine::Input;
use atomix_protocol::client::Consistency::{self, Causal, Linearizable, Sequential};
use atomix_protocol::{ClusterTime, Index};

use crate::support::world::{CLIENTS, World, words};

const SECOND: Duration = Duration::from_secs(1);

/// Returns how old the time is that a query sees.
fn age_seen(world: &mut World, client: usize, consistency: Consistency) -> Duration {
    let number = world.clients[client].core.query(world.now, "time".into(), consistency, None).expect("room");
    let leader = world.engine(world.leader().expect("one")).raft().expect("a member");
    let asked = leader.cluster_time(world.now);
    world.drain(CLIENTS + client);
    world.until("an answer", |world| world.clients[client].answers.contains_key(&number));
    asked.since(ClusterTime(words(&world.clients[client].answers[&number]).parse().expect("a time")))
}

fn last_index(world: &World) -> Index {
    world.engine(world.leader().expect("one")).raft().expect("a member").last().index
}

/// Returns a cluster, its leader, and a client that has been idle for a while.
fn idle(servers: usize, reads_from_follower: bool) -> (World, usize, usize) {
    let mut world = World::formed(servers);
    let leader = world.leader().expect("one");
    let client = world.client(reads_from_follower.then_some((leader + 1) % servers));
    world.write(client, "a");
    world.run(10 * SECOND);
    (world, leader, client)
}

#[test]
fn q5_the_first_read_after_a_pause_sees_a_fresh_time() {
    for (servers, reads_from_follower) in [(1, false), (3, false), (3, true)] {
        let (mut world, _, client) = idle(servers, reads_from_follower);
        for consistency in [Linearizable, Sequential, Causal] {
            for pause in [0, 900, 1_100, 2_100, 3_100, 20_000].map(Duration::from_millis) {
                world.run(pause);
                let age = age_seen(&mut world, client, consistency);
                assert!(
                    age <= SECOND,
                    "{age:?} after {pause:?}: {servers}, {reads_from_follower}, {consistency:?}"
                );
            }
        }
    }
}

#[test]
fn q5_a_follower_keeps_its_readers_at_two_entries_a_second() {
    let (mut world, leader, client) = idle(3, true);
    let before = last_index(&world);
    for _ in 0..100 {
        assert!(age_seen(&mut world, client, Sequential) <= SECOND);
        world.run(SECOND / 10);
    }
    assert_eq!(world.status(leader).counters.queries_answered, 1, "the first read needs the leader");
    assert!(last_index(&world).since(before) <= 22);

    world.run(3 * SECOND);
    let last = last_index(&world);
    world.run(30 * SECOND);
    assert_eq!(last_index(&world), last, "the entries end with the reads");
}

#[test]
fn q5_reads_go_on_and_log_nothing_while_the_disks_are_full() {
    let (mut world, _, client) = idle(1, false);
    world.step(0, Input::Room(false));
    world.run(SECOND);
    let before = last_index(&world);
    assert!(age_seen(&mut world, client, Linearizable) > SECOND);
    world.run(SECOND);
    assert_eq!(last_index(&world), before);
}

#[test]
fn q5_only_the_first_read_waits_while_the_disks_hang() {
    let (mut world, _, client) = idle(3, false);
    for server in &mut world.servers {
        server.hangs = true;
    }
    for limit in [SECOND * 11 / 10, SECOND / 10, SECOND / 10] {
        let begin = world.now;
        assert!(age_seen(&mut world, client, Linearizable) > SECOND);
        assert!(world.now.since(begin) <= limit);
        world.run(3 * SECOND);
    }
}

#[test]
fn q5_a_read_right_before_a_close_is_answered() {
    for consistency in [Linearizable, Sequential] {
        let (mut world, _, client) = idle(3, false);
        let number = world.ask(client, consistency);
        world.clients[client].core.close(world.now);
        world.drain(CLIENTS + client);
        world.until("an answer", |world| world.clients[client].answers.contains_key(&number));
        assert_eq!(words(&world.clients[client].answers[&number]), "a");
    }
}
