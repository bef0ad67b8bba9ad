//! Errors of maps and of single entries.

use std::fmt;

use atomix_resource::encoding::EncodingError;
use atomix_resource::fencing::FenceRefusal;
use atomix_resource::text::brief;
use atomix_resource::{Effect, HasEffect, NotDone, ResourceError};
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::handle::encoding::Encoding;
use crate::map::Version;
use crate::map::table::op::{Entry, MapRefusal};

/// Why an operation of a map failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MapError {
    /// The map refused the operation. Nothing changed.
    #[error("refused: {0}")]
    Refused(MapRefusal),
    /// The map refused the token of a fenced write. Nothing changed.
    #[error("refused: {0}")]
    Fenced(FenceRefusal),
    /// An entry does not decode as the types of this map. [`HasEffect::effect`] tells whether the call has
    /// written: `remove` and `replace` have, `get` and `update` have not.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    /// The key has an entry, which does not decode as the types of this map.
    /// [`DistributedMap::put_if_absent`](super::DistributedMap::put_if_absent) has written nothing.
    #[error("not done: {0}")]
    Occupied(Unreadable),
    /// The first release has created the map at this path. Its servers know no ranges and no time to live.
    #[error(
        "not done: {0} has the form of an earlier version, which has no ranges and no time to live; copy its entries to a new map \
         with `copy_from`"
    )]
    EarlierMap(String),
    /// The operation was not done, or its outcome is unknown. See [`MapError::is_not_done`] and
    /// [`MapError::is_unknown`].
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

/// An entry that does not decode as the types of this map. No other entry is affected.
///
/// Another release of the program may have written it. The text of the error shortens a long key or value.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("the entry {} of version {version} can't be read: {reason}; it holds {}", brief(key), brief(value))]
pub struct Unreadable {
    key: String,
    value: String,
    version: Version,
    reason: EncodingError,
}

impl fmt::Debug for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Unreadable")
            .field("key", &brief(&self.key))
            .field("value", &brief(&self.value))
            .field("version", &self.version)
            .field("reason", &self.reason)
            .finish()
    }
}

impl Unreadable {
    /// The key, as JSON.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The value, as JSON.
    #[must_use]
    pub fn value(&self) -> &str {
        &self.value
    }

    /// The version of the entry, for [`DistributedMap::remove_if`](super::DistributedMap::remove_if) and
    /// [`DistributedMap::replace_if`](super::DistributedMap::replace_if).
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }

    /// The reason, such as "missing field `age`".
    #[must_use]
    pub fn reason(&self) -> &EncodingError {
        &self.reason
    }
}

/// Decodes the value of an entry.
pub(super) fn read_entry<V: DeserializeOwned>(
    encoding: Encoding,
    key: &[u8],
    entry: &Entry,
) -> Result<V, MapError> {
    encoding.read_value(&entry.value).map_err(|reason| unreadable(encoding, key, entry, reason))
}

/// Creates the error for an entry that does not decode.
pub(super) fn unreadable(encoding: Encoding, key: &[u8], entry: &Entry, reason: EncodingError) -> MapError {
    match encoding.shown(key, &entry.value) {
        Some((key, value)) => Unreadable { key, value, version: entry.version.into(), reason }.into(),
        None => ResourceError::Undecodable.into(),
    }
}

impl MapError {
    /// Returns whether the operation certainly was not done, and never will be.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether it is unknown if the operation was done, or may yet be.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }

    /// Sets the effect of an error from decoding an entry. Only the call that decodes the entry knows whether
    /// it has written.
    pub(super) fn of_call_that_is(self, effect: Effect) -> Self {
        match (self, effect) {
            (MapError::Unreadable(entry), _) => {
                Unreadable { reason: entry.reason.with_effect(effect), ..entry }.into()
            }
            // Maps of the first release can't show the entry, and report this variant. It means *done*.
            (MapError::Resource(ResourceError::Undecodable), Effect::NotDone) => ResourceError::Declined(
                "not done: the present value does not decode as the expected type".into(),
            )
            .into(),
            (error, _) => error,
        }
    }

