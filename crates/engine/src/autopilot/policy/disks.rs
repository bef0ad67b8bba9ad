//! Keeps the majority of the votes on persistent disks (U9).
//!
//! Members with persistent disks are the first choice for voters and standbys, and no graceful stop takes
//! their majority away.
//!
//! Moving votes between healthy members can't loop forever. In order of priority, each move reduces the
//! number of ephemeral voters, spreads the voters more evenly across zones, or reduces the number of voters
//! with unknown disks. No move undoes the gain of a higher priority.

use atomix_protocol::MemberKind::{Learner, Voter};
use atomix_protocol::ServerId;
use atomix_protocol::autopilot::Intent;

use super::{MemberView, Reason, Step, View};

/// Whether a member's data survives a restart. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Disk {
    Persistent,
    /// The member hasn't reported its disk type yet. An unknown disk is counted as
    /// persistent, because that is the default. However, unlike a voter whose disk is known to be persistent,
    /// a stopped voter with an unknown disk may be replaced by an ephemeral one (see `Margin::needs`).
    Unknown,
    Ephemeral,
}

/// The number of voters with persistent or unknown disks minus the number with ephemeral ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Margin(i32);

impl Margin {
    pub(crate) fn of(voters: impl Iterator<Item = Disk>) -> Self {
        Margin(voters.map(|disk| if disk == Disk::Ephemeral { -1 } else { 1 }).sum())
    }

    /// Returns whether `disk` is known to be persistent, and persistent disks would lose their majority if an
    /// ephemeral voter replaced the voter with this disk.
    pub(crate) fn needs(self, disk: Disk) -> bool {
        disk == Disk::Persistent && matches!(self.0, 1 | 2)
    }

    /// Returns whether persistent disks would lose their majority if they lost one voter or an ephemeral
    /// voter were added.
    pub(super) fn is_majority_of_one(self) -> bool {
        self.0 == 1
    }
}

impl MemberView<'_> {
    pub(super) fn is_ephemeral(&self) -> bool {
        self.disk == Disk::Ephemeral
    }

    /// Returns whether the member announced a graceful stop, or may have done so before the leader's process
    /// started.
    fn may_have_stopped(&self) -> bool {
        (self.intent == Intent::Stop || !self.was_heard) && !self.is_superseded
    }
}

impl View<'_> {
    pub(super) fn margin(&self) -> Margin {
        Margin::of(self.of_kind(Voter).map(|voter| voter.disk))
    }

    /// Returns the margin under the assumption that every unknown disk is ephemeral.
    fn worst_margin(&self) -> Margin {
        let disks = self.of_kind(Voter).map(|voter| voter.disk);
        Margin::of(disks.map(|disk| if disk == Disk::Unknown { Disk::Ephemeral } else { disk }))
    }

    /// Returns whether `member`'s disk type allows it to replace `voter`.
    ///
    /// Only a voter that may have stopped gracefully restricts the choice. After a failure, any successor is
    /// better than a missing vote.
    // Implements U9 of protocol/membership.md.
    pub(super) fn may_succeed(&self, member: &MemberView, voter: &MemberView) -> bool {
        let takes_majority = match member.disk {
            Disk::Persistent => false,
            Disk::Ephemeral if self.margin().needs(voter.disk) => true,
            // In this case, persistent disks lose their majority only if some unknown disks turn out to be
            // ephemeral. That risk is worth waiting for a persistent candidate to copy the state. If there is
            // no such candidate, it is better to replace the voter anyway.
            _ => self.worst_margin().needs(voter.disk) && self.has_persistent_candidate(),
        };
        !(takes_majority && voter.may_have_stopped())
    }

    /// Returns the stopped voters that can't be replaced, because the replacement must have a persistent disk
    /// and no such member is available.
    pub(crate) fn held_votes(&self) -> Vec<ServerId> {
        let is_held = |voter: &&MemberView| {
            voter.may_have_stopped() && self.margin().needs(voter.disk) && !self.has_candidate_for(voter)
        };
        self.of_kind(Voter).filter(is_held).map(|voter| voter.id).collect()
    }

    /// Returns whether there are healthy nonvoting members, but their disks disqualify all of them from
    /// replacing `voter`. Adding standbys wouldn't help in that case.
    pub(super) fn lacks_suitable_successor(&self, voter: &MemberView) -> bool {
        self.non_voters().any(Self::is_healthy) && !self.has_candidate_for(voter)
    }

    /// Returns whether a cluster with too many voters must demote an ephemeral voter before `voter` to
    /// preserve the persistent majority.
    pub(super) fn must_demote_ephemeral_first(&self, voter: &MemberView) -> bool {
        voter.disk == Disk::Persistent && voter.may_have_stopped() && self.margin().is_majority_of_one()
    }

    /// Returns whether any vacating voter may need a successor whose disk is known to be persistent.
    pub(super) fn awaits_persistent_copy(&self) -> bool {
        self.vacating().any(|(voter, _)| self.worst_margin().needs(voter.disk))
    }

    pub(super) fn has_persistent_candidate(&self) -> bool {
        self.non_voters().any(|member| member.disk == Disk::Persistent && Self::is_healthy(member))
    }

    /// Returns whether `standby`'s type of disk allows it to become an additional voter.
    ///
    /// Adding a voter may cost persistent disks their majority only if there are too few of them to form a
    /// majority of the configured number of voters, even counting those that stopped.
    pub(super) fn may_add(&self, standby: &MemberView) -> bool {
        let is_expected = |member: &&MemberView| {
            let stays = member.intent == Intent::Stay && self.failure(member).is_none();
            member.may_have_stopped() || stays
        };
        let members = self.of_kind(Voter).chain(self.non_voters().filter(is_expected));
        let are_enough = members.filter(|member| !member.is_ephemeral()).count() * 2 > self.goal.voters;
        !(standby.is_ephemeral() && self.margin().is_majority_of_one() && are_enough)
    }

    /// Returns whether a reliable member with a persistent disk should replace a voter with an ephemeral one.
    pub(super) fn owes_vote(&self) -> bool {
        self.of_kind(Voter).any(MemberView::is_ephemeral)
            && self.non_voters().any(|member| member.disk == Disk::Persistent && self.is_reliable(member))
    }

    /// Returns a step that moves a vote to a member with a persistent disk.
    ///
    /// Unlike `balance_voters`, this doesn't wait for all voters to be stable, which may never happen while
    /// deployments keep replacing them.
    pub(super) fn return_vote(&self) -> Option<Step> {
        self.move_vote(Reason::PersistentDisk, |standby, voter| match (standby.disk, voter.disk) {
            (Disk::Persistent, Disk::Ephemeral) => true,
            // This voter's disk may already be persistent, so replace the voter only if that doesn't spread
            // the voters less evenly across zones.
            (Disk::Persistent, Disk::Unknown) if self.is_reliable(voter) => {
                standby.zone == voter.zone || self.voters_in(standby.zone) < self.voters_in(voter.zone)
            }
            _ => false,
        })
    }

    /// Returns whether a standby keeps its role even though its disk seems to be hung.
    ///
    /// As a reserve member it would look healthy, so it would be promoted over and over in preference to
    /// members with a worse type of disk.
    pub(super) fn awaits_disk_of(&self, member: &MemberView) -> bool {
        let hangs = member.kind == Learner && member.is_connected && !member.presence.is_up();
        hangs && member.intent == Intent::Stay && self.members.iter().any(|other| other.disk > member.disk)
    }
}
