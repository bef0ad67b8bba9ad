//! Prevents an instance that keeps crashing from holding more than one share of the shards, even if it joins
//! under a new name each time (L32).
//!
//! The servers can't tell which names belong to the same instance, but they know that those names never run
//! at the same time. We therefore detect a *crash loop* when a process exits early, and a member that joined
//! after that exit then exits early too. Instances that a deployment kills were running at the same time, so
//! they don't look like a crash loop. Neither does a member that keeps restarting under its own name, which
//! `health` deals with instead.
//!
//! During a crash loop, a new name *waits* until it is *established*, two session timeouts after it joined.
//! By then, the sessions of the instance's earlier names have expired, and we end their grace periods. The
//! instance therefore has at most one name that isn't waiting. `quotas` decides what a waiting member gets.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_resource::parts::Deadlines;
use atomix_resource::{Caller, ClusterTime, Context, Feature, Index, TimerId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::releases::DEPLOYMENT_PAUSE;
use super::{MemberId, Shards};
use crate::shards::op::Departure;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Newcomers {
    /// Has an entry for each member. The entry of a removed member remains until the next rebalancing.
    #[serde(with = "atomix_resource::ordered")]
    pub(super) lives: OrdMap<MemberId, Life>,
    pub(super) early_exits: EarlyExits,
    /// The waiting members, each with the time when it is established.
    pub(super) waits: Deadlines<MemberId>,
    /// The members that a deployment keeps from their shares, each with the time when it gets its share
    /// anyway.
    pub(super) shortfalls: Deadlines<MemberId>,
}

/// Describes a member and its active process, or its most recent process if the member is absent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Life {
    /// The time when a process first joined under this member's name.
    pub(super) joined: ClusterTime,
    pub(super) established: ClusterTime,
    /// The time when the process became active.
    pub(super) since: ClusterTime,
    /// The process counts as having exited early if we notice its exit before this time.
    pub(super) young_until: ClusterTime,
    /// The time when we noticed the process's exit, or `None` while it is running.
    pub(super) exited: Option<ClusterTime>,
    /// The timeout of the process's session.
    pub(super) timeout: Duration,
    pub(super) release: Option<String>,
    /// The index of the join that introduced the release. All members with that release have the same value.
    pub(super) release_since: Index,
}

impl Life {
    /// Returns how long a member must run to be established. A session expires slightly more than one timeout
    /// after its process dies, so this is two timeouts.
    pub(super) fn settling_time(&self) -> Duration {
        self.timeout.saturating_mul(2)
    }

    fn has_exited_early(&self) -> bool {
        self.exited.is_some_and(|exited| exited < self.young_until)
    }
}

/// The most recent series of early exits. Handoffs don't count, because they leave no shards idle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct EarlyExits {
    /// The estimated time when the first process of the series died.
    pub(super) first_death: ClusterTime,
    /// The time when the series ends. A process that becomes active before then and exits early continues it.
    pub(super) until: ClusterTime,
    /// Whether a member that joined after `first_death` also exited early.
    pub(super) is_crash_loop: bool,
    /// Whether one of the processes had the longest-running release.
    pub(super) has_oldest_release: bool,
}

impl EarlyExits {
    fn add(&mut self, now: ClusterTime, life: &Life, death: ClusterTime, has_oldest_release: bool) {
        if life.since >= self.until {
            *self = EarlyExits { first_death: death, ..EarlyExits::default() };
        }
        // We notice a crash later than an orderly exit, so the deaths may be out of order.
        self.first_death = self.first_death.min(death);
        self.until = self.until.max(now.plus(life.young_until.since(life.since)));
        self.is_crash_loop |= life.joined > self.first_death;
        self.has_oldest_release |= has_oldest_release;
    }
}

impl Newcomers {
    pub(super) fn has_crash_loop(&self, now: ClusterTime) -> bool {
        self.early_exits.is_crash_loop && now < self.early_exits.until
    }

    /// Returns the `release_since` of the longest-running release.
    fn oldest_release(&self) -> Option<Index> {
        self.lives.values().filter(|life| life.exited.is_none()).map(|life| life.release_since).min()
    }

