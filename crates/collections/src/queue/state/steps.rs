//! The operations with which an attempt records its steps and its progress (L35).
//!
//! These operations name the attempt by its fencing token, so they work from any session, and fail as soon as
//! the attempt has lost its task.
//!
//! A full quota must neither repeat finished work nor keep a queue from draining. The leader therefore rejects
//! only a task's *first* step, before any work is done, and only if the steps of the queue's other tasks have
//! used up a reserve. The steps of dead tasks count too, until those tasks are discarded.

use atomix_resource::{
    Answer, Apply, ClusterTime, CommandContext, Index, QueryContext, ResourceId, SizeChange,
};
use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::Queue;
use super::task::Task;
use super::worklog::{STEP_MEMORY, Stage, Step, WORKLOG_MEMORY, Worklog};
use crate::queue::op::{
    BeginStep, Begun, FinishStep, History, HistoryRecord, KeySeed, OUTPUT_BYTES, PROGRESS_BYTES,
    STEP_NAME_BYTES, STEPS, STEPS_BYTES, SetProgress, StepRefusal, TaskState, UNDO_BYTES,
};

/// At a full quota, tasks can begin their first step until the steps of a queue's tasks use this much memory.
const RESERVE: usize = 4 << 20;

/// Derives the source of a task's idempotency keys from facts that are fixed before its first step, so that a
/// cluster that is restored from an earlier backup arrives at the same keys.
fn seed_of(queue: ResourceId, id: Index, task: &Task) -> KeySeed {
    let numbers = [queue.0, id.0, task.details.added.unwrap_or_default().0].map(u64::to_le_bytes);
    let hash = Sha256::new_with_prefix(numbers.as_flattened()).chain_update(&task.item.value).finalize();
    KeySeed(std::array::from_fn(|at| hash[at]))
}

/// Checks that a task has space for this many more steps and bytes.
fn check_room(task: &Task, steps: usize, bytes: usize) -> Result<(), StepRefusal> {
    let used = task.worklog().map_or(0, Worklog::step_bytes);
    let (max_steps, left) = match task.undo() {
        // A task that died at a limit must still leave space for the steps of its undo handler.
        Some(_) => (2 * STEPS, STEPS_BYTES.saturating_sub(task.item.value.len()) + UNDO_BYTES),
        None => (STEPS, STEPS_BYTES.saturating_sub(task.item.value.len())),
    };
    if task.steps().len() + steps > max_steps {
        return Err(StepRefusal::TooMany);
    }
    if used + bytes > left { Err(StepRefusal::TooLarge) } else { Ok(()) }
}

/// Finds a step by its name. An undo handler can't use a step of the main handler, because a stored output would
/// make it skip its work.
fn find<'a>(task: &'a Task, name: &str) -> Result<Option<(usize, &'a Step)>, StepRefusal> {
    let first = task.undo().map_or(0, |undo| task.steps().len() - undo.record.steps);
    match task.steps().iter().enumerate().find(|(_, step)| step.name == name) {
        Some((position, _)) if position < first => Err(StepRefusal::OtherHandler),
        found => Ok(found),
    }
}

impl Queue {
    /// Returns a task in any state.
    pub(super) fn task(&self, id: Index) -> Option<(TaskState, &Task)> {
        [TaskState::InHand, TaskState::Waiting, TaskState::Dead]
            .into_iter()
            .find_map(|state| Some((state, self.tasks_in(state).get(&id)?)))
    }

    /// Returns the task of the attempt with this fencing token, if the attempt still holds it.
    fn held_with(&self, token: Index) -> Result<(Index, &Task), StepRefusal> {
        let id = self.tokens.get(&token).and_then(|owner| Some(self.grants.get(owner)?.task));
        id.and_then(|id| Some((id, self.task(id)?.1))).ok_or(StepRefusal::Lost)
    }

    /// Changes the worklog of a task in any state, creating the worklog if necessary.
    pub(super) fn change_worklog(&mut self, id: Index, change: impl FnOnce(&mut Worklog)) {
        if let Some(mut task) = self.in_hand.remove(&id) {
            change(task.worklog_mut());
            self.in_hand.insert(id, task);
        } else if let Some(mut task) = self.waiting.remove(id) {
            change(task.worklog_mut());
            self.waiting.insert(id, task);
        } else if let Some(mut task) = self.dead.remove(&id) {
            change(task.worklog_mut());
            self.dead.insert(id, task);
        }
    }

    /// Returns the growth that the leader must check against the quota before it accepts a step.
    pub(super) fn growth_by_step(&self, step: &BeginStep) -> SizeChange {
        let is_first =
            self.held_with(step.token).is_ok_and(|(_, task)| !task.has_steps() && task.undo().is_none());
        let used = self.waiting.step_memory() + self.in_hand.step_memory() + self.dead.step_memory();
        if is_first && used >= RESERVE {
            SizeChange::adding(step.name.len() + STEP_MEMORY + WORKLOG_MEMORY)
        } else {
            SizeChange::default()
        }
    }
}

