//! The errors that operations on resources return to applications.

pub(crate) mod call;
pub(crate) mod reason;
#[doc(hidden)]
pub mod shortage;

use std::fmt::{self, Display};

use atomix_protocol::{Effect, HasEffect};
use atomix_session::{NotDone, SessionError};

use self::reason::Reason;
use crate::client::grant::hold::Lost;
use crate::client::grant::requests::Denied;
use crate::client::stream::StreamEnd;
use crate::encoding::EncodingError;
use crate::state::resource::{BadConfiguration, kind_name};
use crate::wire::fencing::FenceRefusal;
use crate::wire::grant::Refusal;
use crate::wire::path::why_invalid;
use crate::wire::permissions::PermissionRefusal;

/// The start of the message of an error whose effect is *unknown*.
const UNKNOWN: &str = "unknown whether it was done: ";

/// Removes the words that name `effect` from the start of a message, so that a longer message that includes
/// it names the effect only once.
///
/// The message can come from an application's error type, so its text is all we have. The result is only
/// displayed.
pub(crate) fn without_effect(message: &str, effect: Effect) -> &str {
    message.trim_start_matches(match effect {
        Effect::NotDone => "not done: ",
        Effect::Unknown => UNKNOWN,
        Effect::Done => "done, but ",
    })
}

/// The error returned when an operation on a resource fails without a usable reply.
///
/// An error doesn't always mean that nothing happened. Before you retry a write, you should call
/// [`HasEffect::effect`], which returns one of three effects:
///
/// - *Not done* ([`ResourceError::is_not_done`]): the operation did not take effect, so it is safe to retry.
/// - *Unknown* ([`ResourceError::is_unknown`]): the operation may have taken effect, or may still do so.
///   Retrying could apply it twice.
/// - *Done*: the operation took effect, and only its result is missing.
///
/// A resource can also reject an operation for its own reasons, for example because a key is too long. It
/// reports such a rejection in the operation's reply rather than as a `ResourceError`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResourceError {
    /// The operation did not take effect and cannot take effect later. The value gives the reason.
    NotDone(NotDone),
    /// The outcome is unknown: the operation may have taken effect, or may still do so.
    Unknown(Reason),
    /// The operation took effect, but the cluster didn't confirm that all affected clients received its
    /// events.
    Unconfirmed(String),
    /// A value could not be encoded, so nothing was sent to the cluster.
    Unencodable,
    /// The operation took effect, but its reply could not be decoded as the type that this handle expects.
    Undecodable,
    /// The operation took effect, but its reply is too large for the server to send.
    ReplyTooLarge {
        /// The size of the reply, in bytes.
        bytes: u64,
        /// The size of the largest reply that the server can send, in bytes.
        most: u64,
    },
    /// A value could not be encoded, or could not be decoded again from its own encoding, or it was unclear
    /// whether it should keep an unknown field of the stored value. Nothing was sent to the cluster.
    Refused(EncodingError),
    /// Some events were dropped because they arrived faster than this client consumed them.
    Lagged,
    /// The path holds a resource of a different type than the handle expects.
    WrongKind {
        /// The path of the resource.
        path: String,
        /// The resource type that the handle expects.
        wanted: &'static str,
        /// The type of the resource that exists at the path.
        found: String,
    },
    /// The cluster hasn't enabled this resource type, because it doesn't know that every server supports it.
    ///
    /// A new cluster enables its resource types once every server has reported them to the leader. If a new
    /// release adds a resource type, the cluster enables it when the upgrade is finished. A call waits for
    /// the type to be enabled, and returns this error only if that wait times out.
    UnknownKind(&'static str),
    /// The path is invalid.
    ///
    /// A path consists of one or more nonempty names, each preceded by `/`, and is at most 512 bytes long.
    /// The string holds the invalid path, or only its start if the path is very long. The error message says
    /// which of these rules the path breaks.
    BadPath(String),
    /// The configuration for the resource is invalid. The string holds the resource's path, sometimes
    /// followed by the reason.
    BadConfiguration(String),
    /// No resource exists at this path, and creating one requires a configuration.
    NotConfigured(String),
    /// The resource already exists, and was created with a different configuration than the one requested.
    OtherConfiguration {
        /// The path of the resource.
        path: String,
        /// The configuration that the caller requested.
        wanted: String,
        /// The configuration of the existing resource.
        found: String,
    },
    /// The resource is stopped on all servers, so the operation changed nothing.
    ///
    /// The cluster stops a resource when its code panics, or when the servers' copies of it diverge so far
    /// that no majority agrees on its state. See [`management::resume`](crate::management::resume) for how to
    /// restart it.
    Stopped(String),
    /// The resource was deleted after this handle opened it.
    Deleted,
    /// The resource at this path was not deleted because it is in use. For example, it is a lock that a
    /// client holds.
    InUse(String),
    /// The resource is not open in the current session.
    NotOpen,
    /// The servers don't recognize the operation or could not decode it, because they run a different version
    /// than the client.
    NotUnderstood {
        /// The resource type that the operation belongs to.
        kind: &'static str,
        /// The number that identifies the operation within its resource type.
        operation: u16,
    },
    /// The call took effect, but its result is not available.
    Done(Reason),
    /// A call that consists of several steps failed, and some of the steps may have taken effect.
    ///
    /// The effect of this error is *unknown*.
    PartlyDone(Reason),
    /// The call changed nothing, and failed for a reason that no other variant covers.
    Declined(Reason),
    /// The servers rejected the fencing token of a [fenced](crate::Handle::fenced) command, so nothing was
    /// changed.
    Fenced(FenceRefusal),
    /// A worker, stream or wait stopped waiting for the client's next session, because the application kept
    /// a lost guard for the whole operation timeout. The string says which guards it has to drop.
    RecoveryBlocked(String),
}

