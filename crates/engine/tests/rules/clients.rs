//! Tests how a server responds to individual client requests.

use std::time::Duration;

use atomix_engine::Input;
use atomix_protocol::client::{
    Attach, ClientRequest, ClientResponse, Consistency, EndReason, NotAnswered, NotLogged, OpenSession,
    QueryHeader, ReplyOutcome,
};
use atomix_protocol::session::SessionEntry;
use atomix_protocol::{EntryNumber, LinkId, Sequence, SessionId, SessionKey};
use bytes::Bytes;

use crate::support::single_server::{
    KEY, SingleServer, client, command, entry, header, leader, leader_with, open,
};

fn attach(session: SessionId) -> Attach {
    Attach { session, key: KEY, last_event: EntryNumber::ZERO, read_only: false }
}

fn query(ticket: u64, consistency: Consistency, after_sequence: u64) -> ClientRequest {
    let after_sequence = Sequence(after_sequence);
    ClientRequest::Query(
        QueryHeader { ticket, consistency, after_index: EntryNumber::ZERO, after_sequence },
        Bytes::new(),
    )
}

/// Sequences answered on a link, each with a letter: `r`eply, `s`kipped, `n`ot logged, `g`ap.
fn story(rig: &SingleServer, link: LinkId) -> String {
    let word = |response| match response {
        ClientResponse::Reply(header, _) if header.outcome == ReplyOutcome::Skipped => {
            format!("s{}", header.sequence)
        }
        ClientResponse::Reply(header, _) => format!("r{}", header.sequence),
        ClientResponse::NotLogged { sequence, .. } => format!("n{sequence}"),
        ClientResponse::Gap { expected } => format!("g{expected}"),
        _ => String::new(),
    };
    let words: Vec<String> = rig.told(link).into_iter().map(word).filter(|word| !word.is_empty()).collect();
    words.join(" ")
}

#[test]
fn s1_a_request_waits_for_a_leader_that_is_about_to_be_established() {
    let mut rig = SingleServer::member(1);
    rig.wait(Duration::from_secs(2));
    while rig.engine.status(rig.now).role != "leader" {
        assert!(rig.write_one());
    }
    let (opener, attacher) = (rig.greeted_by(client(None)), rig.greeted_by(client(None)));
    rig.ask(opener, ClientRequest::Open(open(1)));
    rig.ask(attacher, ClientRequest::Attach(attach(SessionId(1))));
    assert_eq!(rig.told(opener), []);
    rig.write();
    assert!(rig.opened(opener).is_some());
    let session = SessionId(1);
    let reason = EndReason::Unknown;
    assert_eq!(rig.told(attacher), [ClientResponse::Ended { session, reason }]);
}

#[test]
fn s1_a_server_that_does_not_lead_says_so() {
    let mut rig = SingleServer::member(3);
    let link = rig.greeted_by(client(None));
    for request in [ClientRequest::Open(open(1)), ClientRequest::Attach(attach(SessionId(1)))] {
        rig.ask(link, request);
        assert!(matches!(rig.told(link).last(), Some(ClientResponse::NotLeader { leader: None, .. })));
    }
    let mut empty = SingleServer::empty(3);
    let link = empty.greeted_by(client(None));
    empty.ask(link, ClientRequest::Open(open(1)));
    empty.ask(link, ClientRequest::Status);
    assert!(matches!(
        &empty.told(link)[..],
        [ClientResponse::NotLeader { .. }, ClientResponse::Status(status)] if status.role == "forming"
    ));
}

#[test]
fn s7_a_leader_behind_a_session_does_not_say_that_it_ended() {
    let (mut rig, _, session) = leader();
    let (earlier, later) = (rig.greeted_by(client(None)), rig.greeted_by(client(None)));
    rig.ask(earlier, ClientRequest::Attach(attach(SessionId(1))));
    let ended = SessionId(1);
    let reason = EndReason::Unknown;
    assert_eq!(rig.told(earlier), [ClientResponse::Ended { session: ended, reason }]);
    // A leader of a later term opened it, and this one does not know of that leader yet.
    rig.ask(later, ClientRequest::Attach(attach(SessionId(session.0 + 100))));
    assert!(matches!(rig.told(later)[..], [ClientResponse::NotLeader { leader: None, .. }]));
}

#[test]
fn s1_a_retry_of_an_attempt_finds_its_session() {
    let (mut rig, first, session) = leader();
    let last = rig.engine.status(rig.now).last_index;
    let second = rig.greeted_by(client(None));
    rig.ask(second, ClientRequest::Open(open(1)));
    assert_eq!(rig.opened(second), Some(session));
    assert_eq!(rig.engine.status(rig.now).last_index, last, "nothing is logged for it");
    assert!(rig.is_closed(first), "the earlier link is of no use any more");
    assert_eq!(rig.engine.stats().links_replaced, 1);

    let thief = rig.greeted_by(client(None));
    rig.ask(thief, ClientRequest::Open(OpenSession { key: SessionKey(1), ..open(1) }));
    assert!(rig.is_closed(thief) && !rig.is_closed(second));
}

