//! Tests the results, events and session states that a client reports while its connections stall and break.

mod random;
mod scene;

use atomix_protocol::Sequence;
use atomix_protocol::client::Consistency;
use atomix_session::SessionState::{Closed, Connected, Expired, Suspended};
use atomix_session::core::Output;
use atomix_session::{NotDone, SessionError};

use self::scene::{CONSISTENCIES, MS, Mode, RESERVE, Scene, TIMEOUT, WINDOW};
use crate::support::world::{CLIENTS, World};

#[test]
fn s1_a_session_is_opened_once_however_often_it_is_asked_for() {
    let mut world = World::formed(3);
    let leader = world.leader().expect("one");
    let sessions = |world: &World| Vec::from_iter(world.engine(leader).table().sessions().map(|(id, _)| id));
    let client = world.client(None);
    world.until("an opening", |world| !sessions(world).is_empty());
    let opened = sessions(&world);
    world.reset_links(client);
    assert_eq!(world.clients[client].core.session(), None);
    assert_eq!(opened, [world.session(client)]);
    assert_eq!(opened, sessions(&world));
}

#[test]
fn s2_the_window_is_bounded_and_has_reserved_room() {
    let mut world = Scene::new().world;
    let now = world.now;
    let core = &mut world.clients[0].core;
    // The watch has taken the first sequence.
    for number in 1..=WINDOW {
        assert_eq!(core.submit(now, "x".into(), None), Ok(Sequence(1 + number)));
    }
    assert_eq!(core.submit(now, "x".into(), None), Err(NotDone::Busy));
    for number in 1..=2 * RESERVE {
        assert_eq!(core.submit_detached(now, "x".into()), Ok(Sequence(1 + WINDOW + number)));
    }
    assert_eq!(core.submit(now, vec![0; 1_001].into(), None), Err(NotDone::TooLarge));
    assert_eq!(core.submit_detached(now, vec![0; 1_001].into()), Err(NotDone::TooLarge));
}

#[test]
fn s3_a_reply_lost_with_its_link_is_answered_from_the_table() {
    let mut scene = Scene::new();
    let leader = scene.leader();
    let sequence = scene.submit(0, "do");
    scene.world.until("the effect", |world| world.lines(leader).contains("do"));
    scene.world.reset_links(0);
    scene.check();
    assert!(matches!(scene.ending(0, sequence), Some(Ok(_))));
    assert!(scene.core(0).retries() > 0 && scene.engine().stats().answered_from_table > 0);
}

#[test]
fn s4_a_refusal_before_the_log_ends_by_a_skip() {
    let mut scene = Scene::with(0, |options| options.window = 4);
    let [.., fifth, sixth] = [(); 6].map(|()| scene.submit(0, "do"));
    scene.check();
    assert_eq!(scene.ending(0, fifth), Some(&Err(SessionError::NotDone(NotDone::Busy))));
    assert!(matches!(scene.ending(0, sixth), Some(Ok(_))));
}

#[test]
fn s4_past_its_deadline_a_command_is_unknown_and_still_done() {
    let mut scene = Scene::new();
    scene.silence(0, 300 * MS);
    let sequence = scene.try_submit(0, 0, "do", Mode::Within(50 * MS)).expect("room");
    scene.world.run(100 * MS);
    assert!(matches!(scene.ending(0, sequence), Some(Err(SessionError::Unknown(_)))));
    scene.world.reset_links(0);
    scene.world.until("the effect", |world| world.lines(0).contains("do"));
    scene.check();
}

#[test]
fn s6_s10_the_state_follows_the_contact() {
    let mut scene = Scene::new();
    scene.world.run(2 * TIMEOUT);
    assert_eq!(scene.states(0), [Connected], "an idle session stays connected");
    scene.world.reset_links(0);
    scene.world.run(300 * MS);
    assert_eq!(scene.states(0), [Connected, Suspended, Connected]);
}

