//! Transaction errors, and the types that identify which part of a transaction caused them.

use std::fmt;
use std::sync::Arc;

use atomix_protocol::text::brief;
use atomix_protocol::{Effect, HasEffect};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::encoding::{Any, Encoding, decode_key, decode_postcard, decode_value};
use crate::error::ResourceError;
use crate::error::reason::Reason;

/// The error returned when a transaction or one of its reads fails.
///
/// Every variant except [`TransactionError::Resource`] guarantees that the transaction changed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionError {
    /// One of the transaction's conditions was not met.
    Unmet(Part),
    /// A resource rejected one of the transaction's writes, for example because a queue is full or the worker
    /// lost the task that it tried to complete.
    Refused(Part, Refusal),
    /// Another task or client changed something that the transaction read.
    ///
    /// [`Transaction::run`](super::Transaction::run) retries after a conflict, and returns this error only
    /// after 30 seconds of conflicts.
    Conflict(Part),
    /// A read, condition or write could not be performed, for example because the client is missing a
    /// permission or the resource was deleted.
    Failed(Part, ResourceError),
    /// The transaction failed as a whole, rather than because of one part. The inner error tells you whether
    /// the transaction may have taken effect.
    Resource(ResourceError),
}

impl fmt::Display for TransactionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unmet(part) => write!(f, "not done: {part} does not hold"),
            Self::Refused(part, cause) => write!(f, "not done: {part} was refused: {cause}"),
            Self::Conflict(part) => {
                write!(f, "not done: the result of {part} changed after the transaction read it")
            }
            Self::Failed(part, cause) => {
                write!(f, "not done: {part}: {reason}", reason = without_effect(cause))
            }
            Self::Resource(error) => fmt::Display::fmt(error, f),
        }
    }
}

/// If the transaction failed because a quota, disk or queue is full, `source` returns that cause. This lets a
/// task queue worker detect the cause even when your own error type wraps this error.
impl std::error::Error for TransactionError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Refused(_, refusal) => refusal.0.reason.shortage(),
            Self::Failed(_, error) | Self::Resource(error) => error.source(),
            _ => None,
        }
    }
}

impl From<ResourceError> for TransactionError {
    fn from(error: ResourceError) -> Self {
        TransactionError::Resource(error)
    }
}

fn without_effect(error: &ResourceError) -> String {
    crate::error::without_effect(&error.to_string(), Effect::NotDone).into()
}

impl TransactionError {
    /// Returns the read, condition or write that caused the error, or `None` if the transaction failed as a
    /// whole.
    #[must_use]
    pub fn part(&self) -> Option<&Part> {
        match self {
            TransactionError::Unmet(part)
            | TransactionError::Refused(part, _)
            | TransactionError::Conflict(part)
            | TransactionError::Failed(part, _) => Some(part),
            TransactionError::Resource(_) => None,
        }
    }

    /// Returns the reason, if this error has one.
    #[doc(hidden)]
    #[must_use]
    pub fn reason(&self) -> Option<&Reason> {
        match self {
            TransactionError::Unmet(_) | TransactionError::Conflict(_) => None,
            TransactionError::Refused(_, refusal) => Some(&refusal.0.reason),
            TransactionError::Failed(_, error) | TransactionError::Resource(error) => error.reason(),
        }
    }

    /// Implements `atomix::Error::is_fenced`.
    #[doc(hidden)]
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        match self {
            TransactionError::Unmet(part) => part.0.is_guard,
            TransactionError::Refused(_, refusal) => refusal.0.reason.is_fenced(),
            TransactionError::Conflict(_) => false,
            TransactionError::Failed(_, error) | TransactionError::Resource(error) => error.is_fenced(),
        }
    }

    /// Returns the error for a part that failed for a reason that has no dedicated error variant.
    pub(super) fn declined(part: Part, reason: impl Into<Reason>) -> Self {
        TransactionError::Failed(part, ResourceError::Declined(reason.into()))
    }
}

crate::effect_methods!(TransactionError);

impl HasEffect for TransactionError {
    fn effect(&self) -> Effect {
        match self {
            TransactionError::Resource(error) => error.effect(),
            _ => Effect::NotDone,
        }
    }
}

/// Identifies a read, condition or write in a transaction's error messages. A label consists of the name of
/// the method that was called and an optional key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    method: &'static str,
    key: Option<Bytes>,
    /// Whether the key is a pair of a key and a value. Messages must not show the value.
    is_pair: bool,
}

