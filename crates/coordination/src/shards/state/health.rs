//! A shard that keeps failing gets a trial at another member, its *heir* (L30).
//!
//! If the shard runs there, it stays for a while. If it fails there too, it is faulty, and returns to its *home*:
//! the member of its slot. No slot changes here, so a loan that ends leaves everything as it was without it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_resource::parts::Deadlines;
use atomix_resource::{Apply, Caller, ClusterTime, CommandContext, Context, Feature};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::newcomers::Newcomers;
use super::{MemberId, Shards, is_default, read_last};
use crate::shards::layout::ShardId;
use crate::shards::op::Fail;

/// Failures of a shard before its trial.
const FAILURE_THRESHOLD: u32 = 3;
/// A shard must have failed for this long, so that a brief fault moves nothing.
const MIN_FAILING: Duration = Duration::from_secs(5);
const MIN_TEST_MOVE: Duration = Duration::from_secs(10);
/// Time for which a failure or the end of a process counts, and the shortest loan.
const FAILURE_WINDOW: Duration = Duration::from_secs(60);
const MAX_LOAN: Duration = Duration::from_secs(300);
/// Number of trials over which the shards of a crashing member are divided.
const CRASH_TEST_MOVES: usize = 8;
/// Time from a handler's failure until the review, which visits all shards.
const REVIEW_DELAY: Duration = Duration::from_secs(1);
/// Maximum bytes of a handler's error.
pub(in crate::shards) const ERROR_BYTES: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Health {
    #[serde(with = "atomix_resource::ordered")]
    pub(super) cases: OrdMap<ShardId, Case>,
    /// Time and release of each member's last process, if that has ended recently.
    #[serde(with = "atomix_resource::ordered")]
    pub(super) ends: OrdMap<MemberId, (ClusterTime, Option<String>)>,
    pub(super) review: Deadlines<()>,
    /// Empty before `Feature::OneShare`, so that 0.1.4 can read the snapshot.
    #[serde(default, skip_serializing_if = "is_default", deserialize_with = "read_last")]
    pub(super) newcomers: Newcomers,
}

/// The recent failures of one shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Case {
    home: MemberId,
    pub(super) stage: Stage,
    /// Beginning of the stage.
    pub(super) since: ClusterTime,
    failures: u32,
    first: ClusterTime,
    /// Time of the last failure, or of a later return to the home.
    last: ClusterTime,
    /// Time that the shard took to fail again at its home.
    interval: Duration,
    /// Whether it has failed at its home since the last review.
    is_fresh: bool,
    /// The last error. `None` for a crash: the process has ended, and any of its shards may be the cause.
    pub(super) error: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Stage {
    #[default]
    AtHome,
    OnTrial(MemberId),
    /// It has passed its trial at this heir.
    Lent(MemberId),
    /// It has failed its trial, and is at its home.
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

    /// Returns the time without a failure after which the shard counts as running.
    fn healthy_after(&self) -> Duration {
        MIN_TEST_MOVE.max(self.interval.saturating_mul(2))
    }

    /// Returns the end of the stage. A loan lasts as long as the trouble has, so each is about twice the last.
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

    /// Returns the time of the last failure, if the shard keeps failing at its home and has got no trial.
    pub(super) fn untested_failure(&self) -> Option<ClusterTime> {
        (self.persists() && self.last > self.since).then_some(self.last)
    }
}

impl Shards {
    /// Returns the member that should work on a shard: its heir, or else its home.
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

    /// Counts the end of a member's process against the shards that it has on trial, or else against all.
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

    /// Ends the stages whose time is over, and begins trials. The caller hands the shards over.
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

    /// Returns a case in its present stage. `None` if it is over.
    fn advance(&self, now: ClusterTime, shard: &ShardId, mut case: Case) -> Option<Case> {
        let end = self.supervision.health.ends.get(&case.home);
        let release = self.release_of(self.members.get(&case.home)?);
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
                Stage::Lent(_) if end.is_some() => case.stage,
                Stage::OnTrial(_) | Stage::Lent(_) => Stage::AtHome,
            };
            case.enter(next, now);
        }
        Some(case)
    }

    /// Returns the members at which a trial can show something, each after its number of shards. If there is none,
    /// the fault is probably shared.
    fn substitutes(&self, now: ClusterTime, cases: &[(ShardId, Case)]) -> BTreeSet<(usize, MemberId)> {
        let is_failing =
            |case: &&Case| case.substitute().is_some() || now.since(case.last) < case.healthy_after();
        let cases = || cases.iter().map(|(_, case)| case);
        let own = tally(self.slots.values().filter_map(|slot| slot.member));
        let failing = tally(cases().filter(is_failing).map(|case| case.home));
        let borrowed = tally(cases().filter_map(Case::substitute));
        let sound = self.members.iter().filter(|(id, member)| {
            // A process without terms reports no failures.
            let reports = member.process.is_some_and(|process| self.terms_of(process).is_some());
            reports && !self.supervision.health.ends.contains_key(*id) && 2 * failing(**id) <= own(**id)
        });
        let newcomers = self.newcomers();
        let may_crash =
            |id| newcomers.is_waiting(id) || (newcomers.has_crash_loop(now) && newcomers.is_suspect(now, id));
        sound.filter(|(id, _)| !may_crash(**id)).map(|(id, _)| (own(*id) + borrowed(*id), *id)).collect()
    }

    /// A trial after a crash can end the heir's process. So there is one at a time, with few shards and one heir.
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

/// Returns a function that tells how often a member occurs.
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
