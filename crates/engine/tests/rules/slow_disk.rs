//! Tests how slow and hung disks affect clients, and how they are reported to operators (D6 to D8).

use std::time::Duration;

use atomix_engine::{DiskChange, Input, Notice};
use atomix_protocol::client::ManageAction;

use crate::support::world::World;
use crate::wire_texts::assert_reports;

const SECOND: Duration = Duration::from_secs(1);

/// Returns three ready servers that probe their disks, their leader, and a follower.
fn formed() -> (World, usize, usize) {
    let mut world = World::new(3);
    world.options = |options| options.probe_interval = Some(5 * SECOND);
    world.start_all();
    world.until("all ready", |world| (0..3).all(|server| world.status(server).is_ready()));
    let leader = world.leader().expect("one");
    (world, leader, (leader + 1) % 3)
}

fn gauge(world: &World, server: usize, name: &str) -> u64 {
    world.engine(server).named_counters().into_iter().find(|(known, _)| known == name).expect(name).1
}

fn changes(world: &World, server: usize) -> Vec<DiskChange> {
    let change = |notice: &Notice| if let Notice::Disk(change) = notice { Some(*change) } else { None };
    world.servers[server].notices.iter().filter_map(change).collect()
}

/// Returns the gauges of recent elections that are not zero.
fn elections(world: &World, server: usize) -> String {
    let all = world.engine(server).named_counters().into_iter().filter(|(_, count)| *count > 0);
    all.filter_map(|(name, count)| Some(format!("{}={count}", name.strip_prefix("recent_elections")?)))
        .collect()
}

/// etcd-io/etcd#15247: a leader with a slow disk revoked all leases.
#[test]
fn d6_on_slow_disks_clients_write_and_keep_their_sessions_even_if_the_leader_dies() {
    for sync in [400, 1_000, 3_000].map(Duration::from_millis) {
        let (mut world, leader, follower) = formed();
        let client = world.client_with(|_, options| options.session_timeout = 2 * SECOND);
        let session = world.session(client);
        let term = world.status(leader).term;
        world.servers.iter_mut().for_each(|server| server.sync = sync);
        (1..=3).for_each(|count| assert_eq!(world.write(client, "a"), count.to_string()));
        let late = world.client(None);
        assert_eq!(world.write(late, "b"), "4");
        assert_eq!((world.leader(), world.status(leader).term), (Some(leader), term));
        let status = world.status(follower);
        assert!(status.disk_is_slow() && !status.disk_hangs(), "{status:?}");
        assert!(gauge(&world, follower, "disk_sync_micros") >= 400_000);

        world.crash(leader);
        assert_eq!(world.write(client, "c"), "5", "{sync:?}");
        assert_eq!(world.session(client), session);
        assert_eq!(world.engine(follower).stats().sessions_expired, 0);
        assert!(matches!(changes(&world, follower)[..], [DiskChange::Slow(_)]), "{sync:?}");
    }
}

#[test]
fn s7_a_session_gets_a_full_timeout_after_a_slow_new_leader_starts_to_serve() {
    // The client's attempts to reconnect fall on different moments of the new leader's first write.
    for delay in (0..6).map(|step| Duration::from_millis(37 * step)) {
        let (mut world, leader, _) = formed();
        let [alive, dead] =
            [(); 2].map(|()| world.client_with(|_, options| options.session_timeout = 2 * SECOND));
        let session = world.session(alive);
        world.session(dead);
        world.servers.iter_mut().for_each(|server| server.sync = 3 * SECOND);
        assert_eq!(world.write(alive, "a"), "1");
        world.run(delay);
        world.crash(leader);
        world.cut_off(dead);
        assert_eq!(world.write(alive, "b"), "2", "{delay:?}");
        world.run(10 * SECOND);
        assert_eq!(world.session(alive), session);
        let successor = world.leader().expect("a leader has served the write");
        assert_eq!(world.engine(successor).stats().sessions_expired, 1, "{delay:?}");
    }
}

