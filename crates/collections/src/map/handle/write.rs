//! The basic methods that write to a map.

use std::borrow::Borrow;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::range::KeyRange;
use super::{DistributedMap, example};
use crate::map::error::MapError;
use crate::map::table::When;

/// # Writing
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Stores `value` under `key` and returns the previous value, or `None` if the key didn't exist.
    ///
    /// If the new value depends on the current one, use [`DistributedMap::update`] instead.
    ///
    /// This method also returns `None` if the previous value can't be decoded. That allows a new release of
    /// your application to overwrite entries that were stored with an older type.
    ///
    #[doc = example!(r#"
assert_eq!(map.put("a", &1).await?, None);
assert_eq!(map.put("a", &2).await?, Some(1));
"#)]
    ///
    /// # Errors
    /// Fails with [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if the encoded key is too
    /// long.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    #[doc(alias = "insert")]
    pub fn put<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<Option<V>, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let put = self.submit_write(key, value, When::Always);
        async move {
            // The write succeeded, so don't fail just because the previous value can't be decoded. A
            // different release of the application may have written it.
            put?.before().await.or_else(|error| match error {
                MapError::Unreadable(_) => Ok(None),
                other => Err(other),
            })
        }
    }

    /// Stores `value` under `key` only if the key doesn't exist yet.
    ///
    /// Returns `None` if the value was stored. If the key already exists, returns its current value and
    /// leaves the map unchanged.
    ///
    #[doc = example!(r#"
assert_eq!(map.put_if_absent("a", &1).await?, None);
assert_eq!(map.put_if_absent("a", &2).await?, Some(1));
assert_eq!(map.get("a").await?, Some(1));
"#)]
    ///
    /// # Errors
    /// - Fails with [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if the encoded key is too
    ///   long.
    /// - Fails with [`MapError::Occupied`] if the key exists but its value can't be decoded.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn put_if_absent<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<Option<V>, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let put = self.submit_write(key, value, When::Absent);
        async move {
            put?.before().await.map_err(|error| match error {
                MapError::Unreadable(entry) => MapError::Occupied(entry),
                other => other,
            })
        }
    }

    /// Stores `value` under `key` only if the key already exists, and returns the previous value.
    ///
    /// If the key doesn't exist, returns `None` and leaves the map unchanged.
    ///
    #[doc = example!(r#"
assert_eq!(map.replace("a", &1).await?, None);
assert!(!map.contains_key("a").await?);
map.put("a", &1).await?;
assert_eq!(map.replace("a", &2).await?, Some(1));
"#)]
    ///
    /// # Errors
    /// Fails with [`MapError::Unreadable`] if the previous value can't be decoded. The new value is still
    /// stored in that case.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn replace<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<Option<V>, MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let replace = self.submit_write(key, value, When::Present);
        async move { replace?.before().await }
    }

    /// Removes `key` from the map and returns its value, or `None` if the key didn't exist.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
assert_eq!(map.remove("a").await?, Some(1));
assert_eq!(map.remove("a").await?, None);
"#)]
    ///
    /// # Errors
    /// Fails with [`MapError::Unreadable`] if the removed value can't be decoded. The key is still removed in
    /// that case.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn remove<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<Option<V>, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let remove = self.unset(key, When::Always);
        async move { remove?.before().await }
    }

    /// Removes all entries whose keys are in the given range, and returns how many were removed.
    ///
    /// The entries are removed in batches of up to 1,000 keys or 256 KiB. Each batch is atomic, but a range
    /// that needs several batches is not. The first batch is submitted as soon as you call this method. If
    /// you drop the future, no more batches are submitted.
    ///
    #[doc = example!(r#"
# use atomix_collections::map::Prefix;
map.put("eu/paris", &1).await?;
map.put("us/boston", &2).await?;
assert_eq!(map.remove_range(Prefix("eu/")).await?, 1);
"#)]
    ///
    /// # Errors
    /// - Fails with [`MapError::EarlierMap`] if the map was created by Atomix 0.1.0.
    /// - Fails with [`ResourceError::PartlyDone`](crate::ResourceError::PartlyDone) if a batch other than the
    ///   first fails.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    pub fn remove_range<R: KeyRange>(
        &self,
        keys: R,
    ) -> impl Future<Output = Result<usize, MapError>> + Send + use<K, V, R> {
        let removed = self.remove_in_steps(keys.span(), drop);
        async move { Ok(removed.await?.len()) }
    }

    /// Removes all entries from the map atomically.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
map.clear().await?;
assert!(map.is_empty().await?);
"#)]
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn clear(&self) -> impl Future<Output = Result<(), MapError>> + Send + use<K, V> {
        let clear = self.backend.clear(self.fence);
        async move { clear.await.map(|_| ()) }
    }
}
