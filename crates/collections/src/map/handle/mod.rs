//! Runs on clients: the handle that users call. It encodes operations, waits for their outcome, and decodes
//! the replies. Each further subject, such as ranges or watches, adds its methods in a file of its own.

pub(crate) mod backend;
pub(super) mod changes;
mod compare_and_set;
mod dispatch;
pub(crate) mod encoding;
pub(super) mod migration;
mod opening;
pub(super) mod range;
pub(super) mod read;
mod set;
mod ttl;
pub(super) mod versioned;
pub(super) mod view;
mod watch;
pub(super) mod within;

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

pub use atomix_resource::Versioned;
use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::receipts::{Keyable, KeyedRequest};
use atomix_resource::turns::Updates;
use atomix_resource::{
    Consistency, Effect, Handle, Lifetime, PerSession, ResourceError, Session, Sharing, limits, open,
};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::backend::{MapBackend, PendingWrite};
use self::dispatch::SessionWatches;
use self::range::{KeyRange, Read};
use super::Version;
use super::error::MapError;
use super::table::op::{Entry, Write};
use super::table::{Span, Table, When};
use crate::legacy::set_support::SetSupport;

/// Makes a complete doc example out of some lines. The lines can use an empty `map` over a loop-back session.
macro_rules! example {
    ($lines:literal) => {
        concat!(
            "```\n",
            "# use atomix_collections::{Consistency, DistributedMap, register};\n",
            "# use atomix_testkit::loopback::Loopback;\n",
            "# #[tokio::main(flavor = \"current_thread\")] async fn main() -> Result<(), Box<dyn std::error::Error>> {\n",
            "# let session = Loopback::new(register(atomix_resource::Registry::new())).session();\n",
            "# let map: DistributedMap<String, u64> = DistributedMap::open(&session, \"/map\").await?;",
            $lines,
            "# Ok(())\n# }\n```",
        )
    };
}
use example;

