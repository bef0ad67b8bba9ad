//! What a client learns when the cluster expels its session.
//!
//! The leader confirms no contact of an expelled session. So the session expires after its timeout, and keeps
//! what it holds until then.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{GroupId, SessionId};
use crate::kinds::EXPELLED;

/// Pseudo kind by which servers announce that they can revoke grants and expel sessions.
pub const REVOCATIONS: &str = crate::feature::Feature::Revocations.name();

/// Why a session was expelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Expulsion {
    /// An operator has ended the session.
    Ordered,
    /// The session has kept a revoked grant beyond the grace period.
    RevocationIgnored,
}

/// Frame from the leader to the client of an expelled session. Only clients from
/// [`OPERATORS`](crate::handshake::OPERATORS) on understand it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Expelled {
    /// The session.
    pub session: SessionId,
    /// The reason.
    pub reason: Expulsion,
}

impl Expelled {
    /// Creates the frame.
    #[must_use]
    pub fn new(session: SessionId, reason: Expulsion) -> Self {
        Expelled { session, reason }
    }

    /// Encodes the frame for the transport.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(EXPELLED, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another frame. A later version may add a tail.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        let rest = frame.strip_prefix(&[EXPELLED])?.strip_prefix(&GroupId::DEFAULT.0.to_le_bytes())?;
        let (length, rest) = rest.split_first_chunk()?;
        codec::from_bytes(rest.get(..u32::from_le_bytes(*length) as usize)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Frame;

    #[test]
    fn golden_bytes_of_an_expulsion() {
        for (reason, byte) in [(Expulsion::Ordered, 0), (Expulsion::RevocationIgnored, 1)] {
            let expelled = Expelled::new(SessionId(300), reason);
            let frame = expelled.encode();
            assert_eq!(frame[..], [71, 0, 0, 0, 0, 3, 0, 0, 0, 0xac, 2, byte]);
            assert_eq!(Expelled::decode(&frame), Some(expelled));
            assert!((0..frame.len()).all(|length| Expelled::decode(&frame.slice(..length)).is_none()));
        }
        assert_eq!(Expelled::decode(&Frame::Ping(1).encode(GroupId::DEFAULT)), None);
    }
}
