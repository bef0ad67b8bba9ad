//! The operations with which users abort a task (L17), run a delayed task now, and pause the queue for a
//! while.
//!
//! An *aborted* task was in progress when a user canceled it. Its lease is revoked, but the task keeps its
//! owner, its key and its place in its group until the handler has stopped, so that the next task with the
//! same key or group doesn't overlap with it. In case the handler hangs, a second abort removes the task.

use std::time::Duration;

use atomix_resource::grant::{Refusal, Verdict};
use atomix_resource::parts::Deadlines;
use atomix_resource::{
    Answer, Apply, Caller, CommandContext, Context, Feature, Index, QueryContext, TimerId,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Queue, decide};
use crate::queue::op::{Abort, AbortWithin, Aborted, PauseFor, Reader, ResumesIn, RunNow};
use crate::queue::settings::milliseconds;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Control {
    /// The aborted tasks. Invariant: each of them is in progress, and its fencing token isn't valid.
    #[serde(with = "atomix_resource::ordered")]
    pub(super) aborted: OrdMap<Index, ()>,
    /// The end of a pause that has a duration. Invariant: if it is set, the queue is paused.
    pub(super) pause_end: Deadlines<()>,
}

impl Queue {
    pub(super) fn is_aborted(&self, id: Index) -> bool {
        self.control.aborted.contains_key(&id)
    }

    /// Removes a waiting task, or tells the owner of a task in progress to stop. Returns whether the task was
    /// in one of these states.
    fn abort(&mut self, cx: &mut Context<'_>, id: Index) -> bool {
        let Some(&owner) = self.owners.get(&id).filter(|_| self.in_hand.contains_key(&id)) else {
            return self.cancel_waiting(cx, id);
        };
        if self.control.aborted.insert(id, ()).is_none() {
            if let Some(lease) = self.grants.get(&owner).and_then(|grant| grant.lease) {
                self.tokens.remove(&lease.token);
            }
            decide(cx, owner, Verdict::Refused(Refusal::Revoked));
        }
        true
    }

    /// Removes the task of `owner` if that task was aborted, and returns whether it was. Call this whenever
    /// an attempt ends, whatever its result.
    pub(super) fn finish_abort(&mut self, cx: &mut Context<'_>, owner: Caller) -> bool {
        let aborted = self.grants.get(&owner).and_then(|grant| self.control.aborted.remove(&grant.task));
        let Some((id, task)) = aborted.and_then(|()| self.take_from(cx, owner)) else { return false };
        self.cancel(cx, id, task);
        true
    }

    /// Treats a worker's report about an aborted task as the confirmation that its handler has stopped.
    /// Returns whether the task was aborted, in which case the reported result doesn't count.
    pub(super) fn confirm_abort(&mut self, cx: &mut Context<'_>, owner: Caller) -> bool {
        if !self.finish_abort(cx, owner) {
            return false;
        }
        if self.workers.records().contains_key(&owner.session) {
            self.note_presence(cx, owner.session, Reader::ANY);
            self.workers.note_activity(cx, owner.session);
        }
        self.serve(cx);
        true
    }

    /// Resumes the queue if `timer` marks the end of its pause.
    pub(super) fn end_pause(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        while self.control.pause_end.next_due(cx, timer).is_some() {
            self.pacing.is_paused = false;
        }
    }
}

impl Apply<Abort> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Abort { task }: Abort) -> bool {
        self.extend();
        let selected = Vec::from_iter(self.select_all(&task));
        // If the key also has a newer task, the user means that one, and the old handler must still finish.
        if let [id] = selected[..]
            && cx.is_on(Feature::LossNotices)
            && let Some(&owner) = self.owners.get(&id)
            && self.finish_abort(cx, owner)
        {
            self.serve(cx);
            return true;
        }
        selected.into_iter().filter(|id| self.abort(cx, *id)).count() > 0
    }
}

impl Apply<AbortWithin> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, AbortWithin { task }: AbortWithin) -> bool {
        self.apply(cx, Abort { task })
    }
}

impl Answer<Aborted> for Queue {
    fn answer(&self, _: &QueryContext, Aborted { first, last }: Aborted) -> Vec<Index> {
        self.control.aborted.range(first..).map(|(id, ())| *id).take_while(|id| *id <= last).collect()
    }
}

impl Apply<RunNow> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, RunNow { task }: RunNow) -> bool {
        self.extend();
        let mut is_waiting = false;
        for id in self.select_all(&task) {
            is_waiting |= self.hasten_undo(id, cx.time());
            let Some(mut task) = self.waiting.remove(id) else { continue };
            task.details.due = task.details.due.min(cx.time());
            if task.has_steps() {
                task.worklog_mut().end_sleeps(cx.time());
            }
            self.waiting.insert(id, task);
            is_waiting = true;
        }
        self.serve(cx);
        is_waiting
    }
}

impl Apply<PauseFor> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, PauseFor { ms }: PauseFor) -> bool {
        self.extend();
        let wanted = Duration::from_millis(ms);
        let left = match self.control.pause_end.remaining(&(), cx.time()) {
            Some(left) => left,
            None if self.pacing.is_paused => return false,
            None => Duration::ZERO,
        };
        if wanted > left {
            self.pacing.is_paused = true;
            self.control.pause_end.set(cx, (), wanted);
            self.set_alarm(cx);
        }
        wanted > left
    }
}

impl Answer<ResumesIn> for Queue {
    fn answer(&self, cx: &QueryContext, _: ResumesIn) -> Option<u64> {
        self.control.pause_end.remaining(&(), cx.time()).map(milliseconds)
    }
}
