//! Keeps the outcomes of tracked tasks, so that a caller can ask for one even after the task has left the
//! queue. The caller may have lost its session in the meantime, or may have none, like an HTTP client.

use std::mem::{replace, take};
use std::time::Duration;

use atomix_resource::grant::{Refusal, Verdict};
use atomix_resource::{
    Answer, Apply, CommandContext, Context, Index, QueryContext, TimerId, memory, ordered,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::Queue;
use crate::queue::op::{AddTracked, AwaitOutcome, Given, Outcome, Rejected, Submitted, Track, Tracking};

/// The minimum time that an outcome is kept after its task leaves the queue. This equals the lifetime of the
/// submission's idempotency record.
///
/// Outcomes expire in two generations, because individual deadlines would cost one log entry for each
/// outcome.
const KEPT_FOR: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Outcomes {
    /// The tracked tasks that are still in the queue, including dead ones.
    #[serde(with = "ordered")]
    present: OrdMap<Index, ()>,
    #[serde(with = "ordered")]
    recent: OrdMap<Index, Outcome>,
    #[serde(with = "ordered")]
    older: OrdMap<Index, Outcome>,
    /// The timer that discards `older` and replaces it with `recent`. Invariant: the timer is set whenever
    /// either of them contains an outcome.
    timer: Option<TimerId>,
}

impl Outcomes {
    pub(super) fn is_empty(&self) -> bool {
        self.present.is_empty() && self.timer.is_none()
    }

    /// Returns the approximate memory use. Each outcome is counted from the time its task is submitted,
    /// because a quota must never prevent a task from finishing.
    pub(super) fn memory(&self) -> usize {
        (self.present.len() + self.recent.len() + self.older.len()) * memory::item::<(Index, Outcome)>()
    }

    pub(super) fn present(&self) -> impl Iterator<Item = &Index> {
        self.present.keys()
    }

    /// Makes the queue keep the outcome of a task that is still in it.
    pub(super) fn track(&mut self, id: Index) {
        self.present.insert(id, ());
    }

    pub(super) fn record(&mut self, cx: &mut Context<'_>, id: Index, outcome: Outcome) {
        if outcome != Outcome::Dead && self.present.remove(&id).is_some() {
            self.recent.insert(id, outcome);
            self.timer.get_or_insert_with(|| cx.set_timer_after(KEPT_FOR));
        }
    }

    pub(super) fn expire(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        if self.timer == Some(timer) {
            let expired = replace(&mut self.older, take(&mut self.recent));
            cx.discard(expired.len() * memory::item::<(Index, Outcome)>(), expired);
            self.timer = (!self.older.is_empty()).then(|| cx.set_timer_after(KEPT_FOR));
        }
    }
}

impl Apply<AddTracked> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        AddTracked { task, extras }: AddTracked,
    ) -> Result<Submitted, Rejected> {
        self.extend();
        let submitted = self.enqueue(cx, vec![(task, extras)], None)?[0];
        self.outcomes.track(submitted.id);
        Ok(submitted)
    }
}

impl Apply<AwaitOutcome> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, AwaitOutcome { task }: AwaitOutcome) -> Verdict<Given> {
        match self.tracking(task) {
            Tracking::Ended(outcome) => Verdict::Granted(Given::Outcome(outcome)),
            Tracking::Pending if !self.submitters.contains_key(&task) => {
                self.submitters.insert(task, cx.caller());
                self.submitted.insert(cx.caller(), task);
                Verdict::Waiting
            }
            Tracking::Pending | Tracking::Untracked => Verdict::Refused(Refusal::Held),
        }
    }
}

impl Answer<Track> for Queue {
    fn answer(&self, _: &QueryContext, Track { task }: Track) -> Tracking {
        self.tracking(task)
    }
}

impl Queue {
    pub(super) fn tracking(&self, id: Index) -> Tracking {
        if (self.outcomes.present.contains_key(&id) || self.keeps_results())
            && let Some((state, task)) = self.task(id)
        {
            return task.outcome_in(state).map_or(Tracking::Pending, Tracking::Ended);
        }
        let kept = self.outcomes.recent.get(&id).or_else(|| self.outcomes.older.get(&id));
        kept.copied().or_else(|| self.results.outcome(id)).map_or(Tracking::Untracked, Tracking::Ended)
    }
}
