//! Finds out whether a failing shard or its member is at fault, by testing the shard on another member (L30).
//!
//! The member that a shard is assigned to is its *home*. When the shard keeps failing there, a *test move*
//! sends it to a healthy member, the *substitute*. If the shard works there, it is *lent* to the substitute
//! for a while. If it fails there too, it is *faulty* and moves back home.
//!
//! This module never changes a shard's slot, so the regular assignment applies again as soon as a loan ends.
//!
//! A test has to last long enough for the failure to happen again, so it runs for twice the interval between
//! the shard's last two failures. One failure in the minute after a loan ends starts another test. A faulty
//! shard isn't tested again until it has gone a minute without failing, so a bad record normally crashes only
//! one substitute.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_resource::parts::Deadlines;
use atomix_resource::{Apply, Caller, ClusterTime, CommandContext, Context, Feature};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::legacy::Arrivals;
use super::{MemberId, Shards, is_default, read_last};
use crate::shards::layout::ShardId;
use crate::shards::op::Fail;

/// The number of times that a shard must fail before it is moved to another member as a test.
const FAILURE_THRESHOLD: u32 = 3;
/// A shard's failures must span at least this long, so that a brief fault doesn't move it.
const MIN_FAILING: Duration = Duration::from_secs(5);
const MIN_TEST_MOVE: Duration = Duration::from_secs(10);
/// How long we remember a failure or a process's exit. This is also the minimum time for which a shard is
/// lent to another member after it passes a test there.
const FAILURE_WINDOW: Duration = Duration::from_secs(60);
const MAX_LOAN: Duration = Duration::from_secs(300);
/// Limits how many shards are tested at once after a crash. The limit is the average number of shards per
/// member divided by this value, rounded up.
const CRASH_TEST_MOVES: usize = 8;
/// The maximum delay between a handler's failure and the next review. A review visits every shard, so
/// failures are reviewed in batches.
const REVIEW_DELAY: Duration = Duration::from_secs(1);
/// The maximum length of a handler's error message, in bytes. Longer messages are truncated.
pub const ERROR_BYTES: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Health {
    #[serde(with = "atomix_resource::ordered")]
    pub(super) cases: OrdMap<ShardId, Case>,
    /// For each member whose process exited recently, the time of the exit and the process's application
    /// version.
    #[serde(with = "atomix_resource::ordered")]
    pub(super) ends: OrdMap<MemberId, (ClusterTime, Option<String>)>,
    pub(super) review: Deadlines<()>,
    /// Empty until `Feature::OneShare` is enabled, so that 0.1.4 can read the snapshot.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "read_last")]
    pub(super) arrivals: Arrivals,
}

/// Tracks the recent failures of one shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Case {
    home: MemberId,
    pub(super) stage: Stage,
    /// The time when the current stage started.
    pub(super) since: ClusterTime,
    failures: u32,
    first: ClusterTime,
    /// The time when the shard last failed on its home member or moved back to that member, whichever is
    /// later.
    last: ClusterTime,
    /// The time from the previous value of `last` to the shard's most recent failure on its home member.
    interval: Duration,
    /// Whether the shard failed on its home member since the last call to `review_health`.
    is_fresh: bool,
    /// The handler's most recent error, or `None` if the last failure was a crash of the whole process. We
    /// can't tell which of a process's shards caused a crash.
    pub(super) error: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Stage {
    #[default]
    AtHome,
    /// The shard was moved to the given member to test whether it works there.
    OnTrial(MemberId),
    /// The shard worked when it was tested on the given member, so it remains there for a while.
    Lent(MemberId),
    /// The shard also failed on the member that tested it, so it moved back to its home member.
    Faulty,
}

impl Case {
    fn substitute(&self) -> Option<MemberId> {
        if let Stage::OnTrial(substitute) | Stage::Lent(substitute) = self.stage {
            Some(substitute)
        } else {
            None
        }
    }

    fn enter(&mut self, stage: Stage, now: ClusterTime) {
        self.stage = stage;
        self.since = now;
        if self.substitute().is_none() {
            self.last = now;
        }
    }

    /// Returns how long the shard must run without failing to count as healthy.
    fn healthy_after(&self) -> Duration {
        MIN_TEST_MOVE.max(self.interval.saturating_mul(2))
    }

    /// Returns when the current stage ends.
    ///
    /// A loan lasts as long as the shard has been failing, between `FAILURE_WINDOW` and `MAX_LOAN`. That span
    /// includes earlier loans, so each loan is about twice as long as the previous one.
    fn deadline(&self) -> ClusterTime {
        match self.stage {
            Stage::AtHome | Stage::Faulty => self.last.plus(FAILURE_WINDOW),
            Stage::OnTrial(_) => self.since.plus(self.healthy_after()),
            Stage::Lent(_) => self.since.plus(self.last.since(self.first).clamp(FAILURE_WINDOW, MAX_LOAN)),
        }
    }

