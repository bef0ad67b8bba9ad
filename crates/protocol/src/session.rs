//! The log entries of the session layer.
//!
//! Clients encode commands and skips, and the leader encodes every other [`SessionEntry`]. A command's bytes
//! normally pass unchanged from the client's frame into the log, and from there to every server that applies
//! them. The exception is a command that the leader replaces with a restricted form, so that it can't exceed
//! the client's permissions (A1).

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{self, DecodeError};
use crate::digest::Stop;
use crate::ids::{ClientId, EntryNumber, Sequence, SessionId, SessionKey, Term};

/// A log entry that the session table applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEntry {
    /// Opens a session.
    Open(Open),
    /// A session's command, followed by its body.
    Command(CommandHeader, Bytes),
    /// Takes the place of a command that was rejected, or that timed out before it was sent. A skip uses up
    /// the command's sequence number without running anything (S4).
    Skip(CommandHeader),
    /// Closes a session at its client's request.
    Close(Close),
    /// Ends a session whose timeout passed, because its client was unresponsive or the cluster abandoned it.
    Expire(Expire),
    /// Advances cluster time, so that timers can fire and the cleanup after ended sessions can continue.
    Time,
    /// Discards the stored events and responses that clients acknowledged in messages that aren't logged,
    /// such as keep-alives (E2).
    Acknowledge(Vec<Acknowledged>),
    /// Raises the enabled version of a resource type or feature (M3).
    RaiseLevel(RaiseLevel),
    /// Stops sending events to a session that isn't keeping up (E3, A5). Either the session has too many
    /// unacknowledged events, or its client is read-only and took too long to acknowledge an event.
    ///
    /// The session's events are discarded and it receives no new ones. It then expires as if its client were
    /// unresponsive.
    Overflow(Overflow),
    /// Stops a resource. The leader only logs this entry once all members are known to support it.
    Stop(Stop),
}

/// A log entry that opens a session. The entry's number becomes the session's ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Open {
    /// The client's ID.
    pub client: ClientId,
    /// A random number that identifies this attempt to open a session. A retry uses the same number, and gets
    /// the same session.
    pub attempt: u64,
    /// The session's secret key.
    pub key: SessionKey,
    /// The name that the client authenticated as. For an anonymous client, this is either empty or `@`
    /// followed by the client's host.
    pub principal: String,
    /// The session timeout, in milliseconds. The session expires if the leader doesn't hear from the client
    /// for this long.
    pub timeout_ms: u64,
}

/// The header of a command, which also acknowledges the responses and events that the client has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandHeader {
    /// The ID of the session.
    pub session: SessionId,
    /// The sequence number of the command within its session.
    pub sequence: Sequence,
    /// The lowest sequence number for which the client hasn't received a response. Servers may discard the
    /// responses to all earlier commands.
    pub lowest_unanswered: Sequence,
    /// The entry number of the last event that the client acknowledges.
    pub acknowledged_event: EntryNumber,
}

/// A log entry that closes a session at its client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Close {
    /// The ID of the session.
    pub session: SessionId,
}

/// A log entry that ends a session whose timeout passed. Either the leader didn't hear from the client, or
/// the cluster abandoned the session and stopped counting its keep-alives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expire {
    /// The ID of the session.
    pub session: SessionId,
    /// The term in which the leader decided to create this entry. The entry must not be proposed in any other
    /// term, and has no effect there (R8).
    pub decided_in: Term,
}

/// A log entry that abandons a session because its client isn't keeping up with its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overflow {
    /// The ID of the session.
    pub session: SessionId,
    /// The term in which the leader decided to create this entry. The entry has no effect in any other term.
    pub decided_in: Term,
}

/// The events and responses that one session's client has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledged {
    /// The ID of the session.
    pub session: SessionId,
    /// The entry number of the last acknowledged event.
    pub event: EntryNumber,
    /// The lowest sequence number for which the client hasn't received a response.
    pub lowest_unanswered: Sequence,
}

/// A log entry that raises the enabled version of a resource type or feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// The name of the resource type or feature.
    pub kind: String,
    /// The version that is enabled from this entry on. For a resource type, this is the highest operation
    /// number that may be used.
    pub level: u16,
    /// The term in which the leader decided to create this entry. The entry has no effect in any other term.
    pub decided_in: Term,
}

const OPEN: u8 = 1;
const COMMAND: u8 = 2;
const SKIP: u8 = 3;
const CLOSE: u8 = 4;
const EXPIRE: u8 = 5;
const TIME: u8 = 6;
const ACKNOWLEDGE: u8 = 7;
pub(crate) const RAISE_LEVEL: u8 = 8;
const OVERFLOW: u8 = 9;
const STOP: u8 = 10;

impl CommandHeader {
    /// Returns the bytes that precede a command's body in its log entry, or the whole entry for a skip if
    /// `has_body` is `false`.
    pub(crate) fn head(&self, has_body: bool) -> codec::Head {
        codec::Head::new(if has_body { COMMAND } else { SKIP }, self)
    }
}

impl SessionEntry {
    /// Encodes the entry in the form that is used both in a client's frame and in the log.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        match self {
            SessionEntry::Open(open) => codec::tagged(OPEN, open, &[]),
            SessionEntry::Command(header, body) => codec::tagged(COMMAND, header, body),
            SessionEntry::Skip(header) => codec::tagged(SKIP, header, &[]),
            SessionEntry::Close(close) => codec::tagged(CLOSE, close, &[]),
            SessionEntry::Expire(expire) => codec::tagged(EXPIRE, expire, &[]),
            SessionEntry::Time => codec::tagged(TIME, &(), &[]),
            SessionEntry::Acknowledge(list) => codec::tagged(ACKNOWLEDGE, list, &[]),
            SessionEntry::RaiseLevel(raise) => codec::tagged(RAISE_LEVEL, raise, &[]),
            SessionEntry::Overflow(overflow) => codec::tagged(OVERFLOW, overflow, &[]),
            SessionEntry::Stop(stop) => codec::tagged(STOP, stop, &[]),
        }
    }

    /// Decodes an entry. A command's body is a slice of `bytes` rather than a copy.
    ///
    /// # Errors
    /// Returns an error if the bytes aren't exactly one session entry of a known type.
    #[inline]
    pub fn decode(bytes: &Bytes) -> Result<Self, DecodeError> {
        let (tag, rest) = bytes.split_first().ok_or(DecodeError::Truncated)?;
        match *tag {
            OPEN => codec::from_bytes(rest).map(SessionEntry::Open),
            COMMAND => {
                let (header, body) = codec::take_after_prefix(1, bytes)?;
                Ok(SessionEntry::Command(header, body))
            }
            SKIP => codec::from_bytes(rest).map(SessionEntry::Skip),
            CLOSE => codec::from_bytes(rest).map(SessionEntry::Close),
            EXPIRE => codec::from_bytes(rest).map(SessionEntry::Expire),
            TIME => codec::from_bytes::<()>(rest).map(|()| SessionEntry::Time),
            ACKNOWLEDGE => codec::from_bytes(rest).map(SessionEntry::Acknowledge),
            RAISE_LEVEL => codec::from_bytes(rest).map(SessionEntry::RaiseLevel),
            OVERFLOW => codec::from_bytes(rest).map(SessionEntry::Overflow),
            STOP => codec::from_bytes(rest).map(SessionEntry::Stop),
            other => Err(DecodeError::UnknownKind(other)),
        }
    }
}
