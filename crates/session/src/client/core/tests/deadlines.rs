//! Tests what each kind of call reports when its deadline expires, in each stage in which the call can wait.

use atomix_protocol::{Effect, HasEffect};

use super::leader::{APPLIED, Script, busy, command_in, healthy, ignores_calls};
use super::*;
use crate::Outcome;

/// The time limit of each call. It is short enough that no connection times out first.
const LIMIT: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);
const WINDOW: usize = 16;
const INSTANCE: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Command,
    /// A command that the library sends on its own initiative, such as the release of a lock.
    Reserved,
    Query,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// The client is still opening its session.
    Opening,
    /// The client lost its connection before the call, and is searching for the leader.
    Disconnected,
    /// The call is queued in the client, because the window is full.
    Queued,
    Sent,
    SentToReadServer,
    /// The call was sent, and the connection then broke.
    ConnectionLost,
    /// The call was sent again on a new connection.
    Resent,
    /// The server keeps rejecting the call because it is busy.
    ServerBusy,
    /// The server rejected the command because its disk is full, and hasn't responded since.
    DiskFull,
    /// The response arrived, but the client must deliver an event first.
    AwaitingEvent,
    /// The response arrived, but an earlier command on the same resource is still unanswered.
    BehindEarlierCall,
    /// The call was sent, and the application then started to close the session.
    Closing,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reported {
    Done,
    TimedOut,
    Unknown,
}

/// What the client sends for a call after its deadline, once it has a working leader again.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Later {
    Nothing,
    Skip,
    TheCall,
}

const TABLE: &[(Kind, Stage, Reported, Later)] = &[
    (Kind::Command, Stage::Opening, Reported::Unknown, Later::TheCall),
    (Kind::Command, Stage::Disconnected, Reported::Unknown, Later::TheCall),
    (Kind::Command, Stage::Queued, Reported::TimedOut, Later::Skip),
    (Kind::Command, Stage::Sent, Reported::Unknown, Later::TheCall),
    (Kind::Command, Stage::ConnectionLost, Reported::Unknown, Later::TheCall),
    (Kind::Command, Stage::Resent, Reported::Unknown, Later::TheCall),
    (Kind::Command, Stage::ServerBusy, Reported::Unknown, Later::TheCall),
    (Kind::Command, Stage::DiskFull, Reported::Unknown, Later::Skip),
    (Kind::Command, Stage::AwaitingEvent, Reported::Unknown, Later::Nothing),
    (Kind::Command, Stage::BehindEarlierCall, Reported::Done, Later::Nothing),
    (Kind::Command, Stage::Closing, Reported::Unknown, Later::TheCall),
    (Kind::Reserved, Stage::Opening, Reported::Unknown, Later::TheCall),
    (Kind::Reserved, Stage::Disconnected, Reported::Unknown, Later::TheCall),
    (Kind::Reserved, Stage::Queued, Reported::Unknown, Later::TheCall),
    (Kind::Reserved, Stage::Sent, Reported::Unknown, Later::TheCall),
    (Kind::Reserved, Stage::ConnectionLost, Reported::Unknown, Later::TheCall),
    (Kind::Reserved, Stage::Resent, Reported::Unknown, Later::TheCall),
    (Kind::Reserved, Stage::ServerBusy, Reported::Unknown, Later::TheCall),
    (Kind::Reserved, Stage::DiskFull, Reported::Unknown, Later::TheCall),
    (Kind::Reserved, Stage::AwaitingEvent, Reported::Unknown, Later::Nothing),
    (Kind::Reserved, Stage::BehindEarlierCall, Reported::Done, Later::Nothing),
    (Kind::Reserved, Stage::Closing, Reported::Unknown, Later::TheCall),
    (Kind::Query, Stage::Opening, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::Disconnected, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::Queued, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::Sent, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::SentToReadServer, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::ConnectionLost, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::Resent, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::ServerBusy, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::AwaitingEvent, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::BehindEarlierCall, Reported::TimedOut, Later::Nothing),
    (Kind::Query, Stage::Closing, Reported::TimedOut, Later::Nothing),
];