#[test]
fn s7_a_session_that_fell_silent_expires_and_its_commands_are_unknown() {
    let mut scene = Scene::new();
    scene.silence(0, 2 * TIMEOUT);
    let sent = scene.submit(0, "do");
    scene.check();
    assert_eq!(scene.engine().stats().sessions_expired, 1);
    assert!(matches!(scene.ending(0, sent), Some(Err(SessionError::Unknown(_)))));
    assert_eq!(scene.states(0), [Connected, Suspended, Expired]);
    assert_eq!(scene.try_submit(0, 0, "late", Mode::Plain), None);
}

#[test]
fn s10_a_closed_session_is_closed_after_its_commands() {
    let mut scene = Scene::new();
    let sequence = scene.submit(0, "do");
    scene.close(0);
    assert_eq!(scene.try_submit(0, 0, "late", Mode::Plain), None);
    scene.world.run(500 * MS);
    assert!(matches!(scene.ending(0, sequence), Some(Ok(_))));
    assert_eq!((scene.core(0).state(), scene.engine().table().len()), (Closed, 1));
}

#[test]
fn a_close_is_given_up_after_a_session_timeout() {
    let mut scene = Scene::new();
    scene.silence(0, 100 * TIMEOUT);
    let sequence = scene.submit(0, "do");
    scene.close(0);
    scene.world.run(2 * TIMEOUT);
    assert_eq!(scene.core(0).state(), Closed);
    assert!(matches!(scene.ending(0, sequence), Some(Err(SessionError::Unknown(_)))));
}

#[test]
fn a_leader_that_says_nothing_is_left_within_a_fraction_of_the_timeout() {
    let mut scene = Scene::new();
    let leader = scene.leader();
    scene.world.stall(leader, CLIENTS, 100 * TIMEOUT);
    scene.change_leader();
    let sequence = scene.submit(0, "do");
    scene.world.run(TIMEOUT / 2);
    assert!(matches!(scene.ending(0, sequence), Some(Ok(_))));
    assert!(scene.core(0).valid_until() > scene.world.now);
}

#[test]
fn a_change_of_leader_costs_some_tens_of_milliseconds() {
    let mut scene = Scene::new();
    for change in 0..10 {
        scene.change_leader();
        scene.world.reset_links(0);
        let sequence = scene.submit(0, "do");
        scene.world.run(150 * MS);
        assert!(matches!(scene.ending(0, sequence), Some(Ok(_))), "change {change}");
        scene.world.run(200 * MS);
    }
    scene.check();
}

#[test]
fn i5_a_cluster_formed_anew_is_not_the_sessions() {
    let mut scene = Scene::new();
    for server in 0..3 {
        scene.world.crash(server);
        scene.world.wipe(server);
    }
    scene.world.run(MS);
    let unsent = scene.submit(0, "late");
    scene.world.start_all();
    scene.wait_for_end(0);
    assert_eq!(scene.core(0).state(), Expired);
    assert_eq!(scene.ending(0, unsent), Some(&Err(SessionError::NotDone(NotDone::SessionEnded))));
}

#[test]
fn q1_a_read_sees_what_was_submitted_before_it() {
    let mut scene = Scene::new();
    for client in 0..2 {
        for _ in 0..WINDOW {
            scene.submit(client, "do");
        }
        for consistency in CONSISTENCIES {
            scene.query(client, consistency, None).expect("room");
        }
        scene.check();
        assert!(scene.world.clients[client].answers.values().all(Result::is_ok));
    }
}

#[test]
fn q2_a_read_ends_by_its_deadline_and_changed_nothing() {
    let mut scene = Scene::new();
    scene.silence(0, TIMEOUT);
    let number = scene.query(0, Consistency::Linearizable, Some(80 * MS)).expect("room");
    scene.world.run(100 * MS);
    assert_eq!(scene.world.clients[0].answers[&number], Err(SessionError::NotDone(NotDone::TimedOut)));
}

#[test]
fn a_status_needs_no_session() {
    let mut world = World::formed(3);
    let client = world.client(None);
    for _ in 0..2 {
        world.clients[client].reports.clear();
        world.clients[client].core.request_status(world.now);
        world.drain(CLIENTS + client);
        world.run(200 * MS);
        assert!(world.clients[client].reports.iter().any(|report| matches!(report, Output::Status(_))));
    }
}