#[test]
fn s1_two_tries_at_once_are_logged_once() {
    let mut rig = SingleServer::member(1);
    rig.wait(Duration::from_secs(2));
    rig.write();
    let (first, second) = (rig.greeted_by(client(None)), rig.greeted_by(client(None)));
    let last = rig.engine.status(rig.now).last_index;
    rig.ask(first, ClientRequest::Open(open(1)));
    rig.ask(second, ClientRequest::Open(open(1)));
    assert_eq!(rig.engine.status(rig.now).last_index, last.next());
    rig.write();
    assert!(rig.opened(first).is_none() && rig.opened(second).is_some());
}

#[test]
fn s1_the_timeout_is_clamped() {
    for (wanted, granted) in [(0, 200), (1_000, 1_000), (u64::MAX, 24 * 60 * 60 * 1_000)] {
        let mut rig = SingleServer::member(1);
        rig.wait(Duration::from_secs(2));
        rig.write();
        let link = rig.greeted_by(client(None));
        rig.ask(link, ClientRequest::Open(OpenSession { timeout_ms: wanted, ..open(1) }));
        rig.write();
        assert!(
            matches!(rig.told(link)[..], [ClientResponse::Opened(ref opened)] if opened.timeout_ms == granted)
        );
    }
}

#[test]
fn s1_a_session_is_given_to_whoever_has_its_key() {
    let (mut rig, _, session) = leader();
    for read_only in [false, true] {
        let link = rig.greeted_by(client(None));
        rig.ask(link, ClientRequest::Attach(Attach { key: SessionKey(1), read_only, ..attach(session) }));
        let reason = EndReason::WrongKey;
        assert_eq!(rig.told(link), [ClientResponse::Ended { session, reason }]);
        rig.ask(link, ClientRequest::Attach(Attach { read_only, ..attach(session) }));
        assert!(matches!(rig.told(link).last(), Some(ClientResponse::Attached(a)) if a.session == session));
    }
}

#[test]
fn s10_a_later_session_of_the_client_ends_the_one_before() {
    let (mut rig, first, session) = leader();
    let second = rig.greeted_by(client(None));
    rig.ask(second, ClientRequest::Open(open(2)));
    rig.write();
    let reason = EndReason::TakenOver;
    assert_eq!(rig.told(first).last(), Some(&ClientResponse::Ended { session, reason }));
    assert!(rig.opened(second).is_some_and(|other| other != session));
}

#[test]
fn s3_a_gap_is_answered_once_per_attempt() {
    let (mut rig, link, session) = leader();
    for sequence in [1, 3, 4, 5] {
        rig.hear(link, &command(session, sequence));
    }
    rig.write();
    assert_eq!(story(&rig, link), "g2 r1");
    for sequence in [3, 4] {
        rig.hear(link, &command(session, sequence));
    }
    assert_eq!(story(&rig, link), "g2 r1 g2", "it began again, and still lacks the second");
    for sequence in [2, 3, 4] {
        rig.hear(link, &command(session, sequence));
    }
    rig.write();
    assert_eq!(story(&rig, link), "g2 r1 g2 r2 r3 r4");
}

#[test]
fn s3_what_is_in_the_log_is_not_logged_again_and_what_was_applied_is_answered() {
    let (mut rig, link, session) = leader();
    let last = rig.engine.status(rig.now).last_index;
    for _ in 0..3 {
        rig.hear(link, &command(session, 1));
    }
    assert_eq!(rig.engine.status(rig.now).last_index, last.next());
    rig.write();
    assert_eq!(story(&rig, link), "r1");
    rig.hear(link, &command(session, 1));
    assert_eq!(story(&rig, link), "r1 r1");
    let status = rig.engine.status(rig.now);
    assert_eq!((status.last_index, status.counters.answered_from_table), (last.next(), 1));
}

#[test]
fn s3_a_link_that_takes_over_goes_on_where_the_log_is() {
    let (mut rig, first, session) = leader();
    rig.hear(first, &command(session, 1));
    rig.hear(first, &command(session, 2));
    rig.step(Input::Closed(first));
    let second = rig.greeted_by(client(None));
    rig.ask(second, ClientRequest::Attach(attach(session)));
    assert!(
        matches!(rig.told(second).last(), Some(ClientResponse::Attached(a)) if a.last_sequence == Sequence::ZERO)
    );
    for sequence in [1, 2, 3] {
        rig.hear(second, &command(session, sequence));
    }
    rig.write();
    assert_eq!(story(&rig, second), "r1 r2 r3");
    assert_eq!(rig.engine.status(rig.now).counters.commands_applied, 3);
}

