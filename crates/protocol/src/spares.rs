//! The frames of spare connections, which the clients of a crowd keep to all voters (S18). They need the feature
//! level [`SPARES`](crate::handshake::SPARES).

use alloc::vec::Vec;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Address;
use crate::codec;
use crate::ids::{GroupId, ServerId, Term};
use crate::kinds::{LEADER_ANNOUNCEMENT, SPARE, SPARE_INVITATION};

/// From the leader to a client: the servers to which the client should keep a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// Term of the leader.
    pub term: Term,
    /// Number of sessions, which all return after a failover.
    pub sessions: u32,
    /// The leader, and the voters that it reaches. Empty if the clients no longer need spares.
    pub voters: Vec<(ServerId, Address)>,
}

impl Invitation {
    /// Encodes the frame for the transport.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(SPARE_INVITATION, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another frame. A later version may add a tail.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        decode(SPARE_INVITATION, frame)
    }
}

/// From a new leader to a client, on its spare: the client can attach its session there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// Term of the leader.
    pub term: Term,
}

impl Announcement {
    /// Encodes the frame for the transport.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(LEADER_ANNOUNCEMENT, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another frame. A later version may add a tail.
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

/// Returns the frame by which a client marks its connection as a spare. The server answers with an
/// [`Announcement`] once it leads, and may close the connection whenever it needs the room.
#[must_use]
pub fn mark() -> Bytes {
    codec::frame(SPARE, GroupId::DEFAULT, &(), &[])
}

/// Returns whether a frame is that [`mark`].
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
