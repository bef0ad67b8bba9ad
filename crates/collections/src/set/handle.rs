//! The handle of a set. On servers, a set has the state of a map: `map::table` (L12).

use std::borrow::Borrow;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use atomix_resource::fencing::Fencing;
use atomix_resource::{
    Consistency, Handle, Lifetime, ResourceError, ResourceHandle, Resubscribing, Session, Sharing, Ttl, open,
};
use futures_core::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::map::handle::encoding::selecting_key;
use crate::map::table::{Sets, Table, When};
use crate::map::{
    DistributedMap, Entries, KeyRange, MapChange, MapError, MapStream, MapView, WatchEnd, read_key, table_map,
};

/// A replicated set of `T`.
///
/// `atomix.set(path)` returns this handle. The [module](crate::set) has the guarantees and an example.
///
/// Clones are cheap and share the open set. Each method submits its operation when it is called.
#[derive(Debug)]
pub struct DistributedSet<T>(pub(super) DistributedMap<T, ()>);

/// # Writing and reading
impl<T: Serialize + DeserializeOwned> DistributedSet<T> {
    /// Adds a value. Returns whether it is new. A value that is there stays as it is, with its time to live.
    /// [`DistributedSet::add_for`] renews the time to live.
    ///
    /// # Errors
    /// [`MapError::Refused`] if the encoded value is too long.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn add<Q>(&self, value: &Q) -> impl Future<Output = Result<bool, MapError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let add = self.0.put_if_absent(value, &());
        async move { Ok(add.await?.is_none()) }
    }

    /// Removes a value. Returns whether it was there.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove<Q>(&self, value: &Q) -> impl Future<Output = Result<bool, MapError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let remove = self.0.remove(value);
        async move { Ok(remove.await?.is_some()) }
    }

    /// Returns whether a value is there.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn contains<Q>(&self, value: &Q) -> impl Future<Output = Result<bool, MapError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.contains_key(value)
    }

    /// Returns the number of values.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn len(&self) -> impl Future<Output = Result<u64, MapError>> + Send + use<T> {
        self.0.len()
    }

    /// Returns whether the set is empty.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, MapError>> + Send + use<T> {
        self.0.is_empty()
    }

    /// Returns the values of a range in their order, read in pages. `..` stands for all.
    pub fn range<R: KeyRange>(&self, values: R) -> Entries<T> {
        self.0.of_span(values.span(), read_key)
    }

    /// Removes all values at once.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn clear(&self) -> impl Future<Output = Result<(), MapError>> + Send + use<T> {
        self.0.clear()
    }
}

/// # Time to live
impl<T: Serialize + DeserializeOwned> DistributedSet<T> {
    /// Adds a value if it is absent, and lets it live for `ttl` from now in either case. Returns whether it
    /// is new.
    ///
    /// This is a heartbeat: the value stays while the calls follow each other within `ttl`.
    ///
    /// ```
    /// # use atomix_collections::{DistributedSet, Ttl, register};
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(Default::default())).session();
    /// # let online: DistributedSet<String> = DistributedSet::open(&session, "/online").await?;
    /// let ttl = Duration::from_secs(10);
    /// assert!(online.add_for("web-1", ttl).await?);
    /// assert!(!online.add_for("web-1", ttl).await?); // renewed
    /// assert!(!online.renew("web-2", ttl).await?); // not added
    /// assert!(online.persist("web-1").await?);
    /// assert_eq!(online.ttl("web-1").await?, Ttl::Unlimited);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The same as for [`DistributedSet::add`].
    pub fn add_for<Q>(
        &self,
        value: &Q,
        ttl: Duration,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let add = self.0.with_lifetime(Lifetime::of(ttl)).submit_write(value, &(), When::Always);
        async move { Ok(add?.reply.await?.1.before.is_none()) }
    }

    /// Returns the same set, but values that this handle adds expire after this time: see
    /// [`DistributedMap::with_ttl`].
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        DistributedSet(self.0.with_ttl(ttl))
    }

    /// Returns how long a value will still live.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::ttl`].
    pub fn ttl<Q>(&self, value: &Q) -> impl Future<Output = Result<Ttl, MapError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.time_left(selecting_key(value))
    }

    /// Lets a value live for `ttl` from now. Returns whether it is there. An absent one is not added.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::renew`].
    pub fn renew<Q>(
        &self,
        value: &Q,
        ttl: Duration,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.set_deadline(selecting_key(value), Some(ttl))
    }

    /// Ends the deadline of a value, so that it stays. Returns whether it is there.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::renew`].
    pub fn persist<Q>(&self, value: &Q) -> impl Future<Output = Result<bool, MapError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.set_deadline(selecting_key(value), None)
    }
}