#[test]
fn s4_a_refused_command_waits_for_its_skip() {
    let (mut rig, link, session) = leader();
    let large: &'static [u8] = Box::leak(vec![0; (1 << 20) + 1].into_boxed_slice());
    rig.ask(link, ClientRequest::Command(entry(session, 1, large).encode()));
    assert!(
        matches!(rig.told(link).last(), Some(ClientResponse::NotLogged { reason: NotLogged::TooLarge, .. })),
        "{:?}",
        rig.told(link)
    );
    rig.hear(link, &command(session, 2));
    rig.ask(link, ClientRequest::Command(SessionEntry::Skip(header(session, 1)).encode()));
    rig.hear(link, &command(session, 2));
    rig.write();
    assert_eq!(story(&rig, link), "n1 g1 s1 r2");
}

#[test]
fn s4_the_window_is_enforced_before_the_log() {
    let (mut rig, link, session) = leader();
    // During the session's slow start, the commands would wait at the leader instead.
    let first = 20;
    for sequence in 1..=first {
        rig.hear(link, &command(session, sequence));
    }
    rig.write();
    let last = 1_024 + 64;
    for sequence in first + 1..=last + 1 {
        rig.hear(link, &command(session, sequence));
    }
    let told = rig.told(link);
    let sequence = Sequence(last + 1);
    let reason = NotLogged::Busy;
    assert_eq!(told.last(), Some(&ClientResponse::NotLogged { sequence, reason }));
    rig.write();
    assert_eq!(rig.engine.status(rig.now).counters.commands_applied, last);
}

#[test]
fn q1_a_read_waits_for_its_sequence_and_not_for_ever() {
    let (mut rig, link, session) = leader();
    rig.ask(link, query(7, Consistency::Sequential, 1));
    rig.ask(link, query(8, Consistency::Sequential, 0));
    assert!(matches!(rig.told(link).last(), Some(ClientResponse::Answer(h, _)) if h.ticket == 8));
    rig.hear(link, &command(session, 1));
    rig.write();
    assert!(matches!(rig.told(link).last(), Some(ClientResponse::Answer(h, b)) if h.ticket == 7 && b == "x"));
    assert_eq!(rig.engine.stats().reads_waited, 1);

    rig.ask(link, query(9, Consistency::Sequential, 99));
    for _ in 0..12 {
        rig.wait(Duration::from_millis(500));
        rig.hear(link, &command(session, 1));
    }
    let timed_out = ClientResponse::NotAnswered { ticket: 9, reason: NotAnswered::TimedOut };
    assert_eq!(rig.told(link).iter().filter(|told| **told == timed_out).count(), 1);
}

#[test]
fn q1_a_read_waits_for_its_index() {
    for consistency in [Consistency::Linearizable, Consistency::Causal] {
        let (mut rig, link, session) = leader();
        let after_index = rig.engine.table().applied_number().next();
        let header = QueryHeader { ticket: 1, consistency, after_index, after_sequence: Sequence::ZERO };
        rig.ask(link, ClientRequest::Query(header, Bytes::new()));
        rig.wait(Duration::from_millis(200));
        assert!(!rig.told(link).iter().any(|told| matches!(told, ClientResponse::Answer(..))));
        rig.hear(link, &command(session, 1));
        rig.write();
        let Some(ClientResponse::Answer(answer, body)) = rig.told(link).pop() else {
            panic!("{:?}", rig.told(link))
        };
        assert_eq!((answer.ticket, answer.index, &body[..]), (1, after_index, &b"x"[..]));
        assert_eq!(rig.engine.stats().reads_waited, 1);
    }
}

#[test]
fn q4_reads_that_wait_are_bounded() {
    let (mut rig, link, _) = leader();
    for ticket in 0..4_097 {
        rig.ask(link, query(ticket, Consistency::Causal, 1));
    }
    let busy = ClientResponse::NotAnswered { ticket: 4_096, reason: NotAnswered::Busy };
    assert_eq!(rig.told(link).last(), Some(&busy));
    rig.step(Input::Closed(link));
    rig.wait(Duration::from_secs(6));
}

#[test]
fn r5_a_full_log_has_room_for_the_leaders_time_entries() {
    let (mut rig, link, session) = leader_with(|options| options.raft.log_memory_bytes = 1_024);
    rig.ask(link, ClientRequest::Command(entry(session, 1, b"timer 100").encode()));
    rig.write();
    let refused =
        |rig: &SingleServer| rig.told(link).iter().any(|r| matches!(r, ClientResponse::NotLogged { .. }));
    let mut sequence = 1;
    while !refused(&rig) {
        sequence += 1;
        rig.hear(link, &command(session, sequence));
    }
    rig.wait(Duration::from_millis(200));
    assert_eq!(rig.engine.stats().time_entries, 1);
}

#[test]
fn q4_a_follower_without_a_leader_redirects() {
    let mut rig = SingleServer::member(3);
    let link = rig.greeted_by(client(None));
    rig.ask(link, ClientRequest::Attach(Attach { read_only: true, ..attach(SessionId(9)) }));
    assert_eq!(rig.told(link), [], "the session may become known yet");
    rig.wait(Duration::from_millis(600));
    assert!(matches!(rig.told(link)[..], [ClientResponse::NotLeader { leader: None, .. }]));
    rig.ask(link, query(1, Consistency::Causal, 0));
    assert!(rig.is_closed(link), "no session is attached");
}
