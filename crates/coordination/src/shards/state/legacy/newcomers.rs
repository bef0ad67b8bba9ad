//! The crash loop rules of 0.1.5 and 0.1.6.
//!
//! The servers can't tell which names belong to the same instance, but they know that those names never run
//! at the same time. We therefore detect a *crash loop* when a process exits early, and a member that joined
//! after that exit then exits early too. An exit is *early* if we see it before `Life::young_until`.
//! Instances that a deployment kills were running at the same time, so they don't look like a crash loop.
//!
//! A name that joins during a crash loop is a *suspect*. Before it gets shards, a suspect waits long enough
//! for the sessions of its possible predecessors to expire. If it is still running then, it *replaces* those
//! predecessors, which ends their grace periods. The `releases` module decides which names can skip the wait.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_resource::parts::Deadlines;
use atomix_resource::{Caller, ClusterTime, Context, Feature, TimerId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::releases::FailedReleases;
use crate::shards::op::Departure;
use crate::shards::state::releases::DEPLOYMENT_PAUSE;
use crate::shards::state::{MemberId, Shards, Slot, is_default, read_last};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::shards::state) struct Newcomers {
    #[serde(with = "atomix_resource::ordered")]
    pub(super) lives: OrdMap<MemberId, Life>,
    /// The members that must wait before they get shards, each with the time when its wait ends.
    pub(super) waits: Deadlines<MemberId>,
    /// The recent processes that exited soon after starting and left their shards idle. This excludes
    /// processes that handed off their shards.
    pub(super) series: Series,
    /// Like `series`, but also includes processes that handed off their shards. A handoff leaves no shards
    /// idle, but repeated handoffs could still keep a deployment from ever ending.
    turnover: Series,
    /// Empty until `Feature::EvenShares` is enabled, so that 0.1.5 can read the snapshot.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "read_last")]
    pub(super) failed_releases: FailedReleases,
}

/// Describes a member's active process, or its most recent one if the member is absent.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Life {
    /// The time when a process first joined under this member's name.
    pub(super) joined: ClusterTime,
    /// The time when the process became active.
    pub(super) since: ClusterTime,
    /// The process counts as having exited early if we notice its exit before this time.
    pub(super) young_until: ClusterTime,
    /// The timeout of the process's session.
    timeout: Duration,
    /// Whether the member may be part of a crash loop. This is set when we make the member wait for shards.
    /// It is also set when the member's process exits early, if it started after the first exit in the
    /// current `Series`.
    pub(super) is_suspect: bool,
}

/// Tracks a run of processes that each exited soon after starting. Only the most recent run is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Series {
    /// The estimated time when the first process of the series died.
    pub(super) first_death: ClusterTime,
    /// The time when the series ends. A process that becomes active before then and exits early is added to
    /// the series.
    pub(super) until: ClusterTime,
    /// The longest session timeout of any process in the series.
    timeout: Duration,
    /// Whether a member that joined after `first_death` also exited early.
    pub(super) is_crash_loop: bool,
}

impl Series {
    /// Records that a process exited early. If the process became active after the current series ended, its
    /// exit starts a new series.
    fn add(&mut self, now: ClusterTime, life: &Life, death: ClusterTime) {
        if life.since >= self.until {
            *self = Series { first_death: death, ..Series::default() };
        }
        self.until = self.until.max(now.plus(life.young_until.since(life.since)));
        self.timeout = self.timeout.max(life.timeout);
        self.is_crash_loop |= life.joined > self.first_death;
    }

    fn is_looping(&self, now: ClusterTime) -> bool {
        self.is_crash_loop && now < self.until
    }

    /// Returns how long a member that may be part of a crash loop must wait before it gets shards.
    ///
    /// A session expires slightly more than one timeout after its process dies, so the wait is two timeouts.
    fn wait(&self, life: &Life) -> Duration {
        self.timeout.max(life.timeout).saturating_mul(2)
    }
}

impl Newcomers {
    pub(super) fn has_crash_loop(&self, now: ClusterTime) -> bool {
        self.series.is_looping(now)
    }

    /// Returns whether new members keep exiting early, even if they hand off their shards when they do.
    pub(super) fn keep_exiting_early(&self, now: ClusterTime) -> bool {
        self.has_crash_loop(now) || self.turnover.is_looping(now)
    }

