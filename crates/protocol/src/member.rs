//! Members of a cluster and their roles.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::{Address, ClusterId, Incarnation, Index, ServerId};

/// Role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberKind {
    /// Counts towards quorums and may lead.
    Voter,
    /// Receives the log, but never counts towards quorums (§4.2.1).
    Learner,
    /// Holds no log. The leader sends it the committed configuration.
    Reserve,
    /// A voter of the old configuration that is not a member of the new one. It keeps its vote and its links
    /// until the change is complete (§4.3).
    Leaving,
}

/// The record of one server in a cluster's configuration: its id, its addresses, and whether it votes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
// Implements I4 of protocol.md.
pub struct Member {
    /// The server's id, never reused (I3).
    pub id: ServerId,
    /// Data directory that holds this member's vote.
    pub incarnation: Incarnation,
    /// Address for other servers.
    pub peer_address: Address,
    /// Address for clients.
    pub client_address: Address,
    /// Role of the member.
    pub kind: MemberKind,
    /// Priority as leader. A leader transfers leadership to a voter with a greater priority once that voter
    /// has caught up.
    pub priority: u8,
}

/// The members of a cluster as of one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Cluster id.
    pub cluster: ClusterId,
    /// Index of the entry that carries this configuration; zero for the initial one. It is independent of any
    /// snapshot's index.
    pub index: Index,
    /// Members in ascending order of id, each id once.
    pub members: Vec<Member>,
    /// Voters of the old configuration while a change is in progress (joint consensus, §4.3).
    pub outgoing_voters: Option<Vec<ServerId>>,
    /// Id of the next new member. It is greater than every id assigned so far.
    pub next_server_id: u64,
}

impl Configuration {
    /// Returns the ids of the voters in ascending order.
    pub fn voters(&self) -> impl Iterator<Item = ServerId> + '_ {
        self.members.iter().filter(|m| m.kind == MemberKind::Voter).map(|m| m.id)
    }

    /// Returns the record of a member.
    #[must_use]
    pub fn member(&self, id: ServerId) -> Option<&Member> {
        self.members.iter().find(|m| m.id == id)
    }

    /// Returns the record of the member with this data directory.
    #[must_use]
    pub fn member_by_incarnation(&self, incarnation: Incarnation) -> Option<&Member> {
        self.members.iter().find(|m| m.incarnation == incarnation)
    }

    /// Returns whether the server is a voter of this configuration.
    #[must_use]
    pub fn is_voter(&self, id: ServerId) -> bool {
        self.member(id).is_some_and(|m| m.kind == MemberKind::Voter)
    }
}
