//! Which member should have which role. The policy is a pure function of what the leader sees.
//!
//! A voter loses its vote only to a successor, as a surplus, or because a voter leaves. So failures alone
//! never lower the number of voters.

mod disks;
#[cfg(test)]
mod search;
mod standbys;
mod step;
#[cfg(test)]
mod tests;

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::BTreeSet;

use atomix_protocol::MemberKind::{Learner, Reserve, Voter};
use atomix_protocol::autopilot::Intent;
use atomix_protocol::{MemberKind, ServerId, limits};

pub(crate) use self::disks::{Disk, Margin};
pub use self::step::{Reason, Step};
use crate::members::presence::Presence;

/// Maximum number of steps that a forecast follows at one time. That is enough to change each member twice.
const MAX_STEPS: usize = 2 * limits::MEMBERS;

/// What the settings ask for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal {
    pub(crate) voters: usize,
    /// Members without a vote that keep a copy.
    pub(crate) standbys: usize,
    /// Time after which a member that does not answer loses its role.
    pub(crate) replace_after: Duration,
}

impl Goal {
    /// Returns how long a member must have answered before it gets a role that can wait.
    fn stable_after(self) -> Duration {
        self.replace_after / 5
    }

    /// Returns how long a member without a vote stays in the list while it does not answer.
    fn remove_after(self) -> Duration {
        self.replace_after.saturating_mul(10)
    }
}

/// Returns whether a cluster with these numbers of voters and of possible further ones gets another voter.
pub(super) fn grows(voters: usize, candidates: usize, wanted: usize) -> bool {
    let reachable = wanted.min(voters + candidates);
    // An even number survives no more failures than one voter less, and needs a larger majority.
    let ends_even = reachable == voters + 1 && reachable.is_multiple_of(2) && reachable < wanted;
    reachable > voters && !ends_even
}

/// Whether a member that answers is fit for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Good,
    /// Its disk has been full for this time.
    Full(Duration),
    /// Its process crashes again and again.
    CrashLoop,
}

/// One member, as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberView<'a> {
    pub(crate) id: ServerId,
    pub(crate) kind: MemberKind,
    pub(crate) zone: &'a str,
    pub(crate) intent: Intent,
    pub(crate) disk: Disk,
    pub(crate) presence: Presence,
    /// Whether the leader has a link to it. If it is gone all the same, its disk probably hangs.
    pub(crate) is_connected: bool,
    /// Whether it has connected since the leader's process started. Otherwise its intent is unknown.
    pub(crate) was_heard: bool,
    pub(crate) health: Health,
    /// False if it was started with a fixed role. It keeps that role, unless it is a voter that is gone.
    pub(crate) is_managed: bool,
    pub(crate) is_leader: bool,
    /// Whether its log is complete enough for a vote.
    pub(crate) is_caught_up: bool,
    /// Whether a later member answers at its address.
    pub(crate) is_superseded: bool,
    /// Whether a new server has joined during its current absence, as in a deployment.
    pub(crate) has_replacement: bool,
}

impl MemberView<'_> {
    /// Lets time pass without any change in the member's condition.
    fn advance(&mut self, elapsed: Duration) {
        let (Presence::Up(time) | Presence::Gone(time)) = &mut self.presence;
        *time = time.saturating_add(elapsed);
        if let Health::Full(time) = &mut self.health {
            *time = time.saturating_add(elapsed);
        }
    }
}

/// What the leader sees.
pub(crate) struct View<'a> {
    pub(crate) goal: Goal,
    pub(crate) members: Vec<MemberView<'a>>,
    /// Whether a server waits for room in the list of members.
    pub(crate) has_applicant: bool,
}

