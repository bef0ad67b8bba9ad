//! The copy of a state machine's state from which a snapshot is written.

use std::io::{self, Write};

use bytes::Bytes;

/// A captured state that another thread can write out as a snapshot.
pub trait SnapshotSource: Send {
    /// Writes the whole state to `out`.
    ///
    /// If writing fails, the caller may call this method again, and it must then write the same state from
    /// the beginning.
    ///
    /// # Errors
    /// Returns an error if writing to `out` fails.
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()>;
}

impl SnapshotSource for Bytes {
    fn write_to(&mut self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self)
    }
}
