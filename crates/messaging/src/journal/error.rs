//! The error type for journals.

use std::fmt;

use atomix_resource::encoding::EncodingError;
use atomix_resource::shortage::FullQueue;
use atomix_resource::{Effect, HasEffect, Reason, ResourceError, TransactionError};

use super::op::{ITEM_BYTES, NAME_BYTES, READERS, Rejection};
use super::position::Position;

/// An error returned by a journal or one of its readers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JournalError {
    /// The next item was dropped before it was read. To accept the loss, continue after `oldest` or at
    /// [`Start::Beginning`](super::Start::Beginning).
    Dropped {
        /// The oldest position that you can still read after.
        oldest: Position,
    },
    /// The journal has never had this position. It may come from another journal, from one that was deleted,
    /// or from an item that was lost because the cluster was restored from a backup.
    UnknownPosition {
        /// The position that was rejected.
        position: Position,
    },
    /// The journal has reached its size limit, and [rejects](super::WhenFull::Reject) new items.
    Full,
    /// The item is larger than the journal's size limit.
    TooLarge {
        /// The size that the item counts toward the limit.
        bytes: u64,
        /// The limit.
        max_bytes: u64,
    },
    /// The named reader isn't at the position that you tried to advance it from. Another instance has
    /// probably processed the same items, so you should read again.
    Moved {
        /// The reader's current position.
        position: Position,
    },
    /// You tried to advance a named reader to an earlier position. Use
    /// [`Reader::rewind`](super::Reader::rewind) for that.
    Backward,
    /// The named reader doesn't exist.
    NoSuchReader,
    /// The journal already has 1,024 named readers.
    TooManyReaders,
    /// A reader's name is empty, is longer than 256 bytes, or contains a control character.
    InvalidName,
    /// The retention's age is zero, or its size is below 64 bytes.
    InvalidRetention,
    /// An item can't be decoded as the handle's type. To skip it, continue after its position.
    Unreadable {
        /// The item's position.
        position: Position,
        /// Why decoding failed.
        error: EncodingError,
    },
    /// Imported data doesn't fit the journal's positions.
    #[doc(hidden)]
    NotImportable,
    /// The transaction of [`Reader::process`](super::Reader::process) failed.
    Transaction(TransactionError),
    /// A general failure that any resource can report, such as a lost session. Use `is_not_done()` and
    /// `is_unknown()` to find out whether a write may have been applied.
    Resource(ResourceError),
}

impl JournalError {
    /// Returns the error with which a journal rejected a transaction, or `None` if the transaction failed for
    /// another reason.
    #[must_use]
    pub fn of_transaction(error: &TransactionError) -> Option<&JournalError> {
        error.reason()?.downcast_ref()
    }

    /// Explains why a journal rejected a write in a transaction.
    pub(super) fn explain(rejection: &dyn Fn() -> Option<Rejection>) -> Option<Reason> {
        let error = JournalError::from(rejection()?);
        Some(Reason::keeping(error.to_string(), error))
    }
}

impl fmt::Display for JournalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dropped { oldest } => write!(
                f,
                "not done: the journal has dropped items that weren't read; the oldest position that you can \
                 continue after is {oldest}"
            ),
            Self::UnknownPosition { position } => write!(
                f,
                "not done: this journal has never had the position {position}, which may be from before a \
                 restore or a deletion"
            ),
            Self::Full => write!(f, "not done: the journal is full; trim it, or raise its size limit"),
            Self::TooLarge { bytes, max_bytes } => {
                write!(
                    f,
                    "not done: the item needs {bytes} bytes, but the journal's size limit is {max_bytes}"
                )
            }
            Self::Moved { position } => write!(f, "not done: the reader has moved to position {position}"),
            Self::Backward => {
                write!(f, "not done: a reader can't advance to an earlier position; rewind it instead")
            }
            Self::NoSuchReader => write!(f, "not done: the journal has no reader with this name"),
            Self::TooManyReaders => {
                write!(f, "not done: the journal already has {READERS} readers; remove one of them")
            }
            Self::InvalidName => write!(
                f,
                "not done: a reader's name must have 1 to {NAME_BYTES} bytes and no control characters"
            ),
            Self::InvalidRetention => write!(
                f,
                "not done: a retention needs an age above zero and a size of at least {} bytes",
                2 * ITEM_BYTES
            ),
            Self::Unreadable { position, error } => {
                write!(f, "the item at position {position} can't be read: {error}")
            }
            Self::NotImportable => {
                write!(f, "not done: the imported positions don't follow the journal's newest position")
            }
            Self::Transaction(error) => error.fmt(f),
            Self::Resource(error) => error.fmt(f),
        }
    }
}

/// A full journal has the same source as a full queue, so that a task's handler doesn't use up its attempts.
impl std::error::Error for JournalError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Full => Some(&FullQueue),
            Self::Transaction(error) => error.source(),
            Self::Resource(error) => error.source(),
            _ => None,
        }
    }
}

impl From<ResourceError> for JournalError {
    fn from(error: ResourceError) -> Self {
        JournalError::Resource(error)
    }
}

impl From<Rejection> for JournalError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Dropped { oldest } => Self::Dropped { oldest },
            Rejection::UnknownPosition { position } => Self::UnknownPosition { position },
            Rejection::Full => Self::Full,
            Rejection::TooLarge { bytes, max_bytes } => Self::TooLarge { bytes, max_bytes },
            Rejection::Moved { position } => Self::Moved { position },
            Rejection::Backward => Self::Backward,
            Rejection::NoSuchReader => Self::NoSuchReader,
            Rejection::TooManyReaders => Self::TooManyReaders,
            Rejection::InvalidName => Self::InvalidName,
            Rejection::InvalidRetention => Self::InvalidRetention,
            Rejection::NotImportable => Self::NotImportable,
        }
    }
}

atomix_resource::effect_methods!(JournalError);

impl HasEffect for JournalError {
    fn effect(&self) -> Effect {
        match self {
            Self::Transaction(error) => error.effect(),
            Self::Resource(error) => error.effect(),
            _ => Effect::NotDone,
        }
    }
}
