//! Which member should have which role. The policy is a pure function of what the leader sees.
//!
//! A voter loses its vote only to a successor, as a surplus, or because it leaves. So failures never lower the
//! number of voters.

#[cfg(test)]
mod tests;

use core::cmp::Reverse;
use core::fmt;
use core::time::Duration;
use std::collections::BTreeSet;

use atomix_protocol::MemberKind::{Learner, Reserve, Voter};
use atomix_protocol::autopilot::Intent;
use atomix_protocol::{MemberKind, ServerId, limits};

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

/// One member, as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberView<'a> {
    pub(crate) id: ServerId,
    pub(crate) kind: MemberKind,
    pub(crate) zone: &'a str,
    pub(crate) intent: Intent,
    pub(crate) presence: Presence,
    /// False if it was started with a fixed role. It keeps that role, unless it is a voter that is gone.
    pub(crate) is_managed: bool,
    pub(crate) is_leader: bool,
    /// Whether its log is complete enough for a vote.
    pub(crate) is_caught_up: bool,
    /// Whether a later member answers at its address.
    pub(crate) is_superseded: bool,
}

/// One change of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The member that gets a higher role.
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
            Some(Reserve) => "becomes a member without a copy",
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
    /// The member does not answer, and the list has no room for a new one.
    ListIsFull,
    /// The cluster has fewer voters than its settings ask for.
    TooFewVoters,
    /// The cluster has more voters than its settings ask for.
    TooManyVoters,
    /// The voters can be spread over the zones more evenly.
    Zones,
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
            Reason::Superseded => "another data directory answers at its address",
            Reason::Gone(time) => return write!(f, "it has not answered for {time:.0?}"),
            Reason::ListIsFull => "it does not answer, and the list of members is full",
            Reason::TooFewVoters => "the cluster has too few voters",
            Reason::TooManyVoters => "the cluster has too many voters",
            Reason::Zones => "that spreads the voters over the zones",
            Reason::NeedsStandby => "the cluster needs a standby",
            Reason::EnoughStandbys => "the cluster has enough standbys",
        })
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
    /// Returns the steps that are due, the most urgent first. Each is valid only as the next one.
    pub(crate) fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<Step> =
            self.vacating().filter_map(|(voter, why)| self.replace(voter, why)).collect();
        steps.extend(self.add_voter());
        steps.extend(self.balance_voters());
        steps.extend(self.removals());
        steps.extend(self.balance_standbys());
        steps
    }

    /// Returns the steps that become due if no member comes or goes, each with the time until then.
    pub(crate) fn forecast(&self) -> Vec<(Duration, Step)> {
        let Goal { replace_after, .. } = self.goal;
        let waits = self.members.iter().flat_map(|member| match member.presence {
            Presence::Up(time) => [self.goal.stable_after(); 2].map(|due| due.saturating_sub(time)),
            Presence::Gone(time) => {
                [replace_after, self.goal.remove_after()].map(|due| due.saturating_sub(time))
            }
        });
        let mut later = View { members: self.members.clone(), ..*self };
        let mut forecast = Vec::new();
        for wait in waits.chain([Duration::ZERO]).collect::<BTreeSet<_>>() {
            for member in &mut later.members {
                member.presence =
                    match self.members.iter().find(|now| now.id == member.id).map(|now| now.presence) {
                        Some(Presence::Up(time)) => Presence::Up(time.saturating_add(wait)),
                        Some(Presence::Gone(time)) => Presence::Gone(time.saturating_add(wait)),
                        None => member.presence,
                    };
            }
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
    /// can go to another member.
    pub(crate) fn may_go(&self, id: ServerId) -> bool {
        let Some(member) = self.members.iter().find(|member| member.id == id) else { return true };
        let voters = self.of_kind(Voter).count();
        let keeps_vote = voters <= self.goal.voters && !self.has_candidate();
        match (member.intent, member.kind) {
            (Intent::Leave, kind) => kind == Voter && voters == 1 && keeps_vote,
            (_, Voter) => keeps_vote,
            _ => true,
        }
    }

    /// Returns the role of a server that joins.
    pub(crate) fn role_of_newcomer(&self) -> MemberKind {
        let standbys = self
            .standbys()
            .into_iter()
            .filter(|member| member.kind == Learner && member.intent == Intent::Stay);
        if standbys.count() < self.goal.standbys + self.vacancies() { Learner } else { Reserve }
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

    fn is_available(member: &MemberView) -> bool {
        member.intent == Intent::Stay && member.presence.is_up() && !member.is_superseded
    }

    /// Returns whether a server could take a vote: now, or after it has joined and copied the state.
    fn has_candidate(&self) -> bool {
        self.has_applicant || self.non_voters().any(Self::is_available)
    }

    /// Returns the voters that should give up their votes. Those that are gone come first, since that restores
    /// the tolerance. The leader comes last, so that the next leader is one that stays.
    fn vacating(&self) -> impl Iterator<Item = (&MemberView<'a>, Reason)> {
        let reason = |voter: &MemberView| match voter.intent {
            Intent::Leave => Some(Reason::Leaves),
            _ if voter.is_superseded => Some(Reason::Superseded),
            Intent::Stop => Some(Reason::Stops),
            Intent::Stay => Self::gone_for(voter, self.goal.replace_after).map(Reason::Gone),
        };
        let mut vacating: Vec<_> =
            self.of_kind(Voter).filter_map(|voter| Some((voter, reason(voter)?))).collect();
        vacating.sort_by_key(|(voter, _)| (voter.presence.is_up(), voter.is_leader));
        vacating.into_iter()
    }

    /// Returns how many votes need a new holder.
    fn vacancies(&self) -> usize {
        self.goal.voters.saturating_sub(self.of_kind(Voter).count() - self.vacating().count())
    }

    /// Returns how many voters stay in a zone.
    fn voters_in(&self, zone: &str) -> usize {
        let vacating = self.vacating().filter(|(voter, _)| voter.zone == zone).count();
        self.of_kind(Voter).filter(|voter| voter.zone == zone).count() - vacating
    }

    /// Returns the standbys that can vote now, the best first.
    fn successors(&self, must_be_stable: bool) -> Vec<&MemberView<'a>> {
        let can_vote = |member: &&MemberView| {
            let is_ready = member.kind == Learner && member.is_caught_up && Self::is_available(member);
            is_ready && (!must_be_stable || self.is_stable(member))
        };
        let mut successors: Vec<_> = self.non_voters().filter(can_vote).collect();
        successors.sort_by_key(|member| (!self.is_stable(member), self.voters_in(member.zone)));
        successors
    }

    fn replace(&self, voter: &MemberView, reason: Reason) -> Option<Step> {
        let is_removed = matches!(reason, Reason::Leaves | Reason::Superseded);
        let demote = Some((voter.id, (!is_removed).then_some(Learner)));
        let voters = self.of_kind(Voter).count();
        let needs_no_successor =
            voters > self.goal.voters || (reason == Reason::Leaves && voters > 1 && !self.has_candidate());
        if needs_no_successor {
            return Some(Step { promote: None, demote, reason });
        }
        // A voter that is merely silent may return, so only a stable standby is better than it.
        let successor = self.successors(matches!(reason, Reason::Gone(_))).first()?.id;
        Some(Step { promote: Some((successor, Voter)), demote, reason })
    }

    fn add_voter(&self) -> Option<Step> {
        let voters = self.of_kind(Voter).count();
        let successors = self.successors(true);
        let reachable = self.goal.voters.min(voters + successors.len());
        // An even number survives no more failures than one voter less, and needs a larger majority.
        let ends_even =
            reachable == voters + 1 && reachable.is_multiple_of(2) && reachable < self.goal.voters;
        if reachable <= voters || ends_even {
            return None;
        }
        Some(Step {
            promote: Some((successors.first()?.id, Voter)),
            demote: None,
            reason: Reason::TooFewVoters,
        })
    }

    /// Takes a vote from the zone with the most voters, but only while all voters are well.
    fn balance_voters(&self) -> Option<Step> {
        if !self.of_kind(Voter).all(|voter| self.is_stable(voter) && Self::is_available(voter)) {
            return None;
        }
        let managed = self.of_kind(Voter).filter(|voter| voter.is_managed);
        let voter = managed.max_by_key(|voter| (self.voters_in(voter.zone), !voter.is_leader, voter.id))?;
        let demote = Some((voter.id, Some(Learner)));
        if self.of_kind(Voter).count() > self.goal.voters {
            return Some(Step { promote: None, demote, reason: Reason::TooManyVoters });
        }
        let successor = *self.successors(true).first()?;
        let spreads = self.voters_in(successor.zone) + 1 < self.voters_in(voter.zone);
        spreads.then_some(Step { promote: Some((successor.id, Voter)), demote, reason: Reason::Zones })
    }

    /// Returns the members that should have a copy and no vote. They are in the zones with the fewest copies.
    fn standbys(&self) -> Vec<&MemberView<'a>> {
        let vacancies = self.vacancies();
        let is_suitable = |member: &&MemberView| match member.kind {
            _ if vacancies > 0 => Self::is_available(member),
            // A standby that restarts keeps its role, because a new one would have to copy the state.
            Learner => !member.is_superseded && Self::gone_for(member, self.goal.replace_after).is_none(),
            _ => Self::is_available(member) && self.is_stable(member),
        };
        let mut rest: Vec<_> = self.non_voters().filter(is_suitable).collect();
        let mut chosen: Vec<&MemberView> = Vec::new();
        while chosen.len() < self.goal.standbys + vacancies && !rest.is_empty() {
            let copies =
                |zone| self.voters_in(zone) + chosen.iter().filter(|other| other.zone == zone).count();
            rest.sort_by_cached_key(|member| {
                // A member whose disk hangs loses its copy, and must not be the first to get one again.
                let up = if let Presence::Up(time) = member.presence { time } else { Duration::ZERO };
                let seniority = if member.kind == Learner { Duration::MAX } else { up };
                Reverse((copies(member.zone), Reverse(seniority), member.id))
            });
            chosen.extend(rest.pop());
        }
        chosen
    }

    fn balance_standbys(&self) -> Option<Step> {
        let standbys = self.standbys();
        if let Some(reserve) = standbys.iter().find(|member| member.kind == Reserve) {
            return Some(Step {
                promote: Some((reserve.id, Learner)),
                demote: None,
                reason: Reason::NeedsStandby,
            });
        }
        let are_complete = self.vacancies() == 0 && standbys.iter().all(|member| member.is_caught_up);
        self.non_voters().filter(|member| member.kind == Learner).find_map(|learner| {
            let is_surplus = are_complete && standbys.iter().all(|standby| standby.id != learner.id);
            let gone = Self::gone_for(learner, self.goal.replace_after).map(Reason::Gone);
            let reason = gone.or(is_surplus.then_some(Reason::EnoughStandbys))?;
            Some(Step { promote: None, demote: Some((learner.id, Some(Reserve))), reason })
        })
    }

    /// Returns the removals of members without a vote, first of those that have been gone longest.
    fn removals(&self) -> Vec<Step> {
        let is_full = self.members.len() >= limits::MEMBERS;
        let mut members: Vec<_> = self.non_voters().collect();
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
