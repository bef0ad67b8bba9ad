//! Tests state machine calls that are slow or hang, and fair scheduling between clients (W1 to W3).

use std::time::Duration;

use atomix_engine::{Input, Notice};
use atomix_protocol::GroupId;
use atomix_protocol::client::{ClientRequest, Consistency};
use atomix_protocol::codec::Frame;
use bytes::Bytes;

use crate::support::client_rig::ClientRig;
use crate::support::single_server::entry;
use crate::support::world::{CLIENTS, World, words};
use crate::wire_texts::assert_reports;

const SECOND: Duration = Duration::from_secs(1);

/// Returns three ready servers and their leader.
fn formed() -> (World, usize) {
    let mut world = World::formed(3);
    world.until("all ready", |world| (0..3).all(|server| world.status(server).is_ready()));
    let leader = world.leader().expect("one");
    (world, leader)
}

/// Adds a client whose session ends after a second of silence.
fn client(world: &mut World) -> usize {
    let client = world.client_with(|_, options| options.session_timeout = SECOND);
    world.session(client);
    client
}

fn ask(world: &mut World, client: usize, query: &'static str, consistency: Consistency) -> u64 {
    let number = world.clients[client].core.query(world.now, Bytes::from(query), consistency, None);
    world.drain(CLIENTS + client);
    number.expect("room")
}

fn expired(world: &World) -> u64 {
    (0..3).map(|server| world.engine(server).stats().sessions_expired).sum()
}

/// etcd-io/etcd#10902, ClickHouse/ClickHouse#62986: a busy leader missed its heartbeats.
#[test]
fn w1_slow_commands_and_queries_cost_no_election_and_no_session() {
    let (mut world, leader) = formed();
    let term = world.status(leader).term;
    let [slow, bystander] = [(); 2].map(|()| client(&mut world));
    assert_eq!(world.write(slow, "work 3000"), "1");
    for consistency in [Consistency::Linearizable, Consistency::Sequential] {
        let begun = world.now;
        let query = ask(&mut world, slow, "work 3000", consistency);
        world.until("the answer", |world| world.clients[slow].answers.contains_key(&query));
        assert_eq!(words(&world.clients[slow].answers[&query]), "work 3000");
        assert!(world.now.since(begun) < 4 * SECOND, "the query has run twice: {consistency:?}");
    }
    assert_eq!(world.write(bystander, "a"), "2");
    assert_eq!((world.leader(), world.status(leader).term, expired(&world)), (Some(leader), term, 0));
    assert_eq!(world.engine(leader).stats().slow_calls, 3);
}

#[test]
fn w1_what_arrives_during_a_call_is_done_after_it_in_order() {
    let (mut world, _) = formed();
    let [slow, other] = [(); 2].map(|()| client(&mut world));
    world.submit(slow, "work 3000");
    world.run(SECOND);
    world.submit(other, "a");
    world.submit(other, "b");
    let late = world.client(None);
    assert_eq!(world.read(other, Consistency::Linearizable), "work 3000,a,b");
    assert_eq!(world.write(late, "c"), "4");
}

#[test]
fn w1_a_silent_client_expires_once_the_call_has_returned() {
    let (mut world, leader) = formed();
    let [slow, silent] = [(); 2].map(|()| client(&mut world));
    world.cut_off(silent);
    world.write(slow, "work 3000");
    world.run(SECOND / 2);
    assert_eq!(world.engine(leader).stats().sessions_expired, 1);
    assert_eq!(world.write(slow, "a"), "3");
}

#[test]
fn w1_servers_in_a_call_elect_a_new_leader() {
    let (mut world, leader) = formed();
    let slow = world.client(None);
    let command = world.submit(slow, "work 4000");
    world.run(SECOND / 2);
    world.crash(leader);
    world.run(2 * SECOND);
    let leads =
        |server| server != leader && world.status(server).role == "leader" && world.engine(server).is_lent();
    assert!((0..3).any(leads), "{}", world.describe());
    assert_eq!(world.write(slow, "a"), "2");
    assert_eq!(words(&world.clients[slow].endings[&command.0]), "1");
}

