//! The handle of a multimap. On servers, a multimap has the state of a map: `map::table`.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::fencing::Fencing;
use atomix_resource::{
    Consistency, Handle, Lifetime, ResourceError, ResourceHandle, Session, Sharing, Ttl, open,
};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::map::handle::encoding::{Encoding, selecting_key};
use crate::map::table::op::{Entry, Scope};
use crate::map::table::{MultiMaps, Span, Table, When};
use crate::map::{DistributedMap, Entries, MapError, read_key, table_map};
use crate::set::SetStream;

/// A replicated multimap from `K` to sets of `V`.
///
/// `atomix.multimap(path)` returns this handle. The [module](crate::multimap) has the guarantees and an
/// example.
///
/// Clones are cheap and share the open multimap. Each method submits its operation when it is called.
#[derive(Debug)]
pub struct DistributedMultiMap<K, V>(pub(super) DistributedMap<(K, V), ()>);

/// # Writing and reading
impl<K, V> DistributedMultiMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Adds a value to a key. Returns whether it is new. A pair that is there stays as it is, with its time
    /// to live. [`DistributedMultiMap::put_for`] renews the time to live.
    ///
    /// # Errors
    /// [`MapError::Refused`] if key and value together are too long.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn put<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let put = self.0.submit_write(&(key, value), &(), When::Absent);
        async move { Ok(put?.reply.await?.1.done) }
    }

    /// Returns all values of a key. They are read in pages: see [`DistributedMap::entries`].
    ///
    /// # Errors
    /// [`MapError::Unreadable`] names the first value that does not decode.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get<Q>(&self, key: &Q) -> impl Future<Output = Result<Vec<V>, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.of_span(pairs_of(key), read_value::<V>).all()
    }

    /// Removes a value of a key. Returns whether it was there.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let remove = self.0.unset(&(key, value), When::Present);
        async move { Ok(remove?.reply.await?.1.done) }
    }

    /// Removes a key, and returns its values. Up to 1,000 values and 256 KiB are removed at once, more of
    /// them in steps.
    ///
    /// # Errors
    /// - [`MapError::Unreadable`] if a value does not decode. All values were removed then.
    /// - [`ResourceError::PartlyDone`] if a step after the first fails.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    pub fn remove_all<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<Vec<V>, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.remove_span(pairs_of(key), read_value::<V>)
    }

    /// Returns whether `value` is among the values of `key`.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn contains<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.contains(selecting_key(&(key, value)))
    }

    /// Returns whether a key has any values.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn contains_key<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let first = self.0.of_span(pairs_of(key), |_, _, _| Ok(())).limit(1).all();
        async move { Ok(!first.await?.is_empty()) }
    }

    /// Returns the number of pairs.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn len(&self) -> impl Future<Output = Result<u64, MapError>> + Send + use<K, V> {
        self.0.len()
    }

    /// Returns whether the multimap is empty.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V> {
        self.0.is_empty()
    }

    /// Returns all pairs in their order, read in pages.
    pub fn pairs(&self) -> Entries<(K, V)> {
        self.0.of_span(Ok(Span::default()), read_key)
    }

    /// Removes all pairs at once.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn clear(&self) -> impl Future<Output = Result<(), MapError>> + Send + use<K, V> {
        self.0.clear()
    }
}