    pub(super) fn has_oldest_release(&self, member: MemberId) -> bool {
        self.lives.get(&member).is_some_and(|life| Some(life.release_since) == self.oldest_release())
    }

    /// Returns whether an absent member appears to be a name that an instance in a crash loop left behind.
    pub(super) fn has_crashed(&self, member: MemberId) -> bool {
        let is_of_loop = |life: &Life| life.has_exited_early() && life.since > self.early_exits.first_death;
        self.early_exits.is_crash_loop && self.lives.get(&member).is_some_and(is_of_loop)
    }

    /// Returns whether a member is too likely to crash to host a test move.
    pub(super) fn may_crash(&self, now: ClusterTime, member: MemberId) -> bool {
        let is_young = |life: &Life| life.joined > self.early_exits.first_death && now < life.young_until;
        self.is_waiting(member) || (self.has_crash_loop(now) && self.lives.get(&member).is_some_and(is_young))
    }

    fn is_waiting(&self, member: MemberId) -> bool {
        self.waits.remaining(&member, ClusterTime::default()).is_some()
    }

    pub(super) fn note_removal(&mut self, cx: &mut Context<'_>, member: MemberId) {
        self.waits.clear(cx, &member);
        self.shortfalls.clear(cx, &member);
        if let Some(life) = self.lives.get_mut(&member) {
            life.exited.get_or_insert(cx.time());
        }
    }

    /// During a crash loop, makes the running members wait that `is_new` selects, unless they are
    /// established.
    fn hold_back(&mut self, cx: &mut Context<'_>, is_new: impl Fn(MemberId, &Life) -> bool) {
        let now = cx.time();
        if !self.has_crash_loop(now) {
            return;
        }
        let spared = self.oldest_release().filter(|_| !self.early_exits.has_oldest_release);
        for (member, life) in &self.lives {
            let may_wait = now < life.established && life.exited.is_none();
            if may_wait && is_new(*member, life) && Some(life.release_since) != spared {
                self.waits.set(cx, *member, life.established.since(now));
            }
        }
    }
}

impl Shards {
    pub(super) fn newcomers(&self) -> &Newcomers {
        &self.supervision.health.arrivals.current
    }

    pub(super) fn newcomers_mut(&mut self) -> &mut Newcomers {
        &mut self.supervision.health.arrivals.current
    }

    pub(super) fn is_waiting(&self, member: MemberId) -> bool {
        self.newcomers().is_waiting(member) || self.suspects().is_waiting(member)
    }

    /// Returns the running members that aren't waiting, each with its active process.
    pub(super) fn admitted(&self) -> impl Iterator<Item = (MemberId, Caller)> {
        let members = self.members.iter().filter(|(id, _)| !self.is_waiting(**id));
        members.filter_map(|(id, member)| Some((*id, member.process?)))
    }

    /// Records that `process` became the active process of `member`, and decides whether the member must
    /// wait.
    pub(super) fn note_start(&mut self, cx: &mut Context<'_>, member: MemberId, process: Caller) {
        if !cx.is_on(Feature::ShardBounds) {
            return self.legacy_note_start(cx, member, process);
        }
        let Some(started) = self.processes.get(&process) else { return };
        let (now, lives) = (cx.time(), &self.newcomers().lives);
        let release = self.label_of(process).map(String::from);
        let peer = lives.values().find(|life| life.release == release);
        let mut life = Life {
            joined: now,
            since: now,
            timeout: cx.timeout_of(process.session).unwrap_or_default(),
            release_since: peer.map_or(started.joined, |peer| peer.release_since),
            release,
            ..Life::default()
        };
        // A process that outlives its predecessor's session and grace period, and a deployment's pause, can't
        // leave a growing number of old names behind. Noticing its own crash takes another timeout.
        life.young_until = now.plus(life.settling_time()).plus(DEPLOYMENT_PAUSE);
        if let Some(former) = lives.get(&member) {
            (life.joined, life.established) = (former.joined, former.established);
        } else {
            life.established = now.plus(life.settling_time());
            life.young_until = life.young_until.plus(Duration::from_millis(started.grace_ms));
        }
        if self.newcomers_mut().lives.insert(member, life).is_none() {
            self.newcomers_mut().hold_back(cx, |id, _| id == member);
        }
    }

