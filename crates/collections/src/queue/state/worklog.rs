//! A task's *worklog*, which holds its progress, its steps and the state of its undoing. Most tasks have none.

use atomix_resource::{ClusterTime, Index, memory};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::queue::op::{ERROR_BYTES, KeySeed, StepState, UndoRecord, WorklogRecord};

/// The approximate size of a worklog or a step in a snapshot, excluding names and values.
const FIXED_BYTES: usize = 24;
/// The memory of a step, excluding its name and output. A list can have twice the capacity that it needs.
pub(super) const STEP_MEMORY: usize = 2 * size_of::<Step>() + 2 * memory::ALLOCATION + memory::SHARED_BYTES;
/// The memory of an empty worklog.
pub(super) const WORKLOG_MEMORY: usize = size_of::<Worklog>() + 2 * memory::ALLOCATION + 128;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Worklog {
    /// How long the task's submitters asked the queue to keep the result, in milliseconds.
    pub(super) keep_ms: u64,
    pub(super) progress: Option<Bytes>,
    /// This is set when the first step begins.
    pub(super) seed: KeySeed,
    /// The steps, in the order in which they began.
    pub(super) steps: Vec<Step>,
    /// Invariant: only a task in the dead-letter queue has this.
    pub(super) undo: Option<Undo>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) name: String,
    pub(super) stage: Stage,
    /// The fencing token of the attempt that last began the step, and the number of that attempt's call.
    pub(super) begun_by: (Index, u64),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Stage {
    Begun,
    Stored(Bytes),
    SleepsUntil(ClusterTime),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Undo {
    pub(super) record: UndoRecord,
    /// When the next attempt is due. This is `None` while an attempt is in progress, and once the task is
    /// undone.
    pub(super) due: Option<ClusterTime>,
}

impl Worklog {
    pub(super) fn add_step(&mut self, step: Step) {
        self.steps.push(step);
        if let Some(undo) = &mut self.undo {
            undo.record.steps += 1;
        }
    }

    /// Returns the total size of the steps' names and outputs.
    pub(super) fn step_bytes(&self) -> usize {
        let output = |step: &Step| if let Stage::Stored(output) = &step.stage { output.len() } else { 0 };
        self.steps.iter().map(|step| step.name.len() + output(step)).sum()
    }

    /// Returns the approximate memory use of the steps.
    pub(super) fn step_memory(&self) -> usize {
        self.step_bytes() + self.steps.len() * STEP_MEMORY
    }

    fn other_bytes(&self) -> usize {
        let error = self.undo.as_ref().and_then(|undo| undo.record.error.as_ref());
        self.progress.as_ref().map_or(0, Bytes::len) + error.map_or(0, |error| error.text.len())
    }

    /// Returns the approximate size of the worklog in a snapshot.
    pub(super) fn stored_bytes(&self) -> usize {
        self.step_bytes() + self.other_bytes() + (self.steps.len() + 1) * FIXED_BYTES
    }

    /// Returns the approximate memory use of the worklog.
    pub(super) fn memory(&self) -> usize {
        self.step_memory() + self.other_bytes() + WORKLOG_MEMORY
    }

    pub(super) fn is_asleep(&self, now: ClusterTime) -> bool {
        self.steps.iter().any(|step| matches!(step.stage, Stage::SleepsUntil(end) if end > now))
    }

    pub(super) fn end_sleeps(&mut self, now: ClusterTime) {
        for step in &mut self.steps {
            if let Stage::SleepsUntil(end) = &mut step.stage {
                *end = now.min(*end);
            }
        }
    }

    pub(super) fn exported(&self, now: ClusterTime) -> WorklogRecord {
        let state = |stage: &Stage| match stage {
            Stage::Begun => StepState::Begun,
            Stage::Stored(output) => StepState::Stored(output.clone()),
            Stage::SleepsUntil(end) => StepState::Sleep(end.0.saturating_sub(now.0)),
        };
        WorklogRecord {
            keep_ms: self.keep_ms,
            progress: self.progress.clone(),
            seed: self.seed,
            steps: self.steps.iter().map(|step| (step.name.clone(), state(&step.stage))).collect(),
            undo: self.undo.as_ref().map(|undo| undo.record.clone()),
        }
    }

    /// Creates a worklog from an exported record. If the task still needs undoing, that is due immediately.
    pub(super) fn imported(record: WorklogRecord, is_dead: bool, now: ClusterTime) -> Self {
        let WorklogRecord { keep_ms, progress, seed, steps, undo } = record;
        let step = |(name, state)| {
            let stage = match state {
                StepState::Begun => Stage::Begun,
                StepState::Stored(output) => Stage::Stored(output),
                StepState::Sleep(ms) => Stage::SleepsUntil(ClusterTime(now.0.saturating_add(ms))),
            };
            Step { name, stage, begun_by: (Index::ZERO, 0) }
        };
        let undo = undo.filter(|_| is_dead).map(|mut record| {
            if let Some(error) = &mut record.error {
                shorten(&mut error.text);
            }
            record.steps = record.steps.min(steps.len());
            Undo { due: (!record.is_done).then_some(now), record }
        });
        Worklog { keep_ms, progress, seed, steps: steps.into_iter().map(step).collect(), undo }
    }
}

/// Cuts an error message to the length that a queue keeps.
pub(super) fn shorten(text: &mut String) {
    text.truncate(text.floor_char_boundary(ERROR_BYTES));
    text.shrink_to_fit();
}
