//! A local copy of a map, which stays exact.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;

use atomix_resource::stream::StreamEnd;
use atomix_resource::{OrdMap, ResourceError, View};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::earlier::MapState;
use super::error::{MapError, read_entry};
use super::handle::{DistributedMap, example};
use super::op::Entry;
use super::opened::Opened;
use super::read::read_pair;
use crate::encoding::Encoding;
use crate::table::Table;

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
    /// *not done*; *unknown*, after which it is harmless to call this again.
    pub fn view(&self) -> impl Future<Output = Result<MapView<K, V>, MapError>> + Send + use<K, V> {
        let (opened, encoding) = (self.opened.clone(), self.opened.encoding());
        async move {
            let copy = match opened {
                Opened::Table(table) => Copy::Table(View::new(table).await?),
                Opened::Earlier(map) => Copy::Earlier(View::new(map).await?),
            };
            Ok(MapView { copy, encoding, types: PhantomData })
        }
    }
}

/// A local copy of a map. [`DistributedMap::view`] returns it.
///
/// Events update it while they arrive, so slow tasks of the program do not delay it. A program that needs each change uses
/// [`DistributedMap::watch`].
///
/// If the whole client was too slow and has missed events, the copy is old, and [`MapView::is_confirmed`] returns false.
/// [`MapView::refresh`] and [`MapView::changed`] then read it again. So a program that only reads the copy keeps one task
/// that awaits `changed` in a loop. A client that recovers also reads the copy again in each new session.
pub struct MapView<K, V> {
    copy: Copy,
    encoding: Encoding,
    types: PhantomData<fn() -> (K, V)>,
}

#[derive(Clone, Debug)]
enum Copy {
    Table(View<Table>),
    Earlier(View<MapState>),
}

impl<K: DeserializeOwned, V: DeserializeOwned> MapView<K, V> {
    /// Returns the value of a key.
    ///
    /// # Errors
    /// [`MapError::Unreadable`] if it does not decode.
    pub fn get<Q>(&self, key: &Q) -> Result<Option<V>, MapError>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let key = self.encoding.key(key)?;
        self.held().get(&key).map(|entry| read_entry(self.encoding, &key, entry)).transpose()
    }

    /// Returns all entries, as they are now.
    ///
    /// # Errors
    /// [`MapError::Unreadable`] names the first entry that does not decode.
    pub fn entries(&self) -> Result<Vec<(K, V)>, MapError> {
        self.held().iter().map(|(key, entry)| read_pair(self.encoding, key, entry)).collect()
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

    /// Returns whether the copy has all changes that completed before the client was last in contact with the cluster, and the client is in
    /// contact.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        match &self.copy {
            Copy::Table(view) => view.is_confirmed(),
            Copy::Earlier(view) => view.is_confirmed(),
        }
    }

    /// Waits until the copy has all changes that completed before this call.
    ///
    /// # Errors
    /// [`ResourceError::Deleted`]; *not done*.
    pub async fn refresh(&self) -> Result<(), ResourceError> {
        match &self.copy {
            Copy::Table(view) => view.refresh().await,
            Copy::Earlier(view) => view.refresh().await,
        }
    }

    /// Waits for the next change of the copy. Changes that happen before this call do not count.
    ///
    /// # Errors
    /// [`StreamEnd::Ended`] if the map was deleted, or the session has ended and the client does not recover.
    pub async fn changed(&self) -> Result<(), StreamEnd> {
        match &self.copy {
            Copy::Table(view) => view.changed().await,
            Copy::Earlier(view) => view.changed().await,
        }
    }

    /// The encoded entries.
    pub(super) fn held(&self) -> OrdMap<Bytes, Entry> {
        match &self.copy {
            Copy::Table(view) => view.values(),
            Copy::Earlier(view) => view.values(),
        }
    }
}

impl<K, V> Clone for MapView<K, V> {
    fn clone(&self) -> Self {
        MapView { copy: self.copy.clone(), encoding: self.encoding, types: PhantomData }
    }
}

impl<K, V> fmt::Debug for MapView<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MapView").field("copy", &self.copy).finish_non_exhaustive()
    }
}
