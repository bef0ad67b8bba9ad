//! The replicated state leaves the engine for each call, and an outline of it stays behind (W1).

use core::ops::{Deref, DerefMut};

use atomix_protocol::{ClusterTime, Index};
use atomix_session::table::Table;
use atomix_session::{Access, Sizes, StandIn, StateMachine};

use super::Node;

const LENT: &str = "the engine has used the replicated state while a call has it";

/// A part of the replicated state. Using it while it is lent is a broken invariant.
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

/// The replicated state, while a call has it.
pub(crate) struct LentState {
    pub(crate) table: Box<Table>,
    pub(crate) machine: Box<dyn StateMachine>,
}

/// What the engine knows of the state while it is lent.
#[derive(Default)]
pub(crate) struct Outline {
    applied: (Index, ClusterTime),
    sessions: usize,
    state_bytes: Option<u64>,
    state_memory: Option<u64>,
    has_rules: bool,
    /// The version of the rules that `stand_in` has. `None` if the state machine was not asked yet.
    rules_version: Option<Index>,
    pub(crate) stand_in: Option<Box<dyn StandIn>>,
}

impl Node {
    /// Returns whether a call has the session table and the state machine.
    pub(crate) fn is_lent(&self) -> bool {
        self.table.0.is_none()
    }

    pub(crate) fn lend(&mut self) -> LentState {
        let table = self.table.0.take().expect(LENT);
        let machine = self.machine.0.take().expect(LENT);
        let outline = &mut self.outline;
        outline.applied = table.applied();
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

    /// Returns the index and the time of the last entry applied.
    pub(crate) fn applied(&self) -> (Index, ClusterTime) {
        if self.is_lent() { self.outline.applied } else { self.table.applied() }
    }

    pub(crate) fn open_sessions(&self) -> usize {
        if self.is_lent() { self.outline.sessions } else { self.table.len() }
    }

    /// Returns the size of the applied state, if the state machine can tell.
    pub(crate) fn state_bytes(&self) -> Option<u64> {
        if self.is_lent() { self.outline.state_bytes } else { self.machine.sizes().map(Sizes::state_bytes) }
    }

    /// Returns about the memory of the applied state, if the state machine can tell.
    pub(crate) fn state_memory(&self) -> Option<u64> {
        if self.is_lent() {
            return self.outline.state_memory;
        }
        self.machine.sizes().map(|sizes| sizes.state_memory(self.table.applied().1))
    }

    /// Returns the rules and tokens. While the state is lent, they decide only actions without a session.
    pub(crate) fn access(&self) -> Option<&dyn Access> {
        if self.is_lent() { self.outline.stand_in.as_ref()?.access() } else { self.machine.access() }
    }

    /// Returns whether there are rules that the engine can't consult now. It must then admit no client.
    pub(crate) fn lacks_rules(&self) -> bool {
        self.is_lent() && self.outline.has_rules && self.access().is_none()
    }
}
