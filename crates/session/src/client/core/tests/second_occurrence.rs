//! Tests that the core resets each backoff and counter once the problem is over, and no sooner.
//!
//! Other tests cover the free redirect (`router`), the interval of a late keep-alive (`keep_alive`), the
//! patience after a slow search (`time_limits`), and the second gap in the events (`e4_…`).

use std::ops::RangeInclusive;

use atomix_protocol::access::Limit;
use atomix_protocol::{EntryNumber, Term};

use super::leader::{APPLIED, Script, command_in, healthy, ignores_calls, only_attaches};
use super::*;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

struct Row {
    name: &'static str,
    start: fn() -> Rig,
    /// Causes the problem, and measures how the client reacts. Times are in milliseconds.
    measure: fn(&mut Rig) -> u128,
    /// Ends the problem, after which `measure` must return a value in `initial` again.
    recover: fn(&mut Rig),
    initial: RangeInclusive<u128>,
    /// Falls just short of ending the problem, after which `measure` must return a value in `escalated`.
    almost_recover: fn(&mut Rig),
    escalated: RangeInclusive<u128>,
}

const TABLE: &[Row] = &[
    Row {
        name: "the pause between attempts to find the leader",
        start: Rig::connected,
        measure: pause_before_search,
        recover: |rig| _ = rig.serve(SECOND, healthy),
        initial: 0..=5,
        almost_recover: attach_without_confirmation,
        escalated: 187..=250,
    },
    Row {
        name: "the timeout of an attempt to attach the session",
        start: Rig::connected,
        measure: patience_with_attach,
        recover: |rig| _ = rig.serve(SECOND, healthy),
        initial: 500..=500,
        almost_recover: attach_without_confirmation,
        escalated: 2_000..=2_000,
    },
    Row {
        name: "the timeout for an unresponsive leader",
        start: Rig::connected,
        measure: patience_with_leader,
        recover: |rig| _ = rig.serve(SECOND, healthy),
        initial: 360..=360,
        almost_recover: attach_without_confirmation,
        escalated: 1_000..=1_000,
    },
    Row {
        name: "the pause before a resend, when the command is applied",
        start: Rig::connected,
        measure: pause_after_rejection,
        recover: apply_commands,
        initial: 5..=5,
        almost_recover: |rig| _ = rig.serve(SECOND, ignores_calls),
        escalated: 80..=80,
    },
    Row {
        name: "the pause before a resend, when the client reconnects",
        start: Rig::connected,
        measure: pause_after_rejection,
        recover: |rig| _ = reconnect(rig),
        initial: 5..=5,
        almost_recover: |rig| _ = rig.serve(SECOND, ignores_calls),
        escalated: 80..=80,
    },
    Row {
        name: "the immediate resend after a gap, when the command is applied",
        start: Rig::connected,
        measure: pause_after_gap,
        recover: apply_commands,
        initial: 0..=0,
        almost_recover: |rig| _ = rig.serve(SECOND, ignores_calls),
        escalated: 5..=5,
    },
    Row {
        name: "the immediate resend after a gap, when the client reconnects",
        start: Rig::connected,
        measure: pause_after_gap,
        recover: |rig| _ = reconnect(rig),
        initial: 0..=0,
        almost_recover: |rig| _ = rig.serve(SECOND, ignores_calls),
        escalated: 5..=5,
    },
    Row {
        name: "the time for which a rate-limited command is retried",
        start: Rig::connected,
        measure: patience_with_rate_limit,
        recover: |rig| {
            rig.submit(5);
            rig.serve(SECOND, healthy);
        },
        initial: 2_000..=3_000,
        almost_recover: |rig| {
            rig.query();
            rig.serve(SECOND, healthy);
        },
        escalated: 0..=5,
    },
    Row {
        name: "the number of commands that are resent together after a disconnect",
        start: Rig::connected,
        measure: commands_resent_together,
        recover: apply_commands,
        initial: 2..=2,
        almost_recover: |rig| _ = rig.serve(SECOND, ignores_calls),
        escalated: 1..=1,
    },
    Row {
        name: "the number of sessions that a brief denial ends",
        start: Rig::connected,
        measure: sessions_ended_by_brief_denial,
        recover: |rig| _ = rig.serve(SECOND, healthy),
        initial: 0..=0,
        almost_recover: |rig| rig.now = rig.now + 500 * MS,
        escalated: 1..=1,
    },
    Row {
        name: "the pause before the read connection is redialed",
        start: Rig::with_reader,
        measure: pause_before_redialing_reader,
        recover: |rig| {
            rig.send_hello(LinkId(rig.core.last_link));
            rig.serve(SECOND, healthy);
        },
        initial: 50..=50,
        almost_recover: |rig| {
            rig.send_hello(LinkId(rig.core.last_link));
            rig.drain();
        },
        escalated: 400..=400,
    },
    Row {
        name: "the time for which linearizable reads avoid the read connection",
        start: with_reader_at_follower,
        measure: time_without_reader,
        recover: |rig| _ = rig.serve(SECOND, healthy),
        initial: 1_000..=1_000,
        almost_recover: |rig| _ = rig.serve(999 * MS, healthy),
        escalated: 2_000..=2_000,
    },
    Row {
        name: "the pause before a spare connection is replaced",
        start: || {
            let mut rig = Rig::invited(0);
            time_until(&mut rig, healthy, is_dial);
            rig.greet_as_successor(LinkId(rig.core.last_link));
            rig.serve(5 * SECOND, healthy);
            rig
        },
        measure: pause_before_replacing_spare,
        recover: |rig| _ = rig.serve(5 * SECOND, healthy),
        initial: 5_000..=5_000,
        almost_recover: |rig| _ = rig.serve(4_999 * MS, healthy),
        escalated: 20_000..=20_000,
    },
    Row {
        name: "the pause between attempts to replace a relay with a direct connection",
        start: Rig::connected,
        measure: pause_between_side_links,
        recover: |rig| _ = reconnect(rig),
        initial: 1_000..=1_000,
        almost_recover: |rig| _ = rig.serve(500 * MS, healthy),
        escalated: 2_000..=2_000,
    },
];

