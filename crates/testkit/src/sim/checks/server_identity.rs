//! [`Invariant::ServerIdentity`]: a server only acts as the member that its data directory belongs to.
//!
//! The `impostor` and `foreign_directory` fault modules check the other half of this invariant, which is that
//! servers reject peers with a false identity.

use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant};
use crate::sim::history::History;

/// A server acts as the member whose data directory it has.
pub(crate) fn check_identity(history: &History, server: usize, raft: &Raft) -> Check {
    let Some(member) = raft.configuration().member(raft.server()) else { return Ok(()) };
    let is_own = history.directory_of(server) == history.membership.directory(member.incarnation);
    check!(Invariant::ServerIdentity, is_own, "acts as {member:?}, and has another directory")
}