/// # Watching for changes
impl<T: Serialize + DeserializeOwned> DistributedSet<T> {
    /// Watches all values. Once this has returned the stream, every later change arrives.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::watch`].
    pub fn watch(&self) -> impl Future<Output = Result<SetStream<T>, MapError>> + Send + use<T> {
        let changes = self.0.watch();
        async move { Ok(SetStream(changes.await?)) }
    }

    /// Copies the set, and keeps the copy up to date: see [`DistributedMap::view`]. The values are its keys.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::view`].
    pub fn view(&self) -> impl Future<Output = Result<MapView<T, ()>, MapError>> + Send + use<T> {
        self.0.view()
    }
}

/// # Fencing and other options of a handle
impl<T: Serialize + DeserializeOwned> DistributedSet<T> {
    /// Returns the same set, but with writes that carry a lock's fencing token: see
    /// [`DistributedMap::fenced`].
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        DistributedSet(self.0.fenced(guard))
    }

    /// Returns the same set with another consistency for reads.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedSet(self.0.with_consistency(consistency))
    }
}

/// # Path and opening
impl<T: Serialize + DeserializeOwned> DistributedSet<T> {
    /// Returns the path of the set.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.path()
    }

    /// Prefer `atomix.set(path)`, unless you have only a [`Session`], as in a test without a cluster.
    ///
    /// Opens the set at a path, and creates it if there is none.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<T> {
        open(session, path, &(), Sharing::Shared)
    }
}

impl<T> ResourceHandle for DistributedSet<T> {
    type State = Table<Sets>;

    fn from_handle(handle: Handle<Table<Sets>>) -> Self {
        DistributedSet(table_map(handle.as_kind()))
    }
}

impl<T> Clone for DistributedSet<T> {
    fn clone(&self) -> Self {
        DistributedSet(self.0.clone())
    }
}

/// A change of a set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SetChange<T> {
    /// Not a change, but a value that is there: see [`SetStream::current_first`].
    Current(T),
    /// A value was added.
    Added(T),
    /// A value was removed, or its time was up.
    Removed(T),
    /// All values were removed at once.
    Cleared,
}

/// The changes of a set, in the order of the log. This is also a [`Stream`], whose last item is the error
/// that ended it.
#[must_use = "dropping the stream ends the watch"]
pub struct SetStream<T>(pub(crate) MapStream<T, ()>);

impl<T: DeserializeOwned> SetStream<T> {
    /// Makes the stream begin with the values that are there: see [`MapStream::current_first`].
    pub fn current_first(self) -> Self {
        SetStream(self.0.current_first())
    }

    /// Makes the stream watch again after its client has recovered, or after it has lagged: see
    /// [`MapStream::resubscribing`].
    ///
    /// ```
    /// # use atomix_collections::{DistributedSet, SetChange, register};
    /// # use atomix_resource::StreamItem;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(Default::default())).session();
    /// # let online: DistributedSet<u8> = DistributedSet::open(&session, "/online").await?;
    /// let mut changes = online.watch().await?.current_first().resubscribing();
    /// online.add(&7).await?;
    /// assert_eq!(changes.next().await?, StreamItem::Value(SetChange::Added(7)));
    /// # Ok(())
    /// # }
    /// ```
    pub fn resubscribing(self) -> Resubscribing<SetChange<T>, WatchEnd>
    where
        T: 'static,
    {
        self.0.resubscribing().convert(|change| Ok(changed(change)), |end| end)
    }

    /// Waits for the next change. If the future is dropped, no change is lost.
    ///
    /// # Errors
    /// The same as for [`MapStream::next`].
    pub async fn next(&mut self) -> Result<SetChange<T>, WatchEnd> {
        loop {
            if let Some(change) = changed(self.0.next().await?) {
                return Ok(change);
            }
        }
    }
}

/// `None` if a value was written again.
fn changed<T>(change: MapChange<T, ()>) -> Option<SetChange<T>> {
    match change {
        MapChange::Current { key, .. } => Some(SetChange::Current(key)),
        MapChange::Added { key, .. } => Some(SetChange::Added(key)),
        MapChange::Updated { .. } => None,
        MapChange::Removed { key, .. } => Some(SetChange::Removed(key)),
        MapChange::Cleared { .. } => Some(SetChange::Cleared),
    }
}

impl<T: DeserializeOwned> Stream for SetStream<T> {
    type Item = Result<SetChange<T>, WatchEnd>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            let Some(change) = ready!(Pin::new(&mut self.0).poll_next(cx)) else { return Poll::Ready(None) };
            if let Some(change) = change.map(changed).transpose() {
                return Poll::Ready(Some(change));
            }
        }
    }
}

impl<T> fmt::Debug for SetStream<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SetStream").field(&self.0).finish()
    }
}
