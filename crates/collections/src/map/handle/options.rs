//! Methods that return a handle to the same map with different options.

use atomix_resource::Consistency;
use atomix_resource::fencing::Fencing;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DistributedMap, example};

/// # Fencing and other handle options
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns a handle to the same map that sends `guard`'s fencing token with every write, so that the
    /// servers can reject writes from a previous holder.
    ///
    /// `guard` can be a lock guard, a leadership, a shard or a task's attempt. For example, once a lock has a
    /// newer holder, writes through the returned handle fail with
    /// [`MapError::Fenced`](crate::MapError::Fenced), even if this client hasn't noticed yet that it lost the
    /// lock. Reads are not affected. See [`fencing`](atomix_resource::fencing) for details.
    ///
    /// The returned handle stops working when the current session ends, even if the client then recovers.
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
        // Pin the handle to the current session, because the lock is lost when that session ends. An older
        // server would keep accepting the token until the next holder writes to the map.
        let backend = self.backend.for_fencing(guard);
        DistributedMap { fence: Some(guard.fencing_token()), backend, ..self.clone() }
    }

    /// Returns a handle to the same map that uses the given consistency level for reads. Writes are not
    /// affected.
    ///
    #[doc = example!(r#"
let replica = map.with_consistency(Consistency::Sequential);
map.put("a", &1).await?;
assert_eq!(replica.get("a").await?, Some(1)); // Sequential reads see this client's earlier writes.
"#)]
    #[must_use]
    pub fn with_consistency(&self, consistency: Consistency) -> Self {
        DistributedMap { consistency, ..self.clone() }
    }

    /// Returns a handle to the same map whose watches buffer up to `changes` unread changes.
    ///
    /// If a watch's buffer overflows, its stream closes with [`WatchEnd::Lagged`](crate::WatchEnd::Lagged).
    /// The default capacity is [`STREAM_EVENTS`](atomix_resource::limits::STREAM_EVENTS), and a capacity of
    /// zero is treated as one. Whatever its capacity, a buffer never holds more than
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