#[test]
fn e4_events_come_once_in_order_and_none_is_missing_whatever_happens_to_links_and_leaders() {
    let mut scene = Scene::new();
    for number in 0..60_usize {
        scene.try_submit(number % 2, 0, "tell", Mode::Detached).expect("a session");
        scene.world.run(2 * MS);
        if number.is_multiple_of(7) {
            scene.world.reset_links(number % 2);
        }
        scene.world.run(20 * MS);
        if number.is_multiple_of(19) {
            scene.change_leader();
        }
    }
    scene.check();
    assert!(scene.world.clients.iter().all(|client| client.events.len() == 60));
    assert!((0..3).any(|server| scene.world.engine(server).stats().events_resent > 0), "vacuous");
}

#[test]
fn e4_what_was_published_while_the_client_was_away_waits_for_it() {
    let mut scene = Scene::new();
    scene.world.cut_off(1);
    for _ in 0..10 {
        scene.submit(0, "tell");
    }
    scene.world.run(200 * MS);
    assert_eq!([0, 1].map(|client: usize| scene.world.clients[client].events.len()), [10, 0]);
    scene.change_leader();
    scene.world.heal();
    scene.check();
    assert_eq!(scene.world.clients[1].events.len(), 10);
}

#[test]
fn e5_after_a_registration_completes_no_change_is_missed() {
    let mut world = Scene::new().world;
    let watcher = world.client(None);
    world.write(watcher, "watch");
    world.submit(0, "tell a");
    world.run(200 * MS);
    assert_eq!(world.clients[watcher].events.len(), 1);
}

#[test]
fn e6_a_write_is_told_once_everybody_has_its_event_and_holds_back_only_its_handle() {
    let mut scene = Scene::new();
    scene.silence(1, 800 * MS);
    let sequences = [(1, "!tell"), (1, "do"), (2, "do")]
        .map(|(instance, verb)| scene.try_submit(0, instance, verb, Mode::Plain).expect("room"));
    scene.world.run(700 * MS);
    assert_eq!(sequences.map(|sequence| scene.ending(0, sequence).is_some()), [false, false, true]);
    assert_eq!(scene.states(0), [Connected], "the client must not leave the leader");
    scene.check();
    assert_eq!(scene.engine().stats().sessions_expired, 0);
}

#[test]
fn e6_a_client_that_never_acknowledges_falls_silent_and_holds_no_reply_back() {
    let mut scene = Scene::new();
    scene.silence(1, 100 * TIMEOUT);
    let held = scene.submit(0, "!tell");
    scene.world.run(2 * TIMEOUT);
    assert!(matches!(scene.ending(0, held), Some(Ok(_))));
    assert_eq!(scene.engine().stats().sessions_expired, 1);
}

#[test]
fn e3_a_session_that_was_given_up_ends_and_nobody_waits_for_ever() {
    let mut scene = Scene::with(0, |options| options.outbox_events = 40);
    scene.world.cut_off(1);
    for _ in 0..80 {
        scene.submit(0, "tell");
        scene.world.run(3 * MS);
    }
    assert_eq!(scene.engine().stats().overflows, 1);
    scene.world.heal();
    scene.submit(1, "do");
    scene.query(1, Consistency::Sequential, None).expect("room");
    scene.check();
    assert_eq!([scene.core(0).state(), scene.core(1).state()], [Connected, Expired]);
}

#[test]
fn q2_an_answer_ahead_of_the_main_link_waits_for_the_events() {
    let mut scene = Scene::new();
    let leader = scene.leader();
    scene.world.stall(leader, CLIENTS + 1, 300 * MS);
    scene.submit(0, "tell");
    scene.world.run(200 * MS);
    scene.query(1, Consistency::Sequential, None).expect("room");
    scene.world.run(50 * MS);
    assert_eq!(scene.world.status((leader + 1) % 3).counters.queries_answered, 1);
    assert!(scene.world.clients[1].answers.is_empty());
    scene.check();
}
