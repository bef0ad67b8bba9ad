//! A decision of the policy, and its words for the log.

use core::fmt;
use core::time::Duration;

use atomix_protocol::MemberKind::{Learner, Reserve, Voter};
use atomix_protocol::{MemberKind, ServerId};

/// One change of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The member that gets a higher role. With [`Reason::BlocksLeave`], it is the silent voter, and loses its vote.
    pub promote: Option<(ServerId, MemberKind)>,
    /// The member that gets a lower role. Without a role, it is removed.
    pub demote: Option<(ServerId, Option<MemberKind>)>,
    /// Why the leader makes the change.
    pub reason: Reason,
}

impl Step {
    /// Returns the members with their new roles, the promoted one first.
    pub fn changes(self) -> impl Iterator<Item = (ServerId, Option<MemberKind>)> {
        self.promote.map(|(id, kind)| (id, Some(kind))).into_iter().chain(self.demote)
    }

    /// Returns what happens to a member that gets this role.
    #[must_use]
    pub fn fate(kind: Option<MemberKind>) -> &'static str {
        match kind {
            Some(Voter) => "becomes a voter",
            Some(Learner) => "becomes a standby",
            Some(Reserve) => "becomes a reserve member",
            Some(MemberKind::Leaving) | None => "is removed",
        }
    }
}

/// Why the leader changes a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The member stops gracefully, or has done so.
    Stops,
    /// The member leaves for good.
    Leaves,
    /// Another data directory answers at the member's address.
    Superseded,
    /// The member has not answered for this time.
    Gone(Duration),
    /// The member leaves, and the other voters would lack a majority if a silent one kept its vote.
    BlocksLeave,
    /// The member's disk stays full.
    FullDisk,
    /// The member's process crashes again and again.
    CrashLoop,
    /// The member does not answer, and the list has no room for a new one.
    ListIsFull,
    /// The cluster has fewer voters than its settings ask for.
    TooFewVoters,
    /// The cluster has more voters than its settings ask for.
    TooManyVoters,
    /// The voters can be spread over the zones more evenly.
    Zones,
    /// A member whose disk is known to last can take the vote.
    PersistentDisk,
    /// The cluster needs this member as a standby.
    NeedsStandby,
    /// The cluster has enough standbys without this member.
    EnoughStandbys,
}

/// Completes a sentence that has named the demoted member last.
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Reason::Stops => "it stops",
            Reason::Leaves => "it leaves",
            Reason::Superseded => "a server with a different data directory now responds at its address",
            Reason::Gone(time) => return write!(f, "it has not answered for {time:.0?}"),
            Reason::BlocksLeave => "it is leaving, and the majority must not depend on an unresponsive voter",
            Reason::FullDisk => "its disk is full",
            Reason::CrashLoop => "it keeps crashing",
            Reason::ListIsFull => "it is not responding, and the member list is full",
            Reason::TooFewVoters => "the cluster has too few voters",
            Reason::TooManyVoters => "the cluster has too many voters",
            Reason::Zones => "this spreads the voters more evenly across zones",
            Reason::PersistentDisk => "members with persistent disks are preferred as voters",
            Reason::NeedsStandby => "the cluster needs a standby",
            Reason::EnoughStandbys => "the cluster has enough standbys",
        })
    }
}
