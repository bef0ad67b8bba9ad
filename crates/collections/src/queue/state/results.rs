//! Keeps the results of tasks that have left the queue, and reports the status of one task (L35).

use atomix_resource::encoding::encode_value;
use atomix_resource::parts::Deadlines;
use atomix_resource::{
    Answer, Apply, Caller, ClusterTime, CommandContext, Context, Index, QueryContext, TimerId, memory,
};
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};

use super::Queue;
use super::task::Task;
use super::worklog::shorten;
use crate::queue::op::{
    AddKept, AttemptEnd, BATCH_TASKS, Complete, Dropped, Follow, ImportResults, Kept, KeptRecord, Outcome,
    Rejected, Report, Submitted, Tracking, UndoRecord,
};

/// Expiration times are rounded up to a multiple of this many milliseconds, so that one log entry removes many
/// results.
const PRECISION_MS: u64 = 1_000;
/// The approximate size of a kept result in a snapshot, excluding its value and error.
pub(super) const KEPT_BYTES: usize = 20;
/// The memory of a kept result, excluding its value and error.
pub(super) const KEPT_MEMORY: usize = memory::item::<(Index, (ClusterTime, Kept))>()
    + memory::item::<(ClusterTime, Index)>()
    + memory::SHARED_BYTES;

#[derive(Clone, Debug, Default)]
pub(super) struct Results {
    /// Each result, with its expiration time.
    kept: OrdMap<Index, (ClusterTime, Kept)>,
    /// Invariant: this field and `bytes` are derived from `kept`.
    ends: OrdSet<(ClusterTime, Index)>,
    bytes: usize,
    /// Invariant: this is set whenever a result is kept, and is no later than the earliest expiration time.
    pub(super) alarm: Deadlines<()>,
}

fn bytes_of(kept: &Kept) -> usize {
    let value = kept.result.as_ref().and_then(|result| result.as_ref().ok());
    let text = |error: &Option<AttemptEnd>| error.as_ref().map_or(0, |error| error.text.len());
    let undo = kept.undo.as_ref().map_or(0, |undo| size_of::<UndoRecord>() + text(&undo.error));
    value.map_or(0, Bytes::len) + text(&kept.error) + undo
}

impl Results {
    pub(super) fn of(kept: OrdMap<Index, (ClusterTime, Kept)>, alarm: Deadlines<()>) -> Self {
        let ends = kept.iter().map(|(id, (end, _))| (*end, *id)).collect();
        let bytes = kept.values().map(|(_, kept)| bytes_of(kept)).sum();
        Results { kept, ends, bytes, alarm }
    }

    pub(super) fn kept(&self) -> &OrdMap<Index, (ClusterTime, Kept)> {
        &self.kept
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.kept.len() * KEPT_BYTES
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes + self.kept.len() * KEPT_MEMORY
    }

    pub(super) fn outcome(&self, id: Index) -> Option<Outcome> {
        let (_, kept) = self.kept.get(&id)?;
        Some(if kept.result.is_some() { Outcome::Done } else { Outcome::Removed })
    }

    fn insert(&mut self, cx: &mut Context<'_>, id: Index, keep_ms: u64, kept: Kept) {
        self.remove(id);
        let end = cx.time().0.saturating_add(keep_ms).checked_next_multiple_of(PRECISION_MS);
        let end = ClusterTime(end.unwrap_or(u64::MAX));
        if self.ends.get_min().is_none_or(|(first, _)| end < *first) {
            self.alarm.set(cx, (), end.since(cx.time()));
        }
        self.ends.insert((end, id));
        self.bytes += bytes_of(&kept);
        self.kept.insert(id, (end, kept));
    }

    fn remove(&mut self, id: Index) {
        if let Some((end, kept)) = self.kept.remove(&id) {
            self.ends.remove(&(end, id));
            self.bytes -= bytes_of(&kept);
        }
    }

    /// Replaces the result of a task that was just completed, if the queue keeps it.
    fn attach(&mut self, id: Index, result: Result<Bytes, Dropped>) {
        if let Some((_, kept)) = self.kept.get_mut(&id) {
            self.bytes -= bytes_of(kept);
            kept.result = Some(result);
            self.bytes += bytes_of(kept);
        }
    }

