//! The methods that read a map.

use std::borrow::Borrow;
use std::pin::Pin;

use atomix_resource::ResourceError;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding::Encoding;
use super::range::{Entries, KeyRange, Prefix, Read};
use super::{DistributedMap, Versioned, example};
use crate::map::error::{MapError, read_entry, read_key};
use crate::map::table::Span;
use crate::map::table::op::{Entry, Get};

/// # Reading
///
/// Reads are linearizable unless you choose a [weaker consistency level](DistributedMap::with_consistency).
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns the value for `key`, or `None` if the key doesn't exist.
    ///
    #[doc = example!(r#"
assert_eq!(map.get("a").await?, None);
map.put("a", &1).await?;
assert_eq!(map.get("a").await?, Some(1));
"#)]
    ///
    /// # Errors
    /// Fails with [`MapError::Unreadable`] if the value can't be decoded as a `V`.
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn get<Q>(&self, key: &Q) -> impl Future<Output = Result<Option<V>, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let get = self.entry(key);
        async move { Ok(get?.await?.map(|found| found.value)) }
    }

    /// Returns `true` if the map contains `key`.
    ///
    #[doc = example!(r#"
assert!(!map.contains_key("a").await?);
map.put("a", &1).await?;
assert!(map.contains_key("a").await?);
"#)]
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn contains_key<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.contains(self.backend.encoding().key(key))
    }

    /// Returns the number of entries in the map.
    ///
    #[doc = example!(r#"
assert_eq!(map.len().await?, 0);
map.put("a", &1).await?;
assert_eq!(map.len().await?, 1);
"#)]
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    #[doc(alias = "size")]
    pub fn len(&self) -> impl Future<Output = Result<u64, MapError>> + Send + use<K, V> {
        let len = self.backend.len(self.consistency);
        async move { Ok(len.await?.1) }
    }

    /// Returns `true` if the map has no entries.
    ///
    #[doc = example!(r#"
assert!(map.is_empty().await?);
"#)]
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn is_empty(&self) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V> {
        let len = self.len();
        async move { Ok(len.await? == 0) }
    }

    /// Returns all entries in the map, sorted by their encoded keys.
    ///
    /// The entries are fetched in pages of about 256 KiB, each with the handle's consistency level, so the
    /// result is not a point-in-time snapshot. An entry that doesn't change during the call is returned
    /// exactly once. An entry that is written or removed during the call may appear with any value that it
    /// had in that time, or may be missing.
    ///
    /// This method collects the whole map in memory. To process one page at a time, use
    /// [`DistributedMap::range`].
    ///
    #[doc = example!(r#"
map.put("b", &2).await?;
map.put("a", &1).await?;
assert_eq!(map.entries().await?, [("a".to_owned(), 1), ("b".to_owned(), 2)]);
"#)]
    ///
    /// # Errors
    /// If any entry can't be decoded, the whole call fails with a [`MapError::Unreadable`] for the first such
    /// entry. To read the remaining entries, use [`DistributedMap::watch`] with
    /// [`current_first`](crate::map::MapStream::current_first).
    ///
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn entries(&self) -> impl Future<Output = Result<Vec<(K, V)>, MapError>> + Send + use<K, V> {
        self.of_span(Ok(Span::default()), read_pair).all()
    }

    /// Returns a stream of the entries whose keys are in the given range, sorted by key.
    ///
    /// The entries are fetched in pages, so the result is not a point-in-time snapshot. See
    /// [`DistributedMap::entries`] for details.
    ///
    #[doc = example!(r#"
for (name, age) in [("ada", 36), ("alan", 41), ("grace", 85)] {
    map.put(name, &age).await?;
}
assert_eq!(map.range("alan"..).all().await?, [("alan".to_owned(), 41), ("grace".to_owned(), 85)]);
assert_eq!(map.range(..).backwards().limit(1).all().await?, [("grace".to_owned(), 85)]);
"#)]
    pub fn range<R: KeyRange>(&self, keys: R) -> Entries<(K, V)> {
        self.of_span(keys.span(), read_pair)
    }

    /// Returns a stream of the entries whose keys start with `prefix`, sorted by key.
    ///
    #[doc = example!(r#"
map.put("eu/paris", &1).await?;
map.put("us/boston", &2).await?;
assert_eq!(map.starting_with("eu/").all().await?, [("eu/paris".to_owned(), 1)]);
"#)]
    pub fn starting_with(&self, prefix: &str) -> Entries<(K, V)>
    where
        K: Borrow<str>,
    {
        self.range(Prefix(prefix))
    }

    /// Returns the value for `key` together with its version, or `None` if the key doesn't exist.
    ///
    /// Pass the version to [`DistributedMap::replace_if`] or [`DistributedMap::remove_if`] to change the
    /// entry only if nobody else has written it in the meantime.
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
let first = map.get_versioned("a").await?.unwrap();
map.put("a", &1).await?;
let second = map.get_versioned("a").await?.unwrap();
assert_eq!(first.value, second.value);
assert!(first.version < second.version);
"#)]
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::get`].
    pub fn get_versioned<Q>(
        &self,
        key: &Q,
    ) -> impl Future<Output = Result<Option<Versioned<V>>, MapError>> + Send + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let get = self.entry(key);
        async move { get?.await }
    }

    /// Returns the value for `key`, or `default` if the key doesn't exist.
    ///
    #[doc = example!(r#"
assert_eq!(map.get_or_default("a", 7).await?, 7);
map.put("a", &1).await?;
assert_eq!(map.get_or_default("a", 7).await?, 1);
"#)]
    ///
    /// # Errors
    /// Fails for the same reasons as [`DistributedMap::get`].
    pub fn get_or_default<Q>(
        &self,
        key: &Q,
        default: V,
    ) -> impl Future<Output = Result<V, MapError>> + use<K, V, Q>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let get = self.entry(key);
        async move { Ok(get?.await?.map_or(default, |found| found.value)) }
    }

    /// Returns whether the map contains an already encoded key.
    pub(crate) fn contains(
        &self,
        key: Result<Bytes, ResourceError>,
    ) -> impl Future<Output = Result<bool, MapError>> + Send + use<K, V> {
        let contains = key.map(|key| self.backend.contains(key, self.consistency));
        async move { Ok(contains?.await?.1) }
    }

    pub(crate) fn of_span<T>(&self, span: Result<Span, ResourceError>, read: Read<T>) -> Entries<T> {
        Entries::new(self.backend.clone(), self.consistency, span, read)
    }

    fn entry<Q: Serialize + ?Sized>(&self, key: &Q) -> Result<ReadFuture<V>, ResourceError> {
        let encoding = self.backend.encoding();
        let query = Get { key: encoding.key(key)? };
        let get = self.backend.get(&query, self.consistency);
        Ok(Box::pin(async move {
            let Some(entry) = get.await?.1 else { return Ok(None) };
            let value = read_entry(encoding, &query.key, &entry)?;
            Ok(Some(Versioned { value, version: entry.version.into() }))
        }))
    }
}

/// The future of a submitted read of one entry.
type ReadFuture<V> = Pin<Box<dyn Future<Output = Result<Option<Versioned<V>>, MapError>> + Send>>;

/// Decodes the key and value of an entry.
pub(super) fn read_pair<K, V>(encoding: Encoding, key: &Bytes, entry: &Entry) -> Result<(K, V), MapError>
where
    K: DeserializeOwned,
    V: DeserializeOwned,
{
    Ok((read_key(encoding, key, entry)?, read_entry(encoding, key, entry)?))
}
