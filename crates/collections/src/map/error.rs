//! The errors of maps, sets and multimaps, and of their change streams.

use std::fmt;

use atomix_resource::encoding::EncodingError;
use atomix_resource::fencing::FenceRefusal;
use atomix_resource::text::brief;
use atomix_resource::{Effect, HasEffect, NotDone, Reason, ResourceError};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::handle::encoding::Encoding;
use crate::map::Version;
use crate::map::table::op::{Entry, MapRefusal};

/// An error returned by an operation on a map, set or multimap.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MapError {
    /// The map rejected the operation, so nothing changed.
    #[error("refused: {0}")]
    Refused(MapRefusal),
    /// The map rejected the fencing token of a fenced write, so nothing changed.
    #[error("refused: {0}")]
    Fenced(FenceRefusal),
    /// An entry couldn't be decoded as the map's key or value type.
    ///
    /// The call may still have modified the map. For example, `remove` and `replace` return this error after
    /// they write, whereas `get` and `update` return it without writing. Use [`HasEffect::effect`] to tell
    /// the two cases apart.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    /// [`DistributedMap::put_if_absent`](super::DistributedMap::put_if_absent) wrote nothing because the key
    /// already has an entry, and that entry couldn't be decoded.
    #[error("not done: {0}")]
    Occupied(Unreadable),
    /// The operation needs ranges or TTLs, but the map was created by Atomix 0.1.0 and supports neither. The
    /// string is the map's path.
    ///
    /// Use [`DistributedMap::copy_from`](super::DistributedMap::copy_from) to migrate the entries to a new
    /// map.
    #[error(
        "not done: {0} uses the map format of Atomix 0.1.0, which doesn't support ranges or TTLs; copy its \
         entries to a new map with `copy_from`"
    )]
    EarlierMap(String),
    /// The operation failed for a reason that isn't specific to maps, such as a lost session. Use
    /// [`MapError::is_not_done`] and [`MapError::is_unknown`] to find out whether it may have taken effect.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

/// An error for a map entry that couldn't be decoded as the map's key or value type.
///
/// This can happen when a different release of your application wrote the entry. Other entries are not
/// affected.
///
/// The message and the `Debug` output never show the stored value, because errors end up in logs. Neither do
/// they show an item of a set or multimap. Use [`value`](Self::value) and [`key`](Self::key) to get those.
#[derive(Clone, PartialEq, Eq, Error)]
pub struct Unreadable {
    key: String,
    /// Whether the key is the stored data, as it is in a set or multimap.
    is_item: bool,
    value: String,
    version: Version,
    reason: EncodingError,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Unreadable { key, version, reason, .. } = self;
        if self.is_item {
            write!(f, "an item (version {version}) can't be read: {reason}")
        } else {
            write!(f, "the entry {} (version {version}) can't be read: {reason}", brief(key))
        }
    }
}

impl fmt::Debug for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Unreadable");
        if !self.is_item {
            fields.field("key", &brief(&self.key));
        }
        fields.field("version", &self.version).field("reason", &self.reason).finish_non_exhaustive()
    }
}

impl Unreadable {
    /// Returns the entry's key, formatted as JSON.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the entry's value, formatted as JSON.
    #[must_use]
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Returns the entry's version, which you can pass to
    /// [`DistributedMap::remove_if`](super::DistributedMap::remove_if) or
    /// [`DistributedMap::replace_if`](super::DistributedMap::replace_if) to remove or repair the entry.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }

    /// Returns the reason why decoding failed, such as "missing field `age`".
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
    encoding.read_value(&entry.value).map_err(|reason| unreadable(encoding, key, entry, reason, false))
}

/// Decodes the key of an entry.
pub(crate) fn read_key<K: DeserializeOwned>(
    encoding: Encoding,
    key: &Bytes,
    entry: &Entry,
) -> Result<K, MapError> {
    encoding.read_key(key).map_err(|reason| {
        // Sets and multimaps store their items as keys without a value.
        let is_item = encoding.read_value::<()>(&entry.value).is_ok();
        unreadable(encoding, key, entry, reason, is_item)
    })
}

