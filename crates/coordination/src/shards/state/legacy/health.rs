//! The health rules of 0.1.3.
//!
//! Before `Feature::Evidence` is enabled, these rules apply instead of test moves. A member that keeps
//! failing or restarting is *suspended* and loses its shards, provided that another member is healthy. After
//! the suspension, the member is on *probation* with at most one shard. Each suspension is twice as long as
//! the previous one, up to `MAX_SUSPENSION`. Health records are keyed by name, so they survive when a member
//! leaves and rejoins.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_resource::parts::Deadlines;
use atomix_resource::{Caller, ClusterTime, Context, TimerId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::shards::MOST_MEMBERS;
use crate::shards::layout::ShardId;
use crate::shards::op::Terms;
use crate::shards::state::{Grant, Member, MemberId, Shards};

/// How many failures of one shard, or how many consecutive short-lived processes, count as persistent
/// trouble.
const FAILURE_THRESHOLD: u32 = 3;
/// A shard's failures must span at least this long, so that a brief fault doesn't move it. This doesn't apply
/// to a member on probation.
const MIN_FAILING: Duration = Duration::from_secs(5);
/// A shard's failures are forgotten once it goes this long without another one.
const FAILURE_WINDOW: Duration = Duration::from_secs(120);
/// The minimum time without handler failures after which another member counts as healthy again. The value is
/// longer than the maximum backoff before a handler restarts.
///
/// The time actually used is the greater of this value and twice the interval between the failing shard's
/// last two failures.
const MIN_QUIET: Duration = Duration::from_secs(15);
/// A process that exits sooner than this after becoming active is short-lived.
const SHORT_LIFE: Duration = Duration::from_secs(60);
const FIRST_SUSPENSION: Duration = Duration::from_secs(30);
const MAX_SUSPENSION: Duration = Duration::from_secs(300);
const PROBATION: Duration = Duration::from_secs(60);
/// How long a trusted member's record is kept after its last trouble.
const RECORD_RETENTION: Duration = Duration::from_secs(600);
/// The minimum interval between two calls to `examine` for the same member. Each call visits every shard.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RECORDS: usize = 2 * MOST_MEMBERS;
/// The maximum length of a handler's error message in the reason for a suspension, in bytes.
const ERROR_BYTES: usize = 200;

/// The health records of the members that had trouble, keyed by member name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::shards::state) struct Health {
    #[serde(with = "atomix_resource::ordered")]
    records: OrdMap<String, Record>,
    /// When each record's current status expires.
    reviews: Deadlines<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    standing: HealthStatus,
    /// The number of times that the member has been suspended.
    suspensions: u32,
    /// The number of consecutive short-lived processes.
    short_lives: u32,
    #[serde(with = "atomix_resource::ordered")]
    strikes: OrdMap<ShardId, RecentFailures>,
    last_failure: ClusterTime,
    last_short_life: ClusterTime,
    next_examination: ClusterTime,
    /// The application version that had the trouble.
    release: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
enum HealthStatus {
    #[default]
    Trusted,
    Suspended {
        reason: String,
        since: ClusterTime,
    },
    OnProbation,
}

/// The recent failures of one shard on one member.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct RecentFailures {
    /// The number of failures. Reset to zero when the member is suspended.
    count: u32,
    first: ClusterTime,
    last: ClusterTime,
}

impl Health {
    pub(in crate::shards::state) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the maximum number of shards that a member may have, or `None` if there is no limit.
    pub(super) fn limit_of(&self, name: &str) -> Option<usize> {
        match self.records.get(name)?.standing {
            HealthStatus::Trusted => None,
            HealthStatus::Suspended { .. } => Some(0),
            HealthStatus::OnProbation => Some(1),
        }
    }

    /// Returns why and when a member was suspended, or `None` if it isn't suspended.
    pub(in crate::shards::state) fn suspension_of(&self, name: &str) -> Option<(&str, ClusterTime)> {
        let HealthStatus::Suspended { reason, since } = &self.records.get(name)?.standing else {
            return None;
        };
        Some((reason, *since))
    }

    /// Returns whether `shard` recently kept failing on a member other than `name`. If so, we blame the shard
    /// rather than the member. Even one failure is enough if that other member was suspended afterward.
    fn has_failed_elsewhere(&self, now: ClusterTime, shard: &ShardId, name: &str) -> bool {
        let others = self.records.iter().filter(|(other, _)| *other != name);
        others.filter_map(|(_, record)| record.strikes.get(shard)).any(|strikes| {
            !(1..FAILURE_THRESHOLD).contains(&strikes.count) && now.since(strikes.last) < FAILURE_WINDOW
        })
    }

