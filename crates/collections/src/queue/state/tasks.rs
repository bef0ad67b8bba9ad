//! The operations that submit, claim, fail, cancel and list tasks. Each of the commands also enables the
//! queue's task queue features.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix_resource::grant::Verdict;
use atomix_resource::{
    Answer, Apply, Caller, ClusterTime, CommandContext, Context, Feature, Index, QueryContext,
};
use imbl::OrdMap;

use super::Queue;
use super::claimer::{Claimer, Skill};
use super::items::page;
use super::keys::Admission;
use super::task::Task;
use crate::queue::op::{
    Acquit, Add, BATCH_TASKS, Cancel, Claim, ClaimWith, Count, Enqueue, Extend, Extras, Fail, Find,
    FindExtras, Given, List, ListExtras, NewTask, Reader, Rejected, Retry, Returned, Selector, Submitted,
    Summary, TaskCounts, TaskState,
};

impl Queue {
    /// Atomically adds the tasks whose deduplication keys are available. If the batch is rejected, nothing is
    /// added.
    ///
    /// A task that the current transaction completes neither holds its key nor counts toward the capacity.
    pub(super) fn enqueue(
        &mut self,
        cx: &mut Context<'_>,
        tasks: Vec<(NewTask, Extras)>,
        tick: Option<u64>,
    ) -> Result<Vec<Submitted>, Rejected> {
        if tasks.len() > BATCH_TASKS {
            return Err(Rejected::TooManyTasks);
        }
        tasks.iter().try_for_each(|(task, extras)| extras.check(task))?;
        let ending = self.ending(cx);
        let mut new_keys = BTreeSet::new();
        let is_new = |(task, extras): &'_ (NewTask, Extras)| {
            task.key.as_deref().is_none_or(|key| {
                !matches!(self.admission(key, extras.is_rerun, &ending), Admission::Taken(_))
            })
        };
        let new = tasks.iter().filter(|task| is_new(task));
        let new = new.filter(|(task, _)| task.key.as_deref().is_none_or(|key| new_keys.insert(key))).count();
        let is_exceeded = |capacity| (self.len() + new).saturating_sub(ending.len()) as u64 > capacity;
        if new > 0 && self.settings.limits.capacity.is_some_and(is_exceeded) {
            return Err(Rejected::Full);
        }
        let add = |(task, extras): (NewTask, Extras)| {
            let admission = task
                .key
                .as_ref()
                .map_or(Admission::Free, |key| self.admission(key, extras.is_rerun, &ending));
            let renews = extras.is_rerun && cx.is_on(Feature::Evidence);
            let mut task = Task::new(task, extras, tick, cx.time());
            match admission {
                Admission::Taken(id) => {
                    if renews {
                        self.merge_rerun(cx, id, task);
                    }
                    return Submitted { id, is_new: false };
                }
                Admission::After(first) => task.additions_mut().predecessor = Some(first),
                Admission::Free => {}
            }
            Submitted { id: self.add(cx, task), is_new: true }
        };
        let submitted = tasks.into_iter().map(add).collect();
        self.serve(cx);
        Ok(submitted)
    }

    pub(super) fn select(&self, task: &Selector) -> Option<Index> {
        match task {
            Selector::Id(id) => Some(*id),
            Selector::Key(key) => self.keys.get(key),
        }
    }

    /// Returns the selected task. For a key, first returns the task that waits to run after it, if any.
    pub(super) fn select_all(&self, task: &Selector) -> impl Iterator<Item = Index> + use<> {
        let id = self.select(task);
        let successor = id.and_then(|id| self.keys.successor_of(id));
        successor.filter(|_| matches!(task, Selector::Key(_))).into_iter().chain(id)
    }

    fn with_extras(&self, summary: Summary) -> (Summary, Extras) {
        let extras = self.tasks_in(summary.state).get(&summary.id).and_then(Task::extras);
        (summary, extras.cloned().unwrap_or_default())
    }

    pub(super) fn tasks_in(&self, state: TaskState) -> &OrdMap<Index, Task> {
        match state {
            TaskState::Waiting => self.waiting.tasks(),
            TaskState::InHand => &self.in_hand,
            TaskState::Dead => &self.dead,
        }
    }

    fn summary(&self, now: ClusterTime, state: TaskState, id: Index, task: &Task) -> Summary {
        let since = |time: ClusterTime| now.0.saturating_sub(time.0);
        let lease = self.owners.get(&id).and_then(|owner| self.grants.get(owner)?.lease);
        let waits = state == TaskState::Waiting;
        Summary {
            id,
            state,
            item: task.item.clone(),
            age_ms: task.details.added.map(since),
            delay_ms: if waits { task.details.due.0.saturating_sub(now.0) } else { 0 },
            running_ms: lease.map(|lease| since(lease.since)),
            priority: task.details.priority,
            key: task.key().map(str::to_owned),
            tick: task.tick(),
            is_unreadable: waits && !task.decliners().is_empty(),
            errors: task.errors().iter().map(|(time, error)| (since(*time), error.clone())).collect(),
        }
    }
}

impl Apply<Enqueue> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        Enqueue { tasks }: Enqueue,
    ) -> Result<Vec<Submitted>, Rejected> {
        self.extend();
        self.enqueue(cx, tasks.into_iter().map(|task| (task, Extras::default())).collect(), None)
    }
}

impl Apply<Add> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Add { tasks }: Add) -> Result<Vec<Submitted>, Rejected> {
        self.extend();
        self.enqueue(cx, tasks, None)
    }
}

