//! Why a term began, and the frame in which a leader tells the other members why it gives up.

use bytes::Bytes;

use crate::codec;
use crate::ids::{GroupId, Term};
use crate::kinds::RESIGNATION;

/// Why a term began. The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ElectionCause {
    /// A cause that only a later version knows.
    Other = 0,
    /// The leader handed over without a fault: for an operator, a shutdown or a higher priority.
    Planned = 1,
    /// The leader stopped, or its messages did not arrive in time.
    LeaderSilent = 2,
    /// The leader stepped down because no quorum answered.
    QuorumLost = 3,
    /// The leader's disk was slow or hung, or a slow disk delayed the election before.
    SlowDisk = 4,
    /// The leader's disk was full.
    FullDisk = 5,
    /// The leader's disk failed.
    FailedDisk = 6,
    /// The election before had no winner.
    NoWinner = 7,
    /// The code of a resource did not return at the leader.
    HungResource = 8,
}

impl ElectionCause {
    /// The causes that show a fault, each with its name in gauges.
    pub const FAULTS: &[(ElectionCause, &str)] = &[
        (ElectionCause::LeaderSilent, "leader_silent"),
        (ElectionCause::QuorumLost, "quorum_lost"),
        (ElectionCause::SlowDisk, "slow_disk"),
        (ElectionCause::FullDisk, "full_disk"),
        (ElectionCause::FailedDisk, "failed_disk"),
        (ElectionCause::NoWinner, "no_winner"),
        (ElectionCause::HungResource, "hung_resource"),
    ];

    fn from_number(number: u8) -> Self {
        let mut known = Self::FAULTS.iter().map(|(cause, _)| *cause).chain([ElectionCause::Planned]);
        known.find(|cause| *cause as u8 == number).unwrap_or(ElectionCause::Other)
    }
}

/// A leader hands over or steps down. Members only count the cause: no decision depends on this frame.
///
/// It is sent only to servers with the feature level [`OPERATORS`](crate::handshake::OPERATORS).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resignation {
    /// The term in which the sender leads.
    pub term: Term,
    /// Why it gives up.
    pub cause: ElectionCause,
}

impl Resignation {
    /// Returns the resignation of the leader of `term`.
    #[must_use]
    pub const fn new(term: Term, cause: ElectionCause) -> Self {
        Resignation { term, cause }
    }

    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(self.term, self.cause as u8)
    }

    /// Decodes a frame. `None` if it is another frame, or malformed.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        if bytes.first() != Some(&RESIGNATION) {
            return None;
        }
        let (term, cause) = codec::from_bytes(bytes.get(codec::FIXED..)?).ok()?;
        // The comparison checks the group and the length of the header.
        (encode(term, cause) == bytes).then(|| Resignation::new(term, ElectionCause::from_number(cause)))
    }
}

fn encode(term: Term, cause: u8) -> Bytes {
    codec::frame(RESIGNATION, GroupId::DEFAULT, &(term, cause), &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_a_resignation() {
        let resignation = Resignation::new(Term(300), ElectionCause::SlowDisk);
        let bytes = resignation.encode();
        assert_eq!(bytes[..], [11, 0, 0, 0, 0, 3, 0, 0, 0, 0xac, 2, 4]);
        assert_eq!(Resignation::decode(&bytes), Some(resignation));
        assert_eq!(Resignation::decode(&encode(Term(1), 200)).unwrap().cause, ElectionCause::Other);
        for end in 0..bytes.len() {
            assert_eq!(Resignation::decode(&bytes.slice(..end)), None);
        }
        for at in 0..codec::FIXED {
            let mut corrupt = bytes.to_vec();
            corrupt[at] ^= 1;
            assert_eq!(Resignation::decode(&corrupt.into()), None);
        }
    }
}
