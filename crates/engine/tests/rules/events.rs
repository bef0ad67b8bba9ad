//! Tests event delivery and acknowledgment at the level of individual frames (E1–E6).

use std::time::Duration;

use atomix_engine::Input;
use atomix_protocol::client::{ClientRequest, ClientResponse, Consistency, EndReason, QueryHeader};
use atomix_protocol::codec::Frame;
use atomix_protocol::peer::{AppendEntries, PeerMessage};
use atomix_protocol::question::Delivered;
use atomix_protocol::session::{Acknowledged, CommandHeader, Open, SessionEntry};
use atomix_protocol::{
    ClientId, ClusterTime, Entry, EntryId, EntryKind, EntryNumber, Index, Round, Sequence, SessionId, Term,
};
use bytes::Bytes;

use crate::support::client_rig::{ClientRig, TIMEOUT, User};
use crate::support::single_server::{KEY, SingleServer, client, peer};

#[test]
fn e5_events_of_an_index_come_before_its_reply_on_the_same_link() {
    let mut rig = ClientRig::new(|_| ());
    let user = rig.watcher();
    let first = rig.command(user, 2, "tell a");
    let second = rig.command(user, 3, "tell b");
    rig.command(user, 4, "x");
    let expected = format!("r1@0 e{first}<0:a r2@{first} e{second}<{first}:b r3@{second} r4@{second}");
    assert_eq!(rig.told(user), expected);
    assert_eq!((rig.stats().events_sent, rig.stats().events_resent), (2, 0));
}

#[test]
fn q2_an_answer_names_the_last_event() {
    let mut rig = ClientRig::new(|_| ());
    let user = rig.watcher();
    let event = rig.command(user, 2, "tell a");
    let after_index = EntryNumber::ZERO;
    let after_sequence = Sequence::ZERO;
    let header = QueryHeader { ticket: 1, consistency: Consistency::Causal, after_index, after_sequence };
    rig.ask(user.link, ClientRequest::Query(header, Bytes::new()));
    let told = rig.server.told(user.link);
    assert!(matches!(told.last(), Some(ClientResponse::Answer(answer, _)) if answer.event_index.0 == event));
}

#[test]
fn e1_a_watcher_hears_of_what_others_do_and_of_timers() {
    let mut rig = ClientRig::new(|_| ());
    let watcher = rig.watcher();
    let other = rig.open();
    let event = rig.command(other, 1, "tell a");
    assert_eq!(rig.told(watcher), format!("r1@0 e{event}<0:a"));
    assert_eq!(rig.told(other), "r1@0");
}

#[test]
fn e4_a_link_that_takes_over_goes_on_behind_what_the_client_has() {
    let mut rig = ClientRig::new(|_| ());
    let mut watcher = rig.watcher();
    let other = rig.open();
    let events: Vec<u64> = (1..=3).map(|number| rig.command(other, number, "tell a")).collect();
    let [a, b, c] = events[..] else { unreachable!() };
    rig.hang_up(watcher);
    let d = rig.command(other, 4, "tell b");
    rig.attach(&mut watcher, a);
    assert_eq!(rig.told(watcher), format!("attached e{b}<{a}:a e{c}<{b}:a e{d}<{c}:b"));
    assert_eq!(rig.stats().events_resent, 3);
    let e = rig.command(other, 5, "tell c");
    assert!(rig.told(watcher).ends_with(&format!(" e{e}<{d}:c")));
    // The new link replaces an open one. Events on their way on the old link may be lost.
    rig.attach(&mut watcher, d);
    assert_eq!(rig.told(watcher), format!("attached e{e}<{d}:c"));
    assert_eq!(rig.stats().events_resent, 4);
}

#[test]
fn e4_another_leader_goes_on_behind_what_the_client_has() {
    let mut rig = ClientRig::new(|_| ());
    let mut watcher = rig.watcher();
    let mut other = rig.open();
    let a = rig.command(other, 1, "tell a");
    let b = rig.command(other, 2, "tell b");
    rig.acknowledge(watcher, a);
    rig.restart();
    rig.attach(&mut watcher, a);
    assert_eq!(rig.told(watcher), format!("attached e{b}<{a}:b"));
    rig.attach(&mut other, 0);
    let c = rig.command(other, 3, "tell c");
    assert_eq!(rig.told(watcher), format!("attached e{b}<{a}:b e{c}<{b}:c"));
}

