//! Reading a received snapshot into a new state, beside the loop. The current state serves until the new one
//! is complete.

use std::fmt;

use atomix_session::table::Restored as Sessions;
use atomix_session::{RestoreError, StateMachine};
use bytes::Bytes;

/// An empty state machine that takes the bytes of a snapshot, on any thread.
pub struct Restoring(pub(crate) Box<dyn StateMachine>);

/// The state that was read, or why it could not be.
pub struct Restored(pub(crate) Result<(Sessions, Box<dyn StateMachine>), RestoreError>);

/// A state that is no longer needed. Dropping a large one takes time, so it belongs on a thread for which no
/// client waits.
#[expect(dead_code, reason = "held only to be dropped")]
pub struct Retired(pub(crate) Sessions, pub(crate) Box<dyn StateMachine>);

impl Restoring {
    /// Reads the whole of a verified snapshot. Takes long if it is large.
    #[must_use]
    pub fn read(self, snapshot: &Bytes) -> Restored {
        let Restoring(mut machine) = self;
        Restored(Sessions::read(snapshot, machine.as_mut()).map(|sessions| (sessions, machine)))
    }
}

impl fmt::Debug for Restoring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Restoring").finish_non_exhaustive()
    }
}

impl fmt::Debug for Restored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Restored").field(&self.0.as_ref().map(|_| ())).finish()
    }
}

impl fmt::Debug for Retired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Retired").finish_non_exhaustive()
    }
}