/// A replicated map from `K` to `V`.
///
/// The [module](crate::map) describes its guarantees.
///
/// Clones are cheap and share the open instance. A method submits its operation when it is called, not when
/// its future is polled. So several calls can be in progress at once. Writes take effect in the order of the
/// calls, and outcomes come in that order. A read that is not awaited may see a later write. If a future is
/// dropped, the reply is lost, but the operation still takes effect. Only a watch ends with its future.
///
/// Keys can be given in a borrowed form that has the same encoding, such as `&str` for `String`. So can
/// values.
pub struct DistributedMap<K, V> {
    backend: MapBackend,
    consistency: Consistency,
    /// Maximum number of changes in the queue of a stream.
    queue: usize,
    fence: Option<FencingToken>,
    /// How long entries live that this handle writes.
    lifetime: Lifetime,
    updates: Arc<Updates>,
    set_support: Arc<SetSupport>,
    watching: Arc<PerSession<SessionWatches>>,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Opens the map at a path, and creates it if there is none. Handles of one session share the instance.
    ///
    /// ```
    /// # use atomix_collections::{DistributedMap, ResourceError, register};
    /// # use atomix_resource::Registry;
    /// # use atomix_testkit::loopback::Loopback;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), ResourceError> {
    /// # let session = Loopback::new(register(Registry::new())).session();
    /// let users: DistributedMap<String, u64> = DistributedMap::open(&session, "/users").await?;
    /// assert_eq!(users.path(), "/users");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ResourceError::WrongKind`] if the path holds a resource of another kind; *not done* or *unknown*,
    /// after which it is harmless to open again.
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<K, V> {
        open(session, path, &(), Sharing::Shared)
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

    /// Returns the same map with another queue size for the streams that it creates from then on. A queue has
    /// room for at least one change, and by default for
    /// [`STREAM_EVENTS`](atomix_resource::limits::STREAM_EVENTS). It never holds more than
    /// [`STREAM_BYTES`](atomix_resource::limits::STREAM_BYTES) of them.
    ///
    #[doc = example!(r#"
let mut changes = map.with_queue(16).watch().await?;
# drop(changes);
"#)]
    #[must_use]
    pub fn with_queue(&self, changes: usize) -> Self {
        DistributedMap { queue: changes.max(1), ..self.clone() }
    }

    /// Returns the same map, but with writes that carry the fencing token of a lock's guard. Once the lock
    /// has a later holder, the servers refuse them with [`MapError::Fenced`]. This holds even if the earlier
    /// holder does not know yet that it has lost the lock: see [`fencing`](atomix_resource::fencing). Reads
    /// are not affected. The returned map ends with the present session, also if the client recovers.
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

    /// Returns the path of the map.
    #[must_use]
    pub fn path(&self) -> &str {
        self.backend.path()
    }

    /// Sets a key. Returns its previous value. If you don't need that, [`DistributedMap::set`] costs less.
    ///
    /// A program that has changed its types can replace any entry with this. So a previous value that does
    /// not decode is returned as `None`. [`DistributedMap::get_and_put`] tells it from an absent key.
    ///
    #[doc = example!(r#"
assert_eq!(map.put("a", &1).await?, None);
assert_eq!(map.put("a", &2).await?, Some(1));
"#)]
    ///
    /// # Errors
    /// [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong); *not done*; *unknown*.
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

    /// As [`DistributedMap::put`], but a previous value that does not decode is an error.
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
    /// [`MapRefusal::KeyTooLong`](crate::map::MapRefusal::KeyTooLong); [`MapError::Occupied`]; *not done*;
    /// *unknown*.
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
    /// *not done*; *unknown*.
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

    /// Sets a key if its entry still has this `version` (compare-and-set). Returns the new version. If the
    /// entry was written or removed since, nothing changes, and this returns `None`.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
let seen = map.get_versioned("a").await?.unwrap();
assert!(map.replace_if("a", seen.version, &(seen.value + 1)).await?.is_some());
assert_eq!(map.replace_if("a", seen.version, &9).await?, None); // seen is out of date
assert_eq!(map.get("a").await?, Some(2));
"#)]
    ///
    /// # Errors
    /// *not done*; *unknown*.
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
            Ok(written.done.then_some(index.into()))
        }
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
    /// *not done*; *unknown*.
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

    /// Removes a key if its entry still has this `version`. Returns whether it was removed.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
let seen = map.get_versioned("a").await?.unwrap();
map.put("a", &2).await?;
assert!(!map.remove_if("a", seen.version).await?);
"#)]
    ///
    /// # Errors
    /// *not done*; *unknown*.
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

    /// Removes the keys of a range, and returns their number. Up to 1,000 keys and 256 KiB are removed at
    /// once, more of them in steps. If the future is dropped, no further step follows.
    ///
    #[doc = example!(r#"
# use atomix_collections::map::Prefix;
map.put("eu/paris", &1).await?;
map.put("us/boston", &2).await?;
assert_eq!(map.remove_range(Prefix("eu/")).await?, 1);
"#)]
    ///
    /// # Errors
    /// [`MapError::EarlierMap`]; *not done*; *unknown*. [`ResourceError::PartlyDone`] if a step after the
    /// first fails.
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
    /// *not done*; *unknown*.
    pub fn clear(&self) -> impl Future<Output = Result<(), MapError>> + Send + use<K, V> {
        let clear = self.backend.clear(self.fence);
        async move { clear.await.map(|_| ()) }
    }

