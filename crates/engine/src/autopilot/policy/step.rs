//! A membership change that the policy proposes, and the text that describes it in the server's log.

use core::fmt;
use core::time::Duration;

use atomix_protocol::MemberKind::{Learner, Reserve, Voter};
use atomix_protocol::{MemberKind, ServerId};

/// A membership change that the leader makes automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The member to promote, and its new role. With [`Reason::BlocksLeave`], this is instead the
    /// unresponsive voter that is demoted to a standby.
    pub promote: Option<(ServerId, MemberKind)>,
    /// The member to demote, and its new role. A role of `None` removes the member.
    pub demote: Option<(ServerId, Option<MemberKind>)>,
    /// Why the leader makes the change.
    pub reason: Reason,
}

impl Step {
    /// Returns each affected member with its new role, starting with the one in `promote`.
    pub fn changes(self) -> impl Iterator<Item = (ServerId, Option<MemberKind>)> {
        self.promote.map(|(id, kind)| (id, Some(kind))).into_iter().chain(self.demote)
    }

    /// Describes what happens to a member that is assigned this role, such as "becomes a voter".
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

/// Why the leader changes a member's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The member is stopping gracefully, or has already stopped.
    Stops,
    /// The member is leaving permanently.
    Leaves,
    /// A server with a different data directory now responds at the member's address.
    Superseded,
    /// The member has been unresponsive for this long.
    Gone(Duration),
    /// The member is leaving, and an unresponsive voter must be demoted at the same time. Otherwise, fewer
    /// than a majority of the remaining voters would be responding.
    BlocksLeave,
    /// The member's disk has been full for at least `replace_after`.
    FullDisk,
    /// The member's process keeps crashing.
    CrashLoop,
    /// The member is unresponsive, and the member list has no space for a new server.
    ListIsFull,
    /// The cluster has fewer voters than configured.
    TooFewVoters,
    /// The cluster has more voters than configured.
    TooManyVoters,
    /// The change spreads the voters more evenly across zones.
    Zones,
    /// A member that is known to have a persistent disk can replace this voter.
    PersistentDisk,
    /// The cluster needs this member as a standby.
    NeedsStandby,
    /// The cluster has enough standbys without this member.
    EnoughStandbys,
}

/// Formats the reason as a clause to follow "because". The word "it" refers to the demoted member.
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Reason::Stops => "it stops",
            Reason::Leaves => "it leaves",
            Reason::Superseded => {
                "the member's address is now used by a server with a different data directory"
            }
            Reason::Gone(time) => return write!(f, "it has not answered for {time:.0?}"),
            Reason::BlocksLeave => {
                "the member is leaving, and the remaining voters must be able to form \
                a majority without an unresponsive voter"
            }
            Reason::FullDisk => "its disk is full",
            Reason::CrashLoop => "it keeps crashing",
            Reason::ListIsFull => "the member is not responding, and the member list is full",
            Reason::TooFewVoters => "the cluster has too few voters",
            Reason::TooManyVoters => "the cluster has too many voters",
            Reason::Zones => "this spreads the voters more evenly across zones",
            Reason::PersistentDisk => "members with persistent disks are preferred as voters",
            Reason::NeedsStandby => "the cluster needs a standby",
            Reason::EnoughStandbys => "the cluster has enough standbys",
        })
    }
}