impl Label {
    /// Creates a label for a part that concerns one key.
    ///
    /// The key must be encoded with [`encode_key`](crate::encoding::encode_key).
    #[must_use]
    pub fn with_key(method: &'static str, key: Bytes) -> Self {
        Label { method, key: Some(key), is_pair: false }
    }

    /// Like [`Label::with_key`], but for the pair of a key and a value in a multimap.
    #[doc(hidden)]
    #[must_use]
    pub fn with_pair(method: &'static str, pair: Bytes) -> Self {
        Label { method, key: Some(pair), is_pair: true }
    }
}

impl From<&'static str> for Label {
    fn from(method: &'static str) -> Self {
        Label { method, key: None, is_pair: false }
    }
}

/// Identifies the read, condition or write (also called an *effect*) that caused a transaction to fail.
#[derive(Clone, PartialEq, Eq)]
pub struct Part(Arc<Name>);

#[derive(Clone, PartialEq, Eq)]
struct Name {
    number: usize,
    label: Label,
    path: Option<Arc<str>>,
    /// Whether this part is the condition that a guard is still held. We can't tell from the label, because a
    /// custom resource may have a method with the same name.
    is_guard: bool,
}

impl Part {
    pub(super) fn new(number: usize, label: Label, path: Option<Arc<str>>) -> Self {
        Part(Arc::new(Name { number, label, path, is_guard: false }))
    }

    /// Marks this part as the condition that a guard is held.
    pub(super) fn for_guard(mut self) -> Self {
        Arc::make_mut(&mut self.0).is_guard = true;
        self
    }

    pub(super) fn is_guard(&self) -> bool {
        self.0.is_guard
    }

    /// Returns the position of this part in the transaction. Parts are numbered from 1, in the order in which
    /// you added them.
    #[must_use]
    pub fn number(&self) -> usize {
        self.0.number
    }

    /// Returns the name of the method that added this part, such as `require_absent`.
    #[must_use]
    pub fn method(&self) -> &'static str {
        self.0.label.method
    }

    /// Returns the path of the resource that this part concerns, or `None` if the part is a `require_held`
    /// condition.
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        self.0.path.as_deref()
    }

    /// Returns the part's encoded key, or an empty slice if it has no key.
    pub(super) fn encoded_key(&self) -> &[u8] {
        self.0.label.key.as_deref().unwrap_or_default()
    }

    /// Returns the key that this part concerns, formatted as JSON, or `None` if the part has no key.
    #[must_use]
    pub fn key(&self) -> Option<String> {
        self.decoded_key().map(|key| key.to_string())
    }

    fn decoded_key(&self) -> Option<Any> {
        decode_key(self.0.label.key.as_ref()?).ok()
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "part {} (`{}`", self.0.number, self.0.label.method)?;
        let key = match self.decoded_key() {
            Some(Any::List(pair)) if self.0.label.is_pair => pair.into_iter().next(),
            key => key,
        };
        if let Some(key) = key {
            write!(f, " of {}", brief(key))?;
        }
        if let Some(path) = &self.0.path {
            write!(f, " at {}", path.escape_debug())?;
        }
        f.write_str(")")
    }
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The reason why a resource rejected a write in a transaction.
#[derive(Clone, PartialEq, Eq)]
pub struct Refusal(Box<Rejection>);

#[derive(Clone, PartialEq, Eq)]
struct Rejection {
    reason: Reason,
    encoding: Encoding,
    reply: Bytes,
}

impl Refusal {
    /// Creates a refusal from the rejected command's encoded `reply`, and the `reason` that explains it.
    pub(super) fn new(reason: Reason, encoding: Encoding, reply: Bytes) -> Self {
        Refusal(Box::new(Rejection { reason, encoding, reply }))
    }

    /// Replaces the message with one that explains why waiting for free space won't help.
    pub(super) fn make_permanent(&mut self, message: String) {
        self.0.reason.make_permanent(message);
    }

    /// Returns the error that the rejected command returned, or `None` if it can't be decoded as an `E`.
    #[must_use]
    pub fn error<E: DeserializeOwned>(&self) -> Option<E> {
        let Rejection { encoding, reply, .. } = &*self.0;
        let reply: Result<(), E> = match encoding {
            Encoding::Postcard => decode_postcard(reply).ok()?,
            Encoding::SelfDescribing => decode_value(reply).ok()?,
        };
        reply.err()
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&brief(crate::error::without_effect(&self.0.reason, Effect::NotDone)))
    }
}

impl fmt::Debug for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