    pub(in crate::shards::state) fn is_waiting(&self, member: MemberId) -> bool {
        self.waits.remaining(&member, ClusterTime::default()).is_some()
    }

    /// Returns whether a member is suspected of being in a crash loop. The suspicion ends once the member's
    /// process has run long enough that an exit would no longer count as early.
    pub(super) fn is_suspect(&self, now: ClusterTime, member: MemberId) -> bool {
        self.lives.get(&member).is_some_and(|life| life.is_suspect && now < life.young_until)
    }

    /// Returns whether a member is too likely to crash to host a test move.
    pub(in crate::shards::state) fn may_crash(&self, now: ClusterTime, member: MemberId) -> bool {
        self.is_waiting(member) || (self.has_crash_loop(now) && self.is_suspect(now, member))
    }

    /// Returns whether `member` appears to be a name that an instance in a crash loop left behind. The member
    /// must be absent.
    pub(in crate::shards::state) fn has_crashed(&self, member: MemberId) -> bool {
        self.series.is_crash_loop && self.lives.get(&member).is_some_and(|life| life.is_suspect)
    }

    pub(super) fn started_after_first_exit(&self, member: MemberId) -> bool {
        self.lives.get(&member).is_some_and(|life| life.since > self.turnover.first_death)
    }

    /// Returns whether a member's process has been running for less than the waiting period that
    /// `Series::wait` returns.
    fn is_recent(&self, now: ClusterTime, member: MemberId) -> bool {
        self.lives.get(&member).is_some_and(|life| now.since(life.since) < self.series.wait(life))
    }

    pub(in crate::shards::state) fn forget(&mut self, cx: &mut Context<'_>, member: MemberId) {
        self.lives.remove(&member);
        self.waits.clear(cx, &member);
    }

    /// Stops treating a member as part of the crash loop.
    fn clear_suspicion(&mut self, cx: &mut Context<'_>, member: MemberId) {
        self.waits.clear(cx, &member);
        if let Some(life) = self.lives.get_mut(&member) {
            life.is_suspect = false;
        }
    }

    /// Marks `member` as a possible part of a crash loop, and makes it wait before it gets shards. The wait
    /// is measured from `since`.
    fn hold_back(&mut self, cx: &mut Context<'_>, member: MemberId, since: ClusterTime) {
        let Some(life) = self.lives.get_mut(&member) else { return };
        life.is_suspect = true;
        self.waits.set(cx, member, self.series.wait(life).saturating_sub(cx.time().since(since)));
    }
}

impl Shards {
    pub(in crate::shards::state) fn suspects(&self) -> &Newcomers {
        &self.supervision.health.arrivals.legacy
    }

    /// Records that `process` became the active process of `member`, and decides whether the member must
    /// wait.
    pub(in crate::shards::state) fn legacy_note_start(
        &mut self,
        cx: &mut Context<'_>,
        member: MemberId,
        process: Caller,
    ) {
        if !cx.is_on(Feature::OneShare) {
            return;
        }
        let now = cx.time();
        let timeout = cx.timeout_of(process.session).unwrap_or_default();
        let is_new = member == cx.index();
        // Add the grace period only if the process joined under a new name. A process that reuses its name
        // doesn't leave an absent member behind, so there is no grace period to wait out.
        let first = self.processes.get(&process).filter(|_| is_new);
        let grace = Duration::from_millis(first.map_or(0, |process| process.grace_ms));
        // By this time, the previous process's session, its grace period and the deployment have all ended.
        // Processes that run this long therefore can't leave a growing number of old names behind. The second
        // `timeout` allows for the time that it takes us to notice a crash.
        let young_until = now.plus(timeout).plus(grace).plus(DEPLOYMENT_PAUSE).plus(timeout);
        let newcomers = &mut self.supervision.health.arrivals.legacy;
        let former = newcomers.lives.get(&member);
        let joined = if is_new { now } else { former.map(|life| life.joined).unwrap_or_default() };
        let is_suspect = former.is_some_and(|life| life.is_suspect);
        newcomers.lives.insert(member, Life { joined, since: now, young_until, timeout, is_suspect });
        if newcomers.is_waiting(member) || (is_new && newcomers.has_crash_loop(now)) {
            newcomers.hold_back(cx, member, now);
        }
        if cx.is_on(Feature::EvenShares) {
            self.review_suspect(cx, member, process);
        }
    }

