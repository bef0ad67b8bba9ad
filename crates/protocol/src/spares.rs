//! The frames for *spare connections* (S18). In a large cluster, clients keep idle connections to the voters
//! other than the leader, so that they can fail over without a new handshake.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Address;
use crate::codec;
use crate::ids::{GroupId, ServerId, Term};
use crate::kinds::{LEADER_ANNOUNCEMENT, SPARE, SPARE_INVITATION};

/// The frame in which the leader tells a client which servers to keep connections to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The leader's term.
    pub term: Term,
    /// The number of sessions in the cluster, which tells the client how many others will reconnect after a
    /// failover.
    pub sessions: u32,
    /// The leader and the voters that it can reach. Empty if clients no longer need spare connections.
    pub voters: Vec<(ServerId, Address)>,
}

impl Invitation {
    /// Encodes the frame for the transport.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(SPARE_INVITATION, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame, or returns `None` if it is malformed or has a different type. Any data that a newer
    /// version appends is ignored.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        decode(SPARE_INVITATION, frame)
    }
}

/// The frame that a new leader sends on each spare connection, to tell the client to attach its session
/// there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The new leader's term.
    pub term: Term,
}

impl Announcement {
    /// Encodes the frame for the transport.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(LEADER_ANNOUNCEMENT, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame, or returns `None` if it is malformed or has a different type. Any data that a newer
    /// version appends is ignored.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        decode(LEADER_ANNOUNCEMENT, frame)
    }
}

fn decode<T: DeserializeOwned>(kind: u8, frame: &[u8]) -> Option<T> {
    let rest = frame.strip_prefix(&[kind])?.strip_prefix(&GroupId::DEFAULT.0.to_le_bytes())?;
    let (length, rest) = rest.split_first_chunk()?;
    codec::from_bytes(rest.get(..u32::from_le_bytes(*length) as usize)?).ok()
}

/// Returns the frame that a client sends to mark a connection as a spare.
///
/// The server sends an [`Announcement`] on that connection if it becomes the leader. It may close the
/// connection at any time to free up capacity.
#[must_use]
pub fn mark() -> Bytes {
    codec::frame(SPARE, GroupId::DEFAULT, &(), &[])
}

/// Returns `true` if `bytes` is the frame that [`mark`] creates.
#[must_use]
pub fn is_mark(bytes: &[u8]) -> bool {
    bytes.first() == Some(&SPARE) && *bytes == mark()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_spares() {
        assert_eq!(mark()[..], [81, 0, 0, 0, 0, 0, 0, 0, 0]);
        let invitation =
            Invitation { term: Term(7), sessions: 300, voters: [(ServerId(2), "a:1".into())].into() };
        let frame = invitation.encode();
        assert_eq!(frame[..], [80, 0, 0, 0, 0, 9, 0, 0, 0, 7, 0xac, 2, 1, 2, 3, b'a', b':', b'1']);
        assert_eq!(Invitation::decode(&frame), Some(invitation));
        assert!((0..frame.len()).all(|length| Invitation::decode(&frame.slice(..length)).is_none()));
        assert!(!is_mark(&frame) && Invitation::decode(&mark()).is_none());
        let announcement = Announcement { term: Term(7) };
        assert_eq!(announcement.encode()[..], [82, 0, 0, 0, 0, 1, 0, 0, 0, 7]);
        assert_eq!(Announcement::decode(&announcement.encode()), Some(announcement));
        assert_eq!(Announcement::decode(&frame), None);
    }
}