    pub(super) fn expire(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        let mut is_due = false;
        while self.alarm.next_due(cx, timer).is_some() {
            is_due = true;
        }
        if !is_due {
            return;
        }
        let expired = self.ends.iter().take_while(|(end, _)| *end <= cx.time()).take(BATCH_TASKS);
        for (_, id) in Vec::from_iter(expired.copied()) {
            self.remove(id);
        }
        if let Some((end, _)) = self.ends.get_min() {
            self.alarm.set(cx, (), end.since(cx.time()));
        }
    }
}

impl Queue {
    /// Returns how long the queue keeps a task's result, in milliseconds.
    pub(super) fn keep_ms(&self, task: &Task) -> u64 {
        let asked = task.worklog().map_or(0, |worklog| worklog.keep_ms);
        asked.max(self.policy.keep_results_ms.unwrap_or(0))
    }

    /// Keeps the outcome of a task that is leaving the queue, if anyone asked for that. A completed task has
    /// the result `()` unless its worker reports another one.
    pub(super) fn keep_result(&mut self, cx: &mut Context<'_>, id: Index, task: &Task, outcome: Outcome) {
        let keep_ms = self.keep_ms(task);
        if keep_ms == 0 || outcome == Outcome::Dead {
            // A canceled task may have left a result before it was undone, which is now outdated.
            return self.results.remove(id);
        }
        let is_done = outcome == Outcome::Done;
        let kept = Kept {
            result: is_done.then(|| encode_value(&()).map_err(|_| Dropped::Unencodable)),
            attempts: task.item.attempts,
            error: task.last_failure().filter(|_| !is_done).cloned(),
            undo: task.undo().map(|undo| Box::new(undo.record.clone())),
        };
        self.results.insert(cx, id, keep_ms, kept);
    }
}

impl Apply<AddKept> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        AddKept { tasks }: AddKept,
    ) -> Result<Vec<Submitted>, Rejected> {
        self.extend();
        let (tasks, times): (Vec<_>, Vec<_>) = tasks.into_iter().unzip();
        let submitted = self.enqueue(cx, tasks, None)?;
        for (task, keep_ms) in submitted.iter().zip(times).filter(|(_, keep_ms)| *keep_ms > 0) {
            self.outcomes.track(task.id);
            self.change_worklog(task.id, |worklog| worklog.keep_ms = worklog.keep_ms.max(keep_ms));
        }
        Ok(submitted)
    }
}

impl Apply<Complete> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Complete { request, result }: Complete) -> bool {
        let owner = Caller { sequence: request, ..cx.caller() };
        let task = self.grants.get(&owner).map(|grant| grant.task).filter(|id| !self.dead.contains_key(id));
        let is_done = self.complete(cx, owner);
        if let Some(id) = task.filter(|_| is_done) {
            self.results.attach(id, result.and_then(Dropped::check));
        }
        is_done
    }
}

impl Apply<ImportResults> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, ImportResults { results }: ImportResults) -> u64 {
        self.extend();
        let mut added = 0;
        for KeptRecord { id, ttl_ms, mut kept } in results.into_iter().take(BATCH_TASKS) {
            if self.task(id).is_none() && self.tracking(id) == Tracking::Untracked {
                kept.result = kept.result.map(|result| result.and_then(Dropped::check));
                for error in
                    kept.error.iter_mut().chain(kept.undo.iter_mut().flat_map(|undo| &mut undo.error))
                {
                    shorten(&mut error.text);
                }
                self.results.insert(cx, id, ttl_ms, kept);
                added += 1;
            }
        }
        added
    }
}

impl Answer<Follow> for Queue {
    fn answer(&self, _: &QueryContext, Follow { task: id }: Follow) -> Option<Report> {
        if let Some((state, task)) = self.task(id) {
            return Some(Report {
                state: Some(state),
                outcome: task.outcome_in(state),
                attempts: task.item.attempts,
                error: task.last_failure().cloned(),
                progress: task.worklog().and_then(|worklog| worklog.progress.clone()),
                result: None,
                undo: task.undo().map(|undo| undo.record.clone()),
            });
        }
        let Tracking::Ended(outcome) = self.tracking(id) else { return None };
        let report = Report { outcome: Some(outcome), ..Report::default() };
        Some(match self.results.kept.get(&id).cloned() {
            Some((_, Kept { result, attempts, error, undo })) => {
                Report { attempts, error, result, undo: undo.map(|undo| *undo), ..report }
            }
            None => report,
        })
    }
}