    /// Decides whether a member whose process just started can get shards without waiting, and whether it
    /// should still be suspected of being in a crash loop.
    fn review_suspect(&mut self, cx: &mut Context<'_>, member: MemberId, process: Caller) {
        let now = cx.time();
        let is_waiting = self.suspects().is_waiting(member);
        let peers = Vec::from_iter(self.clean_peers(member, process));
        if !peers.is_empty() {
            if is_waiting {
                self.replace_predecessors(cx, member);
            }
            for id in peers.into_iter().chain([member]) {
                self.supervision.health.arrivals.legacy.clear_suspicion(cx, id);
            }
        } else if is_waiting && self.has_clean_release(process) && self.is_share_free(now) {
            // Let the member skip its wait, but keep it as a suspect, because it could be the crashing
            // instance with a new version label. The other waiting members could be earlier names of the same
            // instance whose processes are already dead. Restart their waits so that their sessions have time
            // to expire.
            self.replace_predecessors(cx, member);
            for id in Vec::from_iter(self.running().filter(|id| self.suspects().is_waiting(*id))) {
                self.supervision.health.arrivals.legacy.hold_back(cx, id, now);
            }
            self.supervision.health.arrivals.legacy.waits.clear(cx, &member);
        } else if is_waiting {
            // Unassign the member's shards, which its new process isn't serving yet. Otherwise, a member that
            // keeps restarting would hold on to them forever, because each restart also restarts its wait.
            self.unassign(member);
        }
    }

    /// Unassigns all of a member's shards. The caller must rebalance afterward.
    fn unassign(&mut self, member: MemberId) {
        for (shard, slot) in self.slots.clone().into_iter().filter(|(_, slot)| slot.member == Some(member)) {
            self.slots.insert(shard, Slot { member: None, ..slot });
        }
    }

    fn running(&self) -> impl Iterator<Item = MemberId> {
        self.members.iter().filter(|(_, member)| member.process.is_some()).map(|(id, _)| *id)
    }

    pub(super) fn are_all_waiting(&self) -> bool {
        self.running().all(|id| self.suspects().is_waiting(id))
    }

    /// Returns whether a new member can have the single share of the shards that all members of a crash loop
    /// are limited to.
    ///
    /// The share is taken if a running suspect isn't waiting. A waiting member also has a right to the share
    /// if it has shards, if all running members are waiting, or if its original wait is over. The last
    /// condition keeps a member from being overtaken forever.
    fn is_share_free(&self, now: ClusterTime) -> bool {
        let newcomers = self.suspects();
        let holders = BTreeSet::from_iter(self.slots.values().filter_map(|slot| slot.member));
        let are_all_waiting = self.are_all_waiting();
        let has_claim = |id| {
            if newcomers.is_waiting(id) {
                holders.contains(&id) || are_all_waiting || !newcomers.is_recent(now, id)
            } else {
                newcomers.is_suspect(now, id)
            }
        };
        !self.running().any(has_claim)
    }

    /// Returns whether a member that just exited during a crash loop has already been replaced by a newer
    /// member that didn't have to wait for shards.
    ///
    /// We notice a crash only when the session expires, so the successor may have joined too early to replace
    /// the suspect.
    pub(in crate::shards::state) fn is_replaced(&self, cx: &Context<'_>, member: MemberId) -> bool {
        let (now, newcomers) = (cx.time(), self.suspects());
        let is_successor = |id| id > member && !newcomers.is_waiting(id) && newcomers.is_recent(now, id);
        cx.is_on(Feature::EvenShares)
            && newcomers.has_crash_loop(now)
            && newcomers.is_suspect(now, member)
            && self.running().any(|id| is_successor(id) && !newcomers.is_suspect(now, id))
    }

