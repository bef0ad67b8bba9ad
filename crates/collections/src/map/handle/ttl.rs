//! The time to live of a map's entries.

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
/// The [module](crate::map#time-to-live) compares these methods.
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Sets a key that expires after `ttl`, and returns its previous value. The new deadline replaces any
    /// earlier one.
    ///
    /// At the deadline, the servers remove the entry, and watches get a
    /// [`MapChange::Removed`](crate::map::MapChange::Removed). An entry never expires early. It can expire
    /// late, because the cluster's time stands still while there is no leader.
    ///
    /// # Errors
    /// - [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if the encoded key is too long.
    /// - [`MapError::EarlierMap`] if Atomix 0.1.0 has created the map.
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

    /// Prefer this to [`put_for`](DistributedMap::put_for) if other writes need a time to live too, such as
    /// `put_if_absent` or `update`.
    ///
    /// Returns a handle of the same map. Each entry that this handle writes expires after `ttl`.
    ///
    /// A later write of the key ends the earlier deadline, unless its handle is
    /// [`keeping_ttl`](DistributedMap::keeping_ttl).
    ///
    #[doc = example!(r#"
let sessions = map.with_ttl(std::time::Duration::from_secs(60));
sessions.put_if_absent("ada", &1).await?;
map.put("ada", &2).await?; // stays
"#)]
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        self.with_lifetime(self.lifetime.with_ttl(ttl))
    }

    /// Returns the same map, but with writes that leave the deadline of an existing entry as it is, or its
    /// lack of one. Only a new entry gets the time to live of [`with_ttl`](DistributedMap::with_ttl).
    ///
    /// While a server has an earlier version, writes that may replace an entry fail with
    /// [`ResourceError::NotUnderstood`].
    ///
    /// This rate limiter counts the calls of each minute, from the first call on:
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

    /// Returns how long the entry of a key will still live.
    ///
    /// Only log entries carry the cluster's time, so this costs as much as a write. It needs only the right
    /// to read.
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
    /// - [`MapError::EarlierMap`] if Atomix 0.1.0 has created the map.
    /// - [`ResourceError::NotUnderstood`] while a server has an earlier version.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn ttl<Q>(&self, key: &Q) -> impl Future<Output = Result<Ttl, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.time_left(self.backend.encoding().key(key))
    }

    /// Lets the entry of a key live for `ttl` from now, whichever deadline it had. Returns whether there is
    /// such an entry.
    ///
    /// Its value and version stay, and watches get no change.
    ///
    #[doc = example!(r#"
let hour = std::time::Duration::from_secs(3_600);
assert!(!map.renew("a", hour).await?);
map.put("a", &1).await?;
assert!(map.renew("a", hour).await?);
"#)]
    ///
    /// # Errors
    /// - [`MapError::Fenced`] if the servers refuse the token of a fenced handle.
    /// - [`MapError::EarlierMap`] if Atomix 0.1.0 has created the map.
    /// - [`ResourceError::NotUnderstood`] while a server has an earlier version.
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

    /// Removes the deadline of a key's entry, so that the entry never expires. Returns whether there is such
    /// an entry.
    ///
    #[doc = example!(r#"
map.put_for("a", &1, std::time::Duration::from_secs(60)).await?;
assert!(map.persist("a").await?);
assert_eq!(map.ttl("a").await?, atomix_collections::Ttl::Unlimited);
"#)]
    ///
    /// # Errors
    /// The same as for [`DistributedMap::renew`].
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

    /// Immediately asks for the time to live of an encoded key.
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

    /// Immediately submits a new deadline for an encoded key, or the end of its deadline.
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
