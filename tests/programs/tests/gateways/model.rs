//! The checker for the gateway tests. It tracks when each holder relied on each lock or other grant, using
//! the simulator's true clock.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_sim::now;

use crate::CALLERS;
use crate::caller::PATHS;

/// The weight of all grants of a resource together.
pub(crate) const WHOLE: u32 = 100;

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Phase {
    #[default]
    Faults,
    /// Each activity must succeed again.
    Calm,
    /// The callers are silent.
    Rest,
}

#[derive(Default)]
pub(crate) struct Model {
    phase: Cell<Phase>,
    /// The activities that have succeeded since the faults.
    succeeded: RefCell<BTreeSet<(String, &'static str)>>,
    /// The last time at which an owner worked on each shard.
    worked: RefCell<BTreeMap<u32, Duration>>,
    uses: RefCell<Vec<Use>>,
    /// The sessions whose grants an operator may have revoked, or that it may have ended.
    pub(crate) targeted: RefCell<BTreeSet<u64>>,
    /// The time at which a worker has learned that each task is done.
    pub(crate) done: RefCell<BTreeMap<u64, Duration>>,
    /// The transactions that were to complete a task, by the paths of their counters.
    pub(crate) commits: RefCell<BTreeMap<String, Commit>>,
}

/// The task of a transaction, and whether that was applied. `None` if its caller has no answer.
type Commit = (u64, Option<bool>);

/// One use of a grant, from its request to its release.
#[derive(Debug)]
struct Use {
    resource: String,
    holder: String,
    weight: u32,
    token: Option<u64>,
    valid_until: Duration,
}

/// A holder's reliance on a grant. It does not end with a crash, because the holder's work may go on elsewhere.
#[derive(Clone, Copy)]
pub(crate) struct Reliance(usize);

impl Model {
    pub(crate) fn begin(&self, phase: Phase) {
        self.phase.set(phase);
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase.get()
    }

    pub(crate) fn note_success(&self, caller: String, path: &'static str) {
        if self.phase() == Phase::Calm {
            self.succeeded.borrow_mut().insert((caller, path));
        }
    }

    pub(crate) fn stalled(&self) -> Vec<(String, &'static str)> {
        let all = CALLERS.iter().flat_map(|caller| PATHS.map(|path| (caller.to_string(), path)));
        all.filter(|activity| !self.succeeded.borrow().contains(activity)).collect()
    }

    pub(crate) fn note_work(&self, shard: u32) {
        self.worked.borrow_mut().insert(shard, now());
    }

    /// Returns whether a shard's owner has worked on it within the longest wait of a poll.
    pub(crate) fn has_worked_on(&self, shard: u32) -> bool {
        self.worked.borrow().get(&shard).is_some_and(|time| now() < *time + Duration::from_secs(3))
    }

    pub(crate) fn acquire(
        &self,
        resource: String,
        holder: String,
        weight: u32,
        token: Option<u64>,
    ) -> Reliance {
        let mut uses = self.uses.borrow_mut();
        uses.push(Use { resource, holder, weight, token, valid_until: Duration::ZERO });
        Reliance(uses.len() - 1)
    }

    /// Records a validity. Each overlap begins with an answer, so it shows when that answer is recorded.
    pub(crate) fn rely(&self, Reliance(own): Reliance, until: Duration) {
        if until <= now() {
            return;
        }
        let uses = &mut *self.uses.borrow_mut();
        uses[own].valid_until = until.max(uses[own].valid_until);
        let own = &uses[own];
        let others = || uses.iter().filter(|other| other.resource == own.resource);
        let holders = Vec::from_iter(others().filter(|other| now() < other.valid_until));
        let weight: u32 = holders.iter().map(|holder| holder.weight).sum();
        assert!(weight <= WHOLE, "holders overlap at {:?}: {holders:#?}", now());
        if let Some(later) = others().find(|other| own.token.is_some() && other.token > own.token) {
            panic!("{} relies on {own:?}, although {later:?} was granted", own.holder);
        }
    }

    pub(crate) fn valid_until(&self, Reliance(own): Reliance) -> Duration {
        self.uses.borrow()[own].valid_until
    }

    pub(crate) fn is_valid(&self, reliance: Reliance) -> bool {
        now() < self.valid_until(reliance)
    }

    /// Ends a reliance, before the holder gives the grant back.
    pub(crate) fn release(&self, Reliance(own): Reliance) {
        self.uses.borrow_mut()[own].valid_until = Duration::ZERO;
    }
}
