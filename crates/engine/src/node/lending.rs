//! Lends the replicated state to a call (W1).
//!
//! While the state is lent, the engine relies on an *outline*, which is a small summary that was taken just
//! before the call.

use atomix_protocol::{ClusterTime, EntryNumber, Index};
use atomix_session::table::Table;
use atomix_session::{Access, Sizes, StandIn, StateMachine};

use super::Node;

const LENT: &str = "a `HasState` was kept until the replicated state was lent again";

/// Proof that no call has the replicated state. Pass it down, and never store it.
#[derive(Clone, Copy)]
pub(crate) struct HasState(());

/// A part of the replicated state that can be lent to a call.
pub(crate) struct Lendable<T: ?Sized>(Option<Box<T>>);

impl<T: ?Sized> Lendable<T> {
    pub(crate) fn new(value: Box<T>) -> Self {
        Lendable(Some(value))
    }

    pub(crate) fn get(&self, _: HasState) -> &T {
        self.0.as_deref().expect(LENT)
    }

    pub(crate) fn get_mut(&mut self, _: HasState) -> &mut T {
        self.0.as_deref_mut().expect(LENT)
    }

    pub(crate) fn replace(&mut self, _: HasState, value: Box<T>) -> Box<T> {
        self.0.replace(value).expect(LENT)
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
    applied_number: EntryNumber,
    sessions: usize,
    state_bytes: Option<u64>,
    state_memory: Option<u64>,
    has_rules: bool,
    /// The version of the ACL rules that were copied into `stand_in` for use during a call, or `None` if no
    /// copy has been requested yet.
    rules_version: Option<EntryNumber>,
    pub(crate) stand_in: Option<Box<dyn StandIn>>,
}

impl Node {
    /// Returns whether the session table and the state machine are currently lent to a call.
    pub(crate) fn is_lent(&self) -> bool {
        self.table.0.is_none()
    }

    /// Returns the proof that is needed to use the replicated state, unless a call has that state.
    pub(crate) fn has_state(&self) -> Option<HasState> {
        self.table.0.as_ref().map(|_| HasState(()))
    }

    pub(crate) fn lend(&mut self, _: HasState) -> LentState {
        let table = self.table.0.take().expect(LENT);
        let machine = self.machine.0.take().expect(LENT);
        let outline = &mut self.outline;
        outline.applied = table.applied();
        outline.applied_number = table.applied_number();
        outline.sessions = table.len();
        outline.state_bytes = machine.sizes().map(Sizes::state_bytes);
        outline.state_memory = machine.sizes().map(|sizes| sizes.state_memory(outline.applied.1));
        let rules = machine.access();
        let version = Some(rules.map_or(EntryNumber::ZERO, Access::version));
        if outline.rules_version != version {
            outline.rules_version = version;
            outline.has_rules = rules.is_some_and(Access::has_rules);
            outline.stand_in = machine.stand_in();
        }
        LentState { table, machine }
    }

    pub(crate) fn take_back(&mut self, state: LentState) -> HasState {
        self.table = Lendable::new(state.table);
        self.machine = Lendable::new(state.machine);
        HasState(())
    }

    /// Returns the index and cluster time of the last applied entry.
    pub(crate) fn applied(&self) -> (Index, ClusterTime) {
        self.table.0.as_deref().map_or(self.outline.applied, Table::applied)
    }

    /// See [`Table::applied_number`].
    pub(crate) fn applied_number(&self) -> EntryNumber {
        self.table.0.as_deref().map_or(self.outline.applied_number, Table::applied_number)
    }

    pub(crate) fn open_sessions(&self) -> usize {
        self.table.0.as_deref().map_or(self.outline.sessions, Table::len)
    }

    /// Returns the size of the applied state, if the state machine reports sizes.
    pub(crate) fn state_bytes(&self) -> Option<u64> {
        let Some(state) = self.has_state() else { return self.outline.state_bytes };
        self.machine.get(state).sizes().map(Sizes::state_bytes)
    }

    /// Returns the estimated memory usage of the applied state, if the state machine reports sizes.
    pub(crate) fn state_memory(&self) -> Option<u64> {
        let Some(state) = self.has_state() else { return self.outline.state_memory };
        self.machine.get(state).sizes().map(|sizes| sizes.state_memory(self.applied().1))
    }

    /// Returns the ACL rules and access tokens. While the state is lent, the result can only check tokens and
    /// actions that don't involve a session.
    pub(crate) fn access(&self) -> Option<&dyn Access> {
        let Some(state) = self.has_state() else { return self.outline.stand_in.as_ref()?.access() };
        self.machine.get(state).access()
    }

    /// Returns whether there are ACL rules that the engine can't read right now. If so, it must not admit any
    /// client.
    pub(crate) fn lacks_rules(&self) -> bool {
        self.is_lent() && self.outline.has_rules && self.access().is_none()
    }
}
