//! `MapView`, a local copy of a map that the client keeps up to date.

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

/// # Keeping a local copy
impl<K, V> DistributedMap<K, V>
where
    K: Serialize + DeserializeOwned,
    V: Serialize + DeserializeOwned,
{
    /// Returns a local copy of the map that the client keeps up to date. Reading the copy doesn't contact the
    /// servers.
    ///
    #[doc = example!(r#"
let view = map.view().await?;
map.put("a", &1).await?;
assert_eq!(view.get("a")?, Some(1)); // The view includes this client's completed writes.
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

/// A local copy of a map that the client keeps up to date. It is returned by [`DistributedMap::view`].
///
/// The client applies changes to the copy as they arrive, so slow tasks in your application don't hold it
/// back. A view only shows the latest state. If you need to see every change, use [`DistributedMap::watch`].
///
/// If the client itself falls too far behind or recovers its session, a background task reloads the copy.
/// Until the reload completes, the view returns stale data and [`MapView::is_confirmed`] returns `false`.
///
/// If the view can never catch up, for example because the map was deleted, [`MapView::end`] returns the
/// reason, and all reads fail. Reads also fail while a lost guard blocks the client's recovery, until you
/// drop that guard.
///
/// Clones share the same copy, but each clone separately tracks which changes [`MapView::changed`] has
/// reported. You should therefore give each task its own clone.
#[must_use = "dropping the view stops its updates"]
pub struct MapView<K, V> {
    /// Whether reads return the last known entries, instead of failing, after the view stops updating.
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
    /// Returns the value for `key` from the local copy, or `None` if the key doesn't exist.
    ///
    /// # Errors
    /// Fails with [`MapError::Unreadable`] if the value can't be decoded.
    ///
    /// If the view has [stopped updating](MapView::end), this method fails with the reason. It also fails
    /// while a lost guard blocks the client's recovery.
    pub fn get<Q>(&self, key: &Q) -> Result<Option<V>, MapError>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let key = self.encoding.key(key)?;
        self.readable()?.get(&key).map(|entry| read_entry(self.encoding, &key, entry)).transpose()
    }

    /// Returns all entries that are currently in the local copy.
    ///
    /// # Errors
    /// Fails with [`MapError::Unreadable`] for the first entry that can't be decoded. Use [`MapView::iter`]
    /// if you want to skip such entries. This method can also fail for the same reasons as [`MapView::get`].
    pub fn entries(&self) -> Result<Vec<(K, V)>, MapError> {
        self.iter().collect()
    }

    /// Returns an iterator over the entries that are currently in the local copy, sorted by key.
    ///
    /// If an entry can't be decoded, for example because a newer release of your application wrote it, the
    /// iterator yields a [`MapError::Unreadable`] and continues with the next entry.
    ///
    /// If the view has [stopped updating](MapView::end), or a lost guard blocks the client's recovery, the
    /// iterator yields only that error.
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
    /// Returns `true` if the local copy contains `key`. Returns `false` for a key that can't be encoded.
    ///
    /// # Errors
    /// Fails if the view has [stopped updating](MapView::end), and while a lost guard blocks the client's
    /// recovery.
    pub fn contains_key<Q>(&self, key: &Q) -> Result<bool, MapError>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let entries = self.readable()?;
        Ok(self.encoding.key(key).is_ok_and(|key| entries.contains_key(&key)))
    }

    /// Returns the number of entries in the local copy.
    ///
    /// # Errors
    /// Fails for the same reasons as [`MapView::contains_key`].
    pub fn len(&self) -> Result<usize, MapError> {
        Ok(self.readable()?.len())
    }

    /// Returns `true` if the local copy has no entries.
    ///
    /// # Errors
    /// Fails for the same reasons as [`MapView::contains_key`].
    pub fn is_empty(&self) -> Result<bool, MapError> {
        Ok(self.readable()?.is_empty())
    }

    /// Returns `true` if the client is in contact with the cluster and the local copy is keeping up with the
    /// map.
    ///
    /// A confirmed view includes every change that completed before the client's most recent contact with the
    /// cluster. It can still be missing newer changes. Use [`MapView::refresh`] to wait for those.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        match &self.copy {
            ViewBackend::Table(view) => view.is_confirmed(),
            ViewBackend::Legacy(view) => view.is_confirmed(),
        }
    }

    /// Returns the reason why the view has permanently stopped updating, or `None` if it hasn't.
    ///
    /// A view stops updating when the map is deleted, when the client stops, or when the client loses
    /// permission to read the map.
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

    /// Returns a clone of this view that you can still read after it has [stopped updating](MapView::end),
    /// and while a lost guard blocks the client's recovery. Reads then return the last known entries.
    pub fn allowing_old(&self) -> Self {
        MapView { allows_old: true, ..self.clone() }
    }

    /// Waits until the local copy includes every change that completed before this call.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub async fn refresh(&self) -> Result<(), ResourceError> {
        match &self.copy {
            ViewBackend::Table(view) => view.refresh().await,
            ViewBackend::Legacy(view) => view.refresh().await,
        }
    }

    /// Waits for a change to the map that hasn't been seen yet, and then marks all changes so far as seen.
    /// Each clone of the view keeps track of this separately.
    ///
    /// As with tokio's `watch` channel, a change that happens between two calls isn't missed: the next call
    /// returns immediately. If you drop the future before it completes, no change is marked as seen.
    ///
    #[doc = example!(r#"
let view = map.view().await?;
map.put("a", &1).await?;
assert!(view.has_changed());
view.changed().await?; // Returns immediately, because the view hasn't reported the `put` yet.
assert!(!view.has_changed());
map.put("a", &2).await?;
view.mark_unchanged();
assert!(!view.has_changed());
"#)]
    ///
    /// # Errors
    /// Fails with [`StreamEnd::Ended`] if the view has [stopped updating](MapView::end) and this clone has
    /// already seen all of its changes, and with [`StreamEnd::RecoveryBlocked`] if a lost guard keeps the client
    /// from recovering.
    pub async fn changed(&self) -> Result<(), StreamEnd> {
        match &self.copy {
            ViewBackend::Table(view) => view.changed().await,
            ViewBackend::Legacy(view) => view.changed().await,
        }
    }

    /// Returns `true` if there is a change that hasn't been marked as seen yet. Each clone of the view keeps
    /// track of this separately.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        match &self.copy {
            ViewBackend::Table(view) => view.has_changed(),
            ViewBackend::Legacy(view) => view.has_changed(),
        }
    }

    /// Marks all changes so far as seen, so that [`MapView::changed`] waits for a new one. Other clones of
    /// the view aren't affected.
    pub fn mark_unchanged(&self) {
        match &self.copy {
            ViewBackend::Table(view) => view.mark_unchanged(),
            ViewBackend::Legacy(view) => view.mark_unchanged(),
        }
    }

    /// Returns the encoded entries, or an error if the view stopped updating and can no longer be read.
    fn readable(&self) -> Result<OrdMap<Bytes, Entry>, ResourceError> {
        match &self.copy {
            _ if self.allows_old => Ok(self.held()),
            ViewBackend::Table(view) => view.values(),
            ViewBackend::Legacy(view) => view.values(),
        }
    }

    /// Returns the encoded entries, even if the view stopped updating.
    pub(super) fn held(&self) -> OrdMap<Bytes, Entry> {
        match &self.copy {
            ViewBackend::Table(view) => view.last_known(),
            ViewBackend::Legacy(view) => view.last_known(),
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
