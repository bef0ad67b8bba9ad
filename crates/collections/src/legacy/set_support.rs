//! `DistributedMap::set` for servers up to 0.1.2, which lack the operation `Set`.
//!
//! A handle can't try `Set` and then fall back, because its later writes would overtake the second attempt. So
//! the handle uses the ordinary write until a query has shown that all servers know `Set`.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use atomix_resource::{Consistency, Handle};

use crate::map::handle::backend::WriteFuture;
use crate::map::table::op::KnowsSet;
use crate::map::table::{Table, Written};

/// Ordinary writes between two queries, while an upgrade is not finished.
const WRITES_PER_QUERY: u32 = 1_024;

/// Whether the servers know `Set`. The clones of a handle share this.
#[derive(Default)]
pub(crate) struct SetSupport {
    is_known: AtomicBool,
    ordinary_writes: AtomicU32,
}

impl SetSupport {
    pub(crate) fn is_known(&self) -> bool {
        self.is_known.load(Relaxed)
    }

    /// Waits for an ordinary write that replaces `Set`. If a query is due, immediately submits it to `table`.
    pub(crate) fn probe_after(
        self: Arc<Self>,
        write: WriteFuture<Written>,
        table: Option<&Handle<Table>>,
    ) -> WriteFuture<()> {
        // A handle that writes only once would gain nothing from the answer.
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
