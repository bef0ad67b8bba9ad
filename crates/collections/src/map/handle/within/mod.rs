//! Reading and writing a map as part of a transaction.

mod backend;
mod update;

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use atomix_resource::encoding::{EncodingError, decode_value, encode_value};
use atomix_resource::transaction::Label;
use atomix_resource::{Index, Lifetime, ResourceError, Transaction, TransactionError, Version, Versioned};
use bytes::Bytes;
use futures_util::future::Either;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::backend::{Backend, Overlay};
use super::encoding::Encoding;
use super::range::{KeyRange, Read};
use super::read::read_pair;
use super::{DistributedMap, example};
use crate::map::error::read_entry;
use crate::map::table::op::{Entry, Write};
use crate::map::table::{Span, When};

/// # Transactions
impl<K, V> DistributedMap<K, V> {
    /// Returns an object for reading and writing this map as part of a
    /// [transaction](atomix_resource::transaction).
    ///
    /// Writes in the transaction use this handle's TTL. If this handle is fenced, its writes only commit
    /// while the guard is still held.
    ///
    #[doc = example!(r#"
# use atomix_resource::Transaction;
// A transaction that has only conditions and writes commits in one round trip.
let txn = Transaction::new();
map.within(&txn).require_absent("ada").put("ada", &100);
txn.commit().await?;

// If the writes depend on what you read, use a closure. It is run again if there is a conflict.
Transaction::run(async |txn| {
    let map = map.within(&txn);
    let ada = map.get("ada").await?.unwrap_or(0);
    let bob = map.get("bob").await?.unwrap_or(0);
    if ada >= 30 {
        map.put("ada", &(ada - 30)).put("bob", &(bob + 30));
    }
    Ok(())
})
.await?;
assert_eq!(map.get("bob").await?, Some(30));
"#)]
    #[must_use]
    pub fn within<'a>(&'a self, transaction: &'a Transaction) -> MapWithin<'a, K, V> {
        MapWithin { map: self, backend: Backend::new(&self.backend, transaction) }
    }

    /// Like `within`, but for the table of a multimap, whose keys are pairs of a key and a value.
    pub(crate) fn pairs_within<'a>(&'a self, transaction: &'a Transaction) -> MapWithin<'a, K, V> {
        let mut within = self.within(transaction);
        if let Backend::Table(_, label) = &mut within.backend {
            *label = Label::with_pair;
        }
        within
    }
}

/// A handle for reading and writing a map as part of a [transaction](atomix_resource::transaction), returned
/// by [`DistributedMap::within`].
///
/// Reads see the transaction's earlier writes. Conditions, on the other hand, are checked against the map as
/// it was before the transaction, so you can call `require_absent` even after a `put` of the same key.
///
/// Conditions and writes don't return errors themselves. If one of them fails, the commit returns the error.
/// Multiple writes to the same key are merged into one.
pub struct MapWithin<'a, K, V> {
    map: &'a DistributedMap<K, V>,
    backend: Backend<'a>,
}