impl Apply<BeginStep> for Queue {
    fn apply(&mut self, cx: &mut CommandContext<'_>, begin: BeginStep) -> Result<Begun, StepRefusal> {
        let BeginStep { token, name, call, sleep_ms } = begin;
        let now = cx.time();
        let (id, task) = self.held_with(token)?;
        if !(1..=STEP_NAME_BYTES).contains(&name.len()) {
            return Err(StepRefusal::BadName);
        }
        let known = find(task, &name)?;
        let stage = match known {
            Some((_, Step { begun_by, .. })) if begun_by.0 == token && begun_by.1 != call => {
                return Err(StepRefusal::Repeated);
            }
            Some((_, step)) if matches!(step.stage, Stage::SleepsUntil(_)) != sleep_ms.is_some() => {
                return Err(StepRefusal::OtherKind);
            }
            Some((_, step)) => step.stage.clone(),
            None => {
                check_room(task, 1, name.len())?;
                sleep_ms.map_or(Stage::Begun, |ms| Stage::SleepsUntil(ClusterTime(now.0.saturating_add(ms))))
            }
        };
        let seed = match task.worklog() {
            Some(worklog) if task.has_steps() => worklog.seed,
            _ => seed_of(cx.resource(), id, task),
        };
        let begun = match &stage {
            Stage::Begun => Begun::Run { key: seed.key_of(&name) },
            Stage::Stored(output) => Begun::Stored(output.clone()),
            Stage::SleepsUntil(end) if *end > now => Begun::Sleeping { ms: end.0 - now.0 },
            Stage::SleepsUntil(_) => Begun::Slept,
        };
        let position = known.map(|(position, _)| position);
        self.change_worklog(id, |worklog| {
            worklog.seed = seed;
            match position {
                Some(position) => worklog.steps[position].begun_by = (token, call),
                None => worklog.add_step(Step { name, stage, begun_by: (token, call) }),
            }
        });
        if !self.in_hand.contains_key(&id) {
            // A late attempt's first step moves its waiting task to another lane, whose due time may be new.
            self.serve(cx);
        }
        Ok(begun)
    }
}

impl Apply<FinishStep> for Queue {
    fn apply(&mut self, _: &mut CommandContext<'_>, step: FinishStep) -> Result<Option<Bytes>, StepRefusal> {
        let FinishStep { token, name, output, must_be_first } = step;
        let (id, task) = self.held_with(token)?;
        let (position, step) = find(task, &name)?.ok_or(StepRefusal::NotBegun)?;
        match &step.stage {
            Stage::SleepsUntil(_) => return Err(StepRefusal::OtherKind),
            Stage::Stored(_) if must_be_first => return Err(StepRefusal::AlreadyStored),
            Stage::Stored(earlier) => return Ok(Some(earlier.clone())),
            Stage::Begun if output.len() > OUTPUT_BYTES => return Err(StepRefusal::TooLarge),
            Stage::Begun => check_room(task, 0, output.len())?,
        }
        self.change_worklog(id, |worklog| worklog.steps[position].stage = Stage::Stored(output));
        Ok(None)
    }
}

impl Apply<SetProgress> for Queue {
    fn apply(
        &mut self,
        _: &mut CommandContext<'_>,
        SetProgress { token, value }: SetProgress,
    ) -> Result<(), StepRefusal> {
        let (id, task) = self.held_with(token)?;
        if value.len() > PROGRESS_BYTES {
            return Err(StepRefusal::ProgressTooLarge);
        }
        // Whoever follows the progress also wants to know how the task ends.
        if !task.undo().is_some_and(|undo| undo.record.is_removed) {
            self.outcomes.track(id);
        }
        self.change_worklog(id, |worklog| worklog.progress = Some(value));
        Ok(())
    }
}

impl Answer<History> for Queue {
    fn answer(&self, cx: &QueryContext, History { task: id }: History) -> Option<HistoryRecord> {
        let (state, task) = self.task(id)?;
        let now = cx.time();
        let aged = task.errors().iter().map(|(time, error)| (now.0.saturating_sub(time.0), error.clone()));
        Some(HistoryRecord {
            outcome: task.outcome_in(state),
            errors: aged.collect(),
            worklog: task.worklog().map(|worklog| worklog.exported(now)).unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use atomix_resource::{Caller, InstanceId, Sequence, SessionId};

    use super::*;
    use crate::queue::state::grants::Grant;

    #[test]
    fn l35_the_steps_of_dead_tasks_use_up_the_reserve() {
        let (mut queue, id, token) = (Queue::default(), Index(1), Index(2));
        let owner = Caller { session: SessionId(1), instance: InstanceId(0), sequence: Sequence::ZERO };
        let mut task = Task::plain(Bytes::new(), None);
        queue.in_hand.insert(id, task.clone());
        queue.grant(owner, Grant { task: id, lease: None, handed_out: None });
        queue.tokens.insert(token, owner);
        let begin = BeginStep { token, name: "s".into(), call: 0, sleep_ms: None };
        assert_eq!(queue.growth_by_step(&begin).after, 0);
        let stage = Stage::Stored(vec![0; RESERVE].into());
        task.worklog_mut().steps.push(Step { name: "s".into(), stage, begun_by: (token, 0) });
        queue.insert_dead(Index(3), task);
        assert!(queue.growth_by_step(&begin).after > 0);
    }
}
