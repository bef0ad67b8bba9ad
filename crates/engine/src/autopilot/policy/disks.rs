//! Lasting disks get votes and copies first, and no graceful stop takes their majority (U9).
//!
//! Each move of a vote between healthy members lowers the number of ephemeral voters, or else spreads the voters
//! over the zones, or else lowers the number of unknown disks among them. So no move undoes another.

use atomix_protocol::MemberKind::{Learner, Voter};
use atomix_protocol::ServerId;
use atomix_protocol::autopilot::Intent;

use super::{MemberView, Reason, Step, View};

/// Whether a member's data outlasts its process. The best kind is the lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Disk {
    Persistent,
    /// The member has not connected, or its version does not tell. It counts as lasting, which is the default.
    Unknown,
    Ephemeral,
}

/// The votes on lasting disks, less those on ephemeral ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Margin(i32);

impl Margin {
    pub(crate) fn of(voters: impl Iterator<Item = Disk>) -> Self {
        Margin(voters.map(|disk| if disk == Disk::Ephemeral { -1 } else { 1 }).sum())
    }

    /// Returns whether lasting disks would lose their majority if the vote on `disk` went to an ephemeral one.
    pub(crate) fn needs(self, disk: Disk) -> bool {
        disk == Disk::Persistent && matches!(self.0, 1 | 2)
    }

    /// Returns whether lasting disks would lose their majority by one vote less, or by one more ephemeral vote.
    pub(super) fn is_majority_of_one(self) -> bool {
        self.0 == 1
    }
}

impl MemberView<'_> {
    pub(super) fn is_ephemeral(&self) -> bool {
        self.disk == Disk::Ephemeral
    }

    /// Returns whether it stops gracefully, or may have done so before the leader's process started.
    fn may_have_stopped(&self) -> bool {
        (self.intent == Intent::Stop || !self.was_heard) && !self.is_superseded
    }
}

impl View<'_> {
    pub(super) fn margin(&self) -> Margin {
        Margin::of(self.of_kind(Voter).map(|voter| voter.disk))
    }

    /// Returns the margin if no unknown disk lasts.
    fn worst_margin(&self) -> Margin {
        let disks = self.of_kind(Voter).map(|voter| voter.disk);
        Margin::of(disks.map(|disk| if disk == Disk::Unknown { Disk::Ephemeral } else { disk }))
    }

    /// Returns whether a member's disk suits the vote of `voter`. After a failure, any disk is better than none.
    // Implements U9 of protocol/membership.md.
    pub(super) fn may_succeed(&self, member: &MemberView, voter: &MemberView) -> bool {
        let takes_majority = match member.disk {
            Disk::Persistent => false,
            Disk::Ephemeral if self.margin().needs(voter.disk) => true,
            // A doubt about disks is worth the wait for another member's copy, but not a missing vote.
            _ => self.worst_margin().needs(voter.disk) && self.has_persistent_candidate(),
        };
        !(takes_majority && voter.may_have_stopped())
    }

    /// Returns the stopped voters that no member may replace, and that a new one with an ephemeral disk couldn't either.
    pub(crate) fn held_votes(&self) -> Vec<ServerId> {
        let is_held = |voter: &&MemberView| {
            voter.may_have_stopped() && self.margin().needs(voter.disk) && !self.has_candidate_for(voter)
        };
        self.of_kind(Voter).filter(is_held).map(|voter| voter.id).collect()
    }

    /// Returns whether a voter keeps its vote only because of the other members' disks. No copy would change that.
    pub(super) fn lacks_suitable_successor(&self, voter: &MemberView) -> bool {
        self.non_voters().any(Self::is_healthy) && !self.has_candidate_for(voter)
    }

    /// Returns whether an ephemeral voter must go before this one, in a cluster with too many voters.
    pub(super) fn must_demote_ephemeral_first(&self, voter: &MemberView) -> bool {
        voter.disk == Disk::Persistent && voter.may_have_stopped() && self.margin().is_majority_of_one()
    }

    /// Returns whether a voter that stops may wait for a member whose disk is known to last.
    pub(super) fn awaits_persistent_copy(&self) -> bool {
        self.vacating().any(|(voter, _)| self.worst_margin().needs(voter.disk))
    }

    pub(super) fn has_persistent_candidate(&self) -> bool {
        self.non_voters().any(|member| member.disk == Disk::Persistent && Self::is_healthy(member))
    }

    /// Returns whether a standby's disk suits a further vote. Growth takes the majority from lasting disks only if
    /// they are too few for the wanted number of voters, even with those that have stopped.
    pub(super) fn may_add(&self, standby: &MemberView) -> bool {
        let is_expected = |member: &&MemberView| {
            let stays = member.intent == Intent::Stay && self.failure(member).is_none();
            member.may_have_stopped() || stays
        };
        let members = self.of_kind(Voter).chain(self.non_voters().filter(is_expected));
        let are_enough = members.filter(|member| !member.is_ephemeral()).count() * 2 > self.goal.voters;
        !(standby.is_ephemeral() && self.margin().is_majority_of_one() && are_enough)
    }

    /// Returns whether a member with a lasting disk should get the vote of an ephemeral one.
    pub(super) fn owes_vote(&self) -> bool {
        self.of_kind(Voter).any(MemberView::is_ephemeral)
            && self.non_voters().any(|member| member.disk == Disk::Persistent && self.is_reliable(member))
    }

    /// Moves a vote to a lasting disk. That does not wait for stable voters, which a deployment may never leave.
    pub(super) fn return_vote(&self) -> Option<Step> {
        self.move_vote(Reason::PersistentDisk, |standby, voter| match (standby.disk, voter.disk) {
            (Disk::Persistent, Disk::Ephemeral) => true,
            // The voter's disk may last as well, so the zones must not suffer.
            (Disk::Persistent, Disk::Unknown) if self.is_reliable(voter) => {
                standby.zone == voter.zone || self.voters_in(standby.zone) < self.voters_in(voter.zone)
            }
            _ => false,
        })
    }

    /// Returns whether a standby keeps its role while its disk hangs. Without a copy it would look healthy, and its
    /// kind of disk would get it one again and again.
    pub(super) fn awaits_disk_of(&self, member: &MemberView) -> bool {
        let hangs = member.kind == Learner && member.is_connected && !member.presence.is_up();
        hangs && member.intent == Intent::Stay && self.members.iter().any(|other| other.disk > member.disk)
    }
}