#[test]
fn e3_more_is_sent_as_acknowledgements_come() {
    let mut rig = ClientRig::new(|options| options.outbox_bytes = 1 << 30);
    let watcher = rig.watcher();
    let other = rig.open();
    let events: Vec<u64> = (1..=11).map(|number| rig.command(other, number, "fill 2000000")).collect();
    let [a, b, .., c] = events[..] else { unreachable!() };
    let sent = |rig: &ClientRig| rig.told(watcher).matches("[2000000]").count();
    assert_eq!(sent(&rig), 9);
    rig.acknowledge(watcher, a);
    assert_eq!(sent(&rig), 10);
    rig.keep_alive(watcher, 1, b);
    assert_eq!(sent(&rig), 11);
    // The reply to a command does not overtake the events that it refers to.
    let (d, e) = (rig.command(other, 12, "fill 2000000"), rig.command(other, 13, "tell x"));
    assert_eq!(sent(&rig), 11);
    rig.command_having(watcher, 2, 0, "x");
    let tail = format!("e{d}<{c}:[2000000] e{e}<{d}:x r2@{e}");
    assert!(rig.told(watcher).ends_with(&tail), "{}", rig.told(watcher));
}

#[test]
fn e2_acknowledgements_are_folded_into_the_log_when_they_pile_up() {
    let mut rig = ClientRig::new(|options| options.outbox_events = 8);
    let watcher = rig.watcher();
    let other = rig.open();
    let events: Vec<u64> = (1..=4).map(|number| rig.command(other, number, "tell a")).collect();
    rig.acknowledge(watcher, events[1]);
    assert_eq!(rig.outbox(watcher), events, "only the log trims");
    rig.acknowledge(watcher, events[2]);
    assert_eq!(rig.outbox(watcher), events[3..]);
    assert_eq!(rig.stats().acknowledge_entries, 1);
    let last = rig.last_index();
    rig.acknowledge(watcher, events[3]);
    rig.pass(Duration::from_millis(300), &[watcher, other]);
    assert_eq!(rig.last_index(), last, "one is not worth an entry");
    // A command carries the acknowledgement into the log by itself.
    rig.command_having(watcher, 2, events[3], "x");
    assert_eq!(rig.outbox(watcher), [0; 0]);
    assert_eq!(rig.stats().acknowledge_entries, 1);
}

#[test]
fn e2_acknowledgements_are_folded_before_a_snapshot() {
    let mut rig = ClientRig::new(|options| options.snapshot_log_bytes = 2_000);
    let watcher = rig.watcher();
    let other = rig.open();
    let event = rig.command(other, 1, "fill 1500");
    rig.acknowledge(watcher, event);
    assert_eq!(rig.outbox(watcher), [event]);
    let mut sequence = 1;
    while rig.disk.snapshot.is_none() {
        sequence += 1;
        rig.command(other, sequence, "a line that makes the log longer");
    }
    assert_eq!((rig.outbox(watcher).len(), rig.stats().acknowledge_entries), (0, 1));
    let (meta, bytes) = rig.disk.snapshot.clone().expect("just seen");
    assert_eq!(meta.last.index.0, rig.last_index(), "it waited for that entry and for nothing else");
    assert!(bytes.len() < 1_500);
    // The next snapshot has only replies to fold, and does not wait.
    rig.restart();
    assert_eq!(rig.outbox(watcher), [0; 0]);
}

/// Logging acknowledgements takes an entry, which may have to wait for the room that only the snapshot makes.
#[test]
fn d5_a_snapshot_of_a_full_server_waits_for_no_acknowledgements() {
    let mut rig = ClientRig::new(|options| options.snapshot_log_bytes = 1_600);
    let watcher = rig.watcher();
    let other = rig.open();
    let event = rig.command(other, 1, "fill 4000");
    rig.acknowledge(watcher, event);
    assert!(rig.disk.snapshot.is_none());
    rig.server.step(Input::Room(false));
    rig.work();
    assert!(rig.disk.snapshot.is_some());
    assert_eq!(rig.stats().acknowledge_entries, 0);
}