    fn persists(&self) -> bool {
        let has_lasted = self.last.since(self.first) >= MIN_FAILING;
        self.stage == Stage::AtHome && self.failures >= FAILURE_THRESHOLD && has_lasted
    }

    fn needs_test_move(&self) -> bool {
        self.is_fresh && self.persists()
    }

    /// Returns the time of the last failure if the shard keeps failing on its assigned member, but hasn't
    /// been moved to another member for a test.
    pub(super) fn untested_failure(&self) -> Option<ClusterTime> {
        (self.persists() && self.last > self.since).then_some(self.last)
    }
}

impl Shards {
    /// Returns the member that should work on a shard. This is the member that the shard is assigned to,
    /// unless the shard is being tested on another member or is lent to one.
    pub(super) fn assignee(&self, shard: &ShardId) -> Option<MemberId> {
        let home = self.slots.get(shard)?.member;
        self.supervision.health.cases.get(shard).and_then(Case::substitute).or(home)
    }

    pub(super) fn stage_of(&self, shard: &ShardId) -> Stage {
        self.supervision.health.cases.get(shard).map_or(Stage::AtHome, |case| case.stage)
    }

    fn note_failure(&mut self, now: ClusterTime, shard: ShardId, error: Option<String>) {
        let Some(home) = self.slots.get(&shard).and_then(|slot| slot.member) else { return };
        let new = Case { home, since: now, first: now, last: now, ..Case::default() };
        let case = self.supervision.health.cases.entry(shard).or_insert(new);
        case.error = error;
        match case.stage {
            Stage::OnTrial(_) => case.enter(Stage::Faulty, now),
            Stage::Lent(_) => case.enter(Stage::AtHome, now),
            Stage::AtHome | Stage::Faulty => {
                case.failures = case.failures.saturating_add(1);
                case.interval = now.since(case.last);
                case.last = now;
                case.is_fresh = true;
            }
        }
    }

    /// Records that a member's process exited. If any shards were being tested on that member, the exit
    /// counts as a failure of only those shards. Otherwise, it counts as a failure of all of the member's
    /// shards.
    pub(super) fn note_end(&mut self, now: ClusterTime, member: MemberId, release: Option<String>) {
        self.supervision.health.ends.insert(member, (now, release));
        let shards = self.slots.keys().filter(|shard| self.assignee(shard) == Some(member)).cloned();
        let (on_trial, others): (Vec<_>, Vec<_>) =
            shards.partition(|shard| self.stage_of(shard) == Stage::OnTrial(member));
        let suspects = if on_trial.is_empty() { others } else { on_trial };
        for shard in suspects {
            self.note_failure(now, shard, None);
        }
    }

    /// Reviews the shards that failed recently. Moves each to its next `Stage` if it is due, starts tests on
    /// other members, and schedules the next review. The caller must then call `hand_over` to move the
    /// shards.
    pub(super) fn review_health(&mut self, cx: &mut Context<'_>) {
        let now = cx.time();
        let ends = std::mem::take(&mut self.supervision.health.ends).into_iter();
        let ends =
            ends.filter(|(id, (end, _))| self.members.contains_key(id) && now.since(*end) < FAILURE_WINDOW);
        self.supervision.health.ends = ends.collect();
        let cases = std::mem::take(&mut self.supervision.health.cases).into_iter();
        let cases =
            cases.filter_map(|(shard, case)| self.advance(now, &shard, case).map(|case| (shard, case)));
        let mut cases = Vec::from_iter(cases);
        if cases.iter().any(|(_, case)| case.needs_test_move()) {
            self.start_test_moves(now, &mut cases);
        }
        let health = &mut self.supervision.health;
        health.cases =
            cases.into_iter().map(|(shard, case)| (shard, Case { is_fresh: false, ..case })).collect();
        let ends = health.ends.values().map(|(end, _)| end.plus(FAILURE_WINDOW));
        match health.cases.values().map(Case::deadline).chain(ends).min() {
            Some(next) => health.review.set(cx, (), next.since(now).max(REVIEW_DELAY)),
            None => health.review.clear_all(cx),
        }
    }

