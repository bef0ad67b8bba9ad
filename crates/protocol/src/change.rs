//! Membership changes that operators request (§4.2–§4.4).

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::ids::{Address, Incarnation, Index, ServerId};
use crate::limits;
use crate::member::{Configuration, MemberKind};

/// A server that joins. The leader assigns its id, which is never reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMember {
    /// Identifies its data directory.
    pub incarnation: Incarnation,
    /// Address for other servers.
    pub peer_address: Address,
    /// Address for clients.
    pub client_address: Address,
    /// In a [`Change`]: [`Learner`](MemberKind::Learner) or [`Reserve`](MemberKind::Reserve), because a voter
    /// is promoted only after it has caught up. In the request of a joining server: the role that it is to
    /// have in the end.
    pub kind: MemberKind,
    /// Priority as leader: voters with a greater value are preferred.
    pub priority: u8,
}

impl NewMember {
    /// Returns its first address that is longer than [`limits::ADDRESS_BYTES`].
    #[must_use]
    pub fn address_too_long(&self) -> Option<&Address> {
        [&self.peer_address, &self.client_address].into_iter().find(|address| address.is_too_long())
    }
}

/// One change of the configuration, applied as a whole or not at all. It passes through joint consensus if
/// the voters change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Index of the configuration to change. The leader refuses the change if it has another one
    /// (compare-and-set).
    pub expected: Index,
    /// Servers that join.
    pub add: Vec<NewMember>,
    /// Members that get another kind.
    pub set_kind: Vec<(ServerId, MemberKind)>,
    /// Members that get another priority.
    pub set_priority: Vec<(ServerId, u8)>,
    /// Members that leave. Their ids are never reused.
    pub remove: Vec<ServerId>,
}

/// Why the leader refused a change. The configuration stays as it was.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeRefused {
    /// The receiving server is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// Client address of the presumed leader.
        leader: Option<Address>,
    },
    /// The leader has not committed an entry of its own term yet. Without this check, changes of two terms
    /// could overlap (§4.1, the single-server bug of 2015).
    #[error("the leader has committed nothing in its term yet")]
    NotEstablished,
    /// Another change is in progress.
    #[error("the change at index {0} is not complete yet")]
    Pending(Index),
    /// Another change came first: the expected configuration is no longer the latest one.
    #[error("the configuration has changed since: the latest is that of index {0}")]
    Changed(Index),
    /// The leader is transferring its leadership.
    #[error("the leader is transferring its leadership")]
    HandingOver,
    /// The log in the leader's memory has reached its bound.
    #[error("the leader is busy: its log in memory is full")]
    Busy,
    /// The change changes nothing, or names a member twice.
    #[error("the change is empty, or contradicts itself")]
    Malformed,
    /// The configuration has no member with this id.
    #[error("server {0} is not a member")]
    UnknownMember(ServerId),
    /// The data directory belongs to a member, or did so once. A directory never gets a second id.
    #[error("that data directory belongs to server {0}, which is or was a member")]
    AlreadyMember(ServerId),
    /// Another member that stays has the same address.
    #[error("server {0} already has that address")]
    AddressInUse(ServerId),
    /// A new member must be a learner or a reserve, and only learners become voters (§4.2.1).
    #[error("a server must be a learner before it becomes a voter")]
    NotALearner,
    /// The learner to promote has not caught up with the log.
    #[error("server {server} has not caught up: {behind} entries behind")]
    NotCaughtUp {
        /// The learner.
        server: ServerId,
        /// Number of entries that its log lacks.
        behind: u64,
    },
    /// The members that respond now are no quorum of the new configuration.
    #[error("only {answering} of {voters} voters of the new configuration respond, which is no quorum")]
    NoQuorum {
        /// Voters of the new configuration that respond now.
        answering: u32,
        /// All voters of the new configuration.
        voters: u32,
    },
    /// The new configuration would have no voters, or more than [`limits::VOTERS`].
    #[error("the cluster would have {0} voters; 1 to 7 are allowed")]
    Voters(u32),
    /// The new configuration would have more than [`limits::MEMBERS`] members.
    #[error("the cluster would have {0} members; at most {max} are allowed", max = limits::MEMBERS)]
    Members(u32),
    /// An address has this many bytes, more than [`limits::ADDRESS_BYTES`].
    #[error("an address has {0} bytes; at most {max} are allowed", max = limits::ADDRESS_BYTES)]
    AddressTooLong(u32),
}

/// How many failures a set of voters survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tolerance {
    /// Number of voters.
    pub voters: u32,
    /// Size of a quorum.
    pub quorum: u32,
    /// Number of servers that may fail, whichever they are. During a change, a quorum of both configurations
    /// remains.
    pub failures: u32,
    /// Number of voters that respond to the leader now, itself included.
    pub answering: u32,
}

/// Preview of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Members after the change.
    pub configuration: Configuration,
    /// Tolerance before the change.
    pub before: Tolerance,
    /// Tolerance while quorums of both configurations must agree. `None` if the voters stay the same.
    pub during: Option<Tolerance>,
    /// Tolerance after the change.
    pub after: Tolerance,
    /// Why the leader would refuse the change now. `None` if it would accept it.
    pub refused: Option<ChangeRefused>,
}

/// Why leadership was not transferred. The leader stays, except after
/// [`TimedOut`](TransferRefused::TimedOut).
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TransferRefused {
    /// The receiving server is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// Client address of the presumed leader.
        leader: Option<Address>,
    },
    /// The chosen server is not a voter, or is the leader itself.
    #[error("server {0} can't take over: it is not a voter, or is the leader already")]
    NotATarget(ServerId),
    /// No other voter responds.
    #[error("no other voter responds, so no server can take over")]
    Nobody,
    /// Another transfer is in progress.
    #[error("another transfer of leadership is in progress")]
    Pending,
    /// The latest configuration is not committed yet. The leader that proposed it must complete it.
    #[error("a membership change is in progress")]
    Changing,
    /// The chosen server did not take over in time. It may still do so, because it may have received the
    /// request to campaign.
    #[error("the chosen server did not take over in time, but may do so later")]
    TimedOut,
}
