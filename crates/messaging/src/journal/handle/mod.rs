//! The client-side handle for a journal.

mod follower;
mod page;
mod reader;
mod waiting;
mod within;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use atomix_resource::encoding::EncodingError;
use atomix_resource::fencing::Fencing;
use atomix_resource::idempotency::{Keyable, KeyedRequest};
use atomix_resource::{
    Call, Consistency, Handle, ResourceError, ResourceHandle, Session, Sharing, open, open_checked,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::follower::Follower;
pub use self::page::{Item, Page};
pub use self::reader::Reader;
use self::waiting::Waiting;
pub use self::within::{JournalWithin, ReaderWithin};
use super::error::JournalError;
use super::op::{
    AddReader, Append, GetRetention, Inspect, PAGE_ITEMS, Read, Rejection, SetRetention, Source, Status, Trim,
};
use super::position::{Position, Start};
use super::retention::Retention;
use super::state::Journal;

/// A handle to a journal whose items have type `T`.
///
/// Call `atomix.journal(path, retention)` to get a handle, or `atomix.get(path)` if the journal must already
/// exist. See the [module documentation](crate::journal) for guarantees and an example.
///
/// Cloning a handle is cheap, and all clones share the same open journal.
pub struct DistributedJournal<T> {
    pub(super) handle: Handle<Journal>,
    waiting: Arc<Waiting>,
    items: PhantomData<fn() -> T>,
}

/// Waits for the reply to an operation that the journal can reject.
async fn accepted<R: DeserializeOwned>(call: Call<Result<R, Rejection>>) -> Result<R, JournalError> {
    Ok(call.await?.1?)
}

fn reading(source: Source, limit: usize) -> Read {
    Read { source, limit: limit.min(PAGE_ITEMS) as u32 }
}

/// # Appending
impl<T: Serialize + DeserializeOwned> DistributedJournal<T> {
    /// Adds an item to the end of the journal, and returns its position.
    ///
    /// You can pass any type whose encoding can be decoded as a `T`, such as `&str` for a journal of
    /// `String`s. A client's items are appended in the order of its calls.
    ///
    /// # Errors
    /// - Fails with [`JournalError::Full`] if the journal is full and rejects new items.
    /// - Fails with [`JournalError::TooLarge`] if the item alone exceeds the journal's size limit, and with
    ///   [`NotDone::TooLarge`](crate::NotDone::TooLarge) if it is larger than about 1 MiB.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn append<Q>(
        &self,
        value: &Q,
    ) -> impl Future<Output = Result<Position, JournalError>> + Send + use<T, Q>
    where
        Q: Serialize + ?Sized,
    {
        let value = self.handle.encoder().readable_value::<T, Q>(value);
        let call = value.map(|value| self.handle.command(&Append { value }));
        async move { Ok(call.map_err(EncodingError::not_sent)?.await?.1?) }
    }
}

/// # Reading
impl<T: DeserializeOwned> DistributedJournal<T> {
    /// Returns a [`Follower`], which returns every item from `start` on and then waits for more.
    ///
    /// The start is fixed when this call completes, so [`Start::Now`] misses no later item.
    ///
    /// # Errors
    /// Fails with [`JournalError::Dropped`] or [`JournalError::UnknownPosition`] if the journal can't
    /// continue from `start`.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn follow(
        &self,
        start: Start,
    ) -> impl Future<Output = Result<Follower<T>, JournalError>> + Send + use<T> {
        let page = self.handle.query(&reading(Source::Start(start), PAGE_ITEMS), Consistency::Linearizable);
        let waiting = self.waiting.clone();
        async move { Ok(Follower::new(waiting, page.await?.1?)) }
    }

    /// Returns up to `limit` items from `start` on, without waiting. This read is always linearizable.
    ///
    /// A page has at most 4,096 items and about 256 KiB. It is empty only if there is nothing to read, so a
    /// limit of zero counts as one.
    ///
    /// # Errors
    /// - Fails with [`JournalError::Dropped`] or [`JournalError::UnknownPosition`] if the journal can't
    ///   continue from `start`.
    /// - Fails with [`JournalError::Unreadable`] if the first item can't be decoded.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn read(
        &self,
        start: Start,
        limit: usize,
    ) -> impl Future<Output = Result<Page<T>, JournalError>> + Send + use<T> {
        self.read_from(Source::Start(start), limit)
    }

    /// Like [`read`](Self::read), but waits until there is at least one item, even across lost sessions.
    ///
    /// The call starts when it is first polled, and you can drop it at any time.
    ///
    /// # Errors
    /// Fails for the same reasons as [`read`](Self::read), except that it retries after temporary errors.
    pub fn next_page(
        &self,
        start: Start,
        limit: usize,
    ) -> impl Future<Output = Result<Page<T>, JournalError>> + Send + use<T> {
        self.next_page_from(Source::Start(start), limit)
    }

    fn read_from(
        &self,
        source: Source,
        limit: usize,
    ) -> impl Future<Output = Result<Page<T>, JournalError>> + Send + use<T> {
        let page = self.handle.query(&reading(source, limit), Consistency::Linearizable);
        async move { page.await?.1?.decode() }
    }

    fn next_page_from(
        &self,
        source: Source,
        limit: usize,
    ) -> impl Future<Output = Result<Page<T>, JournalError>> + Send + use<T> {
        let waiting = self.waiting.clone();
        async move { waiting.page(reading(source, limit)).await?.decode() }
    }
}

