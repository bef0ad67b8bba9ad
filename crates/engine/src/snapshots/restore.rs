//! Loads a snapshot into a new state outside the event loop.
//!
//! While a snapshot from the leader is loading, the server keeps using its current state.

use std::fmt;
use std::io::Read;

use atomix_session::table::Restored as SessionTable;
use atomix_session::{RestoreError, StateMachine};

/// Loads a snapshot into an empty state machine. You can use it on any thread.
pub struct StateLoader(pub(crate) Box<dyn StateMachine>);

/// The state that was loaded from a snapshot, or the reason why loading failed.
pub struct LoadedState(pub(crate) Result<(Box<SessionTable>, Box<dyn StateMachine>), RestoreError>);

/// A state, or a part of one, that is no longer needed. Dropping a large state is slow, so you should drop it
/// on a thread where that won't delay clients.
#[expect(dead_code, reason = "held only to be dropped")]
pub struct RetiredState(pub(crate) Box<dyn Send>);

impl StateLoader {
    /// Creates a loader from a state machine that hasn't applied any entries.
    #[must_use]
    pub fn new(machine: Box<dyn StateMachine>) -> Self {
        StateLoader(machine)
    }

    /// Returns the initial state, for a server that has no snapshot.
    #[must_use]
    pub fn empty(self) -> LoadedState {
        LoadedState(Ok((Box::default(), self.0)))
    }

    /// Loads a snapshot of `size` bytes. This can take a long time for a large snapshot.
    #[must_use]
    pub fn read(self, snapshot: &mut dyn Read, size: u64) -> LoadedState {
        let StateLoader(mut machine) = self;
        let sessions = SessionTable::read_from(snapshot, size, machine.as_mut());
        // Box the session table to keep the engine's `Input` type small.
        LoadedState(sessions.map(|sessions| (Box::new(sessions), machine)))
    }
}

impl LoadedState {
    /// Returns the state machine, if the snapshot could be read.
    #[must_use]
    pub fn machine(&self) -> Option<&dyn StateMachine> {
        self.0.as_ref().ok().map(|(_, machine)| &**machine)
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
