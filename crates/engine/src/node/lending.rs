//! Lends the replicated state to a call (W1).
//!
//! While the state is lent, the engine relies on an *outline*, which is a small summary that was taken just
//! before the call.

use core::ops::{Deref, DerefMut};

use atomix_protocol::{ClusterTime, Index};
use atomix_session::table::Table;
use atomix_session::{Access, Sizes, StandIn, StateMachine};

use super::Node;

const LENT: &str = "the engine accessed the replicated state while a resource call was using it";

/// A part of the replicated state that can be lent to a call. Using it while it is lent is a bug, and panics.
pub(crate) struct Lendable<T: ?Sized>(Option<Box<T>>);

impl<T: ?Sized> Lendable<T> {
    pub(crate) fn new(value: Box<T>) -> Self {
        Lendable(Some(value))
    }

    pub(crate) fn replace(&mut self, value: Box<T>) -> Box<T> {
        self.0.replace(value).expect(LENT)
    }
}

impl<T: ?Sized> Deref for Lendable<T> {
    type Target = T;

    #[track_caller]
    fn deref(&self) -> &T {
        self.0.as_deref().expect(LENT)
    }
}

impl<T: ?Sized> DerefMut for Lendable<T> {
    #[track_caller]
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_deref_mut().expect(LENT)
    }
}

/// The replicated state while it is lent to a call.
pub(crate) struct LentState {
    pub(crate) table: Box<Table>,
    pub(crate) machine: Box<dyn StateMachine>,
}

/// What the engine knows about the replicated state while that state is lent.
#[derive(Default)]
pub(crate) struct Outline {
    applied: (Index, ClusterTime),
    applied_number: Index,
    sessions: usize,
    state_bytes: Option<u64>,
    state_memory: Option<u64>,
    has_rules: bool,
    /// The version of the ACL rules that were copied into `stand_in` for use during a call, or `None` if no
    /// copy has been requested yet.
    rules_version: Option<Index>,
    pub(crate) stand_in: Option<Box<dyn StandIn>>,
}

impl Node {
    /// Returns whether the session table and the state machine are currently lent to a call.
    pub(crate) fn is_lent(&self) -> bool {
        self.table.0.is_none()
    }

    pub(crate) fn lend(&mut self) -> LentState {
        let table = self.table.0.take().expect(LENT);
        let machine = self.machine.0.take().expect(LENT);
        let outline = &mut self.outline;
        outline.applied = table.applied();
        outline.applied_number = table.applied_number();
        outline.sessions = table.len();
        outline.state_bytes = machine.sizes().map(Sizes::state_bytes);
        outline.state_memory = machine.sizes().map(|sizes| sizes.state_memory(outline.applied.1));
        let rules = machine.access();
        let version = Some(rules.map_or(Index::ZERO, Access::version));
        if outline.rules_version != version {
            outline.rules_version = version;
            outline.has_rules = rules.is_some_and(Access::has_rules);
            outline.stand_in = machine.stand_in();
        }
        LentState { table, machine }
    }

    pub(crate) fn take_back(&mut self, state: LentState) {
        self.table = Lendable::new(state.table);
        self.machine = Lendable::new(state.machine);
    }

    /// Returns the index and cluster time of the last applied entry.
    pub(crate) fn applied(&self) -> (Index, ClusterTime) {
        if self.is_lent() { self.outline.applied } else { self.table.applied() }
    }

    /// See [`Table::applied_number`].
    pub(crate) fn applied_number(&self) -> Index {
        if self.is_lent() { self.outline.applied_number } else { self.table.applied_number() }
    }

    pub(crate) fn open_sessions(&self) -> usize {
        if self.is_lent() { self.outline.sessions } else { self.table.len() }
    }

    /// Returns the size of the applied state, if the state machine reports sizes.
    pub(crate) fn state_bytes(&self) -> Option<u64> {
        if self.is_lent() { self.outline.state_bytes } else { self.machine.sizes().map(Sizes::state_bytes) }
    }

    /// Returns the estimated memory usage of the applied state, if the state machine reports sizes.
    pub(crate) fn state_memory(&self) -> Option<u64> {
        if self.is_lent() {
            return self.outline.state_memory;
        }
        self.machine.sizes().map(|sizes| sizes.state_memory(self.table.applied().1))
    }

    /// Returns the ACL rules and access tokens. While the state is lent, the result can only check tokens and
    /// actions that don't involve a session.
    pub(crate) fn access(&self) -> Option<&dyn Access> {
        if self.is_lent() { self.outline.stand_in.as_ref()?.access() } else { self.machine.access() }
    }

    /// Returns whether there are ACL rules that the engine can't read right now. If so, it must not admit any
    /// client.
    pub(crate) fn lacks_rules(&self) -> bool {
        self.is_lent() && self.outline.has_rules && self.access().is_none()
    }
}
