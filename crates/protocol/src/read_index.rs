//! Frames with which a follower gets the index that its linearizable reads must see (§6.4, Q6).
//!
//! Only servers from feature level [`UPGRADES`](crate::handshake::UPGRADES) on understand them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{GroupId, Index};
use crate::kinds::{READ_INDEX_REPLY, READ_INDEX_REQUEST};

/// Asks the leader for a read index. A follower never repeats a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndexRequest {
    /// Unique on its link.
    pub number: u64,
    /// The follower's commit index.
    pub commit: Index,
}

/// Answer to a [`ReadIndexRequest`], on the same link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndexReply {
    /// As in the request.
    pub number: u64,
    /// Covers each entry that was committed when the request arrived. `None` if the sender does not lead.
    pub index: Option<Index>,
}

impl ReadIndexRequest {
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(READ_INDEX_REQUEST, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another frame, or malformed.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        codec::later_frame(READ_INDEX_REQUEST, frame).map(|(request, _)| request)
    }
}

impl ReadIndexReply {
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(READ_INDEX_REPLY, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another frame, or malformed.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        codec::later_frame(READ_INDEX_REPLY, frame).map(|(reply, _)| reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frames_have_golden_bytes() {
        let request = ReadIndexRequest { number: 3, commit: Index(9) };
        assert_eq!(request.encode(), [77, 0, 0, 0, 0, 2, 0, 0, 0, 3, 9][..]);
        assert_eq!(ReadIndexRequest::decode(&request.encode()), Some(request));
        let reply = ReadIndexReply { number: 3, index: Some(Index(9)) };
        assert_eq!(reply.encode(), [78, 0, 0, 0, 0, 3, 0, 0, 0, 3, 1, 9][..]);
        assert_eq!(ReadIndexReply::decode(&reply.encode()), Some(reply));
        assert_eq!(ReadIndexReply::decode(&request.encode()), None);
    }
}