/// Returns the body of the call under test, which differs from that of every other call.
fn body() -> Bytes {
    Envelope::Operation(Operation { instance: InstanceId(INSTANCE), number: 2 }, Bytes::new()).encode()
}

/// The call under test, with its sequence number or query number.
#[derive(Clone, Copy)]
struct Call {
    kind: Kind,
    number: u64,
}

impl Call {
    fn submit(rig: &mut Rig, kind: Kind) -> Self {
        let (now, deadline) = (rig.now, Some(rig.now + LIMIT));
        let number = match kind {
            Kind::Command => rig.core.submit(now, body(), deadline).map(|sequence| sequence.0),
            Kind::Reserved => rig.core.submit_reserved(now, body(), deadline).map(|sequence| sequence.0),
            Kind::Query => rig.core.query(now, body(), Consistency::Sequential, deadline),
        };
        Call { kind, number: number.expect("the client accepts the call") }
    }

    /// Responds to the call, and tells the client to deliver the events up to `event_index` first.
    fn respond(self, rig: &mut Rig, event_index: u64) {
        if self.kind == Kind::Query {
            let ticket = ticket(rig);
            rig.answer(MAIN, ticket, APPLIED.0, event_index);
        } else {
            rig.reply(self.number, APPLIED.0, event_index);
        }
    }

    fn reported(self, output: &Output) -> Option<Reported> {
        let result = match output {
            Output::Answered(number, result) if self.kind == Kind::Query && *number == self.number => result,
            Output::Completed(number, result) if self.kind != Kind::Query && number.0 == self.number => {
                result
            }
            _ => return None,
        };
        Some(match result {
            Ok(Outcome { index, .. }) if index.0 == APPLIED.0 => Reported::Done,
            Err(SessionError::NotDone(NotDone::TimedOut)) => Reported::TimedOut,
            Err(SessionError::Unknown(_)) => Reported::Unknown,
            other => panic!("unexpected result for a {:?}: {other:?}", self.kind),
        })
    }

    fn sent(self, output: &Output) -> Option<Later> {
        let request = request(output.clone())?;
        if let ClientRequest::Query(_, sent) = &request {
            return (*sent == body()).then_some(Later::TheCall);
        }
        let (sequence, sent) = command_in(&request)?;
        let is_this_call = self.kind != Kind::Query && sequence.0 == self.number;
        is_this_call.then_some(if sent.is_some() { Later::TheCall } else { Later::Skip })
    }
}

/// Creates a session, and brings a call into `stage`. Also returns how the leader behaves until the deadline.
fn arrange(kind: Kind, stage: Stage) -> (Rig, Call, Script) {
    let mut rig = match stage {
        Stage::Opening => Rig::new(None),
        Stage::SentToReadServer => Rig::with_reader(),
        _ => Rig::connected(),
    };
    rig.core.waiting_bytes = 1 << 20;
    match stage {
        Stage::Disconnected => rig.disconnect(),
        Stage::Queued => (0..=WINDOW).for_each(|_| _ = rig.submit(INSTANCE + 1)),
        Stage::BehindEarlierCall => _ = rig.submit(INSTANCE),
        _ => {}
    }
    let call = Call::submit(&mut rig, kind);
    match stage {
        Stage::ConnectionLost | Stage::Resent => {
            rig.drain();
            rig.disconnect();
        }
        Stage::DiskFull => {
            rig.drain();
            let sequence = Sequence(call.number);
            rig.respond(MAIN, ClientResponse::NotLogged { sequence, reason: NotLogged::Full });
        }
        Stage::AwaitingEvent => call.respond(&mut rig, APPLIED.0),
        Stage::BehindEarlierCall => call.respond(&mut rig, 0),
        Stage::Closing => rig.core.close(rig.now),
        _ => {}
    }
    let script: Script = match stage {
        Stage::Opening | Stage::Disconnected | Stage::ConnectionLost => |_| None,
        Stage::ServerBusy => busy,
        _ => ignores_calls,
    };
    (rig, call, script)
}