/// moby/swarmkit#1658: a leader whose state was stuck went on sending heartbeats.
#[test]
fn w2_a_leader_whose_call_hangs_hands_over_and_is_not_ready_until_it_returns() {
    let (mut world, leader) = formed();
    let writer = client(&mut world);
    let session = world.session(writer);
    world.servers[leader].calls_hang = true;
    assert_eq!(world.write(writer, "a"), "1");
    let status = world.status(leader);
    assert!(status.resource_hangs() && !status.is_ready() && status.role != "leader", "{status:?}");
    assert_reports(&status, "a resource hangs");
    let hung = world.servers[leader].notices.iter().filter_map(|notice| match notice {
        Notice::HungCall(call) => Some(call.session),
        _ => None,
    });
    assert_eq!(hung.collect::<Vec<_>>(), [Some(session)]);

    // Its vote and its copy of the log still count.
    let next = world.leader().expect("one");
    world.crash(next);
    assert_eq!(world.write(writer, "b"), "2");
    assert_eq!(world.leader(), Some(3 - leader - next));

    world.servers[leader].calls_hang = false;
    world.until("it is ready", |world| world.status(leader).is_ready());
    assert_eq!(world.lines(leader), "a,b");
}

#[test]
fn w1_a_hung_follower_takes_no_more_entries_than_its_memory_allows() {
    let mut world = World::new(3);
    world.options = |options| options.raft.log_memory_bytes = 64 << 10;
    world.start_all();
    let writer = client(&mut world);
    let follower = (world.leader().expect("one") + 1) % 3;
    world.servers[follower].calls_hang = true;
    for _ in 0..200 {
        world.write(writer, &"x".repeat(1_024));
    }
    let status = world.status(follower);
    assert!((32..=70).contains(&status.last_index.since(status.applied_index)), "{status:?}");
    world.servers[follower].calls_hang = false;
    let last = world.status(world.leader().expect("one")).last_index;
    world.until("it has caught up", |world| world.status(follower).applied_index >= last);
}

#[test]
fn w3_a_request_waits_for_few_of_the_expensive_queries_of_another_client() {
    let (mut world, _) = formed();
    let [greedy, modest] = [(); 2].map(|()| client(&mut world));
    for _ in 0..200 {
        ask(&mut world, greedy, "work 20", Consistency::Linearizable);
    }
    for _ in 0..5 {
        world.run(SECOND / 10);
        let before = world.clients[greedy].answers.len();
        world.write(modest, "a");
        world.read(modest, Consistency::Linearizable);
        let passed = world.clients[greedy].answers.len() - before;
        assert!(passed <= 8 && before < 150, "{passed} queries have passed, after {before}");
    }
    world.until("all answers", |world| world.clients[greedy].answers.len() == 200);
    assert!(world.clients[greedy].answers.values().all(Result::is_ok));
}

#[test]
fn w3_a_write_waits_for_few_of_the_expensive_commands_of_another_client() {
    let (mut world, leader) = formed();
    let [greedy, modest] = [(); 2].map(|()| client(&mut world));
    world.write(greedy, "work 20");
    for _ in 0..200 {
        world.submit(greedy, "work 20");
    }
    for _ in 0..5 {
        world.run(SECOND / 10);
        let before = world.clients[greedy].endings.len();
        world.write(modest, "a");
        let passed = world.clients[greedy].endings.len() - before;
        assert!(passed <= 4 && before < 150, "{passed} commands have passed, after {before}");
    }
    assert!(world.engine(leader).stats().commands_queued > 150);

    // The commands that wait at this leader are not lost with it.
    world.crash(leader);
    world.until("all replies", |world| world.clients[greedy].endings.len() == 201);
    assert_eq!(world.write(modest, "a"), "207");
}

/// For example, a rush of refused commands, each of which clones a large state (M9).
#[test]
fn w3_a_crowd_takes_turns_at_an_expensive_operation_and_delays_other_writes_by_few_calls() {
    let (mut world, leader) = formed();
    let term = world.status(leader).term;
    let [modest, crowd @ ..] = [(); 21].map(|()| client(&mut world));
    // Without custom resource types, the leader times only large commands.
    let expensive = format!("{:4096}", "work 50");
    for member in crowd {
        (0..3).for_each(|_| _ = world.submit(member, &expensive));
    }
    let done = |world: &World| crowd.map(|member| world.clients[member].endings.len());
    let total = |world: &World| done(world).iter().sum::<usize>();
    for _ in 0..5 {
        let before = total(&world);
        world.write(modest, "a");
        let passed = total(&world) - before;
        assert!(passed <= 5 && before < 40, "{passed} commands have passed, after {before}");
    }
    world.until("half of the replies", |world| total(world) >= 30);
    assert!(!done(&world).contains(&0), "a session got no turn: {:?}", done(&world));
    world.until("all replies", |world| total(world) == 60);
    assert_eq!((world.leader(), world.status(leader).term, expired(&world)), (Some(leader), term, 0));
}

