//! A local copy of a map, which stays exact.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;

use atomix_resource::stream::StreamEnd;
use atomix_resource::{OrdMap, ResourceError, View};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::backend::MapBackend;
use super::encoding::Encoding;
use super::read::read_pair;
use super::{DistributedMap, example};
use crate::legacy::map::MapState;
use crate::map::error::{MapError, read_entry};
use crate::map::table::Table;
use crate::map::table::op::Entry;

/// # A local copy
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Copies the map, and keeps the copy up to date while changes arrive. Reads of the copy need no server.
    ///
    #[doc = example!(r#"
let view = map.view().await?;
map.put("a", &1).await?;
assert_eq!(view.get("a")?, Some(1)); // this client's own writes are there when they complete
"#)]
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(watch)]
    pub fn view(&self) -> impl Future<Output = Result<MapView<K, V>, MapError>> + Send + use<K, V> {
        let backend = self.backend.clone();
        let encoding = self.backend.encoding();
        async move {
            let copy = match backend {
                MapBackend::Table(table) => ViewBackend::Table(View::new(table).await?),
                MapBackend::Legacy(map) => ViewBackend::Legacy(View::new(map).await?),
            };
            Ok(MapView { allows_old: false, copy, encoding, types: PhantomData })
        }
    }
}

/// A local copy of a map. [`DistributedMap::view`] returns it.
///
/// The client updates the copy as events arrive, so slow tasks of the program do not delay the copy. A
/// program that needs each change uses [`DistributedMap::watch`].
///
/// If the whole client was too slow, or has recovered, a background task reads the copy again. Until then the
/// copy is stale, and [`MapView::is_confirmed`] returns false. If the copy can't catch up any more,
/// [`MapView::end`] returns why, and [`MapView::get`] and [`MapView::entries`] fail.
///
/// Clones share the copy. Each clone remembers for itself which changes [`MapView::changed`] has reported, so
/// give each task its own.
#[must_use = "dropping it ends the view"]
pub struct MapView<K, V> {
    /// Whether reads succeed after the view has ended.
    allows_old: bool,
    copy: ViewBackend,
    encoding: Encoding,
    types: PhantomData<fn() -> (K, V)>,
}

#[derive(Clone, Debug)]
enum ViewBackend {
    Table(View<Table>),
    Legacy(View<MapState>),
}

impl<K: DeserializeOwned, V: DeserializeOwned> MapView<K, V> {
    /// Returns the value of a key.
    ///
    /// # Errors
    /// [`MapError::Unreadable`] if the value does not decode. After the view has [ended](MapView::end), the
    /// call fails with the reason, unless the program has closed its client.
    pub fn get<Q>(&self, key: &Q) -> Result<Option<V>, MapError>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let key = self.encoding.key(key)?;
        self.readable()?.get(&key).map(|entry| read_entry(self.encoding, &key, entry)).transpose()
    }

    /// Returns all entries, as they are now.
    ///
    /// # Errors
    /// [`MapError::Unreadable`] names the first entry that does not decode; otherwise as [`MapView::get`].
    /// [`MapView::iter`] goes on behind such an entry.
    pub fn entries(&self) -> Result<Vec<(K, V)>, MapError> {
        self.iter().collect()
    }

    /// Iterates over the entries as they are now, in the order of their keys. An entry that does not decode,
    /// such as one of a later release, is a [`MapError::Unreadable`], and hides no others. After the
    /// [end](MapView::end) of the view, the only item is the error of [`MapView::get`].
    ///
    #[doc = example!(r#"
map.put("a", &1).await?;
let view = map.view().await?;
let readable: Vec<_> = view.iter().filter_map(Result::ok).collect();
assert_eq!(readable, [("a".to_owned(), 1)]);
"#)]
    pub fn iter(&self) -> impl Iterator<Item = Result<(K, V), MapError>> + use<K, V> {
        let encoding = self.encoding;
        let (entries, end) = match self.readable() {
            Ok(entries) => (entries, None),
            Err(error) => (OrdMap::new(), Some(Err(error.into()))),
        };
        entries.into_iter().map(move |(key, entry)| read_pair(encoding, &key, &entry)).chain(end)
    }
}