// Rule: S4 S5
#[test]
fn a_call_reports_the_right_outcome_at_its_deadline_in_every_stage() {
    for &(kind, stage, expected, expected_later) in TABLE {
        let row = format!("{kind:?} in the stage {stage:?}");
        let (mut rig, call, script) = arrange(kind, stage);
        let deadline = rig.now + LIMIT;
        let results = |outputs: &[Output]| Vec::from_iter(outputs.iter().filter_map(|it| call.reported(it)));

        let before = rig.serve(LIMIT - Duration::from_micros(1), script);
        assert_eq!(results(&before), [], "{row}: reported before the deadline");
        let at_deadline = rig.serve_until(SECOND, script, |output| call.reported(output).is_some());
        assert_eq!((results(&at_deadline), rig.now), (vec![expected], deadline), "{row}");

        // On a new connection, the client sends everything that it still considers unanswered.
        rig.disconnect();
        let after = rig.serve(SECOND, healthy);
        assert_eq!(results(&after), [], "{row}: reported twice");
        let later = after.iter().find_map(|output| call.sent(output)).unwrap_or(Later::Nothing);
        assert_eq!(later, expected_later, "{row}: what the client sent afterward");
        if kind != Kind::Query && expected == Reported::TimedOut {
            let mut outputs = before.iter().chain(&at_deadline).chain(&after);
            let was_sent = outputs.any(|output| call.sent(output) == Some(Later::TheCall));
            assert!(!was_sent, "{row}: a command that was reported as not done was sent");
        }

        let Core { window, queries, .. } = &rig.core;
        let bytes = [
            window.queued_bytes(),
            window.bytes_in_flight(),
            queries.queued_bytes(),
            queries.bytes_in_flight(),
        ];
        assert_eq!(
            (window.in_flight(), queries.len(), bytes),
            (0, 0, [0; 4]),
            "{row}: capacity is still held"
        );
    }
}

/// Submits a command, and has the leader respond to it a second after the application starts to close.
fn close_with_a_late_reply(rig: &mut Rig) {
    let sequence = rig.submit(INSTANCE);
    rig.core.close(rig.now);
    rig.serve(SECOND, ignores_calls);
    rig.reply(sequence.0, APPLIED.0, 0);
}

/// Queues a query behind a full window, and has the leader make room for it a second after the application
/// starts to close.
fn close_with_a_queued_query(rig: &mut Rig) {
    rig.core.waiting_bytes = 1 << 20;
    (0..=WINDOW).for_each(|_| _ = rig.query());
    let ticket = ticket(rig);
    rig.core.close(rig.now);
    rig.serve(SECOND, ignores_calls);
    rig.answer(MAIN, ticket, APPLIED.0, 0);
}

#[test]
fn closing_gives_up_after_one_session_timeout_without_progress() {
    /// The stage, how to reach it, the leader, the expected time in seconds, and the commands' effects.
    type Row = (&'static str, fn(&mut Rig), Script, u32, &'static [Effect]);
    let unsent_command = |rig: &mut Rig| {
        rig.disconnect();
        rig.submit(INSTANCE);
    };
    let table: [Row; 6] = [
        ("no leader", Rig::disconnect, |_| None, 3, &[]),
        ("no response to the request to close", |_| (), ignores_calls, 3, &[]),
        ("a command that was never sent", unsent_command, |_| None, 3, &[Effect::NotDone]),
        ("an unanswered command", |rig| _ = rig.submit(INSTANCE), ignores_calls, 3, &[Effect::Unknown]),
        ("a late reply", close_with_a_late_reply, ignores_calls, 4, &[]),
        ("a query that leaves the queue", close_with_a_queued_query, ignores_calls, 4, &[]),
    ];
    for (row, arrange, script, seconds, expected) in table {
        let mut rig = Rig::connected();
        let started = rig.now;
        arrange(&mut rig);
        rig.core.close(rig.now);
        let closed = Output::State(SessionState::Closed);
        let outputs = rig.serve_until(10 * SECOND, script, |output| *output == closed);
        assert_eq!(rig.now.since(started), seconds * SECOND, "{row}");
        let effect = |output: &Output| match output {
            Output::Completed(_, Err(error)) => Some(error.effect()),
            _ => None,
        };
        assert_eq!(Vec::from_iter(outputs.iter().filter_map(effect)), expected, "{row}");
    }
}
