//! The frames that the leader uses to check, in the background, that all members have identical copies of the
//! resources (M14).

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{Index, ResourceId, ServerId};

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
