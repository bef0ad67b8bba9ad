//! The client-side handle of a set. On the servers, a set is a table (see `map::table`) whose keys are the
//! set's values (L12).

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
    DistributedMap, Entries, KeyRange, MapChange, MapError, MapStream, MapView, SyncStream, WatchEnd,
    read_key, table_map,
};

/// A handle to a replicated set of values of type `T`.
///
/// Call `atomix.set(path)` to get a handle. See the [module documentation](crate::set) for guarantees and an
/// example.
///
/// Cloning a handle is cheap, and all clones share the same open set. Most methods submit their operation as
/// soon as you call them, without waiting for the future to be polled.
#[derive(Debug)]
pub struct DistributedSet<T>(pub(super) DistributedMap<T, ()>);

/// # Writing and reading
impl<T: Serialize + DeserializeOwned> DistributedSet<T> {
    /// Adds `value` to the set. Returns `true` if it wasn't already in the set.
    ///
    /// If the value is already in the set, nothing changes, not even its TTL. Use [`DistributedSet::add_for`]
    /// to add a value or renew its TTL in one call.
    ///
    /// # Errors
    /// Fails with [`MapError::Refused`] if the encoded value is too long.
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

    /// Removes `value` from the set. Returns `true` if it was in the set.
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

    /// Returns `true` if the set contains `value`.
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

    /// Returns the number of values in the set.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn len(&self) -> impl Future<Output = Result<u64, MapError>> + Send + use<T> {
        self.0.len()
    }

    /// Returns `true` if the set has no values.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, MapError>> + Send + use<T> {
        self.0.is_empty()
    }

    /// Returns a stream of the values in the given range, in sorted order. The values are fetched in pages.
    /// Pass `..` to read the whole set.
    pub fn range<R: KeyRange>(&self, values: R) -> Entries<T> {
        self.0.of_span(values.span(), read_key)
    }

    /// Removes all values from the set atomically.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn clear(&self) -> impl Future<Output = Result<(), MapError>> + Send + use<T> {
        self.0.clear()
    }
}

/// # Time to live
impl<T: Serialize + DeserializeOwned> DistributedSet<T> {
    /// Adds `value` to the set and makes it expire after `ttl`. If the value is already in the set, its TTL
    /// is reset. Returns `true` if the value is new.
    ///
    /// You can use this method as a heartbeat: the value remains in the set as long as each call comes within
    /// `ttl` of the previous one.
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
    /// assert!(!online.add_for("web-1", ttl).await?); // Only renews the TTL.
    /// assert!(!online.renew("web-2", ttl).await?); // `renew` never adds a value.
    /// assert!(online.persist("web-1").await?);
    /// assert_eq!(online.ttl("web-1").await?, Ttl::Unlimited);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedSet::add`].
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

    /// Returns a new handle to the same set. Values that you add through the new handle expire after `ttl`.
    /// See [`DistributedMap::with_ttl`] for details.
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        DistributedSet(self.0.with_ttl(ttl))
    }

    /// Returns how much time remains before `value` expires.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::ttl`].
    pub fn ttl<Q>(&self, value: &Q) -> impl Future<Output = Result<Ttl, MapError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.time_left(selecting_key(value))
    }

    /// Sets `value` to expire `ttl` from now, and returns `true` if it is in the set. If the value isn't in
    /// the set, this method doesn't add it.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::renew`].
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

    /// Removes the TTL from `value`, so that it never expires. Returns `true` if the value is in the set.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::renew`].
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
    /// Starts watching the set, and returns a stream that receives every change that happens after this call
    /// completes.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::watch`].
    pub fn watch(&self) -> impl Future<Output = Result<SetStream<T>, MapError>> + Send + use<T> {
        let changes = self.0.watch();
        async move { Ok(SetStream(changes.await?)) }
    }

    /// Returns a local copy of the set that the client keeps up to date. The set's values are the keys of the
    /// returned view. See [`DistributedMap::view`] for details.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::view`].
    pub fn view(&self) -> impl Future<Output = Result<MapView<T, ()>, MapError>> + Send + use<T> {
        self.0.view()
    }
}

/// # Fencing and other handle options
impl<T: Serialize + DeserializeOwned> DistributedSet<T> {
    /// Returns a handle to the same set that sends `guard`'s fencing token with every write, so that the
    /// servers can reject writes from a previous holder. See [`DistributedMap::fenced`] for details.
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        DistributedSet(self.0.fenced(guard))
    }

    /// Returns a handle to the same set that uses the given consistency level for reads.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedSet(self.0.with_consistency(consistency))
    }
}

/// # Opening a set and getting its path
impl<T: Serialize + DeserializeOwned> DistributedSet<T> {
    /// Returns the path of the set.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.path()
    }

    /// Opens the set at `path`, creating it if it doesn't exist.
    ///
    /// Most applications should call `atomix.set(path)` instead. This function is for code that has only a
    /// [`Session`], such as a test that runs without a cluster.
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

/// An item that a [`SetStream`] yields, usually a change to the set. If you called
/// [`SetStream::current_first`], an item can also be a value that was already in the set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum SetChange<T> {
    /// A value that is already in the set. You only receive this variant if you called
    /// [`SetStream::current_first`] or [`SetStream::syncing`].
    Current(T),
    /// A value was added to the set.
    Added(T),
    /// A value was removed from the set, or it expired.
    Removed(T),
    /// The set was cleared.
    Cleared,
}

/// A stream of the changes to a set or multimap, in log order. To stop watching, drop the stream.
///
/// This type also implements [`Stream`], in which case the last item is the error that closed the stream.
#[must_use = "dropping the stream cancels the watch"]
pub struct SetStream<T>(pub(crate) MapStream<T, ()>);

impl<T: DeserializeOwned> SetStream<T> {
    /// Makes the stream start with the existing values, each as a [`SetChange::Current`]. See
    /// [`MapStream::current_first`] for details.
    pub fn current_first(self) -> Self {
        SetStream(self.0.current_first())
    }

    /// Converts this stream into one that yields the existing values, says when they are complete, and starts
    /// over after a gap. See [`MapStream::syncing`] for details.
    ///
    /// ```
    /// # use atomix_collections::{DistributedSet, SyncItem, register};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(Default::default())).session();
    /// # let online: DistributedSet<u8> = DistributedSet::open(&session, "/online").await?;
    /// let mut items = online.watch().await?.syncing();
    /// assert_eq!(items.next().await?, SyncItem::Restart);
    /// assert_eq!(items.next().await?, SyncItem::Synced); // The set is empty.
    /// # Ok(())
    /// # }
    /// ```
    pub fn syncing(self) -> SyncStream<SetChange<T>>
    where
        T: 'static,
    {
        let keep_markers = |item| match item {
            Some(change) => Ok(changed(change).map(Some)),
            None => Ok(Some(None)),
        };
        SyncStream::new(self.0.current_first().resubscribing_with_markers().convert(keep_markers, |end| end))
    }

    /// Converts this stream into one that automatically starts a new watch after it lags or the client
    /// recovers its session. See [`MapStream::resubscribing`] for details.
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

    /// Waits for the next change and returns it.
    ///
    /// This method is cancel safe: if you drop the future before it completes, no change is lost.
    ///
    /// # Errors
    /// Fails for the same reasons as [`MapStream::next`].
    pub async fn next(&mut self) -> Result<SetChange<T>, WatchEnd> {
        loop {
            if let Some(change) = changed(self.0.next().await?) {
                return Ok(change);
            }
        }
    }
}

/// Converts a map change into a set change. Returns `None` if an existing value was merely written again.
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