impl<K, V> MapView<K, V> {
    /// Returns whether a key is present. A key that can't be encoded is absent.
    #[must_use]
    pub fn contains_key<Q>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        self.encoding.key(key).is_ok_and(|key| self.held().contains_key(&key))
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.held().len()
    }

    /// Returns whether the copy is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.held().is_empty()
    }

    /// Returns whether the copy has all changes that completed before the client was last in contact with the
    /// cluster, and the client is in contact.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        match &self.copy {
            ViewBackend::Table(view) => view.is_confirmed(),
            ViewBackend::Legacy(view) => view.is_confirmed(),
        }
    }

    /// Returns why the copy can't catch up any more: the map was deleted, the client has ended, or it may not
    /// read the map.
    ///
    #[doc = example!(r#"
# use atomix_resource::ResourceError;
map.put("a", &1).await?;
let view = map.view().await?;
atomix_resource::management::delete(&session, map.path(), false).await?;
assert_eq!(view.end(), Some(ResourceError::Deleted));
assert!(view.get("a").is_err());
assert_eq!(view.allowing_old().get("a")?, Some(1));
"#)]
    #[must_use]
    pub fn end(&self) -> Option<ResourceError> {
        match &self.copy {
            ViewBackend::Table(view) => view.end(),
            ViewBackend::Legacy(view) => view.end(),
        }
    }

    /// Returns a clone whose reads return the last known entries after the [end](MapView::end) of the view.
    pub fn allowing_old(&self) -> Self {
        MapView { allows_old: true, ..self.clone() }
    }

    /// Waits until the copy has all changes that completed before this call.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub async fn refresh(&self) -> Result<(), ResourceError> {
        match &self.copy {
            ViewBackend::Table(view) => view.refresh().await,
            ViewBackend::Legacy(view) => view.refresh().await,
        }
    }

    /// Waits for a change that this clone has not seen, and marks all changes so far as seen. As with tokio's
    /// `watch`, a change between two calls is remembered. If the future is dropped, nothing is marked.
    ///
    #[doc = example!(r#"
let view = map.view().await?;
map.put("a", &1).await?;
assert!(view.has_changed());
view.changed().await?; // returns at once
assert!(!view.has_changed());
map.put("a", &2).await?;
view.mark_unchanged();
assert!(!view.has_changed());
"#)]
    ///
    /// # Errors
    /// [`StreamEnd::Ended`] if all changes were seen, and the view has [ended](MapView::end).
    pub async fn changed(&self) -> Result<(), StreamEnd> {
        match &self.copy {
            ViewBackend::Table(view) => view.changed().await,
            ViewBackend::Legacy(view) => view.changed().await,
        }
    }

    /// Returns whether there is a change that this clone has not seen.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        match &self.copy {
            ViewBackend::Table(view) => view.has_changed(),
            ViewBackend::Legacy(view) => view.has_changed(),
        }
    }

    /// Marks all changes so far as seen by this clone.
    pub fn mark_unchanged(&self) {
        match &self.copy {
            ViewBackend::Table(view) => view.mark_unchanged(),
            ViewBackend::Legacy(view) => view.mark_unchanged(),
        }
    }

    /// The encoded entries, unless the view has ended.
    fn readable(&self) -> Result<OrdMap<Bytes, Entry>, ResourceError> {
        match &self.copy {
            _ if self.allows_old => Ok(self.held()),
            ViewBackend::Table(view) => view.try_values(),
            ViewBackend::Legacy(view) => view.try_values(),
        }
    }

    /// The encoded entries.
    pub(super) fn held(&self) -> OrdMap<Bytes, Entry> {
        match &self.copy {
            ViewBackend::Table(view) => view.values(),
            ViewBackend::Legacy(view) => view.values(),
        }
    }
}

impl<K, V> Clone for MapView<K, V> {
    fn clone(&self) -> Self {
        MapView { copy: self.copy.clone(), ..*self }
    }
}

impl<K, V> fmt::Debug for MapView<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MapView").field("copy", &self.copy).finish_non_exhaustive()
    }
}
