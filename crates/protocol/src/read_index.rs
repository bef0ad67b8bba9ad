//! The frames that a follower uses to ask the leader for a *read index* (§6.4, Q6). The follower must apply
//! the log up to that index before it serves a linearizable read.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{GroupId, Index};
use crate::kinds::{READ_INDEX_REPLY, READ_INDEX_REQUEST};

/// A follower's request for a read index. A follower never resends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndexRequest {
    /// A number that identifies the request on its connection.
    pub number: u64,
    /// The follower's commit index.
    pub commit: Index,
}

/// The response to a [`ReadIndexRequest`], which is sent on the same connection as the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndexReply {
    /// The number from the request.
    pub number: u64,
    /// The read index, which covers every entry that was committed when the request arrived. `None` if the
    /// responding server isn't the leader.
    pub index: Option<Index>,
}

impl ReadIndexRequest {
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(READ_INDEX_REQUEST, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame, or returns `None` if it is malformed or has a different type.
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

    /// Decodes a frame, or returns `None` if it is malformed or has a different type.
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
