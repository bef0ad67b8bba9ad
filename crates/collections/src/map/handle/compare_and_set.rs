//! Conditional writes and atomic updates.
//!
//! An update is a compare-and-swap loop. The client reads the entry, computes the new value, and writes it on
//! the condition that the entry's version hasn't changed. Maps share that loop with values.

use std::borrow::Borrow;
use std::convert::Infallible;

use atomix_resource::reservations::{ConditionalWrite, Exchangeable, Next, Stored, Terms, Update};
use atomix_resource::{Effect, Index, Lifetime, ResourceError, Session};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::backend::MapBackend;
use super::{DistributedMap, example};
use crate::map::Version;
use crate::map::error::{MapError, read_entry};
use crate::map::table::When;
use crate::map::table::op::{Entry, Get, Swap, Write, WriteKeeping};

/// # Updating a value
///
/// These methods read the current value and then write a new one, provided that the entry hasn't changed in
/// between. If another client wrote it first, they retry automatically. Unlike `put`, they do nothing until
/// you await them. If you drop the future, a write that was already submitted can still take effect.
///
/// Conflicting updates to the same key wait in line in order of arrival. As a result, each update needs at
/// most about two attempts, even if a hundred clients are incrementing the same counter. If the client at the
/// front takes more than half a second, the next one goes ahead, and the slow client is allowed more time
/// when it retries. Plain writes such as `put` never wait in this line.
///
/// One client's waiting updates of a key share one read and submit their writes together, if their handles
/// have the same fence and TTL. Their closures run in order, each in its own caller's task. Every update is
/// still a write of its own, which gets its own version and which watches report. If you drop a future before
/// its write is submitted, its change is never written.
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Atomically updates the value for `key` by calling `change` on it, and returns the new value.
    ///
    /// `change` receives the current value, or `None` if the key doesn't exist. It returns the value to
    /// store, or `None` to remove the key. `change` may be called more than once, for example if another
    /// client writes the key in the meantime, so it shouldn't have side effects.
    ///
    /// The entry keeps its expiry time, unless this handle is from [`with_ttl`](DistributedMap::with_ttl). It
    /// also keeps any fields that `V` doesn't have, such as those that a newer release of your application
    /// added. See [Unknown fields](crate::map#unknown-fields).
    ///
    #[doc = example!(r#"
let add = |count: Option<u64>| Some(count.unwrap_or(0) + 1);
assert_eq!(map.update("visits", add).await?, Some(1));
assert_eq!(map.update("visits", add).await?, Some(2));
assert_eq!(map.update("visits", |_| None).await?, None);
"#)]
    ///
    /// # Errors
    /// - Fails with [`MapError::Unreadable`] if the current value can't be decoded. Nothing is written in
    ///   that case.
    /// - Fails with [`Refused`](atomix_resource::ResourceError::Refused), and writes nothing, if it is
    ///   unclear whether the new value should keep an unknown field.
    /// - Fails with [`PartlyDone`](atomix_resource::ResourceError::PartlyDone), instead of retrying, if
    ///   `change` caused the conflict by writing to the key itself.
    /// - Can also fail for the same reasons as [`DistributedMap::put`].
    pub async fn update<Q>(
        &self,
        key: &Q,
        mut change: impl FnMut(Option<V>) -> Option<V>,
    ) -> Result<Option<V>, MapError>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let Ok(new) = self.try_update(key, |value| Ok::<_, Infallible>(change(value))).await?;
        Ok(new)
    }

    /// Atomically updates the value for `key` with a closure that can cancel the update by returning an
    /// error.
    ///
    /// Use this method instead of [`update`](DistributedMap::update) when the change isn't always possible,
    /// for example because an item is sold out. If `change` returns an error, nothing is written, and the
    /// inner `Result` contains that error. Otherwise, the inner `Result` contains the new value.
    ///
    #[doc = example!(r#"
