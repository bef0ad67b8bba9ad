//! The client-side handle of a multimap. On the servers, a multimap is a table (see `map::table`) whose keys
//! are the key-value pairs (L12).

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

/// A handle to a replicated multimap, which associates each key of type `K` with a set of values of type `V`.
///
/// Call `atomix.multimap(path)` to get a handle. See the [module documentation](crate::multimap) for
/// guarantees and an example.
///
/// Cloning a handle is cheap, and all clones share the same open multimap. Most methods submit their
/// operation as soon as you call them, without waiting for the future to be polled.
#[derive(Debug)]
pub struct DistributedMultiMap<K, V>(pub(super) DistributedMap<(K, V), ()>);

/// # Writing and reading
impl<K, V> DistributedMultiMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Adds `value` to the values of `key`. Returns `true` if the key didn't already have that value.
    ///
    /// If the pair already exists, nothing changes, not even its TTL. Use [`DistributedMultiMap::put_for`] to
    /// add a pair or renew its TTL in one call.
    ///
    /// # Errors
    /// Fails with [`MapError::Refused`] if the encoded key and value together are too long.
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

    /// Returns all values of `key` in sorted order, or an empty `Vec` if the key doesn't exist.
    ///
    /// The values are fetched in pages, so the result is not a point-in-time snapshot. See
    /// [`DistributedMap::entries`] for details.
    ///
    /// # Errors
    /// Fails with [`MapError::Unreadable`] for the first value that can't be decoded.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get<Q>(&self, key: &Q) -> impl Future<Output = Result<Vec<V>, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.0.of_span(pairs_of(key), read_value::<V>).all()
    }

    /// Removes `value` from the values of `key`. Returns `true` if the key had that value.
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

    /// Removes all values of `key` and returns them.
    ///
    /// The values are removed in batches of up to 1,000 values or 256 KiB. Each batch is atomic, but a
    /// removal that needs several batches is not.
    ///
    /// # Errors
    /// - Fails with [`MapError::Unreadable`] if a value can't be decoded. All of the key's values are still
    ///   removed in that case.
    /// - Fails with [`ResourceError::PartlyDone`] if a batch other than the first fails.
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

    /// Returns `true` if `value` is one of the values of `key`.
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

    /// Returns `true` if `key` has at least one value.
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

    /// Returns the number of key-value pairs in the multimap.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn len(&self) -> impl Future<Output = Result<u64, MapError>> + Send + use<K, V> {
        self.0.len()
    }

    /// Returns `true` if the multimap has no key-value pairs.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V> {
        self.0.is_empty()
    }

    /// Returns a stream of all key-value pairs, in sorted order. The pairs are fetched in pages.
    pub fn pairs(&self) -> Entries<(K, V)> {
        self.0.of_span(Ok(Span::default()), read_key)
    }

    /// Removes all key-value pairs atomically.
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
    /// Adds a key-value pair that expires after `ttl`, or resets the pair's TTL if it already exists. Returns
    /// `true` if the pair is new.
    ///
    /// You can use this method as a heartbeat: the pair remains in the multimap as long as each call comes
    /// within `ttl` of the previous one.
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
    /// assert!(!services.put_for("web", &80, ttl).await?); // Only renews the TTL.
    /// assert!(!services.renew("web", &443, ttl).await?); // `renew` never adds a pair.
    /// assert!(services.persist("web", &80).await?);
    /// assert_eq!(services.ttl("web", &80).await?, Ttl::Unlimited);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMultiMap::put`].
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

    /// Returns a new handle to the same multimap. Pairs that you add through the new handle expire after
    /// `ttl`. See [`DistributedMap::with_ttl`] for details.
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        DistributedMultiMap(self.0.with_ttl(ttl))
    }

    /// Returns how much time remains before a key-value pair expires.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::ttl`].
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

    /// Sets a key-value pair to expire `ttl` from now, and returns `true` if the pair exists. If the pair
    /// doesn't exist, this method doesn't add it.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::renew`].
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

    /// Removes the TTL from a key-value pair, so that it never expires. Returns `true` if the pair exists.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::renew`].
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
    /// Starts watching the whole multimap, and returns a stream that receives every change that happens after
    /// this call completes.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::watch`].
    pub fn watch(&self) -> impl Future<Output = Result<SetStream<(K, V)>, MapError>> + Send + use<K, V> {
        let changes = self.0.watch();
        async move { Ok(SetStream(changes.await?)) }
    }

    /// Starts watching the values of `key`, and returns a stream that receives every change to them that
    /// happens after this call completes.
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::watch`].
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

/// # Fencing and other handle options
impl<K, V> DistributedMultiMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns a handle to the same multimap that sends `guard`'s fencing token with every write, so that the
    /// servers can reject writes from a previous holder. See [`DistributedMap::fenced`] for details.
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        DistributedMultiMap(self.0.fenced(guard))
    }

    /// Returns a handle to the same multimap that uses the given consistency level for reads.
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedMultiMap(self.0.with_consistency(consistency))
    }
}

/// # Opening a multimap and getting its path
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

    /// Opens the multimap at `path`, creating it if it doesn't exist.
    ///
    /// Most applications should call `atomix.multimap(path)` instead. This function is for code that has only
    /// a [`Session`], such as a test that runs without a cluster.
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

/// Returns the range of table keys that holds all pairs for `key`. Each table key is a `(key, value)` tuple
/// (L12).
pub fn pairs_of<Q: Serialize + ?Sized>(key: &Q) -> Result<Span, ResourceError> {
    let list = selecting_key(&(key,))?;
    // Without its terminator, the encoded tuple `(key,)` is a prefix of every encoded `(key, value)`. It is
    // also a prefix of a longer key whose final string continues with an escaped zero byte. In that case the
    // next byte is 0xff, which no value starts with, so end the range there.
    let from = list.slice(..list.len() - 1);
    let to = [&from, &[u8::MAX][..]].concat().into();
    Ok(Span { from, to: Some(to) })
}

/// Decodes the value of a key-value pair, skipping the key regardless of its type.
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
