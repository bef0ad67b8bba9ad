//! Tests the waiting period after a restore or a copy (S13).

use std::time::Duration;

use atomix_engine::Notice;
use atomix_protocol::Address;
use atomix_session::SessionState;

use crate::support::world::World;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster with a write, and with a session whose timeout is an hour.
fn with_data(servers: usize) -> World {
    let mut world = World::formed(servers);
    let client = world.client_with(|_, options| options.session_timeout = 3_600 * SECOND);
    world.write(client, "a");
    world.run(SECOND);
    world
}

/// Returns a stopped server whose disk was restored from a backup.
pub(crate) fn restored() -> World {
    let mut world = World::new(1);
    world.options = |options| options.snapshot_log_bytes = 1;
    world.start_all();
    world.until("a snapshot", |world| world.servers[0].disk.snapshot.is_some());
    world.crash(0);
    world.options = |_| ();
    // A restore writes only a snapshot, whose configuration has no addresses.
    let disk = &mut world.servers[0].disk;
    let (meta, _) = disk.snapshot.as_mut().expect("just seen");
    meta.configuration.index = meta.last.index;
    meta.configuration.members[0].peer_address = Address::new("");
    disk.configuration = Some(meta.configuration.clone());
    disk.entries.clear();
    world
}

fn restart_all(world: &mut World, are_copies: bool) {
    for server in 0..world.servers.len() {
        world.crash(server);
        world.servers[server].disk.is_copy |= are_copies;
    }
    world.start_all();
    world.until("a leader", |world| world.leader().is_some());
}

/// Returns how many seconds a new client has to wait, rounded up. Its write doesn't wait.
fn seconds_left(world: &mut World) -> u64 {
    let client = world.client(None);
    world.write(client, "b");
    world.clients[client].core.settled_at().since(world.now).as_secs_f64().ceil() as u64
}

fn periods(world: &World) -> usize {
    let notices = world.servers.iter().flat_map(|server| &server.notices);
    notices.filter(|notice| matches!(notice, Notice::WaitingPeriod(_))).count()
}

#[test]
fn s13_copies_wait_once_for_the_default_or_the_lowered_timeout() {
    for (servers, is_lowered, expected) in [(1, false, 30), (3, false, 30), (1, true, 40)] {
        let mut world = with_data(servers);
        restart_all(&mut world, false);
        assert_eq!(seconds_left(&mut world), 0, "an ordinary restart");
        if is_lowered {
            world.options = |options| options.session_timeouts.1 = 40 * SECOND;
        }
        restart_all(&mut world, true);
        assert_eq!(seconds_left(&mut world), expected);
        let client = world.client(None);
        world.run(SECOND * (expected as u32 - 1));
        assert_eq!(world.clients[client].core.state(), SessionState::Suspended);
        world.run(4 * SECOND);
        assert_eq!(world.clients[client].core.state(), SessionState::Connected);
        restart_all(&mut world, false);
        assert_eq!((seconds_left(&mut world), periods(&world)), (0, 1), "a restart after the period");
    }
}

#[test]
fn s13_the_period_continues_after_a_new_leader_and_after_a_restart() {
    let mut world = with_data(3);
    restart_all(&mut world, true);
    world.run(10 * SECOND);
    world.crash(world.leader().expect("a leader"));
    world.until("another leader", |world| world.leader().is_some());
    assert!((20..=21).contains(&seconds_left(&mut world)));
    world.run(10 * SECOND);
    restart_all(&mut world, false);
    assert!((10..=12).contains(&seconds_left(&mut world)));
    assert_eq!(periods(&world), 1);
}

#[test]
fn s13_the_period_holds_whenever_the_first_leader_fails() {
    for steps in 0..20 {
        let mut world = with_data(3);
        (0..3).for_each(|server| world.crash(server));
        world.servers.iter_mut().for_each(|server| server.disk.is_copy = true);
        world.start_all();
        let elected = |world: &World| (0..3).find(|server| world.status(*server).role == "leader");
        world.until("an election", |world| elected(world).is_some());
        let first = elected(&world).expect("just seen");
        world.run(Duration::from_micros(250) * steps);
        world.crash(first);
        world.until("another leader", |world| world.leader().is_some());
        assert_eq!(seconds_left(&mut world), 30, "after {steps} steps");
    }
}

