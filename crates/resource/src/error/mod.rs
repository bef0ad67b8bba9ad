//! Errors that users of resources get.

pub(crate) mod call;
#[doc(hidden)]
pub mod shortage;

use std::fmt::{self, Display};

use atomix_protocol::{Effect, HasEffect, limits};
use atomix_session::{NotDone, SessionError};

use crate::client::grant::hold::Lost;
use crate::client::grant::requests::Denied;
use crate::client::stream::StreamEnd;
use crate::encoding::EncodingError;
use crate::state::resource::{BadConfiguration, kind_name};
use crate::wire::fencing::FenceRefusal;
use crate::wire::grant::Refusal;
use crate::wire::path::KEPT_PATH_BYTES;
use crate::wire::permissions::PermissionRefusal;

/// Beginning of the text of an error whose effect is unknown.
const UNKNOWN: &str = "unknown whether it was done: ";

/// Why an operation has no reply.
///
/// [`HasEffect::effect`] tells whether the operation was done. After *not done* or a refusal, it certainly
/// was not ([`ResourceError::is_not_done`]). After *unknown*, it may have been done, or may yet be
/// ([`ResourceError::is_unknown`]). After *done*, only its result is missing.
///
/// A resource can also refuse an operation itself, for example because a key is too long. Such a refusal is
/// part of the operation's reply, not an error of this type.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResourceError {
    /// The operation was not done, and never will be.
    NotDone(NotDone),
    /// The operation may have been done, or may yet be.
    Unknown(String),
    /// The operation was done. It is unknown whether all clients concerned have received its events.
    Unconfirmed(String),
    /// The value could not be encoded. Nothing was sent.
    Unencodable,
    /// The operation was done, but its reply does not decode as the type that this handle expects.
    Undecodable,
    /// The operation was done, but its reply is larger than a server can send.
    ReplyTooLarge {
        /// Length of the reply.
        bytes: u64,
        /// Maximum size of a reply that the server can send.
        most: u64,
    },
    /// The value could not be encoded, or could not be read back from its encoding. Nothing was sent.
    Refused(EncodingError),
    /// Events are missing because they arrived faster than this client took them.
    Lagged,
    /// The path holds a resource of another kind.
    WrongKind {
        /// The path.
        path: String,
        /// The kind that this handle expects.
        wanted: &'static str,
        /// The kind of the resource at the path.
        found: String,
    },
    /// The cluster has no level for this kind yet: not all servers are known to support it. In a new cluster,
    /// that lasts until each server has reported its kinds to the leader. If a release adds the kind, it lasts
    /// until that upgrade is finished. A call gets this error after it has waited for that in vain.
    UnknownKind(&'static str),
    /// The path is invalid. A path is `/` and a name, once or more, at most 512 bytes in total. Of a very
    /// long one, the error has the beginning.
    BadPath(String),
    /// The configuration is invalid.
    BadConfiguration(String),
    /// There is no resource, and it can't be created without a configuration.
    NotConfigured(String),
    /// The resource was created with another configuration.
    OtherConfiguration {
        /// The path.
        path: String,
        /// The requested configuration.
        wanted: String,
        /// The configuration of the resource.
        found: String,
    },
    /// The resource has stopped on all servers, because its code panicked, or because servers have different
    /// copies. The operation has changed nothing. See [`management::resume`](crate::management::resume).
    Stopped(String),
    /// The resource was deleted after this handle opened it.
    Deleted,
    /// The resource is in use and was not deleted.
    InUse(String),
    /// The resource is not open in this session.
    NotOpen,
    /// The servers do not know the operation, or could not decode it: they run another version.
    NotUnderstood {
        /// The kind of the resource.
        kind: &'static str,
        /// The operation's number.
        operation: u16,
    },
    /// The call has taken effect, but has no result. The text names the reason.
    Done(String),
    /// A call of several steps has failed after some of them may have taken effect. Its effect is *unknown*.
    PartlyDone(String),
    /// The call has changed nothing. The text names the reason, for which this type has no other variant.
    Declined(String),
    /// The servers refused the token of a [fenced](crate::Handle::fenced) command. Nothing was changed.
    Fenced(FenceRefusal),
}