#[test]
fn each_backoff_starts_over_after_a_recovery_and_only_then() {
    for Row { name, start, measure, recover, initial, almost_recover, escalated } in TABLE {
        let mut rig = start();
        let first = measure(&mut rig);
        assert!(initial.contains(&first), "{name}: {first} at first, instead of {initial:?}");
        recover(&mut rig);
        let second = measure(&mut rig);
        assert!(initial.contains(&second), "{name}: {second} after a recovery, instead of {initial:?}");
        almost_recover(&mut rig);
        let third = measure(&mut rig);
        assert!(escalated.contains(&third), "{name}: {third} without a recovery, instead of {escalated:?}");
    }
}

/// Returns the number of milliseconds until the core produces an output that satisfies `stop`.
fn time_until(rig: &mut Rig, script: Script, stop: fn(&Output) -> bool) -> u128 {
    let started = rig.now;
    rig.serve_until(MINUTE, script, stop);
    rig.now.since(started).as_millis()
}

fn is_dial(output: &Output) -> bool {
    matches!(output, Output::Dial(..))
}

fn is_close(output: &Output) -> bool {
    matches!(output, Output::Close(_))
}

fn is_command(output: &Output) -> bool {
    matches!(request(output.clone()), Some(ClientRequest::Command(_)))
}

fn attach_without_confirmation(rig: &mut Rig) {
    let is_keep_alive =
        |output: &Output| matches!(request(output.clone()), Some(ClientRequest::KeepAlive(_)));
    rig.serve_until(MINUTE, only_attaches, is_keep_alive);
}

/// Replaces the main connection, without responding to any call. Returns the outputs.
fn reconnect(rig: &mut Rig) -> Vec<Output> {
    rig.disconnect();
    rig.serve(100 * MS, ignores_calls)
}

fn apply_commands(rig: &mut Rig) {
    for sequence in rig.core.window.lowest_unanswered().0..=rig.core.window.last_submitted().0 {
        let (sequence, outcome) = (Sequence(sequence), ReplyOutcome::Applied);
        let header = ReplyHeader { sequence, index: APPLIED, event_index: EntryNumber::ZERO, outcome };
        rig.respond(LinkId(rig.core.last_link), ClientResponse::Reply(header, Bytes::new()));
    }
}

/// Sends `count` commands, unless earlier ones are still unanswered. Returns the first unanswered command.
fn unanswered_commands(rig: &mut Rig, count: usize) -> Sequence {
    rig.core.waiting_bytes = 1 << 20;
    if rig.core.window.is_empty() {
        (0..count).for_each(|_| _ = rig.submit(5));
    }
    rig.drain();
    rig.core.window.lowest_unanswered()
}

/// Runs `occurrence` several times in a row, which escalates the backoff, and returns its first result.
fn first_of(count: usize, mut occurrence: impl FnMut() -> u128) -> u128 {
    let first = occurrence();
    (1..count).for_each(|_| _ = occurrence());
    first
}

fn pause_before_search(rig: &mut Rig) -> u128 {
    let pause = first_of(20, || {
        rig.disconnect();
        time_until(rig, |_| None, is_dial)
    });
    rig.disconnect();
    pause
}

