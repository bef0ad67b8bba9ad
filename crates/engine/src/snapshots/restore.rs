//! Reading a snapshot into a new state, beside the loop. If it is a received one, the current state serves until
//! the new one is complete.

use std::fmt;
use std::io::Read;

use atomix_session::table::Restored as SessionTable;
use atomix_session::{RestoreError, StateMachine};

/// An empty state machine that takes the bytes of a snapshot, on any thread.
pub struct StateLoader(pub(crate) Box<dyn StateMachine>);

/// The state that was read, or why it could not be.
pub struct LoadedState(pub(crate) Result<(Box<SessionTable>, Box<dyn StateMachine>), RestoreError>);

/// A state or a part of it that is no longer needed. Dropping a large one takes time, so it belongs on a thread for which no
/// client waits.
#[expect(dead_code, reason = "held only to be dropped")]
pub struct RetiredState(pub(crate) Box<dyn Send>);

impl StateLoader {
    /// Takes a state machine that has applied nothing.
    #[must_use]
    pub fn new(machine: Box<dyn StateMachine>) -> Self {
        StateLoader(machine)
    }

    /// Returns the state of a server without a snapshot.
    #[must_use]
    pub fn empty(self) -> LoadedState {
        LoadedState(Ok((Box::default(), self.0)))
    }

    /// Reads a snapshot of `size` bytes. Takes long if it is large.
    #[must_use]
    pub fn read(self, snapshot: &mut dyn Read, size: u64) -> LoadedState {
        let StateLoader(mut machine) = self;
        let sessions = SessionTable::read_from(snapshot, size, machine.as_mut());
        // The box keeps every input of the engine small.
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
