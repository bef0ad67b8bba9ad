//! Digests, which are the hashes that servers compare to detect divergence in custom resources (M6).

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::{EntryNumber, Index, ResourceId, Term};

/// The feature name that a server announces to show that it can compare digests. Features are announced in
/// the same list as resource types.
pub const DIGESTS: &str = crate::feature::Feature::Digests.name();

/// Identifies what a digest covers. Servers only compare digests that have the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DigestKey {
    /// The number of the log entry that used the resource.
    pub index: EntryNumber,
    /// The ID of the resource.
    pub resource: ResourceId,
    /// Whether the digest covers the entry's effects or the resulting state.
    pub part: Part,
}

/// The part of a resource that was hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Part {
    /// The effects of the entry, which are its response, the events that it published and its timer changes.
    Effects,
    /// The resource's state after the entry.
    State,
}

/// A hash, together with the key that identifies what was hashed.
pub type Digest = (DigestKey, u32);

/// A follower's report of its latest digests to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestReport {
    /// A hash of the follower's executable. States only have to match between servers that run the same
    /// executable.
    pub program: u64,
    /// The index of the snapshot from which the follower built its state.
    pub since: Index,
    /// The index of the last entry that the follower applied.
    pub through: Index,
    /// Whether the follower stopped applying entries after `through`, and is waiting for the leader's
    /// snapshot to replace its state. Only servers older than 0.1.4 do this.
    pub waits: bool,
    /// Whether the follower knows that its state is wrong, because it replayed the log up to a [`Stop`]
    /// without hitting the panic that stopped the resource. Only servers older than 0.1.4 set this, in order
    /// to request the leader's state.
    pub wrong: bool,
    /// The digests that were computed since the previous report.
    pub digests: Vec<Digest>,
}

/// A log entry that stops a resource.
///
/// If the resource's code panicked, every server has already stopped the resource. The entry is still needed
/// because a newer build of the application may not panic when it replays the same entries (M5).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// The ID of the resource.
    pub resource: ResourceId,
    /// The number of the entry at which the resource's code panicked, or `None` if the resource is being
    /// stopped because its copies diverged.
    pub since: Option<EntryNumber>,
    /// The reason that is reported to clients.
    pub reason: String,
    /// The term in which the leader decided to stop the resource. The entry has no effect in any other term.
    pub decided_in: Term,
}
