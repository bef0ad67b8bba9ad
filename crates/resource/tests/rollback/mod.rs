//! Tests that a custom resource's command is rolled back if it returns `Err`, and only then (M9).

mod cost;
mod handwritten;

use std::sync::Arc;
use std::time::Duration;

use atomix_resource::fencing::{FenceRefusal, FencingToken};
use atomix_resource::prelude::*;
use atomix_resource::{Feature, Session, Transaction};
use atomix_testkit::loopback::{Loopback, check_upgrade, ready};
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

type Outcome = Result<(), String>;

/// Isn't a `Result`, but is encoded like one.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Verdict {
    Err(String),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Door {
    attempts: u32,
    alarms: u32,
    alarm: Option<TimerId>,
    padding: String,
}

#[resource(kind = "test/door", handle = pub(crate) DistributedDoor, event = u32)]
impl Door {
    /// Changes the state, replaces a timer, publishes an event and issues a token. Then it checks the PIN.
    #[command(1, repeatable)]
    fn enter(&mut self, cx: &mut CommandContext<'_>, pin: u32) -> Result<FencingToken, String> {
        self.attempts += 1;
        if let Some(earlier) = self.alarm.replace(cx.set_timer_after(SECOND * pin)) {
            cx.cancel_timer(earlier);
        }
        let caller = cx.caller();
        cx.publish([caller], &pin);
        let token = FencingToken { lock: cx.resource(), token: cx.grant_token() };
        if pin % 2 == 1 { Ok(token) } else { Err("wrong PIN".into()) }
    }

    #[command(2)]
    fn pad(&mut self, padding: String) {
        self.padding = padding;
    }

    #[command(3)]
    fn demolish(&mut self, cx: &mut CommandContext<'_>) -> Outcome {
        self.attempts += 1;
        cx.finish_deletion();
        Err("the door is protected".into())
    }

    #[command(4)]
    fn count_failure(&mut self) -> Result<Outcome, ()> {
        self.attempts += 1;
        Ok(Err("wrong PIN".into()))
    }

    #[command(5)]
    fn judge(&mut self) -> Verdict {
        self.attempts += 1;
        Verdict::Err("wrong PIN".into())
    }

    #[command(6, checks_first)]
    fn break_promise(&mut self) -> Result<(), ()> {
        self.attempts += 1;
        Err(())
    }

    #[query(7)]
    fn counts(&self) -> (u32, u32) {
        (self.attempts, self.alarms)
    }

    #[timer_fired]
    fn ring(&mut self, _: &mut Context<'_>, _: TimerId) {
        self.alarms += 1;
    }
}

fn registry() -> Registry {
    Registry::new().with::<Door>()
}

fn open(session: &Arc<dyn Session>, path: &str) -> DistributedDoor {
    ready(DistributedDoor::open(session, path)).expect("it opens")
}

/// Runs a test with a state that is cloned before every command, and with one that has a journal.
fn with_small_and_large_state(test: impl Fn(&Loopback, DistributedDoor)) {
    for bytes in [0, 10_000] {
        let cluster = Loopback::new(registry()).audit::<Door>();
        let door = open(&cluster.session(), "/door");
        ready(door.pad("x".repeat(bytes))).expect("it succeeds");
        test(&cluster, door);
    }
}

#[test]
fn m9_a_refused_command_leaves_no_change_event_or_timer_behind() {
    with_small_and_large_state(|cluster, door| {
        let mut events = door.events();
        ready(door.enter(5)).unwrap();
        for _ in 0..3 {
            assert_eq!(ready(door.enter(2)), Err(CallError::Refused("wrong PIN".into())));
        }
        cluster.advance(3 * SECOND);
        assert_eq!(ready(door.counts()), Ok((1, 0)), "the refused command's timer doesn't fire");
        cluster.advance(3 * SECOND);
        assert_eq!(ready(door.counts()), Ok((1, 1)), "the timer that it canceled does");
        ready(door.enter(7)).unwrap();
        assert_eq!([(); 2].map(|()| ready(events.next())), [Ok(5), Ok(7)]);
    });
}

#[test]
fn m9_a_refused_command_issues_no_token() {
    with_small_and_large_state(|cluster, door| {
        let token = ready(door.enter(1)).unwrap();
        ready(door.enter(2)).unwrap_err();
        let guarded = open(&cluster.session(), "/guarded").fenced(&token);
        ready(guarded.enter(2)).unwrap_err();
        ready(guarded.enter(1)).unwrap();
        assert_eq!(ready(guarded.counts()), Ok((1, 0)), "a fenced command is rolled back too");
        ready(door.enter(1)).unwrap();
        let late = ready(guarded.pad(String::new()));
        assert!(matches!(late, Err(ResourceError::Fenced(FenceRefusal::OutOfDate { .. }))), "{late:?}");
    });
}

#[test]
fn m9_a_refusal_through_an_alias_deletes_nothing() {
    with_small_and_large_state(|_, door| {
        assert!(matches!(ready(door.demolish()), Ok(Err(_))));
        assert_eq!(ready(door.counts()), Ok((0, 0)));
    });
}

#[test]
fn m9_a_failure_that_is_not_an_err_or_that_checks_first_is_kept() {
    with_small_and_large_state(|_, door| {
        assert!(matches!(ready(door.count_failure()), Ok(Err(_))));
        ready(door.judge()).unwrap();
        ready(door.break_promise()).unwrap_err();
        assert_eq!(ready(door.counts()), Ok((3, 0)));
        // The replay after a refusal repeats those commands too.
        ready(door.enter(2)).unwrap_err();
        assert_eq!(ready(door.counts()), Ok((3, 0)));
    });
}

#[test]
fn m9_refusals_and_failed_transactions_undo_only_their_own_changes() {
    with_small_and_large_state(|_, door| {
        for round in 1..20 {
            let txn = Transaction::new();
            door.within(&txn).enter(1);
            door.within(&txn).enter(2);
            ready(txn.commit()).unwrap_err();
            ready(door.enter(2)).unwrap_err();
            (0..round).for_each(|_| _ = ready(door.enter(1)).unwrap());
            assert_eq!(ready(door.counts()), Ok((round * (round + 1) / 2, 0)));
        }
    });
}

#[test]
fn m9_a_refused_command_keeps_its_changes_until_the_upgrade_is_finished() {
    let old = registry().as_of(Feature::Rollback.name(), 0);
    let (_cluster, door) = check_upgrade(old, registry(), |cluster| {
        let door = open(&cluster.session(), "/door");
        let mut events = door.events();
        ready(door.pad("x".repeat(10_000))).unwrap();
        ready(door.enter(2)).unwrap_err();
        ready(door.count_failure()).unwrap().unwrap_err();
        ready(door.judge()).unwrap();
        ready(door.break_promise()).unwrap_err();
        cluster.advance(3 * SECOND);
        assert_eq!((ready(door.counts()), ready(events.next())), (Ok((4, 1)), Ok(2)));
        let other = open(&cluster.session(), "/other");
        ready(other.demolish()).unwrap().unwrap_err();
        assert!(ready(other.counts()).is_err());
        door
    });
    // This rollback replays the refusal from before the upgrade, which must still count.
    ready(door.enter(2)).unwrap_err();
    assert_eq!(ready(door.counts()), Ok((4, 1)));
}
