//! Finds the places in a map's changes where a transaction is complete.
//!
//! A transaction's changes arrive one by one, so an idle stream may just be waiting for the rest of them. The
//! response to a read arrives after all changes that the read could see, so a read settles the question.

use std::time::Duration;

use atomix::resource::encoding::Any;
use atomix::{Consistency, MapChange, MapStream, Version};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use tokio::task::unconstrained;
use tokio::time::sleep;

use super::Map;
use crate::problem::Result;

/// The delay before a failed read is repeated.
const RETRY: Duration = Duration::from_millis(500);

pub(super) struct Batches {
    changes: MapStream<Any, Any>,
    map: Map,
    /// The version of the latest change, if the end of its transaction hasn't been reported yet.
    open: Option<Version>,
    /// The latest version whose changes have all arrived.
    complete: Option<Version>,
    /// A read in progress, which returns the version that it proves to be complete.
    read: Option<BoxFuture<'static, Version>>,
}

impl Batches {
    pub(super) fn new(map: &Map, changes: MapStream<Any, Any>) -> Self {
        let map = map.with_consistency(Consistency::Sequential);
        Batches { changes, map, open: None, complete: None, read: None }
    }

    /// Returns the next change, or `None` when the changes so far have turned out to be whole transactions.
    pub(super) async fn next(&mut self) -> Result<Option<MapChange<Any, Any>>> {
        let change = loop {
            // Without `unconstrained`, tokio could make a stream that has changes look idle.
            if let Some(change) = unconstrained(self.changes.next()).now_or_never() {
                break change?;
            }
            if self.open.take_if(|open| Some(*open) == self.complete).is_some() {
                return Ok(None);
            }
            if let (Some(open), None) = (self.open, &self.read) {
                self.read = Some(Box::pin(confirm(self.map.clone(), open)));
            }
            tokio::select! {
                biased;
                change = self.changes.next() => break change?,
                Some(version) = OptionFuture::from(self.read.as_mut()) => {
                    (self.complete, self.read) = (Some(version), None);
                }
            }
        };
        self.open = Some(match &change {
            MapChange::Current { entry, .. }
            | MapChange::Added { entry, .. }
            | MapChange::Updated { new: entry, .. } => entry.version,
            MapChange::Removed { version, .. } | MapChange::Cleared { version } => *version,
        });
        Ok(Some(change))
    }
}

/// Returns `version` once all of its changes have arrived. If the map or the session is gone, this never
/// returns, but the stream of changes ends.
async fn confirm(map: Map, version: Version) -> Version {
    while map.len().await.is_err() {
        sleep(RETRY).await;
    }
    version
}
