//! Handles of the same map with other options.

use atomix_resource::Consistency;
use atomix_resource::fencing::Fencing;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DistributedMap, example};

/// # Fencing and other options of a handle
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns the same map, but with writes that carry the fencing token of a lock's guard, a leadership, a
    /// shard or a task's attempt.
    ///
    /// For example, once a lock has a later holder, the servers refuse these writes with
    /// [`MapError::Fenced`](crate::MapError::Fenced). This holds even if the earlier holder does not know yet
    /// that it has lost the lock: see [`fencing`](atomix_resource::fencing). Reads are not affected. The
    /// returned map ends with the current session, also if the client recovers.
    ///
    #[doc = example!(r#"
# let session = Loopback::new(atomix_coordination::register(register(Default::default()))).session();
# let map: DistributedMap<String, u64> = DistributedMap::open(&session, "/map").await?;
# let lock = atomix_coordination::DistributedLock::open(&session, "/lock").await?;
let guard = lock.lock().await?;
let fenced = map.fenced(&guard);
fenced.put("a", &2).await?;
guard.unlock().await?;
let _later_guard = lock.lock().await?;
let refused = fenced.put("a", &3).await.unwrap_err();
assert!(refused.is_not_done());
assert_eq!(map.get("a").await?, Some(2));
"#)]
    #[must_use]
    pub fn fenced(&self, guard: &impl Fencing) -> Self {
        // The lock is lost with the session. An earlier server would notice that only after a write of the
        // next holder.
        let backend = self.backend.for_fencing();
        DistributedMap { fence: Some(guard.fencing_token()), backend, ..self.clone() }
    }

    /// Returns the same map with another consistency for reads. Writes are not affected.
    ///
    #[doc = example!(r#"
let replica = map.with_consistency(Consistency::Sequential);
map.put("a", &1).await?;
assert_eq!(replica.get("a").await?, Some(1)); // sees at least what this client did before
"#)]
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedMap { consistency, ..self.clone() }
    }

    /// Returns the same map with another buffer size for its watches. A stream whose buffer overflows ends as
    /// lagged. A buffer has room for at least one change, and by default for
    /// [`STREAM_EVENTS`](atomix_resource::limits::STREAM_EVENTS). It never holds more than
    /// [`STREAM_BYTES`](atomix_resource::limits::STREAM_BYTES) of changes.
    ///
    #[doc = example!(r#"
let mut changes = map.with_queue(16).watch().await?;
# drop(changes);
"#)]
    #[must_use]
    pub fn with_queue(&self, changes: usize) -> Self {
        DistributedMap { queue: changes.max(1), ..self.clone() }
    }
}
