//! Digests: hashes by which servers find a divergence in a resource whose code comes from the user's program.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::{Index, ResourceId, Term};

/// Pseudo kind by which a server announces that it can compare copies. It is sent among the names of its
/// resource kinds.
pub const DIGESTS: &str = crate::feature::Feature::Digests.name();

/// Identifies what was hashed. Two servers compare only hashes with equal keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DigestKey {
    /// The entry that used the resource.
    pub index: Index,
    /// The resource.
    pub resource: ResourceId,
    /// What was hashed.
    pub part: Part,
}

/// The part of a resource that was hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Part {
    /// Effects of the entry: the reply, published events and timers.
    Effects,
    /// The state after the entry.
    State,
}

/// The hash of one part.
pub type Digest = (DigestKey, u32);

/// Report of a follower to its leader about its state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestReport {
    /// Hash of the server's executable. Only equal executables must have equal states.
    pub program: u64,
    /// Index of the snapshot from which the server built its state.
    pub since: Index,
    /// Index of the last entry applied.
    pub through: Index,
    /// Whether the server has stopped applying entries after `through`, until the leader's snapshot replaces
    /// its state. Only servers before 0.1.4 do that.
    pub waits: bool,
    /// Whether the server has found by itself that its state is wrong, because its replay went past a
    /// [`Stop`] without the panic. Only servers before 0.1.4 set this, to request the leader's state.
    pub wrong: bool,
    /// Hashes since the last report.
    pub traces: Vec<Digest>,
}

/// Log entry that stops a resource.
///
/// If the resource's code has panicked, every server has stopped it already. The entry is for a later version
/// of the program, which may not panic when it applies the same entries again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// The resource.
    pub resource: ResourceId,
    /// Index of the entry at which the code panicked. `None` if the servers' copies of the resource differ.
    pub since: Option<Index>,
    /// The reason that clients get.
    pub reason: String,
    /// Term in which the leader decided this.
    pub decided_in: Term,
}
