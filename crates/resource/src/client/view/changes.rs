//! The stream of changes to a view.

use std::fmt;
use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::vec;

use atomix_protocol::limits;
use atomix_session::Task;
use futures_core::Stream;
use futures_util::FutureExt as _;

use super::copy::Batch;
use super::{Content, View, ViewChange};
use crate::client::stream::{EventStream, Interruption, Resubscribing, StreamEnd, stream};

type Change<R> = ViewChange<<R as Content>::Key, <R as Content>::Value>;

/// A stream of the changes to a [`View`]. By the time the stream returns a change, the view has already
/// applied it.
///
/// The stream survives session recovery. After a recovery, it returns the differences between the view's old
/// and new contents. All of those differences count as a single event toward the stream's queue limit, as do
/// all of the removals when the resource is cleared.
///
/// This type implements [`Stream`], and yields the error that ended the stream as its last item.
#[must_use = "dropping this value closes the stream"]
pub struct ViewChanges<R: Content> {
    view: View<R>,
    /// Identifies this stream's feed in the view's copy.
    number: u64,
    batches: EventStream<Batch<R>>,
    /// The changes in the current batch that haven't been returned yet.
    batch: vec::IntoIter<ViewChange<R::Key, R::Value>>,
    /// The future that updates the view if there is no background task. The mutex is never locked, and exists
    /// only to make the stream `Sync`.
    inline_update: Mutex<Option<Task>>,
    /// Whether the [`Stream`] implementation has yielded its last item.
    is_over: bool,
}

impl<R: Content> ViewChanges<R> {
    pub(super) fn new(view: View<R>) -> Self {
        let (feed, batches) = stream(limits::STREAM_EVENTS);
        let number = view.updater.copy().add_feed(feed);
        if view.updater.handle.recovery_blocked().now_or_never().is_some() {
            view.updater.copy().end_feeds(StreamEnd::RecoveryBlocked);
        }
        ViewChanges {
            view,
            number,
            batches,
            batch: vec::IntoIter::default(),
            inline_update: Mutex::default(),
            is_over: false,
        }
    }

    /// Waits for the next change.
    ///
    /// This method is cancel safe: if you drop the future, no change is lost.
    ///
    /// # Errors
    /// - Returns [`StreamEnd::Lagged`] if changes were dropped because the application read them too slowly.
    /// - Returns [`StreamEnd::Ended`] if the view has [ended](View::end).
    /// - Returns [`StreamEnd::RecoveryBlocked`] if a lost guard keeps the client from recovering.
    pub async fn next(&mut self) -> Result<ViewChange<R::Key, R::Value>, StreamEnd> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next change. This is the poll-based version of [`ViewChanges::next`].
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Change<R>, StreamEnd>> {
        if self.view.updater.has_no_task() {
            let slot = self.inline_update.get_mut().unwrap_or_else(PoisonError::into_inner);
            let work = slot.get_or_insert_with(|| Box::pin(self.view.updater.clone().inline_update()));
            if work.as_mut().poll(cx).is_ready() {
                *slot = None;
            }
        }
        loop {
            if let Some(change) = self.batch.next() {
                return Poll::Ready(Ok(change));
            }
            // Free the finished batch before waiting, because it may be large.
            self.batch = vec::IntoIter::default();
            self.batch = ready!(self.batches.poll_next(cx))?.into_iter();
        }
    }

    /// Converts this stream into one that doesn't end when it lags. The new stream reports a gap and
    /// continues instead.
    ///
    /// After a gap, you should read the view again to pick up the changes that you missed. Session recovery
    /// doesn't cause a gap.
    pub fn resubscribing(self) -> Resubscribing<ViewChange<R::Key, R::Value>, StreamEnd> {
        let view = self.view.clone();
        let handle = self.view.updater.handle.clone();
        let interruption =
            |end: &StreamEnd| if *end == StreamEnd::Lagged { Interruption::Gap } else { Interruption::End };
        Resubscribing::new(&handle, self, interruption, move |_| ready(Ok(view.changes())))
    }
}

// The changes are never pinned, so the stream can be `Unpin` even if they aren't.
impl<R: Content> Unpin for ViewChanges<R> {}

impl<R: Content> Stream for ViewChanges<R> {
    type Item = Result<ViewChange<R::Key, R::Value>, StreamEnd>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.is_over {
            return Poll::Ready(None);
        }
        let change = ready!(this.poll_next(cx));
        this.is_over = change.is_err();
        Poll::Ready(Some(change))
    }
}

impl<R: Content> Drop for ViewChanges<R> {
    fn drop(&mut self) {
        self.view.updater.copy().remove_feed(self.number);
    }
}

impl<R: Content> fmt::Debug for ViewChanges<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ViewChanges").field("view", &self.view).finish_non_exhaustive()
    }
}
