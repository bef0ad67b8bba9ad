//! Collects the large values that a log entry removed from the state. Freeing them is slow, so the server
//! does it on another thread.

use std::fmt;

/// The minimum size of a value that is freed on another thread, in bytes. Smaller values take less time to
/// free than waking that thread would.
const LARGE: u64 = 64 << 10;

/// The large values that were removed from the state and are waiting to be freed.
#[derive(Default)]
pub(crate) struct Garbage(
    /// `None` until the first call to `take`. Only servers call `take`, so other users of a registry drop
    /// values immediately instead of accumulating them.
    Option<Vec<Box<dyn Send + Sync>>>,
);

impl Garbage {
    /// Queues a value to be freed later, or drops it now if it is small. `bytes` is the value's approximate
    /// size.
    pub(crate) fn add(&mut self, bytes: u64, value: impl Send + Sync + 'static) {
        if let Some(values) = self.0.as_mut().filter(|_| bytes >= LARGE) {
            values.push(Box::new(value));
        }
    }

    pub(crate) fn take(&mut self) -> Option<Box<dyn Send>> {
        let values = self.0.get_or_insert_default();
        if values.is_empty() { None } else { Some(Box::new(std::mem::take(values))) }
    }
}

/// A clone starts out empty, so that a snapshot of the state doesn't keep garbage alive.
impl Clone for Garbage {
    fn clone(&self) -> Self {
        Garbage::default()
    }
}

impl fmt::Debug for Garbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Garbage").finish_non_exhaustive()
    }
}