impl Display for ResourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotDone(reason) => write!(f, "not done: {reason}"),
            Self::Unknown(reason) => write!(f, "{UNKNOWN}{reason}"),
            Self::Unconfirmed(reason) => {
                write!(f, "done, but it is unknown whether all clients have heard of it: {reason}")
            }
            Self::Unencodable => write!(f, "not done: the value can't be encoded"),
            Self::Undecodable => write!(f, "done, but the reply does not decode as the expected type"),
            Self::ReplyTooLarge { bytes, most } => write!(
                f,
                "done, but the reply is too large: it has {bytes} bytes, and the limit is {most}; ask for less at once"
            ),
            Self::Refused(reason) => write!(f, "not done: {reason}"),
            Self::Lagged => write!(f, "events are missing: they arrived faster than this client took them"),
            Self::WrongKind { path, wanted, found } => {
                write!(f, "{path} is {}, not {}", one(found), one(wanted))
            }
            Self::UnknownKind(kind) => write!(
                f,
                "not all servers of the cluster know a kind of resource named {}, or their upgrade is not finished: see `atomix upgrade status`",
                kind_name(kind)
            ),
            Self::BadPath(path) => write!(f, "not a path: {}", bad_path(path)),
            Self::BadConfiguration(path) => write!(f, "the configuration of {path} is invalid"),
            Self::NotConfigured(path) => {
                write!(f, "there is nothing at {path} yet: open it with its configuration")
            }
            Self::OtherConfiguration { path, wanted, found } => {
                write!(f, "{path} was created with the configuration {found}, not {wanted}")
            }
            Self::Stopped(text) | Self::Done(text) | Self::Declined(text) => f.write_str(text),
            Self::Deleted => write!(f, "the resource was deleted"),
            Self::InUse(path) => write!(f, "{path} is in use"),
            Self::NotOpen => write!(f, "the resource is not open in this session"),
            Self::NotUnderstood { kind, operation } => {
                write!(
                    f,
                    "the cluster does not understand operation {operation} of a {kind}: a server has another version, \
                     or an upgrade is held; see `atomix upgrade status`"
                )
            }
            Self::PartlyDone(reason) => write!(f, "partly done: {reason}"),
            Self::Fenced(reason) => write!(f, "refused: {reason}"),
        }
    }
}

/// A full quota, disk or queue is the source, so that a worker finds it through any wrapper.
impl std::error::Error for ResourceError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::NotDone(reason @ (NotDone::Full | NotDone::OverQuota)) => Some(reason),
            Self::Declined(text) | Self::PartlyDone(text) | Self::Unknown(text) => shortage::named_in(text),
            _ => None,
        }
    }
}

fn bad_path(path: &str) -> String {
    match path.len() {
        length if length > KEPT_PATH_BYTES => {
            format!("it has more than {KEPT_PATH_BYTES} bytes, and {} are allowed", limits::PATH_BYTES)
        }
        length if length > limits::PATH_BYTES => {
            format!("it has {length} bytes, and {} are allowed", limits::PATH_BYTES)
        }
        _ => format!("{path:?}"),
    }
}

impl ResourceError {
    /// Replaces the kinds by the names that users see, unless both kinds would then have the same name.
    pub(crate) fn for_users(self) -> Self {
        match self {
            ResourceError::WrongKind { path, wanted, found } if kind_name(wanted) != kind_name(&found) => {
                ResourceError::WrongKind { path, wanted: kind_name(wanted), found: kind_name(&found).into() }
            }
            other => other,
        }
    }

    /// Converts the error of a command that the client sends again by itself. After a passing refusal, it may
    /// still take effect.
    pub(crate) fn sent_again(self) -> Self {
        use NotDone::{Busy, Full, OverQuota, TooFast, TooManyBytes};
        match self {
            ResourceError::NotDone(reason @ (Busy | Full | OverQuota | TooFast | TooManyBytes)) => {
                ResourceError::Unknown(format!("{reason}; the client sends it again"))
            }
            error => error,
        }
    }

    /// Returns whether the operation certainly was not done, and never will be.
    #[must_use]
    pub fn is_not_done(&self) -> bool {
        self.effect() == Effect::NotDone
    }

    /// Returns whether a rule, a limit of resources or the quota has refused the operation. A retry does not
    /// help until that has changed.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        matches!(
            self,
            ResourceError::NotDone(
                NotDone::Forbidden | NotDone::TooManyResources | NotDone::TooManyHandles | NotDone::OverQuota
            )
        )
    }

    /// Returns whether the cause can pass while the program waits: a timeout, an outage, backpressure, a full
    /// disk or a full quota. Workers, schedules, candidates, members and views retry after these errors.
    ///
    /// This does not say that a retry is harmless. After an [unknown](ResourceError::is_unknown) outcome, it
    /// may repeat a write.
    ///
    /// ```
    /// use atomix_resource::{NotDone, ResourceError};
    ///
    /// assert!(ResourceError::NotDone(NotDone::OverQuota).is_transient());
    /// assert!(!ResourceError::NotDone(NotDone::TooLarge).is_transient());
    /// ```
    #[must_use]
    #[doc(alias = "is_retryable")]
    pub fn is_transient(&self) -> bool {
        match self {
            ResourceError::NotDone(reason) => matches!(
                reason,
                NotDone::Busy
                    | NotDone::Full
                    | NotDone::OverQuota
                    | NotDone::TooFast
                    | NotDone::TooManyBytes
                    | NotDone::TimedOut
                    | NotDone::AnswerLost
                    | NotDone::Recovering
                    | NotDone::UnknownKind
            ),
            ResourceError::Unknown(_) | ResourceError::Lagged => true,
            _ => false,
        }
    }

    /// Returns whether it is unknown if the operation was done, or may yet be.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.effect() == Effect::Unknown
    }

    /// Converts any error to one with the same effect and the same reason.
    ///
    /// ```
    /// use atomix_resource::ResourceError;
    /// use atomix_resource::grant::Lost;
    ///
    /// assert!(ResourceError::with_effect_of(&Lost).is_unknown());
    /// ```
    #[must_use]
    pub fn with_effect_of(error: &(impl HasEffect + Display)) -> Self {
        let text = error.to_string();
        match error.effect() {
            Effect::NotDone => ResourceError::Declined(text),
            Effect::Unknown => ResourceError::Unknown(text.strip_prefix(UNKNOWN).unwrap_or(&text).into()),
            Effect::Done if text.starts_with("done") => ResourceError::Done(text),
            Effect::Done => ResourceError::Done(format!("done, but {text}")),
        }
    }
}

