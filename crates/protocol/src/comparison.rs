//! Frames with which a leader compares the members' copies of all resources, in the background (M14).
//!
//! Only servers from feature level [`UPGRADES`](crate::handshake::UPGRADES) on understand them.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{GroupId, Index, ResourceId, ServerId};
use crate::kinds::{CHECKSUM_REPORT, CHECKSUM_REQUEST};

/// Asks a member for one [`Page`] of its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChecksumRequest {
    /// The state is the one right after this entry.
    pub index: Index,
    /// The page begins at this resource, or at the next one that exists.
    pub first: ResourceId,
    /// The leader's version of Atomix. Another version may encode equal states in another way.
    pub version: String,
}

/// The checksum of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    /// The resource.
    pub resource: ResourceId,
    /// CRC-32C of its path, its kind, and its state as a snapshot would have it.
    pub value: u32,
    /// Whether its code is the program's own. Then only equal executables must have equal values.
    pub is_own: bool,
}

/// The checksums of consecutive resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// In the order of their resources.
    pub checksums: Vec<Checksum>,
    /// Whether resources follow the last one.
    pub has_more: bool,
}

/// Answer to a [`ChecksumRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChecksumReport {
    /// As in the request.
    pub index: Index,
    /// As in the request.
    pub first: ResourceId,
    /// Hash of the member's executable.
    pub program: u64,
    /// Index of the snapshot from which the member has built its state.
    pub since: Index,
    /// `None` if the member has another version, is beyond the entry, or still works on an earlier request.
    pub page: Option<Page>,
}

/// A copy that has differed from the others, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The member with the copy.
    pub member: ServerId,
    /// Path of the resource.
    pub path: String,
    /// Time since a comparison has last found the difference.
    pub age: Duration,
    /// Whether a majority of the voters agrees on another copy. Otherwise this one differs from the leader's.
    pub has_majority: bool,
    /// Whether the server that reports this still leads, and has not seen equal copies since.
    pub is_current: bool,
}

impl ChecksumRequest {
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(CHECKSUM_REQUEST, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another one.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        codec::later_frame(CHECKSUM_REQUEST, frame).map(|(request, _)| request)
    }
}

impl ChecksumReport {
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(CHECKSUM_REPORT, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame. `None` if it is another one.
    #[must_use]
    pub fn decode(frame: &Bytes) -> Option<Self> {
        codec::later_frame(CHECKSUM_REPORT, frame).map(|(report, _)| report)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn golden_bytes() {
        let request = ChecksumRequest { index: Index(9), first: ResourceId(2), version: "v".into() };
        assert_eq!(request.encode()[..], *b"J\0\0\0\0\x04\0\0\0\x09\x02\x01v");
        let checksums = vec![Checksum { resource: ResourceId(3), value: 7, is_own: true }];
        let page = Some(Page { checksums, has_more: false });
        let report =
            ChecksumReport { index: Index(9), first: ResourceId(2), program: 4, since: Index(5), page };
        assert_eq!(report.encode()[..], *b"K\0\0\0\0\x0a\0\0\0\x09\x02\x04\x05\x01\x01\x03\x07\x01\0");
        assert_eq!(ChecksumReport::decode(&request.encode()), None);
        assert_eq!(ChecksumRequest::decode(&request.encode()), Some(request));
        assert_eq!(ChecksumReport::decode(&report.encode()), Some(report));
    }
}