/// Builds the error for an entry that couldn't be decoded. If the entry can't be shown as JSON, as is always
/// the case in a legacy map, the error is a plain `Undecodable`.
fn unreadable(
    encoding: Encoding,
    key: &[u8],
    entry: &Entry,
    reason: EncodingError,
    is_item: bool,
) -> MapError {
    match encoding.shown(key, &entry.value) {
        Some((key, value)) => {
            Unreadable { key, is_item, value, version: entry.version.into(), reason }.into()
        }
        None => ResourceError::Undecodable.into(),
    }
}

impl MapError {
    /// Sets the `Effect` of a decoding error, because only the caller knows whether the call modified the
    /// map. Other errors are returned unchanged.
    pub(super) fn with_effect(self, effect: Effect) -> Self {
        match (self, effect) {
            (MapError::Unreadable(entry), _) => {
                Unreadable { reason: entry.reason.with_effect(effect), ..entry }.into()
            }
            // A legacy map reports an unreadable entry as `Undecodable`, whose effect is always *done*. We
            // need a different variant to say that nothing was written.
            (MapError::Resource(ResourceError::Undecodable), Effect::NotDone) => ResourceError::Declined(
                "not done: the current value can't be decoded as the expected type".into(),
            )
            .into(),
            (error, _) => error,
        }
    }

    /// Adjusts an error from a multi-step call to show that earlier steps may already have taken effect.
    /// `progress` describes those steps.
    pub(super) fn after_steps(self, progress: &str) -> Self {
        let message = format!("{progress}; the next step: {self}");
        let step = match self {
            MapError::Unreadable(_) => return self.with_effect(Effect::Unknown),
            MapError::Fenced(refusal) => ResourceError::Fenced(refusal),
            MapError::Resource(error) => error,
            other => ResourceError::with_effect_of(&other),
        };
        ResourceError::PartlyDone(Reason::interrupted(message, &step)).into()
    }
}

atomix_resource::effect_methods!(MapError);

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

/// An error returned by a stream of changes to a map, set or multimap.
///
/// Every variant except [`Unreadable`](WatchEnd::Unreadable) means that the stream has closed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WatchEnd {
    /// The stream closed because your application fell too far behind in reading changes.
    ///
    /// To catch up, start a new watch and call [`current_first`](super::MapStream::current_first) on it.
    #[error("some changes were dropped because the watch wasn't read fast enough")]
    Lagged,
    /// The stream closed because the client's session ended.
    #[error("the session has ended")]
    SessionEnded,
    /// The stream closed because the map was deleted.
    #[error("the map was deleted")]
    Deleted,
    /// One entry couldn't be decoded as the map's key or value type. The stream remains open and continues
    /// with the next change.
    #[error(transparent)]
    Unreadable(Unreadable),
    /// The stream closed because a change couldn't be decoded. This only happens with maps that were created
    /// by Atomix 0.1.0.
    #[error("a change can't be decoded as the expected key and value types")]
    Undecodable,
    /// The stream closed because it couldn't read the existing entries that you requested with
    /// [`current_first`](super::MapStream::current_first).
    #[error("the current entries could not be read: {0}")]
    Unread(ResourceError),
    /// A resubscribing stream stopped waiting for the client's next session. Contains the
    /// [`ResourceError::RecoveryBlocked`] error, which names the lost guards that the application kept.
    #[error(transparent)]
    RecoveryBlocked(ResourceError),
}

atomix_resource::effect_methods!(WatchEnd);

impl HasEffect for WatchEnd {
    fn effect(&self) -> Effect {
        match self {
            WatchEnd::Lagged | WatchEnd::Deleted => Effect::NotDone,
            // Whenever a session ends, commands that were in progress may have taken effect.
            WatchEnd::SessionEnded => Effect::Unknown,
            WatchEnd::Undecodable => ResourceError::Undecodable.effect(),
            WatchEnd::Unreadable(entry) => entry.effect(),
            WatchEnd::Unread(error) | WatchEnd::RecoveryBlocked(error) => error.effect(),
        }
    }
}

impl From<MapError> for WatchEnd {
    fn from(error: MapError) -> Self {
        match error {
            MapError::Unreadable(unreadable) => WatchEnd::Unreadable(unreadable),
            MapError::Resource(error) => error.into(),
            // These errors shouldn't occur on an open stream. They come from writes, from registering a
            // watch, or from using a range on a legacy map, which fails before a stream is created.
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
            blocked @ ResourceError::RecoveryBlocked(_) => WatchEnd::RecoveryBlocked(blocked),
            other => WatchEnd::Unread(other),
        }
    }
}