/// The end of every message about a feature that the cluster hasn't enabled.
pub(crate) const UPGRADE_ADVICE: &str = "see `atomix upgrade status`, and end a hold with `atomix upgrade \
    finish` once you no longer need to roll back";

impl Display for ResourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotDone(reason) => write!(f, "not done: {reason}"),
            Self::Unknown(reason) => write!(f, "{UNKNOWN}{reason}"),
            Self::Unconfirmed(reason) => {
                write!(f, "done, but some clients may not have been notified: {reason}")
            }
            Self::Unencodable => write!(f, "not done: the value can't be encoded"),
            Self::Undecodable => write!(f, "done, but the reply can't be decoded as the expected type"),
            Self::ReplyTooLarge { bytes, most } => write!(
                f,
                "done, but the reply is too large ({bytes} bytes, and the limit is {most}); request less \
                 data at a time"
            ),
            Self::Refused(reason) => write!(f, "not done: {reason}"),
            Self::Lagged => {
                write!(f, "some events were dropped because they arrived faster than this client read them")
            }
            Self::WrongKind { path, wanted, found } => {
                write!(f, "{path} is {}, not {}", one(found), one(wanted))
            }
            Self::UnknownKind(kind) => write!(
                f,
                "the resource type {} isn't available, because not all servers support it or an upgrade \
                 isn't finished; {UPGRADE_ADVICE}",
                kind_name(kind)
            ),
            Self::BadPath(path) => write!(f, "not a path: {}", why_invalid(path)),
            Self::BadConfiguration(path) => write!(f, "the configuration of {path} is invalid"),
            Self::NotConfigured(path) => {
                write!(
                    f,
                    "there is nothing at {path} yet; to create the resource, open it with a configuration"
                )
            }
            Self::OtherConfiguration { path, wanted, found } => {
                write!(f, "{path} was created with the configuration {found}, not {wanted}")
            }
            Self::Stopped(text) => f.write_str(text),
            Self::Done(reason) | Self::Declined(reason) => f.write_str(reason),
            Self::Deleted => write!(f, "the resource was deleted"),
            Self::InUse(path) => write!(f, "{path} is in use"),
            Self::NotOpen => write!(f, "the resource is not open in this session"),
            Self::NotUnderstood { kind, operation } => {
                // Only the author of a custom resource knows its operations by their numbers.
                let call = if crate::state::resource::is_user_defined(kind) && !kind.contains(' ') {
                    &format!("operation {operation} of {kind}")
                } else {
                    "this call"
                };
                write!(
                    f,
                    "the cluster doesn't support {call} yet, because an upgrade is unfinished or on hold, or \
                     the servers run a different version than this client; {UPGRADE_ADVICE}"
                )
            }
            Self::PartlyDone(reason) => write!(f, "partly done: {reason}"),
            Self::Fenced(reason) => write!(f, "refused: {reason}"),
            Self::RecoveryBlocked(guards) => write!(
                f,
                "not done: the session has ended, and the client can't recover until the application drops \
                 {guards}"
            ),
        }
    }
}

/// If the call failed because a quota, disk or queue is full, `source` returns that cause. This lets a task
/// queue worker detect the cause even when your own error type wraps this error.
impl std::error::Error for ResourceError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::NotDone(reason @ (NotDone::Full | NotDone::OverQuota)) => Some(reason),
            _ => self.reason()?.shortage(),
        }
    }
}

