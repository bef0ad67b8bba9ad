//! Decides which nonvoting members are standbys, which are reserve members, and which are removed.

use core::cmp::Reverse;
use core::time::Duration;

use atomix_protocol::MemberKind::{Learner, Reserve, Voter};
use atomix_protocol::autopilot::Intent;
use atomix_protocol::limits;

use super::{Disk, Health, MemberView, Reason, Step, View};
use crate::members::presence::Presence;

impl<'a> View<'a> {
    /// Chooses the members that should be standbys, best first. Prefers persistent disks, and then the zones
    /// that have the fewest copies of the data.
    pub(super) fn standbys(&self) -> Vec<&MemberView<'a>> {
        let vacancies = self.vacancies();
        let is_suitable = |member: &&MemberView| match member.kind {
            _ if vacancies > 0 => Self::is_healthy(member),
            // A standby keeps its role through a brief failure, because a replacement would have to copy the
            // state.
            Learner => {
                member.intent == Intent::Stay && !member.is_superseded && self.failure(member).is_none()
            }
            _ => self.is_reliable(member),
        };
        let is_disk_first = self.awaits_persistent_copy();
        let mut rest: Vec<_> = self.non_voters().filter(is_suitable).collect();
        let mut chosen: Vec<&MemberView> = Vec::new();
        // A member must become a standby before it can replace a voter with an ephemeral disk. Allow one
        // standby for that purpose even if none are configured.
        let places = (self.goal.standbys + vacancies).max(self.owes_vote().into());
        while chosen.len() < places && !rest.is_empty() {
            let copies =
                |zone| self.voters_in(zone) + chosen.iter().filter(|other| other.zone == zone).count();
            rest.sort_by_cached_key(|member| {
                // Prefer current standbys, then the members that have been responding longest. Otherwise a
                // member that was just demoted for a hung disk could be the first to be promoted again.
                let up = if let Presence::Up(time) = member.presence { time } else { Duration::ZERO };
                let seniority = if member.kind == Learner { Duration::MAX } else { up };
                let is_doubted = is_disk_first && member.disk == Disk::Unknown;
                let safety = (member.is_ephemeral(), is_doubted, copies(member.zone), member.disk);
                Reverse((safety, Reverse(seniority), member.id))
            });
            chosen.extend(rest.pop());
        }
        chosen
    }

    /// Promotes a reserve member that should be a standby. If there is none, demotes a standby that is
    /// unresponsive, is no longer needed, or was replaced after it stopped.
    pub(super) fn balance_standbys(&self) -> Option<Step> {
        let standbys = self.standbys();
        let is_full = |member: &MemberView| matches!(member.health, Health::Full(_));
        // If this many disks are full, the state may be too large for any of them. More standbys would then
        // only fill the remaining members' disks.
        let is_futile = self.non_voters().filter(|member| is_full(member)).count() > self.goal.voters
            && self.of_kind(Voter).all(Self::is_available);
        if !is_futile && let Some(reserve) = standbys.iter().find(|member| member.kind == Reserve) {
            return Some(Step {
                promote: Some((reserve.id, Learner)),
                demote: None,
                reason: Reason::NeedsStandby,
            });
        }
        let are_complete = self.vacancies() == 0
            && standbys.len() >= self.goal.standbys
            && standbys.iter().all(|member| member.is_caught_up);
        self.non_voters().filter(|member| member.kind == Learner && !self.awaits_disk_of(member)).find_map(
            |learner| {
                // Don't demote a standby whose disk is full. Reserve members don't report a full disk, so it
                // would look healthy and be promoted over and over.
                let is_surplus = are_complete
                    && !is_full(learner)
                    && standbys.iter().all(|standby| standby.id != learner.id);
                // Demote a stopped standby once a new server has joined in its place. The new server doesn't
                // know that the standby stopped, so if it became the leader, it would wait for the standby
                // before finishing an upgrade.
                let stop =
                    (learner.intent == Intent::Stop && learner.has_replacement).then_some(Reason::Stops);
                let reason =
                    self.silence(learner).or(stop).or(is_surplus.then_some(Reason::EnoughStandbys))?;
                Some(Step { promote: None, demote: Some((learner.id, Some(Reserve))), reason })
            },
        )
    }

    /// Returns the removals of nonvoting members that are due, starting with the member that has been gone
    /// longest.
    pub(super) fn removals(&self) -> Vec<Step> {
        let is_full = self.members.len() >= limits::MEMBERS;
        let mut members: Vec<_> = self.non_voters().filter(|member| !self.awaits_disk_of(member)).collect();
        members.sort_by_key(|member| Reverse(Self::gone_for(member, Duration::ZERO)));
        let removal = |member: &MemberView| {
            let reason = if member.intent == Intent::Leave {
                Reason::Leaves
            } else if member.is_superseded {
                Reason::Superseded
            } else if let Some(time) = Self::gone_for(member, self.goal.remove_after()) {
                Reason::Gone(time)
            } else {
                let least =
                    if member.intent == Intent::Stop { Duration::ZERO } else { self.goal.stable_after() };
                Self::gone_for(member, least).filter(|_| is_full).map(|_| Reason::ListIsFull)?
            };
            Some(Step { promote: None, demote: Some((member.id, None)), reason })
        };
        members.into_iter().filter_map(removal).collect()
    }
}