#[test]
fn e2_a_follower_trims_what_the_log_says_and_tells_nobody() {
    let mut rig = SingleServer::member(3);
    let leader = rig.greeted_by(peer(2));
    let session = SessionId(1);
    let header = |sequence, event| CommandHeader {
        session,
        sequence: Sequence(sequence),
        lowest_unanswered: Sequence(1),
        acknowledged_event: EntryNumber(event),
    };
    let command =
        |sequence, event, body: &'static str| SessionEntry::Command(header(sequence, event), body.into());
    let open =
        Open { client: ClientId(1), attempt: 1, key: KEY, principal: String::new(), timeout_ms: 1_000 };
    let acknowledged = Acknowledged { session, event: EntryNumber(4), lowest_unanswered: Sequence(1) };
    let entries = [
        SessionEntry::Open(open),
        command(1, 0, "watch"),
        command(2, 0, "tell a"),
        command(3, 3, "tell b"),
        command(4, 0, "tell c"),
        SessionEntry::Acknowledge(vec![acknowledged]),
    ];
    let entry = |(index, entry): (u64, &SessionEntry)| Entry {
        id: EntryId::new(Term(1), Index(index)),
        time: ClusterTime(1),
        kind: EntryKind::Session,
        payload: entry.encode(),
    };
    let append = AppendEntries {
        term: Term(1),
        prev: EntryId::ZERO,
        leader_commit: Index(6),
        last_index: Index(0),
        time: ClusterTime(1),
        promise_ms: 0,
        round: Round(1),
        entries: (1..).zip(&entries).map(entry).collect(),
    };
    rig.hear(leader, &Frame::Peer(PeerMessage::AppendEntries(append)));
    rig.write();
    let outbox: Vec<u64> =
        rig.engine.table().events(session, EntryNumber::ZERO).map(|(index, _)| index.0).collect();
    assert_eq!(outbox, [5]);
    assert_eq!((rig.engine.stats().events_sent, rig.engine.stats().acknowledge_entries), (0, 0));
}

#[test]
fn e3_a_full_outbox_ends_the_session_in_two_steps() {
    let mut rig = ClientRig::new(|options| options.outbox_events = 8);
    let watcher = rig.watcher();
    let other = rig.open();
    for sequence in 1..=8 {
        rig.command(other, sequence, "tell a");
    }
    rig.keep_alive(watcher, 1, 0);
    rig.pass(Duration::from_millis(200), &[other]);
    assert_eq!(rig.confirmed(watcher), Some(1));
    assert_eq!((rig.outbox(watcher).len(), rig.stats().overflows), (8, 0));
    rig.command(other, 9, "tell a");
    let info = rig.server.engine.table().session(watcher.session).expect("open");
    assert!(info.given_up && rig.outbox(watcher).is_empty());
    assert_eq!(rig.stats().overflows, 1);
    let before = rig.told(watcher);
    let start = rig.server.now;
    // Its contacts no longer count. Its commands still work, but their replies wait for events that never
    // arrive.
    rig.keep_alive(watcher, 2, info.event_index.0);
    rig.command(other, 10, "tell b");
    rig.command(watcher, 2, "x");
    assert_eq!(rig.told(watcher), format!("{before} r2@{}", u64::MAX));
    rig.pass(TIMEOUT - Duration::from_millis(200), &[watcher, other]);
    assert!(rig.is_open(watcher));
    assert_eq!(rig.confirmed(watcher), Some(1));
    rig.pass(Duration::from_millis(600), &[watcher, other]);
    assert!(!rig.is_open(watcher) && rig.is_open(other));
    assert!(rig.server.now.since(start) >= TIMEOUT);
    let session = watcher.session;
    let reason = EndReason::Expired;
    assert!(rig.server.told(watcher.link).contains(&ClientResponse::Ended { session, reason }));
}

#[test]
fn e3_another_leader_goes_on_letting_it_fall_silent() {
    let mut rig = ClientRig::new(|options| options.outbox_events = 8);
    let mut watcher = rig.watcher();
    let mut other = rig.open();
    for sequence in 1..=9 {
        rig.command(other, sequence, "tell a");
    }
    assert_eq!(rig.stats().overflows, 1);
    let last_event = rig.server.engine.table().session(watcher.session).expect("open").event_index;
    rig.restart();
    rig.attach(&mut watcher, last_event.0);
    rig.attach(&mut other, 0);
    rig.pass(TIMEOUT + Duration::from_millis(300), &[watcher, other]);
    assert_eq!((rig.is_open(watcher), rig.is_open(other)), (false, true));
    assert_eq!((rig.confirmed(watcher), rig.confirmed(other).is_some()), (None, true));
}

