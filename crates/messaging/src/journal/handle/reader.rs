//! A reader whose position is stored in the journal.

use std::fmt;
use std::sync::Arc;

use atomix_resource::{Backoff, Consistency, Transaction, TransactionError};
use serde::de::DeserializeOwned;

use super::page::Page;
use super::{DistributedJournal, accepted, reading};
use crate::journal::error::JournalError;
use crate::journal::op::{Advance, InspectReader, ReaderStatus, RemoveReader, Rewind, Source};
use crate::journal::position::{Position, Start};

/// The default number of items in a page, which leaves a transaction four parts for each item.
const DEFAULT_LIMIT: usize = 1_000;

/// A named reader, whose position is stored in the journal and therefore survives restarts.
///
/// [`DistributedJournal::reader`] returns a reader. Every read starts after the stored position, so you get
/// the same items until you advance it. [`process`](Reader::process) does both steps for you.
///
/// Several instances of your application can use the same name. They get the same items, and only one of
/// them can advance past each page.
pub struct Reader<T> {
    pub(super) journal: DistributedJournal<T>,
    name: Arc<str>,
    limit: usize,
}

/// # Reading
impl<T: DeserializeOwned> Reader<T> {
    /// Waits for the next page and processes it exactly once. Returns the reader's new position.
    ///
    /// `handler` adds its writes to a transaction that also advances the reader past the page. If another
    /// instance processes the page first, those writes are discarded and the call still succeeds. The call
    /// retries after temporary errors, such as a lost session, an unknown outcome or a full quota.
    ///
    /// As with [`Transaction::run`], the handler can run more than once, so anything that it does outside
    /// the transaction can be repeated. You can drop the future at any time. See the
    /// [module documentation](crate::journal) for an example.
    ///
    /// # Errors
    /// - Fails with [`JournalError::Transaction`] if the handler or the transaction fails. If the transaction
    ///   is too large, [lower the size](Reader::with_limit) of the pages.
    /// - Also fails for the same reasons as [`Reader::next_page`].
    pub async fn process<F>(
        &self,
        mut handler: impl FnMut(Transaction, Page<T>) -> F,
    ) -> Result<Position, JournalError>
    where
        F: Future<Output = Result<(), TransactionError>>,
    {
        let mut backoff = Backoff::default();
        loop {
            let encoded = self.journal.waiting.clone().page(reading(self.source(), self.limit)).await?;
            let attempt = |transaction: Transaction| {
                let started = encoded.decode().map(|page: Page<T>| {
                    let end = page.end();
                    self.within(&transaction).advance(page.after, end);
                    (handler(transaction, page), end)
                });
                async move {
                    // An empty transaction commits nothing.
                    let (handling, end) = match started {
                        Ok(started) => started,
                        Err(unreadable) => return Ok(Err(unreadable)),
                    };
                    handling.await.map(|()| Ok(end))
                }
            };
            let error = match Box::pin(Transaction::run(attempt)).await {
                Ok(result) => return result,
                Err(error) => error,
            };
            if let Some(position) = self.recover(encoded.after, error, &mut backoff).await? {
                return Ok(position);
            }
        }
    }

    /// Waits until there are items after the reader's position, and returns the first page of them.
    ///
    /// The call continues across lost sessions. It starts when it is first polled, and you can drop it at any
    /// time.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Reader::read`], except that it retries after temporary errors.
    pub fn next_page(&self) -> impl Future<Output = Result<Page<T>, JournalError>> + Send + use<T> {
        self.journal.next_page_from(self.source(), self.limit)
    }

    /// Returns the first page of items after the reader's position, which is empty if there are none.
    ///
    /// # Errors
    /// - Fails with [`JournalError::Dropped`] if the next item was dropped, and with
    ///   [`JournalError::Unreadable`] if it can't be decoded. To skip it, [rewind](Reader::rewind) the reader
    ///   to the position in the error.
    /// - Fails with [`JournalError::NoSuchReader`] if the reader was removed.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn read(&self) -> impl Future<Output = Result<Page<T>, JournalError>> + Send + use<T> {
        self.journal.read_from(self.source(), self.limit)
    }
}