/// # Named readers
impl<T> DistributedJournal<T> {
    /// Returns the [`Reader`] with this name, whose position is stored in the journal.
    ///
    /// If the reader doesn't exist, it is created at `start`. Otherwise, it keeps its position.
    ///
    /// # Errors
    /// - Fails with [`JournalError::InvalidName`] or [`JournalError::TooManyReaders`] if the reader can't be
    ///   created.
    /// - Fails with [`JournalError::Dropped`] or [`JournalError::UnknownPosition`] if a new reader can't
    ///   start at `start`.
    ///
    /// You can safely repeat the call after any error.
    pub fn reader(
        &self,
        name: &str,
        start: Start,
    ) -> impl Future<Output = Result<Reader<T>, JournalError>> + Send + use<T> {
        let added = self.handle.command(&AddReader { name: name.into(), start });
        let reader = self.existing_reader(name);
        async move { Ok(added.await?.1.map(|()| reader)?) }
    }

    /// Returns the [`Reader`] with this name, without creating it or contacting the cluster.
    ///
    /// If the reader doesn't exist, its calls fail with [`JournalError::NoSuchReader`].
    #[must_use]
    pub fn existing_reader(&self, name: &str) -> Reader<T> {
        Reader::new(self.clone(), name)
    }
}

/// # Managing a journal
impl<T> DistributedJournal<T> {
    /// Drops the items up to and including the position `through`, and returns how many there were.
    ///
    /// This also drops items that a named reader hasn't read. To drop only those that all named readers have
    /// processed, pass the lowest of their positions in the [status](Self::status).
    ///
    /// # Errors
    /// Fails with [`JournalError::UnknownPosition`] if the journal has never had the position.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn trim(&self, through: Position) -> impl Future<Output = Result<u64, JournalError>> + Send + use<T> {
        accepted(self.handle.command(&Trim { through }))
    }

    /// Changes the retention, and immediately drops the items that it doesn't allow. A journal that
    /// [rejects](super::WhenFull::Reject) new items keeps those that exceed a lower size limit.
    ///
    /// From then on, the retention that a client passes when it opens the journal is ignored, so that
    /// instances with the previous value can still start.
    ///
    /// # Errors
    /// Fails with [`JournalError::InvalidRetention`] if the journal couldn't keep any item.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn set_retention(
        &self,
        retention: Retention,
    ) -> impl Future<Output = Result<(), JournalError>> + Send + use<T> {
        accepted(self.handle.command(&SetRetention { retention }))
    }

    /// Returns the journal's size and positions, and the lag of each named reader.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn status(&self) -> impl Future<Output = Result<Status, JournalError>> + Send + use<T> {
        self.handle.query(&Inspect {}, Consistency::Linearizable).reply()
    }

    /// Returns a handle whose writes, and those of its readers, succeed only until the lock of `guard` has a
    /// newer holder. They then fail with [`ResourceError::Fenced`].
    ///
    /// The returned handle can't write once the current session has ended.
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        DistributedJournal { handle: self.handle.fenced(guard), ..self.clone() }
    }

    /// Returns the path of the journal.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Opens the journal at `path`, creating it with `retention` if it doesn't exist.
    ///
    /// Most applications should call `atomix.journal(path, retention)` instead. This function is for code
    /// that has only a [`Session`], such as a test that runs without a cluster.
    ///
    /// # Errors
    /// Fails with [`ResourceError::OtherConfiguration`] if the journal was created with another retention,
    /// unless that was later [changed](Self::set_retention).
    ///
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
        retention: Retention,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        open(session, path, &Some(retention), Sharing::Shared)
    }
}

async fn check_retention(handle: Handle<Journal>, wanted: Option<Retention>) -> Result<(), ResourceError> {
    let Some(wanted) = wanted else { return Ok(()) };
    let (found, is_configured) = handle.query(&GetRetention {}, Consistency::Linearizable).await?.1;
    if found == wanted || is_configured {
        return Ok(());
    }
    let path = handle.path().into();
    Err(ResourceError::OtherConfiguration { path, wanted: wanted.to_string(), found: found.to_string() })
}

impl<T> ResourceHandle for DistributedJournal<T> {
    type State = Journal;

    fn from_handle(handle: Handle<Journal>) -> Self {
        DistributedJournal { waiting: Arc::new(Waiting::new(handle.clone())), handle, items: PhantomData }
    }

    fn open_at(
        session: &Arc<dyn Session>,
        path: &str,
        retention: &Option<Retention>,
        sharing: Sharing,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        let wanted = *retention;
        let opening = open_checked(session, path, retention, sharing, move |it| check_retention(it, wanted));
        async move { opening.await.map(Handle::wrap) }
    }
}

impl<T> Keyable for DistributedJournal<T> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        DistributedJournal { handle: self.handle.keyed(request), ..self.clone() }
    }
}

impl<T> Clone for DistributedJournal<T> {
    fn clone(&self) -> Self {
        DistributedJournal { handle: self.handle.clone(), waiting: self.waiting.clone(), items: PhantomData }
    }
}

impl<T> fmt::Debug for DistributedJournal<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedJournal").field("path", &self.path()).finish_non_exhaustive()
    }
}
