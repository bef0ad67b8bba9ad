//! Membership changes that an operator can request, and their possible results.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::ids::{Address, Incarnation, Index, ServerId};
use crate::limits;
use crate::member::{Configuration, MemberKind};

/// A server that is being added to the cluster.
///
/// The leader assigns the server an ID that has never been used before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMember {
    /// The ID of the server's data directory.
    pub incarnation: Incarnation,
    /// The address at which other servers reach the server.
    pub peer_address: Address,
    /// The address at which clients reach the server.
    pub client_address: Address,
    /// The role of the new member.
    ///
    /// In a [`Change`], the role must be [`Learner`](MemberKind::Learner) or
    /// [`Reserve`](MemberKind::Reserve), because a server can only become a voter after it has caught up with
    /// the log. In a server's own request to join, this is the role that the server should eventually have.
    pub kind: MemberKind,
    /// The server's priority as leader. Voters with a higher priority are preferred.
    pub priority: u8,
}

impl NewMember {
    /// Returns the first of the server's addresses that is longer than [`limits::ADDRESS_BYTES`], if any.
    #[must_use]
    pub fn address_too_long(&self) -> Option<&Address> {
        [&self.peer_address, &self.client_address].into_iter().find(|address| address.is_too_long())
    }
}

/// A membership change, which is applied either completely or not at all.
///
/// If the set of voters changes, the cluster goes through joint consensus, during which it needs a quorum of
/// both the old and the new voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The index of the configuration that this change is based on.
    ///
    /// The leader rejects the change if its latest configuration has a different index, which makes the
    /// change a compare-and-swap.
    pub expected: Index,
    /// The servers to add.
    pub add: Vec<NewMember>,
    /// The members whose role should change, each with its new role.
    pub set_kind: Vec<(ServerId, MemberKind)>,
    /// The members whose priority should change, each with its new priority.
    pub set_priority: Vec<(ServerId, u8)>,
    /// The members to remove. Their IDs are never reused.
    pub remove: Vec<ServerId>,
}

/// The reason why a membership change was rejected. The cluster's configuration is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeRefused {
    /// The server that received the request isn't the leader.
    #[error("not the leader")]
    NotLeader {
        /// The client address of the server that is believed to be the leader, if known.
        leader: Option<Address>,
    },
    /// The leader hasn't committed an entry in its own term yet.
    ///
    /// The leader must wait for such an entry, because otherwise its change could overlap with a change from
    /// a previous term.
    #[error("the new leader hasn't committed an entry in its term yet; try again in a moment")]
    NotEstablished,
    /// Another membership change, at the given log index, is still in progress.
    #[error("the membership change at index {0} is still in progress")]
    Pending(Index),
    /// Another membership change happened first, so the expected configuration is no longer the latest.
    /// Contains the index of the latest configuration.
    #[error("the configuration has changed in the meantime, and the latest one is at index {0}")]
    Changed(Index),
    /// The leader is transferring its leadership.
    #[error("the leader is transferring its leadership")]
    HandingOver,
    /// The leader's in-memory log is full.
    #[error("the leader is busy, because its in-memory log is full")]
    Busy,
    /// The change would have no effect, or it mentions the same member twice.
    #[error("the membership change is empty or contradicts itself")]
    Malformed,
    /// The cluster has no member with the given ID.
    #[error("server {0} is not a member")]
    UnknownMember(ServerId),
    /// The new server's data directory belongs to a current or former member with the given ID. A data
    /// directory can never be assigned a second ID.
    #[error("that data directory belongs to server {0}, which is or was a member")]
    AlreadyMember(ServerId),
    /// The member with the given ID already uses the address, and isn't being removed.
    #[error("server {0} already has that address")]
    AddressInUse(ServerId),
    /// The change would make a server a voter even though the server isn't a standby (learner).
    ///
    /// A new member must be added as a standby or a reserve member, and only a standby can be promoted to
    /// voter.
    #[error("a server must be a learner before it becomes a voter")]
    NotALearner,
    /// The standby (learner) can't be promoted because it hasn't caught up with the log.
    #[error("server {server} has not caught up and is still {behind} entries behind")]
    NotCaughtUp {
        /// The ID of the standby.
        server: ServerId,
        /// The number of entries that are missing from the standby's log.
        behind: u64,
    },
    /// The new configuration wouldn't have a quorum, because too few of its voters are currently responding.
    #[error(
        "only {answering} of {voters} voters in the new configuration are responding, which is not a \
        majority"
    )]
    NoQuorum {
        /// The number of voters in the new configuration that are currently responding.
        answering: u32,
        /// The total number of voters in the new configuration.
        voters: u32,
    },
    /// The new configuration would have the given number of voters, which is either zero or more than
    /// [`limits::VOTERS`].
    #[error("the cluster would have {0} voters, but it must have between 1 and 7")]
    Voters(u32),
    /// The new configuration would have the given number of members, which is more than [`limits::MEMBERS`].
    #[error("the cluster would have {0} members, but the maximum is {max}", max = limits::MEMBERS)]
    Members(u32),
    /// An address is longer than [`limits::ADDRESS_BYTES`]. Contains the length of the address in bytes.
    #[error("an address is {0} bytes long, but the maximum is {max}", max = limits::ADDRESS_BYTES)]
    AddressTooLong(u32),
}

/// The fault tolerance of a set of voters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tolerance {
    /// The number of voters.
    pub voters: u32,
    /// The number of voters that form a quorum.
    pub quorum: u32,
    /// The number of servers that can fail without the cluster losing its quorum, no matter which servers
    /// they are.
    ///
    /// During a membership change, this is the number of failures that leave a quorum in both the old and the
    /// new configuration.
    pub failures: u32,
    /// The number of voters that are currently responding to the leader, including the leader itself.
    pub answering: u32,
}

/// A preview of a membership change, which shows how the change would affect fault tolerance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The configuration that would result from the change.
    pub configuration: Configuration,
    /// The fault tolerance before the change.
    pub before: Tolerance,
    /// The fault tolerance during the change, while the cluster needs a quorum of both the old and the new
    /// voters. `None` if the voters don't change.
    pub during: Option<Tolerance>,
    /// The fault tolerance after the change.
    pub after: Tolerance,
    /// The reason why the leader would currently reject the change, or `None` if the leader would accept it.
    pub refused: Option<ChangeRefused>,
}

/// The reason why a leadership transfer failed.
///
/// The current leader remains in place, except that after [`TimedOut`](TransferRefused::TimedOut) the
/// transfer may still happen.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TransferRefused {
    /// The server that received the request isn't the leader.
    #[error("not the leader")]
    NotLeader {
        /// The client address of the server that is believed to be the leader, if known.
        leader: Option<Address>,
    },
    /// The chosen server isn't a voter, or is already the leader.
    #[error("server {0} can't take over, because it is either not a voter or already the leader")]
    NotATarget(ServerId),
    /// No server can take over. The chosen server (or every other voter, if none was chosen) is unresponsive
    /// or is repairing its log.
    #[error("no other voter is responding, so no server can take over as leader")]
    Nobody,
    /// Another leadership transfer is in progress.
    #[error("another leadership transfer is in progress")]
    Pending,
    /// A membership change isn't committed yet, and the leader that proposed the change must complete it
    /// first.
    #[error("a membership change is in progress")]
    Changing,
    /// The chosen server didn't take over in time. It may still become the leader, because it may already
    /// have received the request to start an election.
    #[error("the chosen server did not take over in time, but may do so later")]
    TimedOut,
}