    /// Removes all records, which ends all suspensions. Called once test moves replace these rules.
    pub(in crate::shards::state) fn clear(&mut self, cx: &mut Context<'_>) {
        self.records.clear();
        self.reviews.clear_all(cx);
    }

    pub(in crate::shards::state) fn forgive(&mut self, cx: &mut Context<'_>, name: &str) {
        if let Some((name, _)) = self.records.remove_with_key(name) {
            self.reviews.clear(cx, &name);
        }
    }

    /// Returns the record in which to note new trouble for `name`, creating it if necessary. Returns `None`
    /// if that would exceed `MAX_RECORDS`.
    fn record(&mut self, cx: &mut Context<'_>, name: &str, release: Option<String>) -> Option<&mut Record> {
        if self.records.len() >= MAX_RECORDS && !self.records.contains_key(name) {
            return None;
        }
        let record = self.records.entry(name.into()).or_default();
        record.release = release;
        if record.standing == HealthStatus::Trusted {
            self.reviews.set(cx, name.into(), RECORD_RETENTION);
        }
        Some(record)
    }

    fn suspend(&mut self, cx: &mut Context<'_>, name: &str, reason: String) {
        let Some(record) = self.records.get_mut(name) else { return };
        let time =
            FIRST_SUSPENSION.saturating_mul(2u32.saturating_pow(record.suspensions)).min(MAX_SUSPENSION);
        record.standing = HealthStatus::Suspended { reason, since: cx.time() };
        record.suspensions = record.suspensions.saturating_add(1);
        let spent =
            |(shard, strikes): (ShardId, RecentFailures)| (shard, RecentFailures { count: 0, ..strikes });
        record.strikes = std::mem::take(&mut record.strikes).into_iter().map(spent).collect();
        self.reviews.set(cx, name.into(), time);
    }
}

impl Shards {
    /// Returns whether a member other than `beside` is healthy enough to take over shards. If none is, all
    /// members probably share the fault.
    fn has_healthy_member(&self, now: ClusterTime, beside: &str, quiet: Duration) -> bool {
        let share = self.slots.len().div_ceil(self.members.len().max(1));
        let is_sound = |member: &Member| {
            let Some(process) = member.process.filter(|_| member.name != beside) else { return false };
            let Some(record) = self.supervision.legacy.records.get(&member.name) else { return true };
            let is_young =
                self.supervision.terms.get(&process).is_some_and(|(_, since)| now.since(*since) < SHORT_LIFE);
            let fails = now.since(record.last_failure) < quiet && 2 * record.strikes.len() >= share.max(1);
            let restarts = record.short_lives > 0 && is_young;
            record.standing == HealthStatus::Trusted && !fails && !restarts
        };
        self.members.values().any(is_sound)
    }

    /// Records that a member's active process exited after running for `life` and is expected to restart.
    /// Suspends the member if its processes keep being short-lived and another member is healthy.
    pub(in crate::shards::state) fn note_restart(
        &mut self,
        cx: &mut Context<'_>,
        name: &str,
        life: Duration,
        release: Option<String>,
    ) {
        let health = &mut self.supervision.legacy;
        if life >= SHORT_LIFE {
            if let Some(record) = health.records.get_mut(name) {
                record.short_lives = 0;
            }
            return;
        }
        let Some(record) = health.record(cx, name, release) else { return };
        record.short_lives = record.short_lives.saturating_add(1);
        record.last_short_life = cx.time();
        let lives = record.short_lives;
        if lives >= FAILURE_THRESHOLD
            && health.suspension_of(name).is_none()
            && self.has_healthy_member(cx.time(), name, MIN_QUIET)
        {
            let reason = format!("its last {lives} processes or sessions have each ended within a minute");
            self.supervision.legacy.suspend(cx, name, reason);
        }
    }

    /// Clears the record of a member that returns with a different application version, which may contain a
    /// fix.
    pub(in crate::shards::state) fn note_return(
        &mut self,
        cx: &mut Context<'_>,
        name: &str,
        process: Caller,
    ) {
        let release = self.terms_of(process).and_then(|terms| terms.release.as_ref());
        if self.supervision.legacy.records.get(name).is_some_and(|record| record.release.as_ref() != release)
        {
            self.supervision.legacy.forgive(cx, name);
        }
    }