    /// Converts the error of a later step of a call whose earlier steps may have taken effect. `progress`
    /// describes these steps.
    pub(super) fn after_steps(self, progress: &str) -> Self {
        match self {
            MapError::Unreadable(_) => self.of_call_that_is(Effect::Unknown),
            error => ResourceError::PartlyDone(format!("{progress}; the next step: {error}")).into(),
        }
    }
}

impl HasEffect for MapError {
    fn effect(&self) -> Effect {
        match self {
            MapError::Refused(_) | MapError::Fenced(_) | MapError::Occupied(_) | MapError::EarlierMap(_) => {
                Effect::NotDone
            }
            MapError::Unreadable(entry) => entry.effect(),
            MapError::Resource(error) => error.effect(),
        }
    }
}

impl HasEffect for Unreadable {
    fn effect(&self) -> Effect {
        self.reason.effect()
    }
}

impl HasEffect for MapRefusal {
    fn effect(&self) -> Effect {
        match self {
            MapRefusal::KeyTooLong | MapRefusal::TooManyWatches => Effect::NotDone,
        }
    }
}

/// Why a stream of changes has ended.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WatchEnd {
    /// The program took changes too slowly, so changes are missing from here on. To continue, watch again,
    /// with [`current_first`](super::MapStream::current_first).
    #[error("lagged behind: changes are missing")]
    Lagged,
    /// The session has ended.
    #[error("the session has ended")]
    SessionEnded,
    /// The map was deleted.
    #[error("the map was deleted")]
    Deleted,
    /// Not an end: one entry does not decode as the types of this map. The stream continues with the next
    /// change.
    #[error(transparent)]
    Unreadable(Unreadable),
    /// A change does not decode as the types of this stream. Only streams of maps of the first release end
    /// with this.
    #[error("a change does not decode as the expected types")]
    Undecodable,
    /// The current entries could not be read. [`current_first`](super::MapStream::current_first) needs them.
    #[error("the current entries could not be read: {0}")]
    Unread(ResourceError),
}

impl WatchEnd {
    /// Returns whether the reason for the end has certainly changed nothing.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether calls that were in progress may have taken effect, as after the end of a session.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }
}

impl HasEffect for WatchEnd {
    fn effect(&self) -> Effect {
        match self {
            WatchEnd::Lagged | WatchEnd::Deleted => Effect::NotDone,
            // As for each end of a session: commands that were in progress may have taken effect.
            WatchEnd::SessionEnded => Effect::Unknown,
            WatchEnd::Undecodable => ResourceError::Undecodable.effect(),
            WatchEnd::Unreadable(entry) => entry.effect(),
            WatchEnd::Unread(error) => error.effect(),
        }
    }
}

impl From<MapError> for WatchEnd {
    fn from(error: MapError) -> Self {
        match error {
            MapError::Unreadable(unreadable) => WatchEnd::Unreadable(unreadable),
            MapError::Resource(error) => error.into(),
            // Only writes and registrations are refused, and no stream is made of a range that the servers do
            // not know.
            MapError::Refused(_) | MapError::Fenced(_) | MapError::Occupied(_) | MapError::EarlierMap(_) => {
                WatchEnd::Unread(ResourceError::with_effect_of(&error))
            }
        }
    }
}

impl From<ResourceError> for WatchEnd {
    fn from(error: ResourceError) -> Self {
        match error {
            ResourceError::Undecodable => WatchEnd::Undecodable,
            ResourceError::Lagged => WatchEnd::Lagged,
            ResourceError::Deleted => WatchEnd::Deleted,
            ResourceError::NotDone(NotDone::SessionEnded | NotDone::Recovering) => WatchEnd::SessionEnded,
            other => WatchEnd::Unread(other),
        }
    }
}
