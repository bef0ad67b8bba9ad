//! Tests that the leader confirms keep-alives promptly, however long its heartbeat interval is (S6).

use std::time::Duration;

use atomix_engine::Options;
use atomix_session::SessionState;
use atomix_session::core::Output;

use crate::support::world::World;

type Settings = fn(&mut Options);

/// Heartbeat intervals in milliseconds, each with the function that configures it.
const HEARTBEATS: [(u64, Settings); 6] = [
    (50, heartbeat::<50>),
    (150, heartbeat::<150>),
    (300, heartbeat::<300>),
    (500, heartbeat::<500>),
    (1_000, heartbeat::<1_000>),
    (3_000, heartbeat::<3_000>),
];

fn heartbeat<const MILLIS: u64>(options: &mut Options) {
    let interval = Duration::from_millis(MILLIS);
    options.raft.heartbeat = interval;
    options.raft.election_timeout = (interval * 6, interval * 12);
}

fn formed(servers: usize, settings: Settings) -> (World, usize) {
    let mut world = World::new(servers);
    world.options = settings;
    world.start_all();
    world.until("a leader", |world| world.leader().is_some());
    let leader = world.leader().expect("the cluster just elected a leader");
    (world, leader)
}

fn connect(world: &mut World, timeout: Duration) -> usize {
    let client = world.client_with(|_, options| options.session_timeout = timeout);
    world.session(client);
    client
}

fn suspensions(world: &World, client: usize) -> usize {
    let reports = world.clients[client].reports.iter();
    reports.filter(|report| matches!(report, Output::State(SessionState::Suspended))).count()
}

#[test]
fn s6_an_idle_client_stays_connected_at_every_heartbeat_interval() {
    let mut failures = Vec::new();
    for servers in [1, 3] {
        for (interval, settings) in HEARTBEATS {
            for timeout in [200, 1_000, 5_000].map(Duration::from_millis) {
                let (mut world, _) = formed(servers, settings);
                let client = connect(&mut world, timeout);
                world.run(timeout * 12);
                let core = &world.clients[client].core;
                let is_valid = core.state() == SessionState::Connected && core.valid_until() > world.now;
                let suspensions = suspensions(&world, client);
                if suspensions > 0 || !is_valid {
                    failures.push(format!(
                        "{servers} servers, heartbeat {interval} ms, session timeout {timeout:?}: \
                         suspended {suspensions} times, valid at the end: {is_valid}"
                    ));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

// Rule: W1
#[test]
fn s6_a_slow_call_does_not_make_keep_alives_wait_for_a_heartbeat() {
    let (mut world, leader) = formed(3, heartbeat::<3_000>);
    let (idle, writer) = (connect(&mut world, Duration::from_millis(200)), world.client(None));
    world.session(writer);
    world.until("the first confirmation", |world| world.clients[idle].core.valid_until() > world.now);
    world.servers[leader].calls_hang = true;
    world.submit(writer, "a");
    for _ in 0..200 {
        world.run(Duration::from_millis(10));
        assert!(world.clients[idle].core.valid_until() > world.now, "the session's validity ran out");
    }
    assert!(world.clients[writer].endings.is_empty(), "the call should still be running");
    assert_eq!(suspensions(&world, idle), 0);
}

/// Returns how many rounds the leader starts in three seconds while it serves `clients` idle clients.
fn rounds(settings: Settings, clients: usize) -> u64 {
    let (mut world, leader) = formed(3, settings);
    for _ in 0..clients {
        connect(&mut world, Duration::from_secs(1));
        world.run(Duration::from_millis(13));
    }
    let round = |world: &World| world.engine(leader).raft().expect("the leader runs Raft").round().0;
    let before = round(&world);
    world.run(Duration::from_secs(3));
    round(&world) - before
}

#[test]
fn s6_keep_alives_share_rounds_and_need_no_extra_ones_at_the_default_interval() {
    assert_eq!(rounds(|_| (), 20), 60, "only heartbeats should start rounds at the default interval");
    assert_eq!(rounds(heartbeat::<1_000>, 0), 3, "only heartbeats should start rounds without clients");
    let shared = rounds(heartbeat::<1_000>, 20);
    assert!(shared <= 3 + 30, "{shared} rounds are more than the heartbeats plus one every 100 ms");
}

#[test]
fn s6_a_new_session_becomes_valid_without_waiting_for_a_heartbeat() {
    for servers in [1, 3] {
        let (mut world, _) = formed(servers, |_| ());
        // The sessions open at different points of the heartbeat interval.
        for _ in 0..10 {
            world.run(Duration::from_millis(7));
            let client = connect(&mut world, Duration::from_secs(5));
            world.run(Duration::from_millis(10));
            assert!(world.clients[client].core.valid_until() > world.now, "with {servers} servers");
        }
    }
}