let take = |stock: Option<u64>| stock.unwrap_or(0).checked_sub(1).map(Some).ok_or("sold out");
map.put("apples", &1).await?;
assert_eq!(map.try_update("apples", take).await?, Ok(Some(0)));
assert_eq!(map.try_update("apples", take).await?, Err("sold out"));
"#)]
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::update`].
    pub async fn try_update<Q, E>(
        &self,
        key: &Q,
        mut change: impl FnMut(Option<V>) -> Result<Option<V>, E>,
    ) -> Result<Result<Option<V>, E>, MapError>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.exchange(key, self.lifetime.for_update(), |key, held| {
            let encoding = self.backend.encoding();
            let is_absent = held.is_none();
            let before = held.map(|held| read_entry(encoding, key, held)).transpose()?;
            let new = match change(before) {
                Ok(new) => new,
                Err(refusal) => return Ok(Next::Keep(Err(refusal))),
            };
            let stored = held.map(|held| &held.value);
            let value = new.as_ref().map(|new| encoding.value_replacing(new, stored)).transpose()?;
            Ok(if value.is_none() && is_absent { Next::Keep(Ok(new)) } else { Next::Write(value, Ok(new)) })
        })
        .await
    }

    /// Replaces the value for `key` with `new` if the current value equals `old`. Returns `true` if the value
    /// was replaced.
    ///
    /// Values are compared by their encodings. If the encodings differ, the current value is decoded as a
    /// `V`, encoded again and compared once more, so the comparison still works after you change the value
    /// type. [Unknown fields](crate::map#unknown-fields) aren't compared, so the entry keeps them. Like
    /// `put`, this method replaces the entry's TTL.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
assert!(map.replace_value("a", &1, &2).await?);
assert!(!map.replace_value("a", &1, &3).await?);
"#)]
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::update`].
    pub async fn replace_value<Q>(&self, key: &Q, old: &V, new: &V) -> Result<bool, MapError>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let old = self.backend.encoding().value::<V, V>(old)?;
        self.exchange_equal(key, old, Some(new)).await
    }

    /// Removes `key` if its current value equals `old`. Returns `true` if the key was removed.
    ///
    /// See [`DistributedMap::replace_value`] for how values are compared.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