/// HTTP sessions, etcd leases and visibility timeouts all end with such a timer.
#[test]
fn t1_a_timer_does_not_run_while_a_slow_new_leader_is_unable_to_serve() {
    let (mut world, leader, follower) = formed();
    let client = world.client(None);
    assert_eq!(world.write(client, "timer 2500"), "1");
    world.servers.iter_mut().for_each(|server| server.sync = 3 * SECOND);
    world.crash(leader);
    world.write(client, "renewal");
    world.run(10 * SECOND);
    assert_eq!(world.lines(follower), "timer 2500,renewal,fired");
}

#[test]
fn d8_a_disk_that_hangs_in_an_idle_cluster_is_reported_once_and_so_is_its_recovery() {
    let (mut world, leader, follower) = formed();
    let last = world.status(leader).last_index;
    world.run(20 * SECOND);
    world.servers[follower].hangs = true;
    world.run(11 * SECOND);
    let status = world.status(follower);
    assert!(status.disk_hangs() && !status.is_ready(), "{status:?}");
    assert_reports(&status, "the disk hangs");
    world.run(20 * SECOND);
    assert!(gauge(&world, follower, "disk_waiting_ms") > 25_000);
    world.servers[follower].hangs = false;
    world.until("a ready server", |world| world.status(follower).is_ready());
    assert!(matches!(changes(&world, follower)[..], [DiskChange::Hangs(_), DiskChange::Responds(_)]));
    assert_eq!((gauge(&world, follower, "disk_waiting_ms"), &*world.status(follower).notice), (0, ""));
    assert_eq!((changes(&world, leader), world.status(leader).last_index), (vec![], last));
}

#[test]
fn d8_a_slow_disk_in_an_idle_cluster_is_named_and_stays_ready() {
    let (mut world, _, follower) = formed();
    world.servers[follower].sync = Duration::from_millis(400);
    world.run(10 * SECOND);
    let status = world.status(follower);
    assert_eq!((&*status.notice, status.is_ready()), ("the disk is slow: a write takes 400 ms", true));
    world.servers[follower].sync = Duration::ZERO;
    world.until("a fast disk", |world| world.status(follower).notice.is_empty());
    assert!(matches!(changes(&world, follower)[..], [DiskChange::Slow(_), DiskChange::Fast]));
}

#[test]
fn d8_a_pause_of_the_process_is_not_blamed_on_the_disk() {
    let (mut world, _, follower) = formed();
    world.servers[follower].hangs = true;
    world.until("a probe", |world| gauge(world, follower, "disk_waiting_ms") > 0);
    world.now = world.now + 60 * SECOND;
    world.step(follower, Input::Tick);
    assert_eq!(changes(&world, follower), []);
}

// Rule: D8
#[test]
fn d6_the_leader_of_an_idle_cluster_hands_over_if_its_disk_hangs() {
    let (mut world, leader, _) = formed();
    world.servers[leader].hangs = true;
    world.until("another leader", |world| world.leader().is_some_and(|next| next != leader));
    (0..3).for_each(|server| assert_eq!(elections(&world, server), "=1_slow_disk=1"));
}

#[test]
fn recent_elections_have_causes_and_leave_out_what_an_operator_does() {
    let (mut world, first, _) = formed();
    let desk = world.desk(first);
    world.ordered(desk, 1, ManageAction::Transfer(None));
    world.run(SECOND);
    (0..3).for_each(|server| assert_eq!(elections(&world, server), ""));

    let second = world.leader().expect("one");
    world.isolate(second);
    world.run(2 * SECOND);
    world.heal();
    world.run(2 * SECOND);
    assert_eq!(elections(&world, second), "=1_quorum_lost=1");
    assert_eq!(elections(&world, first), "=1_leader_silent=1");

    let full = world.leader().expect("one");
    world.step(full, Input::Room(false));
    world.run(SECOND);
    world.step(full, Input::Room(true));
    let failed = world.leader().expect("one");
    world.step(failed, Input::DiskFailed("of a test".into()));
    world.run(SECOND);
    let witness = world.leader().expect("one");
    assert!(elections(&world, witness).ends_with("_full_disk=1_failed_disk=1"));

    world.now = world.now + 601 * SECOND;
    world.step(witness, Input::Room(true));
    assert_eq!(elections(&world, witness), "");
}
