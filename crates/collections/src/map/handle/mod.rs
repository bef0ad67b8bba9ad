//! `DistributedMap`, the client-side handle that encodes operations, submits them and decodes the responses.
//!
//! This file defines the struct and its shared helpers. Each group of methods, such as reads or watches, is
//! in its own submodule.

pub(crate) mod backend;
pub(super) mod change;
pub(super) mod changes;
mod dispatch;
pub(crate) mod encoding;
mod opening;
pub(super) mod range;
pub(super) mod sync;
pub(super) mod versioned;

// Rustdoc lists the methods in the order of these declarations. The blank lines stop rustfmt from sorting
// them.
mod write;

pub(super) mod read;

mod compare_and_set;

mod ttl;

pub(super) mod within;

mod watch;

pub(super) mod view;

mod options;

mod set;

pub(super) mod migration;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

pub use atomix_resource::Versioned;
use atomix_resource::fencing::FencingToken;
use atomix_resource::idempotency::{Keyable, KeyedRequest};
use atomix_resource::reservations::Updates;
use atomix_resource::{
    Consistency, Effect, Handle, Lifetime, PerSession, ResourceError, Session, Sharing, limits, open,
};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::backend::{MapBackend, PendingWrite};
use self::dispatch::SessionWatches;
use self::range::Read;
use super::error::MapError;
use super::table::op::{Entry, Write};
use super::table::{Span, Table, When};

/// Wraps lines of code in a complete doc example. The code can use two variables: `session`, a loopback
/// session, and `map`, an empty map that was opened in that session.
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

/// A handle to a replicated map with keys of type `K` and values of type `V`.
///
/// Call `atomix.map(path)` to get a handle. See the [module documentation](crate::map) for guarantees and
/// examples.
///
/// | Goal | Methods |
/// |---|---|
/// | Read entries | [`get`](Self::get), [`entries`](Self::entries), [`range`](Self::range) |
/// | Write entries | [`put`](Self::put), [`put_if_absent`](Self::put_if_absent), [`remove`](Self::remove) |
/// | Change a value atomically | [`update`](Self::update), [`replace_if`](Self::replace_if) |
/// | Make an entry expire | [`put_for`](Self::put_for), [`with_ttl`](Self::with_ttl) |
/// | Watch for changes or keep a local copy | [`watch`](Self::watch), [`view`](Self::view) |
/// | Write under a lock or in a transaction | [`fenced`](Self::fenced), [`within`](Self::within) |
///
/// Cloning a handle is cheap, and all clones share the same open map. You can pass keys and values in any
/// borrowed form that has the same encoding, such as `&str` for `String`.
///
/// # Order of calls
///
/// Most methods submit their operation as soon as you call them, without waiting for the future to be polled,
/// so several calls can be in flight at once. Writes take effect in the order in which you called them, and
/// their results arrive in the same order. However, if you start a write before awaiting an earlier read, the
/// read may see that write.
///
/// Dropping a future discards the response, but the submitted operation still takes effect. The exception is
/// a watch, which stops when you drop its future.
pub struct DistributedMap<K, V> {
    backend: MapBackend,
    consistency: Consistency,
    /// The maximum number of unread changes that each stream buffers.
    queue: usize,
    fence: Option<FencingToken>,
    /// The TTL settings for entries that are written through this handle.
    lifetime: Lifetime,
    updates: Arc<Updates>,
    watching: Arc<PerSession<SessionWatches>>,
    types: PhantomData<fn() -> (K, V)>,
}

/// # Opening a map and getting its path
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns the path of the map.
    #[must_use]
    pub fn path(&self) -> &str {
        self.backend.path()
    }

    /// Opens the map at `path`, creating it if it doesn't exist. If a session opens the same path more than
    /// once, the handles share one open map.
    ///
    /// Most applications should call `atomix.map(path)` instead. This function is for code that has only a
    /// [`Session`], such as a test that runs without a cluster.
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
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<K, V> {
        open(session, path, &(), Sharing::Shared)
    }
}

impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Encodes a key and value, and immediately submits a write with the condition `when`.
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
        let (key, value) = self.encode_entry(key, value)?;
        Ok(self.submit(key, Some(value), when))
    }

    /// Encodes a key and value for writing, and checks that both can be decoded again.
    fn encode_entry<Q, W>(&self, key: &Q, value: &W) -> Result<(Bytes, Bytes), ResourceError>
    where
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let encoding = self.backend.encoding();
        Ok((encoding.new_key::<K, Q>(key)?, encoding.value::<V, W>(value)?))
    }

    /// Encodes a key, and immediately submits its removal with the condition `when`.
    pub(crate) fn unset<Q: Serialize + ?Sized>(
        &self,
        key: &Q,
        when: When,
    ) -> Result<PendingWrite, ResourceError> {
        let key = self.backend.encoding().key(key)?;
        Ok(self.submit(key, None, when))
    }

    /// Immediately submits a write of an encoded key, or a removal if `value` is `None`. Applies the handle's
    /// fencing token and TTL settings.
    fn submit(&self, key: Bytes, value: Option<Bytes>, when: When) -> PendingWrite {
        self.submit_with(key, value, when, self.lifetime)
    }

    /// Like `submit`, but with other TTL settings.
    fn submit_with(&self, key: Bytes, value: Option<Bytes>, when: When, lifetime: Lifetime) -> PendingWrite {
        let Lifetime { keep_ms, keeps_deadline } =
            if value.is_some() { lifetime } else { Lifetime::default() };
        let may_replace = when != When::Absent;
        self.backend.submit(self.fence, Write { key, value, when, keep_ms }, keeps_deadline && may_replace)
    }

    /// Removes all keys in a range, and decodes the removed entries with `read`.
    pub(crate) fn remove_span<T>(
        &self,
        span: Result<Span, ResourceError>,
        read: Read<T>,
    ) -> impl Future<Output = Result<Vec<T>, MapError>> + Send + use<K, V, T> {
        let removed = self.remove_in_steps(span, |entry| entry);
        let encoding = self.backend.encoding();
        async move {
            let removed = removed.await?.into_iter().map(|(key, entry)| read(encoding, &key, &entry));
            removed.collect::<Result<_, _>>().map_err(|error| error.with_effect(Effect::Done))
        }
    }

    /// Removes all keys in a range, one batch at a time, and collects the result of calling `keep` on each
    /// removed entry. The first batch is submitted immediately.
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

/// Wraps a table in a `DistributedMap`. Sets and multimaps use this to reuse the map's implementation.
pub(crate) fn table_map<K, V>(table: Handle<Table>) -> DistributedMap<K, V> {
    MapBackend::Table(table).into()
}

impl<K, V> From<MapBackend> for DistributedMap<K, V> {
    fn from(backend: MapBackend) -> Self {
        DistributedMap {
            watching: Arc::default(),
            updates: backend.updates(),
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
