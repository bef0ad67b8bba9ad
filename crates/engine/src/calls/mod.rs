//! Calls into the state machine (W1).
//!
//! A *call* applies one log entry or answers one query. A resource's code can take arbitrarily long, so the
//! engine lends the replicated state to the call, and the driver runs the call outside the engine.

pub(crate) mod scheduler;
pub(crate) mod watch;

use std::fmt;

use atomix_protocol::{Entry, SessionId};
use atomix_session::QueryContext;
use atomix_session::table::Effect;
use bytes::Bytes;

use crate::node::lending::LentState;

/// An entry to apply or a query to answer, together with the replicated state that it needs. See
/// [`Engine::next_call`](crate::Engine::next_call).
#[must_use = "the engine needs its state back"]
pub struct StateMachineCall {
    pub(crate) state: LentState,
    pub(crate) work: Work,
}

pub(crate) enum Work {
    /// Applies an entry. The vector is an empty, reusable buffer for the entry's effects.
    Apply(Entry, Vec<Effect>),
    Answer(SessionId, Bytes),
}

/// The result of a [`StateMachineCall`], which also returns the replicated state to the engine.
#[must_use = "the engine needs its state back"]
pub struct Returned {
    pub(crate) state: LentState,
    pub(crate) outcome: Outcome,
}

pub(crate) enum Outcome {
    Applied(Vec<Effect>),
    Answered(Bytes),
}

impl StateMachineCall {
    /// Applies the entry or answers the query. This method can be called on any thread.
    pub fn run(self) -> Returned {
        let StateMachineCall { mut state, work } = self;
        let outcome = match work {
            Work::Apply(entry, mut effects) => {
                state.table.apply_into(&entry, &mut *state.machine, &mut effects);
                Outcome::Applied(effects)
            }
            Work::Answer(session, query) => {
                let (index, time) = (state.table.applied_number().to_application(), state.table.applied().1);
                let cx = QueryContext { index, time, session, levels: state.table.levels() };
                Outcome::Answered(state.machine.query(&cx, &query))
            }
        };
        Returned { state, outcome }
    }

    /// Returns whether this call answers a query. This method is intended for simulators.
    #[must_use]
    pub fn is_query(&self) -> bool {
        matches!(self.work, Work::Answer(..))
    }
}

impl fmt::Debug for StateMachineCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateMachineCall").field("is_query", &self.is_query()).finish_non_exhaustive()
    }
}

impl fmt::Debug for Returned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Returned").finish_non_exhaustive()
    }
}
