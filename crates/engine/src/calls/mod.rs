//! Calls: the code that applies an entry or answers a query. It may take any time, so it runs outside the
//! engine (W1).

pub(crate) mod turns;
pub(crate) mod watch;

use std::fmt;

use atomix_protocol::{Entry, SessionId};
use atomix_session::QueryContext;
use atomix_session::table::Effect;
use bytes::Bytes;

use crate::node::lending::LentState;

/// An entry to apply or a query to answer, with the replicated state. See
/// [`Engine::next_call`](crate::Engine::next_call).
#[must_use = "the engine needs its state back"]
pub struct StateMachineCall {
    pub(crate) state: LentState,
    pub(crate) work: Work,
}

pub(crate) enum Work {
    /// The list is empty, and gets the effects.
    Apply(Entry, Vec<Effect>),
    Answer(SessionId, Bytes),
}

/// The result of a [`StateMachineCall`], with the replicated state.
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
    /// Runs the code of the resources, on any thread.
    pub fn run(self) -> Returned {
        let StateMachineCall { mut state, work } = self;
        let outcome = match work {
            Work::Apply(entry, mut effects) => {
                state.table.apply_into(&entry, &mut *state.machine, &mut effects);
                Outcome::Applied(effects)
            }
            Work::Answer(session, query) => {
                let (index, time) = state.table.applied();
                let cx = QueryContext { index, time, session, levels: state.table.levels() };
                Outcome::Answered(state.machine.query(&cx, &query))
            }
        };
        Returned { state, outcome }
    }

    /// Returns whether the call answers a query, for simulators.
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
