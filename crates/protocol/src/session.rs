//! Log entries of the session layer.
//!
//! A [`SessionEntry`] is encoded once: commands by the client, all others by the leader. The same bytes are
//! the tail of the client's frame, the payload of the log entry, and the input of every replica.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::{self, DecodeError};
use crate::digest::Stop;
use crate::ids::{ClientId, Index, Sequence, SessionId, SessionKey, Term};

/// A log entry that the session table applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEntry {
    /// Opens a session.
    Open(Open),
    /// A command of a session.
    Command(CommandHeader, Bytes),
    /// Replaces a command that a server refused before logging it. Consumes its sequence and has no other
    /// effect.
    Skip(CommandHeader),
    /// Closes a session at its client's request.
    Close(Close),
    /// Ends a session whose client has been silent for the session timeout.
    Expire(Expire),
    /// Advances cluster time, so that timers fire and the clean-up of ended sessions continues.
    Time,
    /// Removes events and replies that clients have acknowledged outside the log.
    Acknowledge(Vec<Acknowledged>),
    /// Raises the level of a resource kind, that is, its highest usable operation number.
    RaiseLevel(RaiseLevel),
    /// Marks a session whose client has too many unacknowledged events. Its events are dropped, it gets no
    /// more, and it expires like one with a silent client.
    Overflow(Overflow),
    /// Stops a resource. A leader logs it only after all members are known to support it.
    Stop(Stop),
}

/// Opens a session. The index of the entry is its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Open {
    /// The client.
    pub client: ClientId,
    /// Random number of this attempt. A retry repeats it and returns the same session.
    pub attempt: u64,
    /// Secret of the session.
    pub key: SessionKey,
    /// Name under which the client was authenticated. If it was not: empty, or `@` and its host.
    pub principal: String,
    /// Session timeout in milliseconds (τ). The leader ends the session after this much silence.
    pub timeout_ms: u64,
}

/// Header of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandHeader {
    /// The session.
    pub session: SessionId,
    /// Sequence of the command in its session.
    pub sequence: Sequence,
    /// Lowest sequence without a reply at the client. Replicas may drop replies below it.
    pub lowest_unanswered: Sequence,
    /// Index of the last event that the client has acknowledged.
    pub acknowledged_event: Index,
}

/// Closes a session at its client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Close {
    /// The session.
    pub session: SessionId,
}

/// Ends a session with a silent client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expire {
    /// The session.
    pub session: SessionId,
    /// Term in which the leader decided this. In a later term the entry must not be proposed.
    pub decided_in: Term,
}

/// Marks a session whose outbox is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overflow {
    /// The session.
    pub session: SessionId,
    /// Term in which the leader decided this.
    pub decided_in: Term,
}

/// What a client has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledged {
    /// The session.
    pub session: SessionId,
    /// Index of the last event acknowledged.
    pub event: Index,
    /// Lowest sequence without a reply at the client.
    pub lowest_unanswered: Sequence,
}

/// Raises the level of a resource kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseLevel {
    /// Name of the kind.
    pub kind: String,
    /// Highest operation number that may be used from this entry on.
    pub level: u16,
    /// Term in which the leader decided this.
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
    /// Returns the bytes that precede the body in the entry of a command. Without a body, the entry is a skip.
    pub(crate) fn head(&self, has_body: bool) -> codec::Head {
        codec::Head::new(if has_body { COMMAND } else { SKIP }, self)
    }
}

impl SessionEntry {
    /// Returns the bytes for the client's frame and the log.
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

    /// Decodes an entry. A command's body shares `bytes`.
    ///
    /// # Errors
    /// If the bytes are not exactly one session entry of a kind that this version knows.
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