    /// Encodes key and value, and submits the write immediately.
    pub(crate) fn submit_write<Q, W>(
        &self,
        key: &Q,
        value: &W,
        when: When,
    ) -> Result<PendingWrite, ResourceError>
    where
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let encoding = self.backend.encoding();
        let key = encoding.new_key::<K, Q>(key)?;
        let value = encoding.value::<V, W>(value)?;
        Ok(self.submit(key, Some(value), when))
    }

    /// Submits the removal of a key immediately.
    pub(crate) fn unset<Q: Serialize + ?Sized>(
        &self,
        key: &Q,
        when: When,
    ) -> Result<PendingWrite, ResourceError> {
        let key = self.backend.encoding().key(key)?;
        Ok(self.submit(key, None, when))
    }

    /// Submits the write or the removal of an encoded key immediately.
    fn submit(&self, key: Bytes, value: Option<Bytes>, when: When) -> PendingWrite {
        let Lifetime { keep_ms, keeps_deadline } =
            if value.is_some() { self.lifetime } else { Lifetime::default() };
        let may_replace = when != When::Absent;
        self.backend.submit(self.fence, Write { key, value, when, keep_ms }, keeps_deadline && may_replace)
    }

    /// Removes the keys of a range, and returns what `read` makes of their entries.
    pub(crate) fn remove_span<T>(
        &self,
        span: Result<Span, ResourceError>,
        read: Read<T>,
    ) -> impl Future<Output = Result<Vec<T>, MapError>> + Send + use<K, V, T> {
        let removed = self.remove_in_steps(span, |entry| entry);
        let encoding = self.backend.encoding();
        async move {
            let removed = removed.await?.into_iter().map(|(key, entry)| read(encoding, &key, &entry));
            removed.collect::<Result<_, _>>().map_err(|error| error.of_call_that_is(Effect::Done))
        }
    }

    /// Removes the keys of a range, and returns what `keep` keeps of each entry. The first step is submitted
    /// immediately.
    fn remove_in_steps<T: Send>(
        &self,
        span: Result<Span, ResourceError>,
        keep: fn((Bytes, Entry)) -> T,
    ) -> impl Future<Output = Result<Vec<T>, MapError>> + Send + use<K, V, T> {
        let backend = self.backend.clone();
        let fence = self.fence;
        let first = span.map(|span| (backend.remove_range(fence, &span), span));
        async move {
            let (mut removing, span) = first?;
            let mut all = Vec::new();
            loop {
                let (_, page) = match removing.await {
                    Ok(reply) => reply,
                    Err(error) if all.is_empty() => return Err(error),
                    Err(error) => return Err(error.after_steps(&format!("{} keys were removed", all.len()))),
                };
                all.extend(page.entries.into_iter().map(keep));
                if !page.more {
                    return Ok(all);
                }
                removing = backend.remove_range(fence, &span);
            }
        }
    }
}

/// Returns a map over a table of any kind.
pub(crate) fn table_map<K, V>(table: Handle<Table>) -> DistributedMap<K, V> {
    MapBackend::Table(table).into()
}

impl<K, V> From<MapBackend> for DistributedMap<K, V> {
    fn from(backend: MapBackend) -> Self {
        DistributedMap {
            watching: Arc::default(),
            updates: backend.updates(),
            set_support: Arc::default(),
            backend,
            consistency: Consistency::default(),
            queue: limits::STREAM_EVENTS,
            fence: None,
            lifetime: Lifetime::default(),
            types: PhantomData,
        }
    }
}

impl<K, V> Keyable for DistributedMap<K, V> {
    fn keyed(&self, request: &KeyedRequest) -> Self {
        let backend = match &self.backend {
            MapBackend::Table(table) => MapBackend::Table(table.keyed(request)),
            MapBackend::Legacy(map) => MapBackend::Legacy(map.keyed(request)),
        };
        DistributedMap { backend, ..self.clone() }
    }
}

impl<K, V> Clone for DistributedMap<K, V> {
    fn clone(&self) -> Self {
        DistributedMap {
            backend: self.backend.clone(),
            watching: self.watching.clone(),
            updates: self.updates.clone(),
            set_support: self.set_support.clone(),
            ..*self
        }
    }
}

impl<K, V> fmt::Debug for DistributedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DistributedMap")
            .field("backend", &self.backend)
            .field("consistency", &self.consistency)
            .field("fence", &self.fence)
            .finish_non_exhaustive()
    }
}