    /// Records that a member's active process exited. An early exit can start or continue a crash loop.
    pub(in crate::shards::state) fn legacy_note_exit(
        &mut self,
        cx: &mut Context<'_>,
        member: MemberId,
        release: Option<&str>,
        departure: Departure,
        has_lost_session: bool,
    ) {
        let now = cx.time();
        let newcomers = &mut self.supervision.health.arrivals.legacy;
        let had_crash_loop = newcomers.has_crash_loop(now);
        let Newcomers { lives, series, turnover, failed_releases, .. } = newcomers;
        let Some(life) = lives.get_mut(&member) else { return };
        if now >= life.young_until {
            life.is_suspect = false;
            return;
        }
        // If the session was lost, assume that the process died one session timeout ago.
        let silence = if has_lost_session { life.timeout } else { Duration::ZERO };
        let death = life.since.plus(now.since(life.since).saturating_sub(silence));
        if cx.is_on(Feature::EvenShares) {
            if life.since >= turnover.until.max(series.until) {
                *failed_releases = FailedReleases::default();
            }
            failed_releases.insert(release);
        }
        turnover.add(now, life, death);
        if departure == Departure::HandOver && !has_lost_session {
            return;
        }
        series.add(now, life, death);
        life.is_suspect |= life.since > series.first_death;
        if series.is_crash_loop && !had_crash_loop {
            // New members can join faster than old sessions expire, so some may have joined before we
            // detected the crash loop. Make those members wait for shards too.
            for (id, later) in lives.clone().into_iter().filter(|(_, life)| life.joined > death) {
                let process = self.members.get(&id).and_then(|member| member.process);
                if process.is_some_and(|process| self.clean_peers(id, process).next().is_none()) {
                    self.supervision.health.arrivals.legacy.hold_back(cx, id, later.since);
                }
            }
        }
    }

    /// Lets members get shards once they have finished waiting during a crash loop.
    pub(in crate::shards::state) fn legacy_end_waits(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        if cx.is_on(Feature::EvenShares) && self.are_all_waiting() {
            // Redistribute the shards of the crashed members now, while all running members are still
            // waiting. If we did it later, the first member to finish waiting would get all of those shards.
            let now = cx.time();
            let is_due = |id: &MemberId| self.suspects().waits.remaining(id, now) == Some(Duration::ZERO);
            let due = Vec::from_iter(self.running().filter(is_due));
            for member in &due {
                self.replace_predecessors(cx, *member);
            }
            if !due.is_empty() {
                self.rebalance(cx);
            }
        }
        while let Some(member) = self.supervision.health.arrivals.legacy.waits.next_due(cx, timer) {
            self.replace_predecessors(cx, member);
            self.legacy_follow_deployment(cx, member);
        }
    }

    /// Removes the absent members that may be earlier names of the same crashing instance as `member`,
    /// without waiting for their grace periods to expire.
    fn replace_predecessors(&mut self, cx: &mut Context<'_>, member: MemberId) {
        let lives = self.suspects().lives.clone();
        let Some(own) = lives.get(&member) else { return };
        // Also compare the order in which the members joined. An older member can have the more recent start
        // time, because its standby process may have been promoted after `member` joined, even though that
        // standby was already dead.
        let counts_names = cx.is_on(Feature::EvenShares);
        let is_older = |id: MemberId, life: &Life| life.since <= own.since || (counts_names && id < member);
        for (id, _) in lives.iter().filter(|(id, life)| life.is_suspect && is_older(**id, life)) {
            if self.members.get(id).is_some_and(|member| member.process.is_none()) {
                self.remove_member(cx, *id);
            }
        }
    }

    /// Makes all waiting members start their waits over. A new Raft leader resets the timeout of every
    /// session, so the sessions of dead processes take longer to expire.
    pub(in crate::shards::state) fn legacy_restart_waits(&mut self, cx: &mut Context<'_>) {
        let now = cx.time();
        let newcomers = &mut self.supervision.health.arrivals.legacy;
        for (member, life) in newcomers.lives.clone() {
            let end = now.plus(newcomers.series.wait(&life));
            if life.is_suspect && now < life.young_until {
                newcomers.lives.insert(member, Life { young_until: life.young_until.max(end), ..life });
            }
            if newcomers.is_waiting(member) {
                newcomers.series.until = newcomers.series.until.max(end);
                newcomers.hold_back(cx, member, now);
            }
        }
    }
}