    /// Suspends a new member if several members with the same application version were recently short-lived.
    /// They may all be one instance that gets a new name each time it starts.
    pub(in crate::shards::state) fn note_newcomer(
        &mut self,
        cx: &mut Context<'_>,
        name: &str,
        process: Caller,
    ) {
        let Some(Terms { release, .. }) = self.terms_of(process).cloned() else { return };
        let now = cx.time();
        let records = &self.supervision.legacy.records;
        let is_recent =
            |record: &Record| record.short_lives > 0 && now.since(record.last_short_life) < FAILURE_WINDOW;
        let ended = records.iter().filter(|(_, record)| record.release == release && is_recent(record));
        let mut gone = BTreeSet::from_iter(ended.map(|(name, _)| name));
        for member in self.members.values().filter(|member| member.process.is_some()) {
            gone.remove(&member.name);
        }
        let count = gone.len();
        if count >= FAILURE_THRESHOLD as usize
            && !records.contains_key(name)
            && self.has_healthy_member(now, name, MIN_QUIET)
        {
            let reason = format!("{count} members of its release have each ended within a minute");
            self.supervision.legacy.record(cx, name, release);
            self.supervision.legacy.suspend(cx, name, reason);
        }
    }

    /// Advances the records whose status expired. A suspension becomes probation, a member on probation
    /// becomes trusted, and a trusted member's record is removed.
    pub(in crate::shards::state) fn review_records(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        let Health { records, reviews } = &mut self.supervision.legacy;
        while let Some(name) = reviews.next_due(cx, timer) {
            let Some(mut record) = records.remove(&name) else { continue };
            let (standing, time) = match record.standing {
                HealthStatus::Suspended { .. } => (HealthStatus::OnProbation, PROBATION),
                HealthStatus::OnProbation => (HealthStatus::Trusted, RECORD_RETENTION),
                HealthStatus::Trusted => continue,
            };
            record.standing = standing;
            reviews.set(cx, name.clone(), time);
            records.insert(name, record);
        }
    }

    /// Returns whether more than half of a member's shards keep failing, ignoring those that also fail on
    /// other members. Also discards failures that no longer count.
    fn examine(&mut self, now: ClusterTime, member: MemberId, name: &str) -> bool {
        let Some(record) = self.supervision.legacy.records.get_mut(name) else { return false };
        record.next_examination = now.plus(HEALTH_CHECK_INTERVAL);
        let is_own = |shard: &ShardId| self.slots.get(shard).is_some_and(|slot| slot.member == Some(member));
        let counts = |(shard, strikes): &(ShardId, RecentFailures)| {
            is_own(shard) && now.since(strikes.last) < FAILURE_WINDOW
        };
        record.strikes = std::mem::take(&mut record.strikes).into_iter().filter(counts).collect();
        let min_failing =
            if record.standing == HealthStatus::OnProbation { Duration::ZERO } else { MIN_FAILING };
        let is_failing = |(_, strikes): &(&ShardId, &RecentFailures)| {
            strikes.count >= FAILURE_THRESHOLD && now.since(strikes.first) >= min_failing
        };
        let strikes = record.strikes.clone();
        let health = &self.supervision.legacy;
        let (shared, own): (Vec<_>, Vec<_>) = strikes
            .iter()
            .filter(is_failing)
            .partition(|(shard, _)| health.has_failed_elsewhere(now, shard, name));
        let assigned = self.slots.values().filter(|slot| slot.member == Some(member)).count();
        2 * own.len() > assigned - shared.len()
    }

    /// Records that a shard's handler failed. Suspends the member if most of its shards keep failing and
    /// another member is healthy.
    pub(in crate::shards::state) fn note_strike(
        &mut self,
        cx: &mut Context<'_>,
        shard: ShardId,
        grant: Grant,
        error: &str,
    ) {
        let now = cx.time();
        let Some(name) = self.members.get(&grant.member).map(|member| member.name.clone()) else { return };
        let release = self.terms_of(grant.process).and_then(|terms| terms.release.clone());
        let Some(record) = self.supervision.legacy.record(cx, &name, release) else { return };
        let earlier = record
            .strikes
            .get(&shard)
            .filter(|strikes| strikes.count > 0 && now.since(strikes.last) < FAILURE_WINDOW);
        let count = earlier.map_or(1, |strikes| strikes.count.saturating_add(1));
        let first = earlier.map_or(now, |strikes| strikes.first);
        let quiet = earlier.map_or(MIN_QUIET, |strikes| MIN_QUIET.max(2 * now.since(strikes.last)));
        record.strikes.insert(shard, RecentFailures { count, first, last: now });
        record.last_failure = now;
        let is_due = count >= FAILURE_THRESHOLD && now >= record.next_examination;
        if is_due && self.has_healthy_member(now, &name, quiet) && self.examine(now, grant.member, &name) {
            let error = &error[..error.floor_char_boundary(ERROR_BYTES)];
            self.supervision.legacy.suspend(cx, &name, format!("most of its handlers keep failing: {error}"));
            self.rebalance(cx);
        }
    }
}
