//! Variants of `put` that differ in how they handle the previous value.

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
    /// Stores `value` under `key` without returning the previous value.
    ///
    /// This method is cheaper than [`put`](DistributedMap::put), because the servers don't have to send the
    /// previous value or keep it in case the client retries. Use it for large values or high write rates.
    ///
    #[doc = example!(r#"
map.set("a", &1).await?;
assert_eq!(map.get("a").await?, Some(1));
"#)]
    ///
    /// # Errors
    /// Fails with [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong) if the encoded key is too
    /// long.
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

    /// Stores `value` under `key` and returns the previous value, or an error if the previous value can't be
    /// decoded.
    ///
    /// Use this method if you need to distinguish a missing key from an undecodable value.
    /// [`put`](DistributedMap::put) returns `None` for both.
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
    /// Fails with [`MapError::Unreadable`] if the previous value can't be decoded. The error contains that
    /// value, and the new value is still stored. This method can also fail for the same reasons as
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
        match &self.backend {
            // `Set` can't preserve a deadline. Also avoid it for a request with an idempotency key, because a
            // retry must use the same operation, and may come from a 0.2.0 client, which sends `Write`.
            MapBackend::Table(table) if !self.lifetime.keeps_deadline && !table.is_keyed() => {
                sent(table, self.fence, Set { key, value, keep_ms: self.lifetime.keep_ms }, |done| done)
            }
            _ => {
                let write = self.submit(key, Some(value), When::Always).reply;
                Box::pin(async move { Ok((write.await?.0, ())) })
            }
        }
    }
}