impl HasEffect for ResourceError {
    fn effect(&self) -> Effect {
        match self {
            ResourceError::NotDone(_)
            | ResourceError::Unencodable
            | ResourceError::Refused(_)
            | ResourceError::Lagged
            | ResourceError::WrongKind { .. }
            | ResourceError::UnknownKind(_)
            | ResourceError::BadPath(_)
            | ResourceError::BadConfiguration(_)
            | ResourceError::NotConfigured(_)
            | ResourceError::OtherConfiguration { .. }
            | ResourceError::Stopped(_)
            | ResourceError::Deleted
            | ResourceError::InUse(_)
            | ResourceError::NotOpen
            | ResourceError::NotUnderstood { .. }
            | ResourceError::Declined(_)
            | ResourceError::Fenced(_) => Effect::NotDone,
            ResourceError::Unknown(_) | ResourceError::PartlyDone(_) => Effect::Unknown,
            ResourceError::Unconfirmed(_)
            | ResourceError::Undecodable
            | ResourceError::ReplyTooLarge { .. }
            | ResourceError::Done(_) => Effect::Done,
        }
    }
}

impl From<SessionError> for ResourceError {
    fn from(error: SessionError) -> Self {
        match error {
            SessionError::NotDone(reason) => ResourceError::NotDone(reason),
            SessionError::Unknown(reason) => ResourceError::Unknown(reason),
            other => ResourceError::with_effect_of(&other),
        }
    }
}

impl HasEffect for Denied {
    fn effect(&self) -> Effect {
        match self {
            Denied::Refused(refusal) => refusal.effect(),
            Denied::Resource(error) => error.effect(),
        }
    }
}

impl HasEffect for Refusal {
    fn effect(&self) -> Effect {
        match self {
            Refusal::Held
            | Refusal::TimedOut
            | Refusal::QueueFull
            | Refusal::Deleted
            | Refusal::TooMany
            | Refusal::Broken
            | Refusal::Revoked => Effect::NotDone,
        }
    }
}

impl HasEffect for FenceRefusal {
    fn effect(&self) -> Effect {
        match self {
            FenceRefusal::OutOfDate { .. }
            | FenceRefusal::NoSuchLock
            | FenceRefusal::NotAToken
            | FenceRefusal::TooManyLocks
            | FenceRefusal::LockDoesNotTell => Effect::NotDone,
        }
    }
}

impl HasEffect for PermissionRefusal {
    fn effect(&self) -> Effect {
        match self {
            PermissionRefusal::BadName
            | PermissionRefusal::BadPrefix
            | PermissionRefusal::NoManager
            | PermissionRefusal::TooMany
            | PermissionRefusal::BadToken => Effect::NotDone,
        }
    }
}

/// Reading a stream changes nothing.
impl HasEffect for StreamEnd {
    fn effect(&self) -> Effect {
        match self {
            StreamEnd::Lagged | StreamEnd::Ended | StreamEnd::Interrupted => Effect::NotDone,
        }
    }
}

/// The work was dropped at any of its steps. Its earlier steps have taken effect.
impl HasEffect for Lost {
    fn effect(&self) -> Effect {
        Effect::Unknown
    }
}

impl HasEffect for BadConfiguration {
    fn effect(&self) -> Effect {
        Effect::NotDone
    }
}

/// Gives errors the two questions of [`HasEffect`] as their own methods, which need no import.
macro_rules! effect_methods {
    ($($error:ty),*) => {$(
        impl $error {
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
        }
    )*};
}

effect_methods!(EncodingError, FenceRefusal, Lost);

/// A kind with its article.
fn one(kind: &str) -> String {
    let article = if kind.starts_with(['a', 'e', 'i', 'o']) { "an" } else { "a" };
    format!("{article} {kind}")
}
