//! Frozen code that only earlier releases need.
//!
//! A *legacy* client of a bus has a release up to 0.1.1. `bus::handle::frame` describes how its peers detect that.

use std::time::Duration;

use crate::bus::Producer;

/// Requests that the queue of a legacy consumer holds.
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
