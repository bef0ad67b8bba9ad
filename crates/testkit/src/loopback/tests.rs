//! Tests how the loopback handles timers, sessions that end, and state machines that misbehave.

use std::io::{self, Write};

use atomix_protocol::client::Consistency;
use atomix_session::{Context, KindLevel, RestoreError, Slice, SnapshotSource, TimerId};

use super::*;

/// Logs what happens to it. A command is a delay in milliseconds, for which it sets a timer.
#[derive(Default)]
struct Diary(Vec<String>);

impl StateMachine for Diary {
    fn apply(&mut self, cx: &mut Context<'_>, command: &Bytes) -> Bytes {
        let deadline = cx.time().plus(Duration::from_millis(command[0].into()));
        let timer = cx.timers().set(deadline);
        self.0.push(format!("{} set {}", cx.sequence(), timer.0));
        command.clone()
    }

    fn query(&self, cx: &QueryContext<'_>, _: &Bytes) -> Bytes {
        Bytes::from(format!("{} {} {}", cx.index, cx.time, self.0.join(", ")))
    }

    /// The clean-up of a session takes as many slices as there were log lines.
    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        self.0.push(format!("{session} ended at {}", cx.time()));
        if cx.index() < Index(10) { Slice::More } else { Slice::Done }
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        self.0.push(format!("{} fired at {}", timer.0, cx.time()));
    }

    fn kinds(&self) -> Vec<KindLevel> {
        Vec::new()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Bytes::from(self.0.join("\n")))
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.0 = String::from_utf8_lossy(&snapshot).lines().map(Into::into).collect();
        Ok(())
    }
}

/// Accepts all commands and stores nothing.
struct Forgetful;

impl StateMachine for Forgetful {
    fn apply(&mut self, _: &mut Context<'_>, command: &Bytes) -> Bytes {
        command.clone()
    }

    fn query(&self, _: &QueryContext<'_>, query: &Bytes) -> Bytes {
        query.clone()
    }

    fn session_ended(&mut self, _: &mut Context<'_>, _: SessionId) -> Slice {
        Slice::Done
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, _: TimerId) {
        let now = cx.time();
        cx.timers().set(now);
    }

    fn kinds(&self) -> Vec<KindLevel> {
        Vec::new()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        struct Empty;
        impl SnapshotSource for Empty {
            fn write_to(&mut self, _: &mut dyn Write) -> io::Result<()> {
                Ok(())
            }
        }
        Box::new(Empty)
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }
}

fn diary() -> Loopback {
    Loopback::new(Box::new(Diary::default()) as Box<dyn StateMachine>)
}

fn millis(millis: u64) -> LocalTime {
    LocalTime::from_millis(millis)
}

fn read(session: &Arc<dyn Session>) -> String {
    let outcome = ready(session.query(Bytes::new(), Consistency::Linearizable)).unwrap();
    String::from_utf8(outcome.body.into()).unwrap()
}

#[test]
fn timers_fire_at_their_deadlines_in_order() {
    let loopback = diary();
    let session = loopback.session();
    for delay in [20, 10] {
        ready(session.submit(Bytes::from(vec![delay]), &mut |_| ())).unwrap();
    }
    let deadline = session.now() + Duration::from_millis(15);
    let mut sleeping = session.sleep_until(deadline);
    let mut cx = task::Context::from_waker(Waker::noop());
    assert!(sleeping.as_mut().poll(&mut cx).is_pending());
    loopback.advance(Duration::from_millis(14));
    assert!(sleeping.as_mut().poll(&mut cx).is_pending());
    loopback.snapshot_and_restore(Box::new(Diary::default()) as Box<dyn StateMachine>);
    loopback.advance(Duration::from_millis(16));
    ready(sleeping);
    assert_eq!(read(&session), "5 20ms 1 set 0, 2 set 1, 1 fired at 10ms, 0 fired at 20ms");
    assert_eq!(session.now(), millis(30));
}

#[test]
fn a_silent_session_ends_after_its_timeout_and_is_cleaned_up_in_slices() {
    let loopback = diary();
    let ada = loopback.session_with_timeout(Duration::from_millis(1_050));
    let bob = loopback.session();
    loopback.advance(Duration::from_secs(1));
    let states = ada.states();
    let valid_until = ada.valid_until();
    assert_eq!(valid_until, millis(1_950));
    loopback.expire(ada.id());
    assert_eq!(*states.borrow(), SessionState::Expired);
    assert_eq!((ada.valid_until(), ada.now()), (valid_until, millis(2_050)));
    assert_eq!((bob.state(), bob.valid_until() > valid_until), (SessionState::Connected, true));
    assert!(loopback.is_cleaning());
    assert_eq!(read(&bob), "3 2050ms 1 ended at 2050ms");
    loopback.settle();
    assert!(!loopback.is_cleaning());
    assert_eq!(loopback.applied().0, Index(10));

    let over = ready(ada.submit(Bytes::from_static(&[1]), &mut |_| ())).unwrap_err();
    assert_eq!(over, SessionError::NotDone(NotDone::SessionEnded));
    ada.submit_detached(Bytes::from_static(&[1]));
    assert_eq!(loopback.applied().0, Index(10));
    loopback.close(bob.id());
    assert_eq!(bob.state(), SessionState::Closed);
}

#[test]
#[should_panic(expected = "produces a different snapshot")]
fn a_state_that_is_lost_in_a_snapshot_is_noticed() {
    let loopback = diary();
    ready(loopback.session().submit(Bytes::from_static(&[1]), &mut |_| ())).unwrap();
    loopback.snapshot_and_restore(Box::new(Forgetful) as Box<dyn StateMachine>);
}

#[test]
#[should_panic(expected = "a timer keeps rescheduling itself")]
fn a_timer_without_end_is_noticed() {
    let loopback = diary();
    ready(loopback.session().submit(Bytes::from_static(&[1]), &mut |_| ())).unwrap();
    loopback.world.lock().machine = Box::new(Forgetful);
    loopback.advance(Duration::from_millis(1));
}

#[test]
fn a_query_sees_the_time_pass_without_commands() {
    let loopback = Loopback::new(Box::new(Diary::default()) as Box<dyn StateMachine>);
    let session = loopback.session();
    loopback.advance(Duration::from_secs(40));
    let answer = ready(session.query(Bytes::new(), Consistency::Linearizable)).expect("it is answered");
    let now = ClusterTime(session.now().0 / 1_000);
    assert_eq!(answer.body, format!("{} {now} ", answer.index));
}