#[test]
fn w3_the_share_of_the_log_does_not_shrink_with_the_number_of_readers() {
    let (mut world, _) = formed();
    let [writer, readers @ ..] = [(); 9].map(|()| client(&mut world));
    for reader in readers {
        (0..100).for_each(|_| _ = ask(&mut world, reader, "work 2", Consistency::Sequential));
    }
    (0..100).for_each(|_| _ = world.submit(writer, "work 2"));
    world.until("all replies", |world| world.clients[writer].endings.len() == 100);
    let answers: usize = readers.iter().map(|reader| world.clients[*reader].answers.len()).sum();
    assert!((20..=150).contains(&answers), "{answers} queries have passed 100 commands");
}

#[test]
fn w3_a_session_that_is_new_or_was_idle_gets_a_slow_start() {
    let (mut world, _) = formed();
    let [greedy, modest] = [(); 2].map(|()| client(&mut world));
    for _ in 0..2 {
        let before = world.clients[greedy].endings.len();
        for _ in 0..200 {
            world.submit(greedy, "work 5");
        }
        world.write(modest, "a");
        let passed = world.clients[greedy].endings.len() - before;
        assert!(passed <= 50, "{passed} commands have passed");
        world.until("all replies", |world| world.clients[greedy].endings.len() == before + 200);

        // These make the session look cheap.
        for _ in 0..50 {
            world.write(greedy, "a");
        }
        world.run(2 * SECOND);
    }
}

#[test]
fn w1_events_for_many_watchers_take_several_iterations_and_arrive_in_order() {
    let mut rig = ClientRig::new(|options| options.event_bytes_per_iteration = 100);
    let watchers = [(); 5].map(|()| rig.watcher());
    let writer = rig.open();
    let [first, second] =
        [(1, "fill 60"), (2, "tell b")].map(|(sequence, it)| rig.command(writer, sequence, it));
    for watcher in watchers {
        let told = rig.told(watcher);
        assert!(
            told.contains(&format!(" e{first}<")) && told.ends_with(&format!(":[60] e{second}<{first}:b")),
            "{told}"
        );
    }
}

#[test]
fn w1_a_program_that_exits_during_a_call_loses_neither_its_commands_nor_its_close() {
    let (mut world, leader) = formed();
    let slow = client(&mut world);
    let leaving = world.client(None);
    let session = world.session(leaving);
    world.submit(slow, "work 2000");
    world.run(SECOND / 2);
    let link = world.accepted[&(CLIENTS + leaving, leader)];
    for request in [ClientRequest::Command(entry(session, 1, b"last").encode()), ClientRequest::Close] {
        world.step(leader, Input::Frames(link, vec![Frame::Request(request).encode(GroupId::DEFAULT)]));
    }
    world.cut_off(leaving);
    world.run(2 * SECOND);
    assert_eq!(world.lines(leader), "work 2000,last,left");
}

#[test]
fn w1_the_end_of_a_session_waits_for_its_slow_queries() {
    let (mut world, leader) = formed();
    let closing = client(&mut world);
    let queries = [(); 5].map(|()| ask(&mut world, closing, "work 50", Consistency::Linearizable));
    let link = world.accepted[&(CLIENTS + closing, leader)];
    world.until("the queries have arrived", |world| world.engine(leader).stats().queries_answered > 0);
    world.step(
        leader,
        Input::Frames(link, vec![Frame::Request(ClientRequest::Close).encode(GroupId::DEFAULT)]),
    );
    world.run(SECOND);
    assert!(queries.iter().all(|query| world.clients[closing].answers[query].is_ok()));
    assert_eq!(world.lines(leader), "left");
}

#[test]
fn w1_a_client_that_reconnects_during_a_long_call_keeps_its_session() {
    for pause in [100, 250, 400, 550, 700].map(Duration::from_millis) {
        let (mut world, leader) = formed();
        let [slow, moving] = [(); 2].map(|()| client(&mut world));
        world.submit(slow, "work 3000");
        world.run(pause);
        world.cut(leader, CLIENTS + moving);
        world.heal();
        assert_eq!(world.write(moving, "a"), "2");
        assert_eq!(expired(&world), 0);
    }
}

#[test]
fn w2_a_query_that_hangs_at_a_follower_stops_no_other_server() {
    let (mut world, leader) = formed();
    let follower = (leader + 1) % 3;
    let reader = world.client(Some(follower));
    world.write(reader, "a");
    world.run(SECOND / 4);
    ask(&mut world, reader, "work 12000", Consistency::Sequential);
    world.until("it hangs", |world| world.status(follower).resource_hangs());
    assert!(!world.engine(leader).is_lent());
}