    /// Updates a shard's failure record to the stage that it should be in at `now`. Returns `None` if the
    /// record should be discarded.
    fn advance(&self, now: ClusterTime, shard: &ShardId, mut case: Case) -> Option<Case> {
        let end = self.supervision.health.ends.get(&case.home);
        let release = self.release_of(self.members.get(&case.home)?);
        // If the shard's home member restarted with a different application version, that version may contain
        // a fix.
        let may_be_fixed = end
            .zip(release)
            .is_some_and(|((end, former), release)| case.first <= *end && former.as_deref() != release);
        if may_be_fixed || self.slots.get(shard)?.member != Some(case.home) {
            return None;
        }
        if case.substitute().is_some_and(|substitute| !self.members.contains_key(&substitute)) {
            case.enter(Stage::AtHome, now);
        } else if now >= case.deadline() {
            let next = match case.stage {
                Stage::AtHome | Stage::Faulty => return None,
                Stage::OnTrial(substitute) if self.is_served_by(shard, substitute) => Stage::Lent(substitute),
                // Leave the shard on the other member for as long as its home member keeps restarting.
                Stage::Lent(_) if end.is_some() => case.stage,
                Stage::OnTrial(_) | Stage::Lent(_) => Stage::AtHome,
            };
            case.enter(next, now);
        }
        Some(case)
    }

    /// Returns the members that are healthy enough to test a failing shard. Each entry is a shard count and a
    /// member ID, so the least loaded member comes first. If the set is empty, all members probably have the
    /// same problem.
    ///
    /// A member is healthy if it is running, hasn't restarted within `FAILURE_WINDOW`, and at most half of
    /// its own shards are failing. It also must not be a likely part of a crash loop.
    fn substitutes(&self, now: ClusterTime, cases: &[(ShardId, Case)]) -> BTreeSet<(usize, MemberId)> {
        let is_failing =
            |case: &&Case| case.substitute().is_some() || now.since(case.last) < case.healthy_after();
        let cases = || cases.iter().map(|(_, case)| case);
        let own = tally(self.slots.values().filter_map(|slot| slot.member));
        let failing = tally(cases().filter(is_failing).map(|case| case.home));
        let borrowed = tally(cases().filter_map(Case::substitute));
        let sound = self.members.iter().filter(|(id, member)| {
            // A process that sent no `Terms` doesn't report failures, so testing a shard on it would tell us
            // nothing.
            let reports = member.process.is_some_and(|process| self.terms_of(process).is_some());
            reports && !self.supervision.health.ends.contains_key(*id) && 2 * failing(**id) <= own(**id)
        });
        let may_crash = |id| self.newcomers().may_crash(now, id) || self.suspects().may_crash(now, id);
        sound.filter(|(id, _)| !may_crash(**id)).map(|(id, _)| (own(*id) + borrowed(*id), *id)).collect()
    }

    /// Chooses a healthy member for each failing shard that is due to be tested elsewhere.
    ///
    /// A shard that crashed its process may crash the substitute too. Only one such test therefore runs at a
    /// time, on a single substitute, and `CRASH_TEST_MOVES` limits how many shards it includes.
    fn start_test_moves(&self, now: ClusterTime, cases: &mut [(ShardId, Case)]) {
        let mut substitutes = self.substitutes(now, cases);
        let is_risky = |case: &Case| case.error.is_none() && matches!(case.stage, Stage::OnTrial(_));
        let is_heir_at_risk = cases.iter().any(|(_, case)| is_risky(case));
        let due = cases.iter_mut().map(|(_, case)| case).filter(|case| case.needs_test_move());
        let (crashed, failed): (Vec<_>, Vec<_>) = due.partition(|case| case.error.is_none());
        if !is_heir_at_risk && let Some((_, substitute)) = substitutes.first() {
            for case in
                crashed.into_iter().take(self.slots.len().div_ceil(CRASH_TEST_MOVES * self.members.len()))
            {
                case.enter(Stage::OnTrial(*substitute), now);
            }
        }
        for case in failed {
            let Some(&(load, substitute)) =
                substitutes.iter().find(|(_, substitute)| *substitute != case.home)
            else {
                continue;
            };
            substitutes.remove(&(load, substitute));
            substitutes.insert((load + 1, substitute));
            case.enter(Stage::OnTrial(substitute), now);
        }
    }
}

/// Returns a function that reports how many times a member appears in `members`.
fn tally(members: impl Iterator<Item = MemberId>) -> impl Fn(MemberId) -> usize {
    let mut counts = BTreeMap::<MemberId, usize>::new();
    members.for_each(|member| *counts.entry(member).or_default() += 1);
    move |member| counts.get(&member).copied().unwrap_or_default()
}

impl Apply<Fail> for Shards {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Fail { claim, error }: Fail) {
        let Some(shard) = self.claims.get(&Caller { sequence: claim, ..cx.caller() }).cloned() else {
            return;
        };
        let Some(grant) = self.grants.get(&shard).copied().filter(|grant| !grant.is_recalled) else { return };
        if !cx.is_on(Feature::Evidence) {
            return self.note_strike(cx, shard, grant, &error);
        }
        self.note_failure(cx.time(), shard, Some(error[..error.floor_char_boundary(ERROR_BYTES)].into()));
        let review = &mut self.supervision.health.review;
        if review.remaining(&(), cx.time()).is_none_or(|left| left > REVIEW_DELAY) {
            review.set(cx, (), REVIEW_DELAY);
        }
    }
}
