//! Members of a cluster and their roles.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::{Address, ClusterId, Incarnation, Index, ServerId};

/// The role of a cluster member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberKind {
    /// A member that counts toward quorums and can become the leader.
    Voter,
    /// A standby, which receives the log but never counts toward quorums.
    Learner,
    /// A reserve member, which has no copy of the log. The leader only sends it the committed configuration.
    Reserve,
    /// A voter that is being removed by the current membership change.
    ///
    /// The server keeps its vote and its connections until the change is complete.
    Leaving,
}

/// A server's record in the cluster configuration, with its ID, addresses and role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
// Implements I4 of protocol/identity.md.
pub struct Member {
    /// The server's ID, which is never reused.
    pub id: ServerId,
    /// The ID of the data directory in which the server stores its votes.
    pub incarnation: Incarnation,
    /// The address at which other servers reach the server.
    pub peer_address: Address,
    /// The address at which clients reach the server.
    pub client_address: Address,
    /// The member's role.
    pub kind: MemberKind,
    /// The member's priority as leader.
    ///
    /// If another voter has a higher priority than the leader, the leader transfers leadership to that voter
    /// once the voter has caught up.
    pub priority: u8,
}

/// The membership of a cluster as of one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// The ID of the cluster.
    pub cluster: ClusterId,
    /// The index of the log entry that contains this configuration, or zero for the initial configuration.
    /// This index is independent of the index of any snapshot.
    pub index: Index,
    /// The members, sorted by ID. Each ID appears only once.
    pub members: Vec<Member>,
    /// The voters of the previous configuration while a membership change is in joint consensus, and `None`
    /// otherwise.
    pub outgoing_voters: Option<Vec<ServerId>>,
    /// The ID that the next new member will get, which is greater than every ID assigned so far.
    pub next_server_id: u64,
}

impl Configuration {
    /// Returns the IDs of the voters in ascending order.
    pub fn voters(&self) -> impl Iterator<Item = ServerId> + '_ {
        self.members.iter().filter(|m| m.kind == MemberKind::Voter).map(|m| m.id)
    }

    /// Returns the member with the given ID, if there is one.
    #[must_use]
    pub fn member(&self, id: ServerId) -> Option<&Member> {
        self.members.iter().find(|m| m.id == id)
    }

    /// Returns the member that has the given data directory ID, if there is one.
    #[must_use]
    pub fn member_by_incarnation(&self, incarnation: Incarnation) -> Option<&Member> {
        self.members.iter().find(|m| m.incarnation == incarnation)
    }

    /// Returns `true` if the server with the given ID is a voter in this configuration.
    #[must_use]
    pub fn is_voter(&self, id: ServerId) -> bool {
        self.member(id).is_some_and(|m| m.kind == MemberKind::Voter)
    }
}
