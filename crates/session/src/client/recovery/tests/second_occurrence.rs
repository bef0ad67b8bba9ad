//! Tests that a recovery leaves nothing behind that changes how the client handles the next one.

use super::*;

/// Goes through one recovery, and checks each step. The argument identifies the row in failure messages.
type Scenario = fn(&mut Rig, &str);

const SCENARIOS: [(&str, Scenario); 5] = [
    ("a call waits and succeeds", call_waits_and_succeeds),
    ("too many calls wait", too_many_calls_wait),
    ("a call times out", call_times_out),
    ("a call is made during the reopening", call_waits_for_reopening),
    ("a guard blocks the recovery", guard_blocks_recovery),
];

// Rule: S14
#[test]
fn a_second_recovery_works_like_the_first() {
    for (first_name, first) in SCENARIOS {
        for (second_name, second) in SCENARIOS {
            let mut rig = Rig::new();
            first(&mut rig, first_name);
            let row = format!("{second_name}, after {first_name}");
            second(&mut rig, &row);
            let mut caller = rig.call(CallKind::Command);
            finish(&rig, &mut caller, &row);
        }
    }
}

// Rule: S14
#[test]
fn each_recovery_has_room_for_the_configured_number_of_waiting_calls() {
    for room in [0, 1, 3] {
        let mut rig = Rig::with_room_for(room);
        for recovery in ["first", "second"] {
            let row = format!("room for {room} calls, {recovery} recovery");
            rig.expire();
            let callers: Vec<_> = (0..room).map(|_| waiting_call(&rig, CallKind::Command, &row)).collect();
            assert_eq!(rig.call(CallKind::Command).poll(), Some(not_done(NotDone::Busy)), "{row}");
            rig.recover();
            rig.session.complete_calls(&Ok(outcome()));
            for mut caller in callers {
                assert_eq!(caller.poll(), Some(Ok(outcome())), "{row}");
            }
        }
    }
}

/// Checks that the call was submitted in the current session, and that its caller gets the response.
fn finish(rig: &Rig, caller: &mut Caller<Completion>, row: &str) {
    assert_eq!((rig.submitted(), caller.poll()), (1, None), "{row}: the call should be in the new session");
    rig.session.complete_calls(&Ok(outcome()));
    assert_eq!(caller.poll(), Some(Ok(outcome())), "{row}");
}

fn waiting_call(rig: &Rig, kind: CallKind, row: &str) -> Caller<Completion> {
    let mut caller = rig.call(kind);
    assert_eq!(caller.poll(), None, "{row}: the call should wait");
    caller
}

fn call_waits_and_succeeds(rig: &mut Rig, row: &str) {
    rig.expire();
    let mut caller = waiting_call(rig, CallKind::Command, row);
    rig.recover();
    finish(rig, &mut caller, row);
}

fn too_many_calls_wait(rig: &mut Rig, row: &str) {
    rig.expire();
    let mut caller = waiting_call(rig, CallKind::Command, row);
    // Rejecting a call must not free the space that the waiting call is using.
    for _ in 0..2 {
        assert_eq!(rig.call(CallKind::Command).poll(), Some(not_done(NotDone::Busy)), "{row}");
    }
    rig.recover();
    finish(rig, &mut caller, row);
}

fn call_times_out(rig: &mut Rig, row: &str) {
    rig.expire();
    let mut caller = waiting_call(rig, CallKind::Command, row);
    rig.advance(LIMIT - SECOND);
    assert_eq!(caller.poll(), None, "{row}: each call gets the full time limit");
    rig.advance(SECOND);
    assert_eq!(caller.poll(), Some(not_done(NotDone::Recovering)), "{row}");
    rig.recover();
}

fn call_waits_for_reopening(rig: &mut Rig, row: &str) {
    rig.expire();
    let reopening = rig.start_recovery();
    let mut caller = waiting_call(rig, CallKind::Command, row);
    assert_eq!(rig.submitted(), 0, "{row}: the resources aren't open yet");
    assert_eq!(Caller::new(reopening).poll(), Some(()), "{row}");
    finish(rig, &mut caller, row);
}

fn guard_blocks_recovery(rig: &mut Rig, row: &str) {
    let is_listed = || NotDone::SessionEnded.to_string().contains("/second-occurrence");
    let guard = rig.client.guard_from(GuardOrigin::new("/second-occurrence".into(), Location::caller()));
    assert_eq!(rig.client.refusal(), NotDone::Recovering, "{row}: the session is still open");
    assert!(!is_listed(), "{row}: errors list a guard that isn't blocking a recovery");

    rig.expire();
    assert_eq!(rig.client.refusal(), NotDone::SessionEnded, "{row}");
    assert!(is_listed(), "{row}: errors should list the guard");
    let ended = Some(not_done(NotDone::SessionEnded));
    assert_eq!(rig.call(CallKind::Command).poll(), ended, "{row}: the command may rely on the guard");
    let mut query = waiting_call(rig, CallKind::Query, row);

    rig.client.set_overdue();
    assert_eq!(query.poll(), ended, "{row}: the waiting query should fail once the guard is overdue");
    drop(query);
    assert_eq!(rig.call(CallKind::Query).poll(), ended, "{row}: the guard is still overdue");

    drop(guard);
    assert_eq!(rig.client.refusal(), NotDone::Recovering, "{row}: the guard was dropped");
    let mut caller = waiting_call(rig, CallKind::Command, row);
    rig.recover();
    finish(rig, &mut caller, row);
}
