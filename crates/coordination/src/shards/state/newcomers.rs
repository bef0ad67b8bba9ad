//! An instance that keeps failing holds at most one share under all its new names together (L32).
//!
//! Servers can't tell which names belong to one instance, but those names never run at the same time. So a *crash
//! loop* shows when a process ends early, and then also a member that has joined after that process died. The
//! instances that a deployment kills have run side by side, and are no crash loop.
//!
//! During a crash loop, a new name waits until the sessions of its predecessors must have ended. If it still has
//! its own session then, it takes their place.

use std::time::Duration;

use atomix_resource::parts::Deadlines;
use atomix_resource::{Caller, ClusterTime, Context, Feature};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::balance::DEPLOYMENT_PAUSE;
use super::{MemberId, Shards};
use crate::shards::op::Departure;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Newcomers {
    #[serde(with = "atomix_resource::ordered")]
    lives: OrdMap<MemberId, Life>,
    /// End of the wait of each member that gets no shards yet.
    pub(super) waits: Deadlines<MemberId>,
    /// The early ends that have left shards idle.
    series: Series,
    /// All early ends. One with a hand-over idles no shard, but would still prolong a deployment.
    turnover: Series,
}

/// The present process of a member, or its last one.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Life {
    /// Time at which the name joined.
    joined: ClusterTime,
    /// Time at which the process became active.
    since: ClusterTime,
    /// An end before this time is early.
    young_until: ClusterTime,
    /// Timeout of its session.
    timeout: Duration,
    /// Whether the member has had to wait, or has continued a series.
    is_suspect: bool,
}

/// The latest series of early ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Series {
    /// About the time at which its first process died.
    first_death: ClusterTime,
    /// A process that becomes active before this time can continue the series.
    until: ClusterTime,
    /// The longest session timeout of its processes.
    timeout: Duration,
    is_crash_loop: bool,
}

impl Series {
    /// Adds the early end of a process, or begins a new series with it.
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

    /// Returns the wait of a new name. A session ends a little more than one timeout after its process, so the wait
    /// has a second timeout.
    fn wait(&self, life: &Life) -> Duration {
        self.timeout.max(life.timeout).saturating_mul(2)
    }
}

impl Newcomers {
    pub(super) fn has_crash_loop(&self, now: ClusterTime) -> bool {
        self.series.is_looping(now)
    }

    /// Returns whether new members keep ending early, with or without a hand-over.
    pub(super) fn keep_ending(&self, now: ClusterTime) -> bool {
        self.has_crash_loop(now) || self.turnover.is_looping(now)
    }

    pub(super) fn is_waiting(&self, member: MemberId) -> bool {
        self.waits.remaining(&member, ClusterTime::default()).is_some()
    }

    /// Returns whether a member may be an instance that keeps failing.
    pub(super) fn is_suspect(&self, now: ClusterTime, member: MemberId) -> bool {
        self.lives.get(&member).is_some_and(|life| life.is_suspect && now < life.young_until)
    }

    /// Returns whether an absent member is a former name of an instance in a crash loop.
    pub(super) fn has_crashed(&self, member: MemberId) -> bool {
        self.series.is_crash_loop && self.lives.get(&member).is_some_and(|life| life.is_suspect)
    }

    pub(super) fn forget(&mut self, cx: &mut Context<'_>, member: MemberId) {
        self.lives.remove(&member);
        self.waits.clear(cx, &member);
    }

    /// Lets a member wait, as if it had begun to do so at `since`.
    fn hold_back(&mut self, cx: &mut Context<'_>, member: MemberId, since: ClusterTime) {
        let Some(life) = self.lives.get_mut(&member) else { return };
        life.is_suspect = true;
        self.waits.set(cx, member, self.series.wait(life).saturating_sub(cx.time().since(since)));
    }
}

impl Shards {
    pub(super) fn newcomers(&self) -> &Newcomers {
        &self.supervision.health.newcomers
    }

    /// Notes that a process has become the active one of its member.
    pub(super) fn begin_life(&mut self, cx: &mut Context<'_>, member: MemberId, process: Caller) {
        if !cx.is_on(Feature::OneShare) {
            return;
        }
        let now = cx.time();
        let timeout = cx.timeout_of(process.session).unwrap_or_default();
        let is_new = member == cx.index();
        // A process that returns under its name leaves no absent predecessor behind.
        let first = self.processes.get(&process).filter(|_| is_new);
        let grace = Duration::from_millis(first.map_or(0, |process| process.grace_ms));
        // A process that lasts longer has outlived the session, the grace period and the deployment of its
        // predecessor, so such names don't pile up. Its own end shows one more timeout later.
        let young_until = now.plus(timeout).plus(grace).plus(DEPLOYMENT_PAUSE).plus(timeout);
        let newcomers = &mut self.supervision.health.newcomers;
        let former = newcomers.lives.get(&member);
        let joined = if is_new { now } else { former.map(|life| life.joined).unwrap_or_default() };
        let is_suspect = former.is_some_and(|life| life.is_suspect);
        newcomers.lives.insert(member, Life { joined, since: now, young_until, timeout, is_suspect });
        if newcomers.is_waiting(member) || (is_new && newcomers.has_crash_loop(now)) {
            newcomers.hold_back(cx, member, now);
        }
    }

    /// Notes that the active process of a member has ended.
    pub(super) fn end_life(
        &mut self,
        cx: &mut Context<'_>,
        member: MemberId,
        departure: Departure,
        has_lost_session: bool,
    ) {
        let now = cx.time();
        let newcomers = &mut self.supervision.health.newcomers;
        let had_crash_loop = newcomers.has_crash_loop(now);
        let Newcomers { lives, series, turnover, .. } = newcomers;
        let Some(life) = lives.get_mut(&member) else { return };
        if now >= life.young_until {
            life.is_suspect = false;
            return;
        }
        let silence = if has_lost_session { life.timeout } else { Duration::ZERO };
        let death = life.since.plus(now.since(life.since).saturating_sub(silence));
        turnover.add(now, life, death);
        if departure == Departure::HandOver && !has_lost_session {
            return;
        }
        series.add(now, life, death);
        life.is_suspect |= life.since > series.first_death;
        if series.is_crash_loop && !had_crash_loop {
            // Names can arrive faster than sessions end.
            for (id, later) in lives.clone().into_iter().filter(|(_, life)| life.joined > death) {
                if self.members.get(&id).is_some_and(|member| member.process.is_some()) {
                    newcomers.hold_back(cx, id, later.since);
                }
            }
        }
    }

    /// Ends the wait of a member, and the grace periods of the suspects that may be its predecessors.
    pub(super) fn admit(&mut self, cx: &mut Context<'_>, member: MemberId) {
        let lives = self.newcomers().lives.clone();
        let Some(own) = lives.get(&member) else { return };
        for (id, _) in lives.iter().filter(|(_, life)| life.is_suspect && life.since <= own.since) {
            if self.members.get(id).is_some_and(|member| member.process.is_none()) {
                self.remove_member(cx, *id);
            }
        }
        self.follow_deployment(cx);
    }

    /// A new leader gives each session a whole timeout, also that of a dead process. So the waits begin again.
    pub(super) fn leader_changed(&mut self, cx: &mut Context<'_>) {
        let now = cx.time();
        let newcomers = &mut self.supervision.health.newcomers;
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