#[test]
fn e3_what_is_acknowledged_in_time_is_no_overflow() {
    let mut rig = ClientRig::new(|options| options.outbox_events = 8);
    let watcher = rig.watcher();
    let other = rig.open();
    for sequence in 1..=50 {
        let event = rig.command(other, sequence, "tell a");
        if sequence % 8 == 0 {
            rig.acknowledge(watcher, event);
        }
    }
    assert_eq!(rig.stats().overflows, 0);
    assert!(rig.stats().acknowledge_entries >= 5);
    assert!(rig.outbox(watcher).len() <= 8);
}

#[test]
fn e3_an_outbox_is_given_up_also_if_its_client_never_came_to_this_leader() {
    let mut rig = ClientRig::new(|options| options.outbox_events = 8);
    let watcher = rig.watcher();
    let mut other = rig.open();
    rig.command(other, 1, "tell a");
    rig.restart();
    rig.attach(&mut other, 0);
    for sequence in 2..=12 {
        rig.command(other, sequence, "tell a");
    }
    assert_eq!(rig.stats().overflows, 0, "it may have acknowledged some of them to the leader before");
    rig.command(other, 13, "tell a");
    assert_eq!(rig.stats().overflows, 1);
    assert!(rig.outbox(watcher).is_empty());
}

#[test]
fn e6_a_reply_waits_for_all_that_were_told() {
    let mut rig = ClientRig::new(|_| ());
    let one = rig.watcher();
    let two = rig.watcher();
    let other = rig.open();
    let event = rig.command(other, 1, "!tell a");
    rig.command(other, 2, "x");
    assert!(rig.told(one).ends_with(&format!("E{event}<0:a")));
    assert_eq!(rig.told(other), "r2@0", "others do not wait for it");
    rig.acknowledge(one, event);
    assert_eq!(rig.told(other), "r2@0");
    rig.acknowledge(two, event);
    assert_eq!(rig.told(other), "r2@0 r1@0");
    assert_eq!(rig.stats().replies_held, 1);
    // A session has to acknowledge its own event too. Any frame can carry the acknowledgement.
    let event = rig.command(one, 2, "!tell b");
    rig.command_having(two, 2, event, "x");
    assert!(!rig.told(one).contains("r2@"));
    rig.keep_alive(one, 1, event);
    assert!(rig.told(one).ends_with(&format!("r2@{event}")));
    // No session is left to wait for.
    for user in [one, two] {
        rig.ask(user.link, ClientRequest::Close);
    }
    rig.command(other, 3, "!tell c");
    assert!(rig.told(other).ends_with(" r3@0"));
    assert_eq!(rig.stats().replies_held, 2);
}

/// Asks whether the events of an index have arrived.
fn ask_delivered(rig: &mut ClientRig, user: User, event: u64) {
    let after_index = EntryNumber::ZERO;
    let after_sequence = Sequence::ZERO;
    let header =
        QueryHeader { ticket: event, consistency: Consistency::Linearizable, after_index, after_sequence };
    rig.ask(user.link, ClientRequest::Query(header, Delivered { index: EntryNumber(event) }.encode()));
}

/// Indexes whose events have arrived, as far as a client knows.
fn delivered(rig: &ClientRig, user: User) -> Vec<u64> {
    let ticket = |response| match response {
        ClientResponse::Answer(header, body) if body == Delivered::answer() => Some(header.ticket),
        _ => None,
    };
    rig.server.told(user.link).into_iter().filter_map(ticket).collect()
}

#[test]
fn e6_a_query_waits_until_events_have_arrived_and_the_reply_does_not() {
    let mut rig = ClientRig::new(|_| ());
    let one = rig.watcher();
    let two = rig.watcher();
    let other = rig.open();
    let event = rig.command(other, 1, "?tell a");
    assert_eq!(rig.told(other), "r1@0");
    assert!(rig.told(one).ends_with(&format!("E{event}<0:a")), "acknowledged at once");
    ask_delivered(&mut rig, other, event);
    ask_delivered(&mut rig, one, event);
    rig.acknowledge(one, event);
    assert_eq!((delivered(&rig, other), delivered(&rig, one)), (vec![], vec![]));
    rig.acknowledge(two, event);
    assert_eq!((delivered(&rig, other), delivered(&rig, one)), (vec![event], vec![event]));
    ask_delivered(&mut rig, two, event);
    assert_eq!(delivered(&rig, two), [event], "also later");
}