    /// Records that a member's active process exited. An early exit can start or continue a crash loop.
    pub(super) fn note_exit(
        &mut self,
        cx: &mut Context<'_>,
        member: MemberId,
        departure: Departure,
        has_lost_session: bool,
    ) {
        let (now, newcomers) = (cx.time(), self.newcomers_mut());
        let has_oldest_release = newcomers.has_oldest_release(member);
        let Some(life) = newcomers.lives.get_mut(&member) else { return };
        life.exited = Some(now);
        if life.has_exited_early() && (departure == Departure::Restart || has_lost_session) {
            // If the session was lost, assume that the process died one session timeout ago.
            let silence = if has_lost_session { life.timeout } else { Duration::ZERO };
            let death = life.since.plus(now.since(life.since).saturating_sub(silence));
            newcomers.early_exits.add(now, life, death, has_oldest_release);
            // The instance may have joined under its next names before we noticed this exit.
            newcomers.hold_back(cx, |_, other| other.joined > death);
        }
    }

    /// Ends the waits of the members that are now established. Returns those that must get their shares even
    /// during a deployment.
    pub(super) fn end_waits(&mut self, cx: &mut Context<'_>, timer: TimerId) -> Vec<MemberId> {
        let mut due = Vec::new();
        if !cx.is_on(Feature::ShardBounds) {
            self.legacy_end_waits(cx, timer);
            return due;
        }
        let is_over = |id| self.newcomers().waits.remaining(id, cx.time()) == Some(Duration::ZERO);
        if self.admitted().next().is_none() && self.members.keys().any(is_over) {
            // Divide the shards of the crashed members now, while all running members are still waiting. If
            // we did it later, the first member to be established would get all of those shards.
            self.remove_crashed_members(cx);
            self.rebalance(cx);
        }
        while let Some(member) = self.newcomers_mut().waits.next_due(cx, timer) {
            self.remove_crashed_members(cx);
            due.extend(self.note_arrival(cx, member).then_some(member));
        }
        due
    }

    /// Ends the grace periods of the members that exited early. They may be earlier names of the member that
    /// is about to get a share.
    fn remove_crashed_members(&mut self, cx: &mut Context<'_>) {
        let crashed = self.newcomers().lives.iter().filter(|(_, life)| life.has_exited_early());
        for member in Vec::from_iter(crashed.map(|(member, _)| *member)) {
            self.remove_member(cx, member);
        }
    }

    /// Drops the records of removed members, and returns those that left before they were established.
    pub(super) fn forget_removed_members(&mut self) -> BTreeSet<MemberId> {
        let removed = self.newcomers().lives.keys().filter(|member| !self.members.contains_key(*member));
        let mut removed = BTreeSet::from_iter(removed.copied());
        removed.retain(|member| {
            let life = self.newcomers_mut().lives.remove(member);
            life.is_some_and(|life| life.exited.is_some_and(|exited| exited < life.established))
        });
        removed
    }

    /// Makes the members that aren't established start over. A new Raft leader resets the timeout of every
    /// session, so the sessions of dead processes take longer to expire.
    pub(super) fn leader_changed(&mut self, cx: &mut Context<'_>) {
        if !cx.is_on(Feature::ShardBounds) {
            return self.legacy_restart_waits(cx);
        }
        self.adopt_legacy_members(cx);
        let (now, newcomers) = (cx.time(), self.newcomers_mut());
        for (member, mut life) in newcomers.lives.clone() {
            if life.exited.is_some() || now >= life.young_until {
                continue;
            }
            let end = now.plus(life.settling_time());
            life.young_until = life.young_until.max(end);
            if now < life.established || newcomers.is_waiting(member) {
                life.established = end;
            }
            if newcomers.is_waiting(member) {
                newcomers.early_exits.until = newcomers.early_exits.until.max(end);
                newcomers.waits.set(cx, member, life.settling_time());
            }
            newcomers.lives.insert(member, life);
        }
    }
}