/// # Moving and managing a reader
impl<T> Reader<T> {
    pub(super) fn new(journal: DistributedJournal<T>, name: &str) -> Self {
        Reader { journal, name: name.into(), limit: DEFAULT_LIMIT }
    }

    /// Moves the reader forward from `from` to `to`, which are usually a page's `after` and
    /// [`end`](Page::end).
    ///
    /// Call this method after you have handled the items outside Atomix, which handles each item at least
    /// once.
    ///
    /// # Errors
    /// - Fails with [`JournalError::Moved`] if the reader isn't at `from`.
    /// - Fails with [`JournalError::Backward`] or [`JournalError::UnknownPosition`] if `to` is invalid.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn advance(
        &self,
        from: Position,
        to: Position,
    ) -> impl Future<Output = Result<(), JournalError>> + Send + use<T> {
        accepted(self.journal.handle.command(&Advance { name: self.name().into(), from, to }))
    }

    /// Moves the reader to `start`, either backward or forward, and returns its new position. Running
    /// instances continue from there.
    ///
    /// # Errors
    /// Fails with [`JournalError::Dropped`] or [`JournalError::UnknownPosition`] if the journal can't
    /// continue from `start`.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    #[doc(alias = "seek")]
    pub fn rewind(
        &self,
        start: Start,
    ) -> impl Future<Output = Result<Position, JournalError>> + Send + use<T> {
        accepted(self.journal.handle.command(&Rewind { name: self.name().into(), start }))
    }

    /// Returns the reader's position and lag.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn status(&self) -> impl Future<Output = Result<ReaderStatus, JournalError>> + Send + use<T> {
        let inspect = InspectReader { name: self.name().into() };
        accepted(self.journal.handle.query(&inspect, Consistency::Linearizable))
    }

    /// Removes the reader from the journal, and returns whether it existed.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove(&self) -> impl Future<Output = Result<bool, JournalError>> + Send + use<T> {
        self.journal.handle.command(&RemoveReader { name: self.name().into() }).reply()
    }

    /// Returns a handle to the same reader whose pages have at most `limit` items. The default is 1,000, and
    /// the maximum is 4,096.
    #[must_use]
    pub fn with_limit(&self, limit: usize) -> Self {
        Reader { limit, ..self.clone() }
    }

    /// Returns the name of the reader.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    fn source(&self) -> Source {
        Source::Reader(self.name().into())
    }

    /// Decides how to continue after a transaction failed to advance the reader from `from`. Returns the
    /// reader's position if it has moved anyway, and `None` if the caller should try again.
    async fn recover(
        &self,
        from: Position,
        error: TransactionError,
        backoff: &mut Backoff,
    ) -> Result<Option<Position>, JournalError> {
        if let Some(JournalError::Moved { position }) = JournalError::of_transaction(&error)
            && error.part().is_some_and(|part| part.number() == 1)
        {
            return Ok(Some(*position));
        }
        // Another instance's writes can make the handler or one of its conditions fail before the advance
        // does.
        let inspect = InspectReader { name: self.name().into() };
        let handle = &self.journal.waiting.handle;
        let status = handle.retry(|| handle.query(&inspect, Consistency::Linearizable)).await;
        match (status, &error) {
            (Ok((_, Ok(status))), _) if status.position != from => return Ok(Some(status.position)),
            (Ok(_), TransactionError::Failed(_, cause) | TransactionError::Resource(cause))
                // A handle that is bound to an ended session fails permanently.
                if cause.is_transient() && self.journal.handle.wait_to_retry(cause.clone(), backoff).await.is_ok() =>
            {
                return Ok(None);
            }
            _ => {}
        }
        Err(JournalError::Transaction(error))
    }
}

impl<T> Clone for Reader<T> {
    fn clone(&self) -> Self {
        Reader { journal: self.journal.clone(), name: self.name.clone(), limit: self.limit }
    }
}

impl<T> fmt::Debug for Reader<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("journal", &self.journal).field("name", &self.name).finish()
    }
}
