//! Variants of `put`, which differ in what they do with the previous value.

use std::borrow::Borrow;

use atomix_resource::ResourceError;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::backend::{MapBackend, WriteFuture, sent};
use super::{DistributedMap, example};
use crate::map::error::MapError;
use crate::map::table::When;
use crate::map::table::op::Set;

/// # Variants of `put`
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Prefer this to [`put`](DistributedMap::put) for large values or high write rates, if you don't need
    /// the previous value.
    ///
    /// Sets a key. The servers neither send the previous value, nor keep it for a retry.
    ///
    #[doc = example!(r#"
map.set("a", &1).await?;
assert_eq!(map.get("a").await?, Some(1));
"#)]
    ///
    /// # Errors
    /// [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if the encoded key is too long.
    ///
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn set<Q, W>(
        &self,
        key: &Q,
        value: &W,
    ) -> impl Future<Output = Result<(), MapError>> + Send + use<K, V, Q, W>
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let encoding = self.backend.encoding();
        let set: Result<_, ResourceError> = encoding
            .new_key::<K, Q>(key)
            .and_then(|key| Ok(self.submit_set(key, encoding.value::<V, W>(value)?)));
        async move { set?.await.map(drop) }
    }

    /// Prefer this to [`put`](DistributedMap::put) if a previous value that does not decode must be an error,
    /// and not `None`.
    ///
    #[doc = example!(r#"
# use atomix_collections::MapError;
let names: DistributedMap<String, String> = DistributedMap::open(&session, "/map").await?;
names.put("a", "one").await?;
assert!(matches!(map.get_and_put("a", &1).await, Err(MapError::Unreadable(old)) if old.value() == "\"one\""));
assert_eq!(map.get_and_put("a", &2).await?, Some(1));
"#)]
    ///
    /// # Errors
    /// [`MapError::Unreadable`] holds the previous value. The key is set then. Otherwise as
    /// [`DistributedMap::put`].
    pub fn get_and_put<Q, W>(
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
        async move { put?.before().await }
    }

    fn submit_set(&self, key: Bytes, value: Bytes) -> WriteFuture<()> {
        let table = match &self.backend {
            // The repeat of a keyed request may come from another handle, and must have the same operation.
            MapBackend::Table(table) if !self.lifetime.keeps_deadline && !table.is_keyed() => Some(table),
            _ => None,
        };
        if let Some(table) = table.filter(|_| self.set_support.is_known()) {
            return sent(table, self.fence, Set { key, value, keep_ms: self.lifetime.keep_ms }, |done| done);
        }
        let write = self.submit(key, Some(value), When::Always).reply;
        self.set_support.clone().probe_after(write, table)
    }
}
