//! The stream that keeps an application's own copy of a map, set or multimap in sync.

use std::fmt;
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll};

use atomix_resource::{Resubscribing, StreamItem};
use futures_core::Stream;

use crate::map::error::WatchEnd;

/// An item that a [`SyncStream`] yields. `C` is a [`MapChange`](crate::MapChange) or a
/// [`SetChange`](crate::SetChange).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncItem<C> {
    /// The existing entries follow, so you should start a new, empty copy. You can keep serving from your old
    /// copy until the new one is complete.
    ///
    /// This is the first item. It comes again whenever changes may be missing, even before
    /// [`Synced`](SyncItem::Synced).
    Restart,
    /// An existing entry or a change, which you should apply to your newest copy.
    Change(C),
    /// The existing entries are complete, even if there were none. Your newest copy now equals the watched
    /// keys at one point in the log, apart from entries that couldn't be decoded.
    ///
    /// Any key that is only in your old copy was removed during the gap.
    Synced,
}

/// A stream of existing entries and changes that says when the existing entries are complete. It is returned
/// by [`MapStream::syncing`](crate::MapStream::syncing) and [`SetStream::syncing`](crate::SetStream::syncing).
///
/// The stream ends only if the resource is deleted or stopped, the client ends, or the servers reject the
/// watch. This type also implements [`Stream`], in which case the last item is the error that ended it.
#[must_use = "dropping the stream cancels the watch"]
pub struct SyncStream<C> {
    /// Yields `None` after the existing entries.
    items: Resubscribing<Option<C>, WatchEnd>,
    is_new: bool,
}

impl<C> SyncStream<C> {
    pub(crate) fn new(items: Resubscribing<Option<C>, WatchEnd>) -> Self {
        SyncStream { items, is_new: true }
    }

    /// Waits for the next item and returns it.
    ///
    /// This method is cancel safe: if you drop the future before it completes, no item is lost.
    ///
    /// # Errors
    /// Returns [`WatchEnd::Unreadable`] in place of an entry that can't be decoded, and you can keep reading
    /// after it. Any other error means that the stream has ended, and all later calls return the same error.
    pub async fn next(&mut self) -> Result<SyncItem<C>, WatchEnd> {
        if take(&mut self.is_new) {
            return Ok(SyncItem::Restart);
        }
        self.items.next().await.map(sync_item)
    }
}

fn sync_item<C>(item: StreamItem<Option<C>>) -> SyncItem<C> {
    match item {
        StreamItem::Gap => SyncItem::Restart,
        StreamItem::Value(Some(change)) => SyncItem::Change(change),
        StreamItem::Value(None) => SyncItem::Synced,
    }
}

impl<C> Stream for SyncStream<C> {
    type Item = Result<SyncItem<C>, WatchEnd>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if take(&mut self.is_new) {
            return Poll::Ready(Some(Ok(SyncItem::Restart)));
        }
        Pin::new(&mut self.items).poll_next(cx).map_ok(sync_item)
    }
}

impl<C> fmt::Debug for SyncStream<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SyncStream").finish_non_exhaustive()
    }
}
