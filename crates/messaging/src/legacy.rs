//! Code that exists only for compatibility with older versions of Atomix, and must not change.
//!
//! A *legacy* bus client is one that runs 0.1.1 or older. See `bus::handle::frame` for how other clients
//! detect one.

use std::time::Duration;

use crate::bus::Producer;

/// The maximum number of requests in a legacy consumer's queue.
pub(crate) const LEGACY_QUEUE: usize = 1_024;

/// # Deprecated names from 0.1.2 and older
impl Producer {
    /// Sets the timeout for this producer's requests. This is the old name of [`Producer::with_timeout`].
    #[must_use]
    #[deprecated(since = "0.1.3", note = "use `with_timeout`; elsewhere, `within` takes a transaction")]
    pub fn within(self, limit: Duration) -> Self {
        self.with_timeout(limit)
    }
}