impl ResourceError {
    /// Returns the reason, if this variant has one.
    #[doc(hidden)]
    #[must_use]
    pub fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Declined(reason)
            | Self::PartlyDone(reason)
            | Self::Unknown(reason)
            | Self::Done(reason) => Some(reason),
            _ => None,
        }
    }

    /// Implements `atomix::Error::is_fenced`.
    #[doc(hidden)]
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        matches!(self, Self::Fenced(_)) || self.reason().is_some_and(Reason::is_fenced)
    }

    /// Replaces the type names in a `WrongKind` error with the names that users see, unless that would make
    /// the two names identical.
    pub(crate) fn for_users(self) -> Self {
        match self {
            ResourceError::WrongKind { path, wanted, found } if kind_name(wanted) != kind_name(&found) => {
                ResourceError::WrongKind { path, wanted: kind_name(wanted), found: kind_name(&found).into() }
            }
            other => other,
        }
    }

    /// Adjusts the error for a command that the client will resend automatically. A temporary rejection
    /// becomes an unknown outcome, because the resent command may still take effect.
    pub(crate) fn sent_again(self) -> Self {
        use NotDone::{Busy, Full, OverQuota, TooFast, TooManyBytes};
        match self {
            ResourceError::NotDone(reason @ (Busy | Full | OverQuota | TooFast | TooManyBytes)) => {
                ResourceError::Unknown(Reason::interrupted(
                    format!("{reason}; the client sends it again"),
                    &self,
                ))
            }
            error => error,
        }
    }

    /// Returns `true` if the operation was rejected by an ACL rule, by a limit on the number of resources or
    /// handles, or by the quota.
    ///
    /// Retrying won't help until the rule changes or the usage is below the limit again.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        matches!(
            self,
            ResourceError::NotDone(
                NotDone::Forbidden | NotDone::TooManyResources | NotDone::TooManyHandles | NotDone::OverQuota
            )
        )
    }

    /// Returns `true` if the cause of the error is temporary, so that a later attempt may succeed.
    ///
    /// Temporary causes include timeouts, outages, backpressure, a full disk and a full quota. Workers,
    /// schedules, election candidates, members and views retry automatically after these errors.
    ///
    /// A transient error isn't necessarily safe to retry. If the outcome is
    /// [unknown](ResourceError::is_unknown), a retry may apply a write twice.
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
                    | NotDone::WaitingPeriod { .. }
            ),
            ResourceError::Unknown(_) | ResourceError::Lagged => true,
            _ => false,
        }
    }

    /// Converts another error into a `ResourceError` that has the same effect and message. Its [`Reason`]
    /// keeps a clone of the original error.
    ///
    /// ```
    /// use atomix_resource::ResourceError;
    /// use atomix_resource::grant::Lost;
    ///
    /// assert!(ResourceError::with_effect_of(&Lost).is_unknown());
    /// ```
    #[must_use]
    pub fn with_effect_of(
        error: &(impl HasEffect + std::error::Error + Clone + Send + Sync + 'static),
    ) -> Self {
        let text = error.to_string();
        let reason = |message| Reason::keeping(message, error.clone());
        let cause = without_effect(&text, error.effect());
        match error.effect() {
            Effect::NotDone => ResourceError::Declined(reason(text)),
            Effect::Unknown => ResourceError::Unknown(reason(cause.into())),
            Effect::Done => ResourceError::Done(reason(format!("done, but {cause}"))),
        }
    }
}

crate::effect_methods!(ResourceError);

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
            | ResourceError::RecoveryBlocked(_)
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
            SessionError::Unknown(reason) => ResourceError::Unknown(reason.into()),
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

/// The effect is always *not done*, because reading from a stream changes nothing.
impl HasEffect for StreamEnd {
    fn effect(&self) -> Effect {
        match self {
            StreamEnd::Lagged | StreamEnd::Ended | StreamEnd::Interrupted | StreamEnd::RecoveryBlocked => {
                Effect::NotDone
            }
        }
    }
}

/// The effect is always *unknown*. The work may have been canceled at any point, and the steps that it had
/// already completed remain in effect.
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

crate::effect_methods!(EncodingError, FenceRefusal, Lost);

/// Returns the name of a resource type with its indefinite article, such as "a map" or "an election".
fn one(kind: &str) -> String {
    let article = if kind.starts_with(['a', 'e', 'i', 'o']) { "an" } else { "a" };
    format!("{article} {kind}")
}
