//! Limits the memory that a client's partially received frames can use, across all of its connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use crate::inbox::Inbox;
use crate::{Connection, TransportError};

/// A partially received frame of up to this size doesn't count toward the client's memory limit. If a client
/// reaches the limit with large frames, its connections that send only small frames stay open.
const GUARANTEED_BYTES: usize = 16 << 10;

/// One connection's share of the memory that its client may use for partially received frames.
///
/// See [`FrameReceiver::limit`](crate::FrameReceiver::limit).
pub struct Allowance {
    /// The total size of the partial frames that count toward the limit, across all of the client's
    /// connections.
    total: Arc<AtomicUsize>,
    /// This allowance's part of `total`.
    own: usize,
    limit: usize,
    inbox: Arc<Inbox>,
    refusals: Arc<AtomicU64>,
}

impl Allowance {
    /// Returns another allowance that counts toward the same limit. A receiver that wraps another receiver
    /// can pass it to the inner one.
    #[must_use]
    pub fn share(&self) -> Self {
        let total = self.total.clone();
        let inbox = self.inbox.clone();
        let refusals = self.refusals.clone();
        Allowance { total, own: 0, limit: self.limit, inbox, refusals }
    }

    /// Reports how many bytes of a partially received frame the receiver is currently holding.
    ///
    /// # Errors
    /// Returns an error if the client exceeded its limit. Your receiver must return that error, which closes
    /// the connection.
    pub fn hold(&mut self, bytes: usize) -> Result<(), TransportError> {
        let own = if bytes <= GUARANTEED_BYTES || self.inbox.is_exempt() { 0 } else { bytes };
        let before = std::mem::replace(&mut self.own, own);
        if own < before {
            self.total.fetch_sub(before - own, Relaxed);
        } else if own > before && self.total.fetch_add(own - before, Relaxed) + own - before > self.limit {
            self.refusals.fetch_add(1, Relaxed);
            return Err(TransportError::Lost(format!(
                "the other end sent more than {} bytes of incomplete frames",
                self.limit
            )));
        }
        Ok(())
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        self.total.fetch_sub(self.own, Relaxed);
    }
}

impl std::fmt::Debug for Allowance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Allowance").field("own", &self.own).finish_non_exhaustive()
    }
}

/// Tracks the memory in partial frames for each client. A client is identified by its authenticated name and
/// its host.
#[derive(Default)]
pub(crate) struct Allowances {
    pub(crate) limit: Option<usize>,
    totals: BTreeMap<(Option<String>, String), Arc<AtomicUsize>>,
    /// The size of `totals` after the last cleanup. Unused totals are removed whenever the map has more than
    /// doubled since then.
    count_after_cleanup: usize,
    refusals: Arc<AtomicU64>,
}

impl Allowances {
    /// Attaches an allowance to an accepted connection's receiver. Does nothing if no limit is set.
    pub(crate) fn assign(&mut self, connection: &mut Connection, inbox: &Arc<Inbox>) {
        let Some(limit) = self.limit else { return };
        if self.totals.len() > 2 * self.count_after_cleanup {
            self.totals.retain(|_, total| Arc::strong_count(total) > 1);
            self.count_after_cleanup = self.totals.len();
        }
        let host = connection.remote.rsplit_once(':').map_or(&*connection.remote, |(host, _)| host);
        let total = self.totals.entry((connection.peer.clone(), host.into())).or_default().clone();
        let inbox = inbox.clone();
        let refusals = self.refusals.clone();
        connection.receiver.limit(Allowance { total, own: 0, limit, inbox, refusals });
    }

    /// Returns how many times a connection exceeded its client's limit.
    pub(crate) fn refusals(&self) -> u64 {
        self.refusals.load(Relaxed)
    }
}
