//! The everyday writes of a map.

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
    /// Sets a key, and returns its previous value. To compute the new value from the previous one, use
    /// [`DistributedMap::update`].
    ///
    /// A previous value that does not decode is returned as `None`. So a new release of a program can
    /// overwrite entries that have its former type.
    ///
    #[doc = example!(r#"
assert_eq!(map.put("a", &1).await?, None);
assert_eq!(map.put("a", &2).await?, Some(1));
"#)]
    ///
    /// # Errors
    /// [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if the encoded key is too long.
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
            // The key was written. So it is no error if only another release of the program can read the
            // previous value.
            put?.before().await.or_else(|error| match error {
                MapError::Unreadable(_) => Ok(None),
                other => Err(other),
            })
        }
    }

    /// Sets a key if it is absent, and returns `None`. Otherwise nothing changes, and this returns the key's
    /// value.
    ///
    #[doc = example!(r#"
assert_eq!(map.put_if_absent("a", &1).await?, None);
assert_eq!(map.put_if_absent("a", &2).await?, Some(1));
assert_eq!(map.get("a").await?, Some(1));
"#)]
    ///
    /// # Errors
    /// - [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if the encoded key is too long.
    /// - [`MapError::Occupied`] if the key has a value that does not decode.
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

    /// Sets a key if it is present. Returns its previous value, or `None` if the key is absent and stays so.
    ///
    #[doc = example!(r#"
assert_eq!(map.replace("a", &1).await?, None);
assert!(!map.contains_key("a").await?);
map.put("a", &1).await?;
assert_eq!(map.replace("a", &2).await?, Some(1));
"#)]
    ///
    /// # Errors
    /// [`MapError::Unreadable`] if the previous value does not decode. The key was set all the same.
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

    /// Removes a key. Returns its previous value.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
assert_eq!(map.remove("a").await?, Some(1));
assert_eq!(map.remove("a").await?, None);
"#)]
    ///
    /// # Errors
    /// [`MapError::Unreadable`] if the previous value does not decode. The key was removed all the same.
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

    /// Removes the keys of a range, and returns their number. One step removes up to 1,000 keys and 256 KiB
    /// atomically, and a larger range takes several steps. If the future is dropped, no further step follows.
    ///
    #[doc = example!(r#"
# use atomix_collections::map::Prefix;
map.put("eu/paris", &1).await?;
map.put("us/boston", &2).await?;
assert_eq!(map.remove_range(Prefix("eu/")).await?, 1);
"#)]
    ///
    /// # Errors
    /// - [`MapError::EarlierMap`] if Atomix 0.1.0 has created the map.
    /// - [`ResourceError::PartlyDone`](crate::ResourceError::PartlyDone) if a step after the first fails.
    ///
    #[doc = atomix_resource::errors_doc!(effect)]
    pub fn remove_range<R: KeyRange>(
        &self,
        keys: R,
    ) -> impl Future<Output = Result<usize, MapError>> + Send + use<K, V, R> {
        let removed = self.remove_in_steps(keys.span(), drop);
        async move { Ok(removed.await?.len()) }
    }

    /// Removes all keys at once.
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
