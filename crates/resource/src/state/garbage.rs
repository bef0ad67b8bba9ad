//! Large values that an entry has removed. Freeing them takes long, so a server leaves that to another thread.

use std::fmt;

/// Size of a state from which freeing it takes longer than waking a thread.
const LARGE: u64 = 64 << 10;

/// The large values that the current entry has removed.
#[derive(Default)]
pub(crate) struct Garbage(
    /// `None` until a server has taken garbage for the first time. Other users of a registry never do.
    Option<Vec<Box<dyn Send + Sync>>>,
);

impl Garbage {
    /// Keeps a value of about this many bytes, or drops a small one.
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

/// A snapshot must keep no garbage alive.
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