impl Apply<Acquit> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Acquit { attempts }: Acquit) {
        self.extend();
        let mut has_changed_suspects = false;
        for (id, attempt) in attempts.into_iter().take(BATCH_TASKS) {
            if let Some(task) = self.in_hand.get_mut(&id) {
                let was_suspect = task.is_suspect();
                task.additions_mut().survived = Some(attempt);
                has_changed_suspects |= was_suspect != task.is_suspect();
                if let Some(&owner) = self.owners.get(&id) {
                    self.review_suspect(owner);
                }
            } else {
                self.waiting.change(id, |additions| additions.survived = Some(attempt));
            }
        }
        if has_changed_suspects && cx.is_on(Feature::Quarantine) {
            self.serve(cx);
        }
    }
}

impl Apply<Claim> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Claim { wait, reader }: Claim) -> Verdict<Given> {
        self.extend();
        self.request(cx, wait, Some(reader.into()))
    }
}

impl Apply<ClaimWith> for Queue {
    fn apply(
        &mut self,
        cx: &mut CommandContext<'_>,
        ClaimWith { wait, reader, undoes }: ClaimWith,
    ) -> Verdict<Given> {
        self.extend();
        self.undos.has_handler |= undoes;
        let skill = if undoes { Skill::Undo } else { Skill::Steps };
        self.request(cx, wait, Some(Claimer { reader, skill }))
    }
}

impl Apply<Extend> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Extend { request, by_ms }: Extend) -> bool {
        self.extend();
        let owner = Caller { sequence: request, ..cx.caller() };
        let owns = self.extend_grant(cx, owner, Duration::from_millis(by_ms));
        self.set_alarm(cx);
        owns
    }
}

impl Apply<Fail> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Fail { request, error, retry }: Fail) -> bool {
        self.extend();
        let owner = Caller { sequence: request, ..cx.caller() };
        if self.confirm_abort(cx, owner) {
            return false;
        }
        let reason = match retry {
            Retry::AfterBackoff | Retry::After(_) | Retry::Never => Returned::Failed,
            Retry::Postponed(_) => Returned::GivenBack,
            Retry::Unreadable(_) => Returned::Unreadable,
        };
        if let Some(id) = self.undone_by(owner) {
            self.release(cx, owner);
            self.retry_undo(cx, id, (reason, error), retry);
            self.serve(cx);
            return true;
        }
        // An attempt that exceeded its visibility timeout was already counted as failed.
        let is_late = self.grants.get(&owner).is_some_and(|grant| !self.in_hand.contains_key(&grant.task));
        let Some((id, mut task)) = self.take_from(cx, owner) else { return false };
        match retry {
            Retry::AfterBackoff | Retry::After(_) if !cx.is_on(Feature::Evidence) => {
                self.note_legacy_failure(cx, owner.session, &task);
            }
            Retry::AfterBackoff => self.note_failure(cx, owner.session, id, &task),
            // A handler that chooses how to retry is signaling a problem with the task, so the failure
            // doesn't count against the worker. Neither does a task that the worker couldn't decode.
            _ => {}
        }
        match retry {
            Retry::AfterBackoff | Retry::After(_) => self.note_spent_attempt(cx, owner.session, id, &task),
            Retry::Unreadable(reader) => self.note_presence(cx, owner.session, reader),
            Retry::Never | Retry::Postponed(_) => self.note_presence(cx, owner.session, Reader::ANY),
        }
        self.tally.failed += u64::from(reason == Returned::Failed && !is_late);
        self.workers.note_activity(cx, owner.session);
        if reason == Returned::GivenBack && task.worklog().is_some_and(|worklog| worklog.is_asleep(cx.time()))
        {
            // A sleep is no error.
            task.item.returned = Some(reason);
        } else {
            task.record(cx.time(), reason, error);
        }
        self.retry(cx, id, task, retry);
        self.serve(cx);
        true
    }
}

impl Apply<Cancel> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Cancel { task }: Cancel) -> bool {
        self.extend();
        self.select_all(&task).filter(|id| self.cancel_waiting(cx, *id)).count() > 0
    }
}

impl Answer<Count> for Queue {
    fn answer(&self, cx: &QueryContext, _: Count) -> TaskCounts {
        let [waiting, in_hand, dead] = self.lengths();
        let (delayed, unreadable) = self.waiting.held_back(cx.time());
        let delayed = delayed as u64;
        let unreadable = unreadable as u64;
        TaskCounts { due: waiting - delayed - unreadable, delayed, unreadable, in_hand, dead }
    }
}

impl Answer<List> for Queue {
    fn answer(&self, cx: &QueryContext, List { state, after }: List) -> Vec<Summary> {
        page(self.tasks_in(state), after).map(|(id, task)| self.summary(cx.time(), state, id, task)).collect()
    }
}

impl Answer<Find> for Queue {
    fn answer(&self, cx: &QueryContext, Find { task }: Find) -> Option<Summary> {
        let id = self.select(&task)?;
        self.task(id).map(|(state, task)| self.summary(cx.time(), state, id, task))
    }
}

impl Answer<ListExtras> for Queue {
    fn answer(&self, cx: &QueryContext, ListExtras { state, after }: ListExtras) -> Vec<(Summary, Extras)> {
        self.answer(cx, List { state, after }).into_iter().map(|summary| self.with_extras(summary)).collect()
    }
}

impl Answer<FindExtras> for Queue {
    fn answer(&self, cx: &QueryContext, FindExtras { task }: FindExtras) -> Option<(Summary, Extras)> {
        self.answer(cx, Find { task }).map(|summary| self.with_extras(summary))
    }
}
