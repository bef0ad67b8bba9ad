//! The methods that set and read the time to live (TTL) of a map's entries.

use std::borrow::Borrow;
use std::time::Duration;

use atomix_resource::{Lifetime, ResourceError, Ttl};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::backend::{MapBackend, sent};
use super::{DistributedMap, example};
use crate::legacy::map::handle::unsupported;
use crate::map::error::MapError;
use crate::map::table::op::{Renew, TimeLeft};

/// # Time to live
///
/// The [module documentation](crate::map#time-to-live) has a table that compares these methods.
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Stores `value` under `key` so that it expires after `ttl`, and returns the previous value. The new TTL
    /// replaces any TTL that the entry had.
    ///
    /// When the entry expires, the servers remove it and watches receive a
    /// [`MapChange::Removed`](crate::map::MapChange::Removed). An entry never expires early. It can expire
    /// late, because the cluster's clock pauses while there is no leader.
    ///
    /// Expired entries are also removed in small batches, so some are late if many expire at once. You can
    /// pass any duration, including `Duration::MAX`.
    ///
    /// # Errors
    /// - Fails with [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if the encoded key is too
    ///   long.
    /// - Fails with [`MapError::EarlierMap`] if the map was created by Atomix 0.1.0.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn put_for<Q, W>(
        &self,
        key: &Q,
        value: &W,
        ttl: Duration,
    ) -> impl Future<Output = Result<Option<V>, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.with_lifetime(Lifetime::of(ttl)).put(key, value)
    }

    /// Returns a new handle to the same map. Entries that you write through the new handle expire after
    /// `ttl`.
    ///
    /// Use this method instead of [`put_for`](DistributedMap::put_for) to set a TTL with other kinds of
    /// writes, such as `put_if_absent` or `update`.
    ///
    /// Each write through the new handle restarts the TTL, unless you also call
    /// [`keeping_ttl`](DistributedMap::keeping_ttl).
    ///
    #[doc = example!(r#"
let sessions = map.with_ttl(std::time::Duration::from_secs(60));
sessions.put_if_absent("ada", &1).await?;
map.put("ada", &2).await?; // `map` has no TTL, so the entry no longer expires.
"#)]
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        self.with_lifetime(self.lifetime.with_ttl(ttl))
    }

    /// Returns a new handle to the same map. When you overwrite an entry through the new handle, the entry
    /// keeps its expiry time, as it does with a plain [`update`](DistributedMap::update).
    ///
    /// An existing entry that has no TTL remains without one. If you combine this method with
    /// [`with_ttl`](DistributedMap::with_ttl), only new entries get that TTL.
    ///
    /// During an upgrade from a version of Atomix that doesn't support this option, any write that could
    /// replace an entry fails with [`ResourceError::NotUnderstood`].
    ///
    /// This example is a rate limiter that counts calls in one-minute windows, each of which starts with its
    /// first call:
    ///
    #[doc = example!(r#"
let windows = map.with_ttl(std::time::Duration::from_secs(60)).keeping_ttl();
let calls = windows.update("ada", |calls| Some(calls.unwrap_or(0) + 1)).await?;
assert!(calls <= Some(100), "retry in {:?}", windows.ttl("ada").await?.remaining());
"#)]
    #[must_use]
    pub fn keeping_ttl(&self) -> Self {
        self.with_lifetime(self.lifetime.keeping_ttl())
    }

    /// Returns how much time remains before the entry for `key` expires.
    ///
    /// This call is as expensive as a write, because the cluster's current time is only available in log
    /// entries. However, it only needs the `read` permission.
    ///
    #[doc = example!(r#"
# use atomix_collections::Ttl;
# use std::time::Duration;
assert_eq!(map.ttl("a").await?, Ttl::Absent);
map.put_for("a", &1, Duration::from_secs(60)).await?;
assert!(map.ttl("a").await?.remaining() > Some(Duration::from_secs(50)));
"#)]
    ///
    /// # Errors
    /// - Fails with [`MapError::EarlierMap`] if the map was created by Atomix 0.1.0.
    /// - Fails with [`ResourceError::NotUnderstood`] during an upgrade from a version of Atomix that doesn't
    ///   support this operation.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn ttl<Q>(&self, key: &Q) -> impl Future<Output = Result<Ttl, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.time_left(self.backend.encoding().key(key))
    }

    /// Sets the entry for `key` to expire `ttl` from now, replacing any previous TTL. Returns `true` if the
    /// entry exists.
    ///
    /// The entry's value and version don't change, and watches aren't notified.
    ///
    #[doc = example!(r#"
let hour = std::time::Duration::from_secs(3_600);
assert!(!map.renew("a", hour).await?);
map.put("a", &1).await?;
assert!(map.renew("a", hour).await?);
"#)]
    ///
    /// # Errors
    /// - Fails with [`MapError::Fenced`] if this is a fenced handle and the servers reject its token.
    /// - Fails with [`MapError::EarlierMap`] if the map was created by Atomix 0.1.0.
    /// - Fails with [`ResourceError::NotUnderstood`] during an upgrade from a version of Atomix that doesn't
    ///   support this operation.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn renew<Q>(
        &self,
        key: &Q,
        ttl: Duration,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.set_deadline(self.backend.encoding().key(key), Some(ttl))
    }

    /// Removes the TTL from the entry for `key`, so that it never expires. Returns `true` if the entry
    /// exists.
    ///
    #[doc = example!(r#"
map.put_for("a", &1, std::time::Duration::from_secs(60)).await?;
assert!(map.persist("a").await?);
assert_eq!(map.ttl("a").await?, atomix_collections::Ttl::Unlimited);
"#)]
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::renew`].
    pub fn persist<Q>(&self, key: &Q) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.set_deadline(self.backend.encoding().key(key), None)
    }

    pub(crate) fn with_lifetime(&self, lifetime: Lifetime) -> Self {
        let mut map = self.clone();
        map.lifetime = lifetime;
        map
    }

    /// Immediately submits a request for the remaining TTL of an encoded key.
    pub(crate) fn time_left(
        &self,
        key: Result<Bytes, ResourceError>,
    ) -> impl Future<Output = Result<Ttl, MapError>> + Send + use<K, V> {
        let call = key.map_err(MapError::from).and_then(|key| match &self.backend {
            MapBackend::Table(table) => Ok(table.command(&TimeLeft { key })),
            MapBackend::Legacy(map) => Err(unsupported(map)),
        });
        async move { call?.reply().await }
    }

    /// Immediately submits a command that sets the TTL of an encoded key, or removes the TTL if `ttl` is
    /// `None`.
    pub(crate) fn set_deadline(
        &self,
        key: Result<Bytes, ResourceError>,
        ttl: Option<Duration>,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V> {
        let keep_ms = ttl.and_then(|ttl| Lifetime::of(ttl).keep_ms);
        let call = key.map_err(MapError::from).and_then(|key| match &self.backend {
            MapBackend::Table(table) => Ok(sent(table, self.fence, Renew { key, keep_ms }, Ok)),
            MapBackend::Legacy(map) => Err(unsupported(map)),
        });
        async move { Ok(call?.await?.1) }
    }
}
