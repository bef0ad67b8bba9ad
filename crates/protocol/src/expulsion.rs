//! What a client is told when the cluster *expels* its session, which means ending the session by force.
//!
//! The leader stops confirming an expelled session's keep-alives. The session therefore expires after its
//! timeout, and keeps its locks and anything else that it holds until then.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{GroupId, SessionId};
use crate::kinds::EXPELLED;

/// The feature name that a server announces to show that it can revoke locks and other grants, and end
/// sessions by force.
pub const REVOCATIONS: &str = crate::feature::Feature::Revocations.name();

/// Why a session was expelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Expulsion {
    /// An operator ended the session.
    Ordered,
    /// The session didn't release a revoked lock or other grant within the grace period.
    RevocationIgnored,
}

/// The frame in which the leader tells a client that its session was expelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Expelled {
    /// The ID of the session.
    pub session: SessionId,
    /// The reason why the session was expelled.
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

    /// Decodes a frame, or returns `None` if it is malformed or has a different type. Any data that a newer
    /// version appends is ignored.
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
