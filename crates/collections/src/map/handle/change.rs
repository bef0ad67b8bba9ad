//! A change to a map, and how it is decoded from the servers' event.

use atomix_resource::Index;
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::Versioned;
use super::encoding::Encoding;
use super::read::read_pair;
use crate::map::Version;
use crate::map::error::WatchEnd;
use crate::map::table::op::{Entry, MapEvent};

/// An item that a [`MapStream`](crate::MapStream) yields, usually a change to the map. If you called
/// [`current_first`](crate::MapStream::current_first), an item can also be an entry that already existed.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub enum MapChange<K, V> {
    /// An entry that already exists, for a key that the stream hasn't reported yet. You only receive this
    /// variant if you called [`current_first`](crate::MapStream::current_first) or
    /// [`syncing`](crate::MapStream::syncing).
    Current {
        /// The entry's key.
        key: K,
        /// The current value and its version.
        entry: Versioned<V>,
    },
    /// A new key was added. This variant is also used when a write replaces a value that your application
    /// can't decode.
    Added {
        /// The key that was added.
        key: K,
        /// The new value and its version.
        entry: Versioned<V>,
    },
    /// An existing key was written. The new value may be equal to the old one.
    Updated {
        /// The key that was written.
        key: K,
        /// The previous value and its version.
        old: Versioned<V>,
        /// The new value and its version.
        new: Versioned<V>,
    },
    /// A key was removed, or its entry expired.
    Removed {
        /// The key that was removed.
        key: K,
        /// The key's last value and its version, or `None` if your application can't decode that value.
        old: Option<Versioned<V>>,
        /// The version (entry number) at which the key was removed.
        version: Version,
    },
    /// The map was cleared.
    ///
    /// A stream that watches a single key only receives this change if the key existed. A stream that watches
    /// a range may receive it even if the range was already empty.
    Cleared {
        /// The version (entry number) at which the map was cleared.
        version: Version,
    },
}

pub(super) fn typed<K, V>(
    encoding: Encoding,
    index: Index,
    event: MapEvent,
) -> Result<MapChange<K, V>, WatchEnd>
where
    K: DeserializeOwned,
    V: DeserializeOwned,
{
    let version = Version::from(index);
    Ok(match event {
        MapEvent::Added { key, entry } => {
            let (key, entry) = read(encoding, &key, &entry)?;
            MapChange::Added { key, entry }
        }
        MapEvent::Updated { key: bytes, old, new } => {
            let (key, new) = read(encoding, &bytes, &new)?;
            match read::<K, V>(encoding, &bytes, &old) {
                Ok((_, old)) => MapChange::Updated { key, old, new },
                // The application can't decode the old value, so report the key as new.
                Err(WatchEnd::Unreadable(_)) => MapChange::Added { key, entry: new },
                Err(end) => return Err(end),
            }
        }
        MapEvent::Removed { key, old } => match read(encoding, &key, &old) {
            Ok((key, old)) => MapChange::Removed { key, old: Some(old), version },
            Err(end) => {
                MapChange::Removed { key: encoding.read_key(&key).map_err(|_| end)?, old: None, version }
            }
        },
        MapEvent::Cleared => MapChange::Cleared { version },
        MapEvent::Deleted => return Err(WatchEnd::Deleted),
    })
}

/// Decodes an entry's key and value, and attaches its version.
pub(super) fn read<K, V>(
    encoding: Encoding,
    key: &Bytes,
    entry: &Entry,
) -> Result<(K, Versioned<V>), WatchEnd>
where
    K: DeserializeOwned,
    V: DeserializeOwned,
{
    let (key, value) = read_pair(encoding, key, entry)?;
    Ok((key, Versioned { value, version: entry.version.into() }))
}