/// # Reads
///
/// A read fails if an entry can't be decoded. It can also fail for the same reasons as
/// [`Transaction::commit`].
impl<'a, K, V> MapWithin<'a, K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns the value for `key`, or `None` if the key doesn't exist.
    pub fn get<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<Option<V>, TransactionError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let entry = self.entry("get", key, true);
        async move { Ok(entry.await?.map(|entry| entry.value)) }
    }

    /// Returns the value and version that `key` had before the transaction, ignoring the transaction's own
    /// writes.
    pub fn get_versioned<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<Option<Versioned<V>>, TransactionError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.entry("get_versioned", key, false)
    }

    /// Returns `true` if the map contains `key`.
    ///
    /// This read only depends on whether the key exists, so it doesn't cause a conflict if another client
    /// changes the value.
    pub fn contains_key<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<bool, TransactionError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.contains("contains_key", self.map.backend.encoding().key(key))
    }

    /// Returns the number of entries in the map.
    pub fn len(&self) -> impl Future<Output = Result<u64, TransactionError>> + Send + use<K, V> {
        let Overlay { is_cleared, writes } = self.backend.overlay(Overlay::clone);
        let now = writes.values().flatten().count() as u64;
        let before = (!is_cleared).then(|| {
            let written: Vec<_> = writes.into_keys().map(|key| self.backend.contains("len", key)).collect();
            (self.backend.len(), written)
        });
        async move {
            let Some((len, written)) = before else { return Ok(now) };
            let mut len = len.await? + now;
            for was_present in written {
                len -= u64::from(was_present.await?);
            }
            Ok(len)
        }
    }

    /// Returns `true` if the map has no entries.
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, TransactionError>> + Send + use<K, V> {
        let len = self.len();
        async move { Ok(len.await? == 0) }
    }

    /// Returns all entries in the map, sorted by key.
    pub fn entries(
        &self,
    ) -> impl Future<Output = Result<Vec<(K, V)>, TransactionError>> + Send + use<'a, K, V> {
        self.of_span("entries", Ok(Span::default()), read_pair)
    }

    /// Returns the entries whose keys are in the given range, sorted by key.
    ///
    /// The transaction conflicts if another client adds, changes or removes any key in the range before the
    /// commit.
    pub fn range<R: KeyRange>(
        &self,
        keys: R,
    ) -> impl Future<Output = Result<Vec<(K, V)>, TransactionError>> + Send + use<'a, K, V, R> {
        self.of_span("range", keys.span(), read_pair)
    }

    fn entry<Q: Serialize + ?Sized>(
        &self,
        method: &'static str,
        key: &Q,
        sees_writes: bool,
    ) -> impl Future<Output = Result<Option<Versioned<V>>, TransactionError>> + Send + use<K, V, Q> {
        let encoding = self.map.backend.encoding();
        let source = encoding.key(key).map_err(|error| self.backend.fail(method, error)).map(|key| {
            let source = match self.backend.overlay(|overlay| overlay.get(&key)).filter(|_| sees_writes) {
                Some(written) => Either::Left(written.map(unwritten)),
                None => Either::Right(self.backend.get(method, key.clone())),
            };
            (key, source)
        });
        let rewrites = self.backend.rewrites();
        async move {
            let (key, source) = source?;
            let rewrites = rewrites.filter(|_| matches!(source, Either::Right(_)));
            let decode = move |entry: Option<Entry>| {
                let Some(entry) = entry else { return Ok(None) };
                if let Some(rewrites) = &rewrites {
                    rewrites.note_read::<V>(&key, &entry.value);
                }
                let value = read_entry(encoding, &key, &entry);
                value.map(|value| Some(Versioned { value, version: entry.version.into() }))
            };
            match source {
                Either::Left(written) => Ok(decode(written).map_err(declined)?),
                Either::Right(read) => read.and_then_keeping(decode).await,
            }
        }
    }

    pub(crate) fn contains(
        &self,
        method: &'static str,
        key: Result<Bytes, ResourceError>,
    ) -> impl Future<Output = Result<bool, TransactionError>> + Send + use<K, V> {
        let source = key.map_err(|error| self.backend.fail(method, error)).map(|key| {
            match self.backend.overlay(|overlay| overlay.get(&key)) {
                Some(written) => Either::Left(written.is_some()),
                None => Either::Right(self.backend.contains(method, key)),
            }
        });
        async move {
            match source? {
                Either::Left(is_present) => Ok(is_present),
                Either::Right(read) => read.await,
            }
        }
    }

    /// Reads all entries in a range, including the transaction's pending writes, and decodes them with
    /// `read`.
    pub(crate) fn of_span<T>(
        &self,
        method: &'static str,
        span: Result<Span, ResourceError>,
        read: Read<T>,
    ) -> impl Future<Output = Result<Vec<T>, TransactionError>> + Send + use<'a, K, V, T> {
        let backend = self.backend.clone();
        let encoding = self.map.backend.encoding();
        let Overlay { is_cleared, writes } = backend.overlay(Overlay::clone);
        let first = span.map_err(|error| backend.fail(method, error)).and_then(|span| {
            let page = if is_cleared { None } else { Some(backend.page(method, &span, None)?) };
            Ok((span, page))
        });
        async move {
            let (span, mut next) = first?;
            let mut entries = BTreeMap::new();
            while let Some(page) = next.take() {
                let page = page.await?;
                entries.extend(page.entries);
                if page.more {
                    next = Some(backend.page(method, &span, entries.keys().next_back())?);
                }
            }
            if let Some(rewrites) = backend.rewrites() {
                for (key, entry) in entries.iter().filter(|(key, _)| !writes.contains_key(*key)) {
                    rewrites.note_read::<V>(key, &entry.value);
                }
            }
            for (key, value) in writes.into_iter().filter(|(key, _)| span.contains(key)) {
                match value {
                    Some(value) => entries.insert(key, unwritten(value)),
                    None => entries.remove(&key),
                };
            }
            let all: Result<_, _> = entries.iter().map(|(key, entry)| read(encoding, key, entry)).collect();
            Ok(all.map_err(declined)?)
        }
    }
}