#[test]
fn e6_a_query_waits_for_a_silent_client_until_its_session_has_ended() {
    let mut rig = ClientRig::new(|_| ());
    let silent = rig.watcher();
    let other = rig.open();
    let event = rig.command(other, 1, "?tell a");
    ask_delivered(&mut rig, other, event);
    rig.pass(TIMEOUT / 2, &[other]);
    assert_eq!(delivered(&rig, other), []);
    rig.pass(TIMEOUT, &[other]);
    assert_eq!((delivered(&rig, other), rig.is_open(silent)), (vec![event], false));
}

#[test]
fn e6_the_next_leader_asks_anew_whether_events_have_arrived() {
    let mut rig = ClientRig::new(|_| ());
    let mut watcher = rig.watcher();
    let mut other = rig.open();
    let event = rig.command(other, 1, "?tell a");
    ask_delivered(&mut rig, other, event);
    rig.restart();
    rig.attach(&mut other, 0);
    ask_delivered(&mut rig, other, event);
    assert_eq!(delivered(&rig, other), []);
    rig.attach(&mut watcher, 0);
    rig.acknowledge(watcher, event);
    assert_eq!(delivered(&rig, other), [event]);
}

#[test]
fn e6_the_end_of_a_session_ends_the_wait_for_it() {
    let mut rig = ClientRig::new(|options| options.outbox_events = 8);
    let closing = rig.watcher();
    let other = rig.open();
    let full = [rig.watcher(), rig.watcher()];
    rig.command(other, 1, "!tell a");
    rig.ask(closing.link, ClientRequest::Close);
    for sequence in 2..=9 {
        rig.command(other, sequence, "tell b");
    }
    assert!(full.iter().all(|user| rig.is_open(*user) && rig.outbox(*user).is_empty()), "given up");
    assert!(rig.told(other).ends_with(" r1@0"), "{}", rig.told(other));

    let mut rig = ClientRig::new(|_| ());
    let _silent = rig.watcher();
    let other = rig.open();
    rig.command(other, 1, "!tell a");
    rig.pass(TIMEOUT / 2, &[other]);
    assert_eq!(rig.told(other), "");
    rig.pass(TIMEOUT, &[other]);
    assert_eq!(rig.told(other), "r1@0", "expired");
}

#[test]
fn e6_a_client_that_leaves_an_atomic_event_unacknowledged_counts_as_silent() {
    let mut rig = ClientRig::new(|_| ());
    let slow = rig.watcher();
    let other = rig.open();
    rig.pass(TIMEOUT, &[slow, other]);
    let confirmed = rig.confirmed(slow);
    assert!(confirmed.is_some());
    rig.command(other, 1, "!tell a");
    rig.pass(TIMEOUT - Duration::from_millis(100), &[slow, other]);
    assert!(rig.is_open(slow), "a full timeout from then on");
    assert_eq!(rig.confirmed(slow), confirmed);
    rig.pass(Duration::from_millis(300), &[slow, other]);
    assert_eq!((rig.is_open(slow), rig.told(other)), (false, "r1@0".into()));
}

#[test]
fn e6_an_acknowledgement_makes_contacts_count_again() {
    let mut rig = ClientRig::new(|_| ());
    let slow = rig.watcher();
    let other = rig.open();
    for round in 0..3 {
        let event = rig.command(other, 2 * round + 1, "!tell a");
        rig.pass(TIMEOUT * 4 / 5, &[slow, other]);
        let next = rig.command(other, 2 * round + 2, "!tell b");
        // The second event has a timeout of its own.
        rig.acknowledge(slow, event);
        rig.pass(TIMEOUT * 4 / 5, &[slow, other]);
        assert!(rig.is_open(slow));
        let before = rig.confirmed(slow);
        rig.keep_alive(slow, 1_000_000 + round, next);
        rig.pass(Duration::from_millis(100), &[other]);
        assert_ne!(rig.confirmed(slow), before, "also the contact that carries it");
    }
    assert_eq!(rig.stats().sessions_expired, 0);
}

