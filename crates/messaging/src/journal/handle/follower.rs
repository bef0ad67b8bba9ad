//! A reader that keeps its position in memory, and returns one item at a time.

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use futures_core::future::BoxFuture;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::page::Item;
use super::waiting::Waiting;
use crate::journal::error::JournalError;
use crate::journal::op::{EncodedPage, PAGE_ITEMS, Read, Source};
use crate::journal::position::{Position, Start};

/// Returns a journal's items in order, each once, and waits when it has returned them all.
///
/// [`DistributedJournal::follow`](super::DistributedJournal::follow) creates a follower. It continues across
/// broken connections, leader changes and lost sessions. It fetches a page only when you have read the
/// previous one, so you can read as slowly as the journal's retention allows.
///
/// This type also implements [`Stream`], which ends after any error except [`JournalError::Unreadable`].
#[must_use = "a follower does nothing unless you read from it"]
pub struct Follower<T> {
    waiting: Arc<Waiting>,
    page: EncodedPage,
    /// The number of items of `page` that were returned.
    returned: usize,
    /// The request for the next page. The mutex only makes the follower `Sync`.
    fetching: Mutex<Option<BoxFuture<'static, Result<EncodedPage, JournalError>>>>,
    /// Whether the [`Stream`] already yielded its last item.
    is_over: bool,
    items: PhantomData<fn() -> T>,
}

impl<T> Follower<T> {
    pub(super) fn new(waiting: Arc<Waiting>, page: EncodedPage) -> Self {
        Follower {
            waiting,
            page,
            returned: 0,
            fetching: Mutex::new(None),
            is_over: false,
            items: PhantomData,
        }
    }

    /// Returns the position of the last item that was returned, or else the position at which the follower
    /// started. Pass it to [`Start::After`] to continue in another process.
    #[must_use]
    pub fn position(&self) -> Position {
        self.returned.checked_sub(1).map_or(self.page.after, |last| self.page.heads[last].position)
    }

    fn poll_page(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), JournalError>> {
        let read = Read { source: Source::Start(Start::After(self.position())), limit: PAGE_ITEMS as u32 };
        let fetching = self.fetching.get_mut();
        let page = fetching.get_or_insert_with(|| Box::pin(self.waiting.clone().page(read)));
        let page = ready!(page.as_mut().poll(cx));
        *fetching = None;
        (self.page, self.returned) = (page?, 0);
        Poll::Ready(Ok(()))
    }
}

impl<T: DeserializeOwned> Follower<T> {
    /// Waits for the next item and returns it.
    ///
    /// This method is cancel safe: if you drop the future before it completes, no item is lost.
    ///
    /// # Errors
    /// - Returns [`JournalError::Unreadable`] if an item can't be decoded. The next call continues after it.
    /// - Returns [`JournalError::Dropped`] if the next item was dropped, and so does every later call.
    /// - Fails if the journal was deleted, or if the session ended and the client won't open another one.
    pub async fn next(&mut self) -> Result<Item<T>, JournalError> {
        poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Item<T>, JournalError>> {
        loop {
            if let Some(item) = self.page.item(self.returned) {
                self.returned += 1;
                return Poll::Ready(item);
            }
            ready!(self.poll_page(cx))?;
        }
    }
}

impl<T: DeserializeOwned> Stream for Follower<T> {
    type Item = Result<Item<T>, JournalError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let item = ready!(self.poll(cx));
        self.is_over = !matches!(item, Ok(_) | Err(JournalError::Unreadable { .. }));
        Poll::Ready(Some(item))
    }
}

impl<T> fmt::Debug for Follower<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follower").field("position", &self.position()).finish_non_exhaustive()
    }
}