/// # Conditions and writes
impl<K, V> MapWithin<'_, K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Makes the transaction commit only if `key` doesn't exist.
    pub fn require_absent<Q>(&self, key: &Q) -> &Self
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.require_presence("require_absent", key, false)
    }

    /// Makes the transaction commit only if `key` exists.
    pub fn require_present<Q>(&self, key: &Q) -> &Self
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.require_presence("require_present", key, true)
    }

    /// Makes the transaction commit only if the entry for `key` has the given `version`.
    pub fn require_version<Q>(&self, key: &Q, version: Version) -> &Self
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let key = self.map.backend.encoding().key(key);
        self.add("require_version", key, |key| self.backend.require_version(key, version.index()))
    }

    /// Makes the transaction commit only if `key` has the given `value`.
    pub fn require_value<Q, W>(&self, key: &Q, value: &W) -> &Self
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let encoding = self.map.backend.encoding();
        let entry = encoding.key(key).and_then(|key| Ok((key, encoding.value::<V, W>(value)?)));
        let reencode = |stored: &[u8]| encode_value(&decode_value::<V>(stored).ok()?).ok();
        self.add("require_value", entry, |(key, value)| self.backend.require_value(key, value, reencode))
    }

    /// Stores `value` under `key` when the transaction commits.
    ///
    /// If the transaction has read the entry or requires its value, and hasn't removed it, the entry keeps
    /// its [unknown fields](crate::map#unknown-fields). Its TTL is replaced, as it is by
    /// [`DistributedMap::put`]. To keep the TTL, use [`update`](Self::update). To drop the unknown fields,
    /// call [`remove`](Self::remove) first.
    pub fn put<Q, W>(&self, key: &Q, value: &W) -> &Self
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.set("put", (key, value), When::Always, None)
    }

    /// Stores `value` under `key` when the transaction commits, and makes the entry expire after `ttl`.
    pub fn put_for<Q, W>(&self, key: &Q, value: &W, ttl: Duration) -> &Self
    where
        K: Borrow<Q>,
        V: Borrow<W>,
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.set("put_for", (key, value), When::Always, Some(ttl))
    }

    /// Removes `key`, if it exists, when the transaction commits.
    pub fn remove<Q>(&self, key: &Q) -> &Self
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.unset(key)
    }

    /// Removes all entries from the map when the transaction commits.
    pub fn clear(&self) -> &Self {
        self.backend.clear(self.map.fence);
        self
    }

    pub(crate) fn require_presence<Q: Serialize + ?Sized>(
        &self,
        method: &'static str,
        key: &Q,
        is_present: bool,
    ) -> &Self {
        let key = self.map.backend.encoding().key(key);
        self.add(method, key, |key| self.backend.require_presence(method, key, is_present))
    }

    /// Adds a write to the transaction. If `ttl` is `None`, the handle's TTL settings apply.
    pub(crate) fn set<Q, W>(
        &self,
        method: &'static str,
        (key, value): (&Q, &W),
        when: When,
        ttl: Option<Duration>,
    ) -> &Self
    where
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        self.write(method, self.encode_entry(key, value), when, ttl.map_or(self.map.lifetime, Lifetime::of))
    }

    fn write(
        &self,
        method: &'static str,
        entry: Result<(Bytes, Bytes), ResourceError>,
        when: When,
        Lifetime { keep_ms, keeps_deadline }: Lifetime,
    ) -> &Self {
        self.add(method, entry, |(key, value)| {
            let write = Write { key, value: Some(value), when, keep_ms };
            self.backend.write(method, self.map.fence, write, keeps_deadline);
        })
    }

    pub(crate) fn unset<Q: Serialize + ?Sized>(&self, key: &Q) -> &Self {
        self.add("remove", self.map.backend.encoding().key(key), |key| {
            if let Some(rewrites) = self.backend.rewrites() {
                rewrites.forget(&key);
            }
            let write = Write { key, value: None, when: When::Always, keep_ms: None };
            self.backend.write("remove", self.map.fence, write, false);
        })
    }

    /// Encodes a key and value for writing. If the transaction has read the key, adds the unknown fields.
    fn encode_entry<Q, W>(&self, key: &Q, value: &W) -> Result<(Bytes, Bytes), ResourceError>
    where
        Q: Serialize + ?Sized,
        W: Serialize + ?Sized,
    {
        let encoding = self.map.backend.encoding();
        let (Encoding::SelfDescribing(encoder), Some(rewrites)) = (encoding, self.backend.rewrites()) else {
            return self.map.encode_entry(key, value);
        };
        let key = encoding.new_key::<K, Q>(key)?;
        let value = rewrites.encode::<V, W>(encoder, &key, value).map_err(EncodingError::not_sent)?;
        Ok((key, value))
    }

    /// Calls `add` to add a condition or write to the transaction. If its arguments couldn't be encoded,
    /// records that error instead, so that the commit fails.
    fn add<T>(&self, method: &'static str, encoded: Result<T, ResourceError>, add: impl FnOnce(T)) -> &Self {
        match encoded {
            Ok(encoded) => add(encoded),
            Err(error) => drop(self.backend.fail(method, error)),
        }
        self
    }
}

/// Wraps a pending value in an `Entry`. The version is a placeholder, because the value isn't committed yet.
fn unwritten(value: Bytes) -> Entry {
    Entry { value, version: Index::ZERO }
}

fn declined(error: crate::MapError) -> ResourceError {
    ResourceError::Declined(atomix_resource::Reason::keeping(format!("not done: {error}"), error))
}

impl<K, V> fmt::Debug for MapWithin<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MapWithin").field(&self.backend).finish()
    }
}
