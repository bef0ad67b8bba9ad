//! Reading a received snapshot into a new state, beside the loop. The current state serves until the new one
//! is complete.

use std::fmt;

use atomix_session::table::Restored as SessionTable;
use atomix_session::{RestoreError, StateMachine};
use bytes::Bytes;

/// An empty state machine that takes the bytes of a snapshot, on any thread.
pub struct StateLoader(pub(crate) Box<dyn StateMachine>);

/// The state that was read, or why it could not be.
pub struct LoadedState(pub(crate) Result<(Box<SessionTable>, Box<dyn StateMachine>), RestoreError>);

/// A state or a part of it that is no longer needed. Dropping a large one takes time, so it belongs on a thread for which no
/// client waits.
#[expect(dead_code, reason = "held only to be dropped")]
pub struct RetiredState(pub(crate) Box<dyn Send>);

impl StateLoader {
    /// Reads the whole of a verified snapshot. Takes long if it is large.
    #[must_use]
    pub fn read(self, snapshot: &Bytes) -> LoadedState {
        let StateLoader(mut machine) = self;
        let sessions = SessionTable::read(snapshot, machine.as_mut());
        // The box keeps every input of the engine small.
        LoadedState(sessions.map(|sessions| (Box::new(sessions), machine)))
    }
}

impl fmt::Debug for StateLoader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateLoader").finish_non_exhaustive()
    }
}

impl fmt::Debug for LoadedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LoadedState").field(&self.0.as_ref().map(|_| ())).finish()
    }
}

impl fmt::Debug for RetiredState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RetiredState").finish_non_exhaustive()
    }
}
