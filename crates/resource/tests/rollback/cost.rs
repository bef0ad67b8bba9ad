//! Counts the work that rollbacks cause in a large state.

use std::cell::Cell;

use atomix_resource::prelude::*;
use atomix_resource::{StateMachine, Transaction};
use atomix_testkit::loopback::{Loopback, ready};
use serde::{Deserialize, Serialize};

thread_local! {
    static CLONES: Cell<u32> = const { Cell::new(0) };
    static CALLS: Cell<u32> = const { Cell::new(0) };
    /// The number of clones minus the number of drops.
    static EXTRA_COPIES: Cell<i32> = const { Cell::new(0) };
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Hall {
    plan: String,
    sold: u32,
}

impl Clone for Hall {
    fn clone(&self) -> Self {
        CLONES.set(CLONES.get() + 1);
        EXTRA_COPIES.set(EXTRA_COPIES.get() + 1);
        Hall { plan: self.plan.clone(), sold: self.sold }
    }
}

impl Drop for Hall {
    fn drop(&mut self) {
        EXTRA_COPIES.set(EXTRA_COPIES.get() - 1);
    }
}

#[resource(kind = "test/hall", handle = pub(crate) DistributedHall)]
impl Hall {
    #[command(1)]
    fn furnish(&mut self, plan: String) {
        self.plan = plan;
    }

    #[command(2)]
    fn buy(&mut self, pays: bool) -> Result<u32, ()> {
        CALLS.set(CALLS.get() + 1);
        self.sold += 1;
        if pays { Ok(self.sold) } else { Err(()) }
    }

    #[command(3, checks_first)]
    fn refuse(&mut self) -> Result<(), ()> {
        CALLS.set(CALLS.get() + 1);
        Err(())
    }

    /// Its response depends on more than the state.
    #[command(4)]
    fn draw(&mut self) -> u32 {
        CALLS.replace(CALLS.get() + 1)
    }
}

/// Returns a large hall that has a journal.
fn hall() -> DistributedHall {
    let mut registry = Registry::new().with::<Hall>();
    // From now on, the registry collects garbage for another thread, as it does on a server.
    registry.after_entry(std::time::Duration::ZERO);
    let session = Loopback::new(registry).session();
    let hall = ready(DistributedHall::open(&session, "/hall")).expect("it opens");
    ready(hall.furnish("x".repeat(500_000))).expect("it succeeds");
    ready(hall.buy(true)).expect("it succeeds");
    hall
}

/// Returns how often `calls` cloned the state and ran a command.
fn work(calls: impl FnOnce()) -> (u32, u32) {
    let before = (CLONES.get(), CALLS.get());
    calls();
    (CLONES.get() - before.0, CALLS.get() - before.1)
}

#[test]
fn m9_a_refusal_costs_one_clone_and_a_success_none() {
    let hall = hall();
    let buy = |count, pays| (0..count).for_each(|_| assert_eq!(ready(hall.buy(pays)).is_ok(), pays));
    assert_eq!(work(|| buy(99, true)), (0, 99));
    assert_eq!(work(|| buy(1, false)), (1, 101), "the first refusal replays the journal");
    assert_eq!(work(|| buy(100, false)), (100, 100), "the following ones have nothing to replay");
    assert_eq!(EXTRA_COPIES.get(), 1, "discarded states don't pile up");
    for _ in 0..10 {
        assert_eq!(work(|| buy(1, true)), (0, 1), "a success doesn't pay for the refusal before it");
        assert_eq!(work(|| buy(1, false)), (1, 2));
    }
    assert_eq!(work(|| (0..100).for_each(|_| drop(ready(hall.refuse()).unwrap_err()))), (0, 100));
    assert_eq!(ready(hall.buy(true)), Ok(111));
}

#[test]
fn m9_a_refusal_in_a_transaction_is_undone_once() {
    let hall = hall();
    let refuse = || {
        let txn = Transaction::new();
        hall.within(&txn).buy(false);
        ready(txn.commit()).unwrap_err();
    };
    assert_eq!(work(refuse), (1, 2));
    assert_eq!(work(refuse), (1, 1));
    assert_eq!(work(|| assert_eq!(ready(hall.buy(true)), Ok(2))), (0, 1));
}

#[test]
fn m9_a_refusal_that_cannot_be_undone_stops_the_resource() {
    let hall = hall();
    ready(hall.draw()).unwrap();
    for pays in [false, true] {
        let Err(CallError::Resource(ResourceError::Stopped(reason))) = ready(hall.buy(pays)) else {
            panic!("the resource is still running");
        };
        assert!(reason.contains("behaved differently when the server repeated them"), "{reason}");
    }
}
