//! The frames that the leader uses to check, in the background, that all members have identical copies of the
//! resources (M14).

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{GroupId, Index, ResourceId, ServerId};
use crate::kinds::{CHECKSUM_REPORT, CHECKSUM_REQUEST};

/// The leader's request for one [`Page`] of a member's checksums.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChecksumRequest {
    /// The member must hash the state that it has immediately after applying this log entry.
    pub index: Index,
    /// The page starts with this resource or, if it doesn't exist, with the next one that does.
    pub first: ResourceId,
    /// The leader's version of Atomix. Members with a different version don't take part, because they may
    /// encode equal states differently.
    pub version: String,
}

/// The checksum of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    /// The ID of the resource.
    pub resource: ResourceId,
    /// The CRC-32C of the resource's path, type and snapshot encoding. The lowest bit is flipped if the
    /// resource is stopped.
    pub value: u32,
    /// Whether this is a custom resource, whose checksums only have to match between servers that run the
    /// same executable.
    pub is_own: bool,
}

/// The checksums of consecutive resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The checksums, sorted by resource ID.
    pub checksums: Vec<Checksum>,
    /// Whether there are more resources after this page.
    pub has_more: bool,
}

/// The response to a [`ChecksumRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChecksumReport {
    /// The log index from the request.
    pub index: Index,
    /// The value of `first` in the request that this frame responds to.
    pub first: ResourceId,
    /// A hash of the member's executable.
    pub program: u64,
    /// The index of the snapshot from which the member built its state.
    pub since: Index,
    /// The checksums. `None` if the member runs a different version, has already applied later entries, or is
    /// still working on an earlier request.
    pub page: Option<Page>,
}

/// Tells operators that one member's copy of a resource differed from the other members' copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The member that has the differing copy.
    pub member: ServerId,
    /// The path of the resource.
    pub path: String,
    /// The time since a comparison last found the difference.
    pub age: Duration,
    /// Whether a majority of the voters have identical copies that differ from this member's. If this is
    /// `false`, the member is reported only because its copy differs from the leader's.
    pub has_majority: bool,
    /// Whether the difference is believed to still exist. This is `false` once the reporting server has seen
    /// the copies match, or has stopped being the leader.
    pub is_current: bool,
}

impl ChecksumRequest {
    /// Encodes the frame.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::frame(CHECKSUM_REQUEST, GroupId::DEFAULT, self, &[])
    }

    /// Decodes a frame, or returns `None` if it is malformed or has a different type.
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

    /// Decodes a frame, or returns `None` if it is malformed or has a different type.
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
