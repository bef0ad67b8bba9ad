//! Makes `DistributedMap::set` work with servers up to 0.1.2, which don't support the `Set` operation.
//!
//! A handle can't try `Set` first and fall back if it fails, because the handle's later writes could overtake
//! the second attempt. The handle therefore sends an ordinary `Write` until a `KnowsSet` query confirms that
//! every server supports `Set`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use atomix_resource::{Consistency, Handle};

use crate::map::handle::backend::WriteFuture;
use crate::map::table::op::KnowsSet;
use crate::map::table::{Table, Written};

/// How many fallback writes to send between `KnowsSet` queries, as long as those queries fail.
const WRITES_PER_QUERY: u32 = 1_024;

/// Tracks whether the servers are known to support `Set`. All clones of a handle share one instance.
#[derive(Default)]
pub(crate) struct SetSupport {
    is_known: AtomicBool,
    ordinary_writes: AtomicU32,
}

impl SetSupport {
    pub(crate) fn is_known(&self) -> bool {
        self.is_known.load(Relaxed)
    }

    /// Wraps a `write` that was submitted in place of `Set`. If it is time to check for `Set` support, also
    /// submits a `KnowsSet` query to `table` immediately. The returned future waits for both.
    pub(crate) fn probe_after(
        self: Arc<Self>,
        write: WriteFuture<Written>,
        table: Option<&Handle<Table>>,
    ) -> WriteFuture<()> {
        // Send the first query with the second write, because a handle that writes only once wouldn't benefit
        // from the result.
        let is_due = self.ordinary_writes.fetch_add(1, Relaxed) % WRITES_PER_QUERY == 1;
        let query = table.filter(|_| is_due).map(|table| table.query(&KnowsSet {}, Consistency::Causal));
        Box::pin(async move {
            let (index, _) = write.await?;
            if let Some(query) = query
                && query.await.is_ok()
            {
                self.is_known.store(true, Relaxed);
            }
            Ok((index, ()))
        })
    }
}