fn patience_with_attach(rig: &mut Rig) -> u128 {
    rig.disconnect();
    time_until(rig, |_| None, is_dial);
    rig.send_hello(LinkId(rig.core.last_link));
    time_until(rig, |_| None, is_close)
}

fn patience_with_leader(rig: &mut Rig) -> u128 {
    rig.submit(5);
    time_until(rig, |_| None, is_close)
}

fn pause_after_rejection(rig: &mut Rig) -> u128 {
    let sequence = unanswered_commands(rig, 1);
    let link = LinkId(rig.core.last_link);
    first_of(4, || {
        rig.respond(link, ClientResponse::NotLogged { sequence, reason: NotLogged::Busy });
        time_until(rig, ignores_calls, is_command)
    })
}

fn pause_after_gap(rig: &mut Rig) -> u128 {
    let expected = unanswered_commands(rig, 1);
    rig.respond(LinkId(rig.core.last_link), ClientResponse::Gap { expected });
    time_until(rig, ignores_calls, is_command)
}

fn patience_with_rate_limit(rig: &mut Rig) -> u128 {
    let limits_rate: Script = |request| match command_in(request) {
        Some((sequence, Some(_))) => {
            Some(ClientResponse::NotLogged { sequence, reason: NotLogged::Limit(Limit::LogRate) })
        }
        _ => healthy(request),
    };
    rig.core.waiting_bytes = 1 << 20;
    rig.submit(5);
    time_until(rig, limits_rate, |output| {
        matches!(output, Output::Completed(_, Err(SessionError::NotDone(NotDone::TooFast))))
    })
}

fn commands_resent_together(rig: &mut Rig) -> u128 {
    unanswered_commands(rig, 2);
    reconnect(rig).into_iter().filter(is_command).count() as u128
}

/// Denies every handshake for 300 ms, which isn't long enough to end a session.
fn sessions_ended_by_brief_denial(rig: &mut Rig) -> u128 {
    let end = rig.now + 300 * MS;
    rig.disconnect();
    while rig.serve_until(end.since(rig.now), |_| None, is_dial).iter().any(is_dial) {
        let link = LinkId(rig.core.last_link);
        rig.core.step(rig.now, Input::Dialed(link));
        rig.respond(link, ClientResponse::Denied(Denial::UnknownToken));
    }
    u128::from(rig.core.end() == Some(SessionEnd::Denied))
}

fn pause_before_redialing_reader(rig: &mut Rig) -> u128 {
    first_of(3, || {
        rig.core.step(rig.now, Input::Closed(LinkId(rig.core.last_link)));
        time_until(rig, healthy, is_dial)
    })
}

fn with_reader_at_follower() -> Rig {
    let mut rig = Rig::new(Some("follower".into()));
    rig.open();
    rig.greet_as_successor(READER);
    rig.serve(SECOND, healthy);
    rig
}

fn time_without_reader(rig: &mut Rig) -> u128 {
    let read = Envelope::Operation(Operation { instance: InstanceId(5), number: 1 }, Bytes::new()).encode();
    let submit =
        |rig: &mut Rig| rig.core.query(rig.now, read.clone(), Consistency::Linearizable, None).unwrap();
    submit(rig);
    let ticket = ticket(rig);
    rig.respond(READER, ClientResponse::NotAnswered { ticket, reason: NotAnswered::Redirect(None) });
    let started = rig.now;
    while rig.now < started + MINUTE {
        rig.serve(100 * MS, healthy);
        submit(rig);
        if rig.serve(Duration::ZERO, healthy).iter().any(|output| matches!(output, Output::Send(READER, _))) {
            break;
        }
    }
    rig.now.since(started).as_millis()
}

fn pause_before_replacing_spare(rig: &mut Rig) -> u128 {
    first_of(2, || {
        rig.core.step(rig.now, Input::Closed(LinkId(rig.core.last_link)));
        let pause = time_until(rig, healthy, is_dial);
        rig.greet_as_successor(LinkId(rig.core.last_link));
        pause
    })
}

/// Reconnects through a relay, and fails the client's first attempt to reach the leader directly.
fn pause_between_side_links(rig: &mut Rig) -> u128 {
    rig.disconnect();
    time_until(rig, |_| None, is_dial);
    let link = LinkId(rig.core.last_link);
    rig.send_hello(link);
    rig.respond(link, ClientResponse::NotLeader { leader: Some("leader".into()), term: Term(1) });
    rig.respond(link, ClientResponse::RelayGranted);
    rig.drain();
    rig.send_hello(link);
    time_until(rig, healthy, is_dial);
    rig.core.step(rig.now, Input::Closed(LinkId(rig.core.last_link)));
    rig.core.side_link_deadline().expect("the client tries again").since(rig.now).as_millis()
}