assert!(!map.remove_value("a", &2).await?);
assert!(map.remove_value("a", &1).await?);
"#)]
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::update`].
    pub async fn remove_value<Q>(&self, key: &Q, old: &V) -> Result<bool, MapError>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let old = self.backend.encoding().value::<V, V>(old)?;
        self.exchange_equal(key, old, None).await
    }
}

/// # Conditional writes by version
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Stores `value` under `key` if the entry still has the given `version` (compare-and-swap).
    ///
    /// Returns the entry's new version. If the entry was written or removed after you read `version`, returns
    /// `None` and leaves the map unchanged. Like `put`, this method replaces the whole value and its TTL.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
let seen = map.get_versioned("a").await?.unwrap();
assert!(map.replace_if("a", seen.version, &(seen.value + 1)).await?.is_some());
assert_eq!(map.replace_if("a", seen.version, &9).await?, None); // `seen.version` is now out of date.
assert_eq!(map.get("a").await?, Some(2));
"#)]
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn replace_if<Q, W>(
        &self,
        key: &Q,
        version: Version,
        value: &W,
    ) -> impl Future<Output = Result<Option<Version>, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let replace = self.submit_write(key, value, When::Version(version.index()));
        async move {
            let (index, written) = replace?.reply.await?;
            Ok(written.done.then(|| index.into()))
        }
    }

    /// Removes `key` if its entry still has the given `version`. Returns `true` if the key was removed.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
let seen = map.get_versioned("a").await?.unwrap();
map.put("a", &2).await?;
assert!(!map.remove_if("a", seen.version).await?);
"#)]
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove_if<Q>(
        &self,
        key: &Q,
        version: Version,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let remove = self.unset(key, When::Version(version.index()));
        async move { Ok(remove?.reply.await?.1.done) }
    }
}

impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    async fn exchange_equal<Q>(&self, key: &Q, old: Bytes, new: Option<&V>) -> Result<bool, MapError>
    where
        Q: Serialize + ?Sized,
    {
        let encoding = self.backend.encoding();
        self.exchange(key, self.lifetime, |key, held| {
            let Some(held) = held else { return Ok(Next::Keep(false)) };
            if held.value != old && encoding.value::<V, V>(&read_entry(encoding, key, held)?)? != old {
                return Ok(Next::Keep(false));
            }
            let value = new.map(|new| encoding.value_replacing(new, Some(&held.value))).transpose()?;
            Ok(Next::Write(value, true))
        })
        .await
    }

    /// Runs the compare-and-swap loop for `key`, calling `decide` with the current entry on each attempt.
    async fn exchange<Q, T>(
        &self,
        key: &Q,
        lifetime: Lifetime,
        mut decide: impl FnMut(&[u8], Option<&Entry>) -> Result<Next<T>, MapError>,
    ) -> Result<T, MapError>
    where
        Q: Serialize + ?Sized,
    {
        let key = self.backend.encoding().new_key::<K, Q>(key)?;
        let target = UpdatedKey { map: self, key, lifetime };
        let decide = |stored: Option<&Stored>| {
            let held = stored.cloned().map(|Stored { value, version }| Entry { value, version });
            decide(&target.key, held.as_ref()).map_err(|error| error.with_effect(Effect::NotDone))
        };
        self.updates.exchange(&target, decide).await
    }
}

/// The key that an update changes, and the TTL settings for its write.
struct UpdatedKey<'a, K, V> {
    map: &'a DistributedMap<K, V>,
    key: Bytes,
    lifetime: Lifetime,
}

impl<K, V> Exchangeable for UpdatedKey<'_, K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    type Error = MapError;

    fn session(&self) -> &dyn Session {
        match &self.map.backend {
            MapBackend::Table(table) => &**table.session(),
            MapBackend::Legacy(map) => &**map.session(),
        }
    }

    fn key(&self) -> &[u8] {
        &self.key
    }

    fn terms(&self) -> Option<Terms> {
        let MapBackend::Table(table) = &self.map.backend else { return None };
        Terms::of(table, &self.key, self.map.fence, self.lifetime)
    }

    async fn read(&self, update: &mut Update<'_>) -> Result<Option<Stored>, ResourceError> {
        let held = self.map.backend.get_to_update(update, self.key.clone()).await?;
        Ok(held.map(|Entry { value, version }| Stored { value, version }))
    }

    fn write(&self, value: Option<Bytes>, version: Option<Index>) -> ConditionalWrite<MapError> {
        let when = version.map_or(When::Absent, When::Version);
        let reply = self.map.submit_with(self.key.clone(), value, when, self.lifetime).reply;
        Box::pin(async move { Ok(reply.await?.1.done) })
    }

    fn write_after(&self, previous: Bytes, value: Option<Bytes>) -> ConditionalWrite<MapError> {
        let MapBackend::Table(table) = &self.map.backend else { unreachable!("a legacy map has no terms") };
        let Lifetime { keep_ms, keeps_deadline } = self.lifetime;
        let swap = Swap { key: self.key.clone(), previous, value, keep_ms, keeps_deadline };
        let (when, fence) = (When::Always, self.map.fence);
        self.map.updates.swap(table, fence, swap, |scope, Swap { key, previous, value, .. }| {
            scope.require_value("update", &Get { key: key.clone() }, previous, |_| None);
            if keeps_deadline {
                scope.write("update", fence, WriteKeeping { key, value, when, keep_ms });
            } else {
                scope.write("update", fence, Write { key, value, when, keep_ms });
            }
        })
    }
}