/// # Time to live
impl<K, V> DistributedMultiMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Adds a pair if it is absent, and lets it live for `ttl` from now in either case. Returns whether it is
    /// new.
    ///
    /// This is a heartbeat: the pair stays while the calls follow each other within `ttl`.
    ///
    /// ```
    /// # use atomix_collections::{DistributedMultiMap, Ttl, register};
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let session = atomix_testkit::loopback::Loopback::new(register(Default::default())).session();
    /// # let services: DistributedMultiMap<String, u16> = DistributedMultiMap::open(&session, "/services").await?;
    /// let ttl = Duration::from_secs(10);
    /// assert!(services.put_for("web", &80, ttl).await?);
    /// assert!(!services.put_for("web", &80, ttl).await?); // renewed
    /// assert!(!services.renew("web", &443, ttl).await?); // not added
    /// assert!(services.persist("web", &80).await?);
    /// assert_eq!(services.ttl("web", &80).await?, Ttl::Unlimited);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The same as for [`DistributedMultiMap::put`].
    pub fn put_for<Q, W>(
        &self,
        key: &Q,
        value: &W,
        ttl: Duration,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let put = self.0.with_lifetime(Lifetime::of(ttl)).submit_write(&(key, value), &(), When::Always);
        async move { Ok(put?.reply.await?.1.before.is_none()) }
    }

    /// Returns the same multimap, but pairs that it adds are removed after this time: see
    /// [`DistributedMap::with_ttl`].
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        DistributedMultiMap(self.0.with_ttl(ttl))
    }

    /// Returns how long a pair will still live.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::ttl`].
    pub fn ttl<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<Ttl, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.time_left(selecting_key(&(key, value)))
    }

    /// Lets a pair live for `ttl` from now. Returns whether it is there. An absent one is not added.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::renew`].
    pub fn renew<Q, W>(
        &self,
        key: &Q,
        value: &W,
        ttl: Duration,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.set_deadline(selecting_key(&(key, value)), Some(ttl))
    }

    /// Ends the deadline of a pair, so that it stays. Returns whether it is there.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::renew`].
    pub fn persist<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.0.set_deadline(selecting_key(&(key, value)), None)
    }
}

/// # Watching for changes
impl<K, V> DistributedMultiMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Watches all pairs. Once this has returned the stream, every later change arrives.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::watch`].
    pub fn watch(&self) -> impl Future<Output = Result<SetStream<(K, V)>, MapError>> + Send + use<K, V> {
        let changes = self.0.watch();
        async move { Ok(SetStream(changes.await?)) }
    }

    /// Watches the values of one key. Once this has returned the stream, every later change arrives.
    ///
    /// # Errors
    /// The same as for [`DistributedMap::watch`].
    pub fn watch_key<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<SetStream<(K, V)>, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let changes = self.0.watch_scope(pairs_of(key).map(Scope::Span));
        async move { Ok(SetStream(changes.await?)) }
    }
}

/// # Fencing and other options of a handle
impl<K, V> DistributedMultiMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns the same multimap, but with writes that carry a lock's fencing token: see
    /// [`DistributedMap::fenced`].
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        DistributedMultiMap(self.0.fenced(guard))
    }

    /// Returns the same multimap with another consistency for reads.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedMultiMap(self.0.with_consistency(consistency))
    }
}

/// # Path and opening
impl<K, V> DistributedMultiMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns the path of the multimap.
    #[must_use]
    pub fn path(&self) -> &str {
        self.0.path()
    }

    /// Prefer `atomix.multimap(path)`, unless you have only a [`Session`], as in a test without a cluster.
    ///
    /// Opens the multimap at a path, and creates it if there is none.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<K, V> {
        open(session, path, &(), Sharing::Shared)
    }
}

/// The pairs of a key. A multimap is a map whose keys are pairs of key and value (L12).
pub(super) fn pairs_of<Q: Serialize + ?Sized>(key: &Q) -> Result<Span, ResourceError> {
    let list = selecting_key(&(key,))?;
    // Without its end mark, a list is what all longer lists begin with. 0xff would go on with text at the end
    // of the key: no value begins with it.
    let from = list.slice(..list.len() - 1);
    let to = [&from, &[u8::MAX][..]].concat().into();
    Ok(Span { from, to: Some(to) })
}

/// Reads the value of a pair. The type of its key does not matter.
pub(super) fn read_value<V: DeserializeOwned>(
    encoding: Encoding,
    pair: &Bytes,
    entry: &Entry,
) -> Result<V, MapError> {
    let (_, value): (serde::de::IgnoredAny, V) = read_key(encoding, pair, entry)?;
    Ok(value)
}

impl<K, V> ResourceHandle for DistributedMultiMap<K, V> {
    type State = Table<MultiMaps>;

    fn from_handle(handle: Handle<Table<MultiMaps>>) -> Self {
        DistributedMultiMap(table_map(handle.as_kind()))
    }
}

impl<K, V> Clone for DistributedMultiMap<K, V> {
    fn clone(&self) -> Self {
        DistributedMultiMap(self.0.clone())
    }
}
