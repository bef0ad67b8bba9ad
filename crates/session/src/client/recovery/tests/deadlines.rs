//! Tests what a call reports when its deadline expires in each stage of a recovery.

use super::*;

const MICROSECOND: Duration = Duration::from_micros(1);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// The session had already ended when the call was made.
    NoSession,
    /// The session ended after the call was made, but before it was sent.
    SessionEndedLater,
    /// The new session was open when the call was made, but the client is still reopening its resources.
    Reopening,
    /// The call waited, and was then submitted in the new session, which hasn't responded.
    Resubmitted,
    /// The new session also ended before it sent the call.
    SecondSessionEnded,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reported {
    NotDone(NotDone),
    Unknown,
}

/// What the application does with the call's future.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Handling {
    Awaits,
    /// The application keeps the future, but only polls it after the deadline and the next recovery.
    AwaitsLate,
    Drops,
}

const TABLE: &[(CallKind, Stage, Reported)] = &[
    (CallKind::Command, Stage::NoSession, Reported::NotDone(NotDone::Recovering)),
    (CallKind::Command, Stage::SessionEndedLater, Reported::NotDone(NotDone::Recovering)),
    (CallKind::Command, Stage::Reopening, Reported::NotDone(NotDone::Recovering)),
    (CallKind::Command, Stage::Resubmitted, Reported::Unknown),
    (CallKind::Command, Stage::SecondSessionEnded, Reported::NotDone(NotDone::Recovering)),
    (CallKind::Query, Stage::NoSession, Reported::NotDone(NotDone::Recovering)),
    (CallKind::Query, Stage::SessionEndedLater, Reported::NotDone(NotDone::Recovering)),
    (CallKind::Query, Stage::Reopening, Reported::NotDone(NotDone::Recovering)),
    (CallKind::Query, Stage::Resubmitted, Reported::NotDone(NotDone::TimedOut)),
    (CallKind::Query, Stage::SecondSessionEnded, Reported::NotDone(NotDone::Recovering)),
];

/// Makes a call, and brings it into `stage` one second later.
fn arrange(kind: CallKind, stage: Stage) -> (Rig, Caller<Completion>) {
    let mut rig = Rig::new();
    if stage != Stage::SessionEndedLater {
        rig.expire();
    }
    if stage == Stage::Reopening {
        drop(rig.start_recovery());
    }
    let caller = rig.call(kind);
    rig.advance(SECOND);
    if matches!(stage, Stage::Resubmitted | Stage::SecondSessionEnded) {
        rig.recover();
        assert_eq!(rig.submitted(), 1, "a {kind:?} that waited is submitted in the new session");
    }
    if matches!(stage, Stage::SessionEndedLater | Stage::SecondSessionEnded) {
        rig.expire();
    }
    (rig, caller)
}

fn reported(caller: &mut Caller<Completion>) -> Option<Reported> {
    Some(match caller.poll()?.expect_err("no session responded") {
        SessionError::NotDone(reason) => Reported::NotDone(reason),
        SessionError::Unknown(_) => Reported::Unknown,
    })
}

// Rule: S5 S14
#[test]
fn a_call_reports_the_right_outcome_at_its_deadline_in_every_stage() {
    for handling in [Handling::Awaits, Handling::AwaitsLate, Handling::Drops] {
        for &(kind, stage, expected) in TABLE {
            let row = format!("{kind:?} in the stage {stage:?}, whose caller {handling:?}");
            let (mut rig, caller) = arrange(kind, stage);
            let mut caller = Some(caller).filter(|_| handling != Handling::Drops);

            rig.advance(LIMIT - SECOND - MICROSECOND);
            if let Some(caller) = caller.as_mut().filter(|_| handling == Handling::Awaits) {
                assert_eq!(reported(caller), None, "{row}: reported before the deadline");
            }
            rig.advance(MICROSECOND);
            if let Some(mut caller) = caller.take_if(|_| handling == Handling::Awaits) {
                assert_eq!(reported(&mut caller), Some(expected), "{row}: wrong outcome at the deadline");
            }

            rig.expire();
            rig.recover();
            assert_eq!(rig.submitted(), 0, "{row}: submitted after its deadline");
            if let Some(mut caller) = caller {
                assert_eq!(reported(&mut caller), Some(expected), "{row}: wrong outcome after the deadline");
            }

            rig.advance(Duration::ZERO);
            assert!(locked(&rig.runtime.tasks).is_empty(), "{row}: a background task is still running");
            rig.expire();
            assert_eq!(rig.call(kind).poll(), None, "{row}: there is no room for the next call to wait");
        }
    }
}

// Rule: S14
#[test]
fn a_call_that_recovers_just_before_its_deadline_keeps_its_result() {
    for &(kind, stage, _) in TABLE {
        let row = format!("{kind:?} in the stage {stage:?}");
        let (mut rig, mut caller) = arrange(kind, stage);
        rig.advance(LIMIT - SECOND - MICROSECOND);
        rig.expire();
        rig.recover();
        assert_eq!(rig.submitted(), 1, "{row}");
        rig.session.complete_calls(&Ok(outcome()));
        // The deadline passes before the caller gets to run.
        rig.advance(SECOND);
        assert_eq!(caller.poll(), Some(Ok(outcome())), "{row}");
    }
}

// Rule: S14
#[test]
fn dropping_the_future_of_a_waiting_call_only_cancels_a_query() {
    for &(kind, stage, _) in TABLE {
        let (mut rig, caller) = arrange(kind, stage);
        drop(caller);
        rig.advance(SECOND);
        rig.expire();
        rig.recover();
        assert_eq!(
            rig.submitted(),
            usize::from(kind == CallKind::Command),
            "{kind:?} in the stage {stage:?}"
        );
    }
}

#[test]
fn waiting_for_resources_to_reopen_ends_at_the_deadline() {
    /// What happens during the wait, and what `reopened` returns before the deadline.
    type Row = (&'static str, fn(&mut Rig), Option<bool>);
    let table: [Row; 4] = [
        ("no session opens", |_| (), None),
        ("the resources aren't reopened", |rig| drop(rig.start_recovery()), None),
        ("the client recovers", Rig::recover, Some(true)),
        ("the client ends", |rig| rig.client.end(), Some(false)),
    ];
    for (row, happen, early) in table {
        let mut rig = Rig::new();
        rig.expire();
        let (client, since) = (rig.client.clone(), rig.client.now());
        let mut reopened = std::pin::pin!(client.reopened(since));
        let mut poll = || reopened.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(poll(), Poll::Pending, "{row}");
        rig.advance(LIMIT - MICROSECOND);
        happen(&mut rig);
        assert_eq!(poll(), early.map_or(Poll::Pending, Poll::Ready), "{row}: just before the deadline");
        if early.is_none() {
            rig.advance(MICROSECOND);
            assert_eq!(poll(), Poll::Ready(false), "{row}: at the deadline");
        }
    }
}