#[test]
fn s13_a_copy_that_rejoins_a_running_cluster_starts_no_period() {
    for seed in 0..4 {
        let mut world = with_data(3).seeded(seed + 1);
        // Each leader returns before the others have noticed that it was gone.
        for _ in 0..4 {
            let leader = world.leader().expect("a leader");
            world.crash(leader);
            world.servers[leader].disk.is_copy = true;
            world.start(leader);
            world.until_ready();
            // A copy is ready one round trip before it can know that the leader logged no period. If the next
            // leader came back as a copy before then, most voters would be copies, and a period would be right.
            world.until("the copy to be acknowledged", |world| !world.servers[leader].disk.is_copy);
        }
        world.run(SECOND);
        restart_all(&mut world, false);
        assert_eq!((seconds_left(&mut world), periods(&world)), (0, 0));
    }
}

#[test]
fn s13_lowering_the_longest_timeout_shortens_the_period_for_good() {
    let mut world = with_data(1);
    world.options = |options| options.session_timeouts.1 = 3_600 * SECOND;
    restart_all(&mut world, true);
    assert_eq!(seconds_left(&mut world), 3_600);
    world.options = |options| options.session_timeouts.1 = 5 * SECOND;
    restart_all(&mut world, false);
    assert_eq!(seconds_left(&mut world), 5);
    world.run(6 * SECOND);
    world.options = |_| ();
    restart_all(&mut world, false);
    assert_eq!(seconds_left(&mut world), 0);
}

#[test]
fn s13_a_restore_waits_even_if_its_storage_detects_no_copy() {
    let mut world = restored();
    restart_all(&mut world, false);
    assert_eq!(seconds_left(&mut world), 30);
    world.run(31 * SECOND);
    restart_all(&mut world, false);
    assert_eq!(seconds_left(&mut world), 0);
}

#[test]
fn s13_a_voter_that_is_no_copy_starts_the_period_if_copies_elect_it() {
    // The second copy may stay down, and the copies may be unable to dial the winner.
    for (copies, can_dial) in [(2, true), (1, true), (2, false)] {
        let mut world = with_data(3);
        let uncopied = world.leader().expect("a leader");
        (0..3).for_each(|server| world.crash(server));
        let address = world.servers[uncopied].address.clone();
        for server in (0..3).filter(|server| *server != uncopied).take(copies) {
            world.servers[server].disk.is_copy = true;
            world.servers[server].unresolved.extend((!can_dial).then(|| address.clone()));
            world.start(server);
        }
        world.start(uncopied);
        world.until("a leader", |world| world.leader().is_some());
        assert_eq!(world.leader(), Some(uncopied));
        assert_eq!(seconds_left(&mut world), 30, "{copies} copies, {can_dial}");
        world.run(31 * SECOND);
        world.crash(uncopied);
        world.start(uncopied);
        world.until("a leader", |world| world.leader().is_some());
        assert_eq!((seconds_left(&mut world), periods(&world)), (0, 1), "an election after the period");
    }
}

#[test]
fn s13_copies_still_owe_the_period_if_the_no_op_commits_alone() {
    let mut world = with_data(3);
    (0..3).for_each(|server| world.crash(server));
    // The leader has no room for the record until it has applied its log, which it never does.
    world.options = |options| options.raft.log_memory_bytes = 1;
    for server in &mut world.servers {
        (server.disk.is_copy, server.calls_hang) = (true, true);
    }
    world.start_all();
    world.until("an election", |world| (0..3).any(|server| world.status(server).role == "leader"));
    let first = (0..3).find(|server| world.status(*server).role == "leader").expect("just seen");
    world.run(SECOND);
    assert_eq!(periods(&world), 0);
    (0..3).for_each(|server| world.crash(server));
    world.options = |_| ();
    for server in (0..3).filter(|server| *server != first) {
        world.servers[server].calls_hang = false;
        world.start(server);
    }
    world.until("another leader", |world| world.leader().is_some());
    assert_eq!(seconds_left(&mut world), 30);
}

#[test]
fn s13_a_copy_is_acknowledged_in_an_idle_cluster() {
    let mut world = World::formed(3);
    world.run(SECOND);
    restart_all(&mut world, false);
    let follower = (world.leader().expect("a leader") + 1) % 3;
    world.crash(follower);
    world.servers[follower].disk.is_copy = true;
    world.start(follower);
    world.run(2 * SECOND);
    assert!(!world.servers[follower].disk.is_copy);
    world.crash(world.leader().expect("a leader"));
    world.until("another leader", |world| world.leader().is_some());
    assert_eq!((seconds_left(&mut world), periods(&world)), (0, 0));
}