#[test]
fn e6_a_steady_stream_of_atomic_events_starves_no_keep_alive() {
    // The client acknowledges at once, or always has events on their way.
    for behind in [0, 1, 5] {
        let mut rig = ClientRig::new(|_| ());
        let watcher = rig.watcher();
        let other = rig.open();
        let mut events = Vec::new();
        for step in 1..=200 {
            rig.keep_alive(watcher, step, 0);
            events.push(rig.command(other, step, "?tell a"));
            if let Some(received) = events.iter().nth_back(behind) {
                rig.acknowledge(watcher, *received);
            }
            rig.pass(Duration::from_millis(50), &[]);
            let expected = step.saturating_sub(behind.saturating_sub(1) as u64).max(1);
            assert_eq!(rig.confirmed(watcher), Some(expected), "{behind} events behind");
        }
        assert_eq!(rig.stats().sessions_expired, 0);
    }
}

#[test]
fn e6_a_retry_passes_the_same_test() {
    let mut rig = ClientRig::new(|_| ());
    let watcher = rig.watcher();
    let mut other = rig.open();
    let event = rig.command(other, 1, "!tell a");
    rig.attach(&mut other, 0);
    rig.command(other, 1, "!tell a");
    rig.command(other, 1, "!tell a");
    assert_eq!(rig.told(other), "attached");
    assert_eq!(rig.server.engine.status(rig.server.now).counters.answered_from_table, 2);
    rig.acknowledge(watcher, event);
    assert_eq!(rig.told(other), "attached r1@0", "once");
    rig.command(other, 1, "!tell a");
    assert_eq!(rig.told(other), "attached r1@0 r1@0");
}

#[test]
fn e6_a_retry_at_another_leader_passes_the_same_test() {
    for acknowledged in [false, true] {
        let mut rig = ClientRig::new(|_| ());
        let mut watcher = rig.watcher();
        let mut other = rig.open();
        let event = rig.command(other, 1, "!tell a");
        if acknowledged {
            rig.acknowledge(watcher, event);
            assert_eq!(rig.told(other), "r1@0");
        }
        rig.restart();
        rig.attach(&mut other, 0);
        rig.command(other, 1, "!tell a");
        assert_eq!(rig.told(other), "attached", "this leader was told nothing yet");
        assert!({
            let engine = &rig.server.engine;
            engine
                .deliveries()
                .is_some_and(|deliveries| deliveries.is_held(engine.table(), EntryNumber(event)))
        });
        // At this leader, too, its contacts do not count before that.
        rig.pass(TIMEOUT / 2, &[other]);
        rig.attach(&mut watcher, if acknowledged { event } else { 0 });
        if !acknowledged {
            assert_eq!(rig.told(watcher), format!("attached E{event}<0:a"));
            rig.pass(TIMEOUT / 4, &[watcher, other]);
            assert_eq!(rig.confirmed(watcher), None);
            rig.acknowledge(watcher, event);
        }
        assert_eq!(rig.told(other), "attached r1@0");
        rig.pass(TIMEOUT * 2, &[watcher, other]);
        assert!(rig.is_open(watcher) && rig.confirmed(watcher).is_some());
    }
}

#[test]
fn hostile_acknowledgements_change_nothing() {
    let mut rig = ClientRig::new(|options| options.outbox_events = 8);
    let watcher = rig.watcher();
    let other = rig.open();
    let event = rig.command(other, 1, "!tell a");
    let stranger = rig.server.greeted_by(client(None));
    let last = rig.last_index();
    for beyond in [event + 1, event + 1_000, u64::MAX] {
        rig.acknowledge(watcher, beyond);
        rig.keep_alive(watcher, 1, beyond);
    }
    // Acknowledgements of another session, and without a session.
    rig.acknowledge(other, event);
    rig.ask(stranger, ClientRequest::Acknowledge { event: EntryNumber(event) });
    assert!(!rig.server.is_closed(stranger));
    assert_eq!((rig.told(other), rig.outbox(watcher)), (String::new(), vec![event]));
    rig.command_having(watcher, 2, u64::MAX, "x");
    assert_eq!((rig.told(other), rig.outbox(watcher)), (String::new(), vec![event]));
    // Many acknowledgements cause no log entries.
    for _ in 0..5_000 {
        rig.acknowledge(watcher, event - 1);
    }
    for _ in 0..5_000 {
        rig.acknowledge(watcher, event);
    }
    assert_eq!(rig.last_index(), last + 1);
    assert_eq!(rig.told(other), "r1@0");
}
