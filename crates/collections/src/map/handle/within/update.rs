//! Changing an entry as part of a transaction.

use std::borrow::Borrow;

use atomix_resource::TransactionError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{MapWithin, example};
use crate::map::table::When;

/// # Updates
impl<K, V> MapWithin<'_, K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Reads the value for `key`, and stores the result of `change` when the transaction commits. Returns
    /// that result.
    ///
    /// `change` receives the current value, or `None` if the key doesn't exist. It returns the value to
    /// store, or `None` to remove the key. As with [`DistributedMap::update`](crate::DistributedMap::update),
    /// the entry keeps its expiry time and its [unknown fields](crate::map#unknown-fields).
    ///
    /// Unlike `put`, this method does nothing until you await it.
    ///
    #[doc = example!(r#"
# use atomix_resource::Transaction;
let add = |count: Option<u64>| Some(count.unwrap_or(0) + 1);
let visits = Transaction::run(async |txn| map.within(&txn).update("visits", add).await).await?;
assert_eq!(visits, Some(1));
"#)]
    ///
    /// # Errors
    /// Fails for the same reasons as [`get`](Self::get). If the new value can't be stored, the commit fails.
    pub async fn update<Q>(
        &self,
        key: &Q,
        change: impl FnOnce(Option<V>) -> Option<V>,
    ) -> Result<Option<V>, TransactionError>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let mut old = self.entry("update", key, true).await?;
        // A concurrent update in the same transaction may have written the key while we were reading it.
        let encoded = self.map.backend.encoding().key(key);
        if encoded.is_ok_and(|key| self.backend.overlay(|overlay| overlay.get(&key).is_some())) {
            old = self.entry("update", key, true).await?;
        }
        let exists = old.is_some();
        let new = change(old.map(|old| old.value));
        if let Some(new) = &new {
            self.write("update", self.encode_entry(key, new), When::Always, self.map.lifetime.for_update());
        } else if exists {
            self.unset(key);
        }
        Ok(new)
    }
}