impl<'a> View<'a> {
    /// Returns the steps that are due, the most urgent first. Each is valid only as the next one (U2).
    pub(crate) fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<Step> =
            self.vacating().filter_map(|(voter, why)| self.replace(voter, why)).collect();
        steps.extend(self.add_voter());
        steps.extend(self.balance_voters());
        steps.extend(self.return_vote());
        steps.extend(self.removals());
        steps.extend(self.balance_standbys());
        steps
    }

    /// Returns the steps that become due if no member comes or goes, each with the time until then.
    pub(crate) fn forecast(&self) -> Vec<(Duration, Step)> {
        let waits = self.members.iter().flat_map(|member| match member.presence {
            Presence::Up(time) => [self.goal.stable_after(); 2].map(|due| due.saturating_sub(time)),
            Presence::Gone(time) => {
                [self.replacement_delay(member), self.goal.remove_after()].map(|due| due.saturating_sub(time))
            }
        });
        let full_disks = self.members.iter().filter_map(|member| match member.health {
            Health::Full(time) => Some(self.goal.replace_after.saturating_sub(time)),
            Health::Good | Health::CrashLoop => None,
        });
        let mut later = View { members: self.members.clone(), ..*self };
        let mut forecast = Vec::new();
        let mut elapsed = Duration::ZERO;
        for wait in waits.chain(full_disks).chain([Duration::ZERO]).collect::<BTreeSet<_>>() {
            later.members.iter_mut().for_each(|member| member.advance(wait - elapsed));
            elapsed = wait;
            forecast
                .extend(core::iter::from_fn(|| later.take_step()).take(MAX_STEPS).map(|step| (wait, step)));
        }
        forecast
    }

    /// Applies the most urgent step. A member that gets a copy has caught up at once.
    fn take_step(&mut self) -> Option<Step> {
        let step = *self.steps().first()?;
        for (id, kind) in step.changes() {
            self.members.retain(|member| member.id != id || kind.is_some());
            for (member, kind) in self.members.iter_mut().filter(|member| member.id == id).zip(kind) {
                member.kind = kind;
                member.is_caught_up = kind != Reserve;
            }
        }
        Some(step)
    }

    /// Returns whether a member that wants to stop or to leave should do so now. It waits as long as its vote
    /// can go to another member (U3).
    pub(crate) fn may_go(&self, id: ServerId) -> bool {
        let Some(member) = self.members.iter().find(|member| member.id == id) else { return true };
        let voters = self.of_kind(Voter).count();
        let keeps_vote = voters <= self.goal.voters && !self.has_candidate_for(member);
        match (member.intent, member.kind) {
            (Intent::Leave, kind) => kind == Voter && voters == 1 && keeps_vote,
            (_, Voter) => keeps_vote,
            _ => true,
        }
    }

    /// Returns the role of a server that joins.
    pub(crate) fn role_of_newcomer(&self) -> MemberKind {
        let standbys = self.standbys().into_iter().filter(|member| member.kind == Learner);
        if standbys.count() < self.goal.standbys + self.vacancies() { Learner } else { Reserve }
    }

    /// Returns the healthy standby that would get the next vote.
    pub(crate) fn best_successor(&self) -> Option<ServerId> {
        self.successors(Self::is_healthy).first().map(|standby| standby.id)
    }

    fn of_kind(&self, kind: MemberKind) -> impl Iterator<Item = &MemberView<'a>> {
        self.members.iter().filter(move |member| member.kind == kind)
    }

    fn non_voters(&self) -> impl Iterator<Item = &MemberView<'a>> {
        self.members.iter().filter(|member| member.is_managed && member.kind != Voter)
    }

    fn is_stable(&self, member: &MemberView) -> bool {
        matches!(member.presence, Presence::Up(time) if time >= self.goal.stable_after())
    }

    fn gone_for(member: &MemberView, least: Duration) -> Option<Duration> {
        match member.presence {
            Presence::Gone(time) if time >= least => Some(time),
            _ => None,
        }
    }

    /// Returns how long a silent member keeps its role. A deployment waits for that time.
    fn replacement_delay(&self, member: &MemberView) -> Duration {
        if member.has_replacement { self.goal.stable_after() } else { self.goal.replace_after }
    }

    /// Returns the reason to take the role of a member that has been silent for too long.
    fn silence(&self, member: &MemberView) -> Option<Reason> {
        Self::gone_for(member, self.replacement_delay(member)).map(Reason::Gone)
    }

    /// Returns the lasting failure for which another member should take this one's place.
    fn failure(&self, member: &MemberView) -> Option<Reason> {
        let illness = match member.health {
            Health::Full(time) if time >= self.goal.replace_after => Some(Reason::FullDisk),
            Health::CrashLoop => Some(Reason::CrashLoop),
            Health::Good | Health::Full(_) => None,
        };
        self.silence(member).or(illness.filter(|_| member.is_managed))
    }

    fn is_healthy(member: &MemberView) -> bool {
        Self::is_available(member) && member.health == Health::Good
    }

    fn is_available(member: &MemberView) -> bool {
        member.intent == Intent::Stay && member.presence.is_up() && !member.is_superseded
    }

    /// Returns whether a server could take a voter's vote: now, or after it has joined and copied the state.
    fn has_candidate_for(&self, voter: &MemberView) -> bool {
        self.has_applicant
            || self.non_voters().any(|other| Self::is_healthy(other) && self.may_succeed(other, voter))
    }

    /// Returns the voters that should give up their votes. Those that are gone come first, since that restores
    /// the tolerance. The leader comes last, so that the next leader is one that stays.
    fn vacating(&self) -> impl Iterator<Item = (&MemberView<'a>, Reason)> {
        let reason = |voter: &MemberView| match voter.intent {
            Intent::Leave => Some(Reason::Leaves),
            _ if voter.is_superseded => Some(Reason::Superseded),
            Intent::Stop => Some(Reason::Stops),
            Intent::Stay => self.failure(voter),
        };
        let mut vacating: Vec<_> =
            self.of_kind(Voter).filter_map(|voter| Some((voter, reason(voter)?))).collect();
        vacating.sort_by_key(|(voter, _)| (voter.presence.is_up(), voter.is_leader));
        vacating.into_iter()
    }

    /// Returns how many votes need a new holder.
    fn vacancies(&self) -> usize {
        let vacating = self.vacating().filter(|(voter, _)| !self.lacks_suitable_successor(voter));
        self.goal.voters.saturating_sub(self.of_kind(Voter).count() - vacating.count())
    }

    /// Returns how many voters stay in a zone.
    fn voters_in(&self, zone: &str) -> usize {
        let vacating = self.vacating().filter(|(voter, _)| voter.zone == zone).count();
        self.of_kind(Voter).filter(|voter| voter.zone == zone).count() - vacating
    }

    /// Returns the standbys that can vote now and meet a condition, the best first.
    fn successors(&self, suits: impl Fn(&MemberView) -> bool) -> Vec<&MemberView<'a>> {
        let can_vote = |member: &&MemberView| {
            member.kind == Learner && member.is_caught_up && Self::is_available(member) && suits(member)
        };
        let mut successors: Vec<_> = self.non_voters().filter(can_vote).collect();
        successors.sort_by_key(|member| {
            let is_ill = !Self::is_healthy(member);
            (is_ill, member.is_ephemeral(), !self.is_stable(member), self.voters_in(member.zone), member.disk)
        });
        successors
    }

    /// Returns whether a member is good enough for a role that can wait.
    fn is_reliable(&self, member: &MemberView) -> bool {
        Self::is_healthy(member) && self.is_stable(member)
    }

    fn replace(&self, voter: &MemberView, reason: Reason) -> Option<Step> {
        if reason == Reason::Leaves {
            return self.dismiss(voter);
        }
        let demote = Some((voter.id, (reason != Reason::Superseded).then_some(Learner)));
        let needs_no_successor = self.of_kind(Voter).count() > self.goal.voters;
        if needs_no_successor {
            return self.shrink(voter, Step { promote: None, demote, reason });
        }
        let successors = self.successors(|standby| match reason {
            _ if !self.may_succeed(standby, voter) => false,
            // A voter that is merely silent may return, so only a stable standby is better than it.
            Reason::Gone(_) => self.is_stable(standby),
            Reason::FullDisk | Reason::CrashLoop => self.is_reliable(standby),
            _ => true,
        });
        Some(Step { promote: Some((successors.first()?.id, Voter)), demote, reason })
    }

    /// Returns the next step towards `demotion` of a voter that needs no successor, because there are too many.
    fn shrink(&self, voter: &MemberView, demotion: Step) -> Option<Step> {
        let step = if self.must_demote_ephemeral_first(voter) { self.demote_surplus()? } else { demotion };
        let (demoted, _) = step.demote?;
        let rest = self.of_kind(Voter).filter(|other| other.id != demoted);
        let (responding, silent): (Vec<&MemberView>, Vec<_>) = rest.partition(|other| other.presence.is_up());
        if responding.len() > silent.len() {
            return Some(step);
        }
        // Consensus would reject that step, and a voter that is stopping would then take the majority with it. Demote
        // a silent voter first, unless persistent disks need its vote.
        let can_go = |other: &&MemberView| {
            !other.presence.is_up() && (other.is_ephemeral() || !self.margin().is_majority_of_one())
        };
        let demote = Some((self.dispensable_voters().into_iter().find(can_go)?.id, Some(Learner)));
        Some(Step { promote: None, demote, reason: Reason::TooManyVoters })
    }

    /// Returns the next step towards the removal of a voter that leaves.
    fn dismiss(&self, voter: &MemberView) -> Option<Step> {
        let removal = Step { promote: None, demote: Some((voter.id, None)), reason: Reason::Leaves };
        let voters = self.of_kind(Voter).count();
        if voters <= self.goal.voters {
            let staying = self.of_kind(Voter).filter(|other| Self::is_available(other)).count();
            // The voter may be killed before a candidate has its copy. The voters that stay must survive that.
            let can_wait = voter.presence.is_up() && (staying == 0 || staying * 2 > voters);
            let awaits_lasting =
                can_wait && self.margin().needs(voter.disk) && self.has_persistent_candidate();
            let successors = self.successors(|standby| {
                (Self::is_healthy(standby) || staying == 0) && !(awaits_lasting && standby.is_ephemeral())
            });
            if let Some(successor) = successors.first() {
                return Some(Step { promote: Some((successor.id, Voter)), ..removal });
            }
            if voters == 1 || (can_wait && self.has_candidate_for(voter)) {
                return None;
            }
        }
        let others = self.of_kind(Voter).filter(|other| other.id != voter.id);
        let silent: Vec<_> = others.filter(|other| !other.presence.is_up()).collect();
        let answering = voters - 1 - silent.len();
        match silent.iter().min_by_key(|other| Reverse(other.disk)) {
            // Both votes go in one change. Between two changes, the majority would need the voter that leaves.
            Some(other) if answering <= silent.len() => {
                Some(Step { promote: Some((other.id, Learner)), reason: Reason::BlocksLeave, ..removal })
            }
            _ => Some(removal),
        }
    }

    fn add_voter(&self) -> Option<Step> {
        let voters = self.of_kind(Voter).count();
        // After an even number, one more voter does not enlarge the majority. So it need not be stable.
        let is_even = voters.is_multiple_of(2);
        let successors =
            self.successors(|standby| Self::is_healthy(standby) && (is_even || self.is_stable(standby)));
        if !grows(voters, successors.len(), self.goal.voters) {
            return None;
        }
        let successor = successors.first().filter(|standby| self.may_add(standby))?;
        Some(Step { promote: Some((successor.id, Voter)), demote: None, reason: Reason::TooFewVoters })
    }

    /// Returns the voters whose roles the leader chooses, first the one that the cluster needs least.
    fn dispensable_voters(&self) -> Vec<&MemberView<'a>> {
        let mut voters: Vec<_> = self.of_kind(Voter).filter(|voter| voter.is_managed).collect();
        voters.sort_by_cached_key(|voter| {
            let is_ill = !Self::is_healthy(voter);
            let crowding = self.voters_in(voter.zone);
            Reverse((voter.is_ephemeral(), is_ill, crowding, voter.disk, !voter.is_leader, voter.id))
        });
        voters
    }

    fn demote_surplus(&self) -> Option<Step> {
        let demote = Some((self.dispensable_voters().first()?.id, Some(Learner)));
        Some(Step { promote: None, demote, reason: Reason::TooManyVoters })
    }

    /// Returns the best move of a vote to a reliable standby, among those that `is_gain` accepts. It gets the
    /// standby and the voter.
    fn move_vote(&self, reason: Reason, is_gain: impl Fn(&MemberView, &MemberView) -> bool) -> Option<Step> {
        let voters = self.dispensable_voters();
        self.successors(|standby| self.is_reliable(standby)).into_iter().find_map(|standby| {
            let voter = voters.iter().find(|voter| is_gain(standby, voter))?;
            Some(Step { promote: Some((standby.id, Voter)), demote: Some((voter.id, Some(Learner))), reason })
        })
    }

    /// Takes a vote from the zone with the most voters, but only while all voters are well.
    fn balance_voters(&self) -> Option<Step> {
        if !self.of_kind(Voter).all(|voter| self.is_reliable(voter)) {
            return None;
        }
        if self.of_kind(Voter).count() > self.goal.voters {
            return self.demote_surplus();
        }
        self.move_vote(Reason::Zones, |standby, voter| {
            let is_as_lasting = voter.is_ephemeral() || !standby.is_ephemeral();
            is_as_lasting && self.voters_in(standby.zone) + 1 < self.voters_in(voter.zone)
        })
    }
}
