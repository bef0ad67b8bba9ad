//! Converts the steps, progress and results of tasks between lines and records.

use atomix::queue::op::{AttemptEnd, Kept, KeptRecord, KeySeed, StepState, UndoRecord, WorklogRecord};
use atomix::resource::Index;
use atomix::resource::encoding::Any;
use serde::{Deserialize, Deserializer};

use super::data::Form;
use super::line::{self, TaskError};

/// Reads a field whose presence matters even if its value is `null`.
pub(super) fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Any>, D::Error> {
    Any::deserialize(deserializer).map(Some)
}

fn error_line(AttemptEnd { attempt, reason, text }: AttemptEnd) -> TaskError {
    TaskError { attempt, reason, text, age_ms: 0 }
}

fn error_of(TaskError { attempt, reason, text, .. }: TaskError) -> AttemptEnd {
    AttemptEnd { attempt, reason, text }
}

fn undo_line(
    UndoRecord { is_removed, has_started, is_done, attempts, steps, error }: UndoRecord,
) -> line::Undo {
    let error = error.map(error_line);
    line::Undo { canceled: is_removed, started: has_started, done: is_done, attempts, steps, error }
}

fn undo_of(line::Undo { canceled, started, done, attempts, steps, error }: line::Undo) -> UndoRecord {
    let error = error.map(error_of);
    UndoRecord { is_removed: canceled, has_started: started, is_done: done, attempts, steps, error }
}

/// Adds a task's worklog to its line.
pub(super) fn with_worklog(task: line::Task, worklog: WorklogRecord) -> line::Task {
    let WorklogRecord { keep_ms, progress, seed, steps, undo } = worklog;
    let step = |(name, state)| match state {
        StepState::Begun => line::Step { name, output: None, sleep_ms: None },
        StepState::Stored(output) => {
            line::Step { name, output: Some(Form::Value.written(&output)), sleep_ms: None }
        }
        StepState::Sleep(ms) => line::Step { name, output: None, sleep_ms: Some(ms) },
    };
    line::Task {
        keep_result_ms: keep_ms,
        progress: progress.map(|progress| Form::Value.written(&progress)),
        key_seed: (!steps.is_empty()).then(|| format!("{:032x}", u128::from_be_bytes(seed.0))),
        steps: steps.into_iter().map(step).collect(),
        undo: undo.map(undo_line),
        ..task
    }
}

/// Takes the worklog out of a task's line. Returns `None` if the task has none.
pub(super) fn take_worklog(task: &mut line::Task) -> Result<Option<WorklogRecord>, String> {
    let seed = match task.key_seed.take().map(|text| u128::from_str_radix(&text, 16)) {
        Some(Ok(seed)) => KeySeed(seed.to_be_bytes()),
        None if task.steps.is_empty() => KeySeed::default(),
        _ => return Err("a task with `steps` needs a `key_seed` of 32 hexadecimal digits".into()),
    };
    if task.undo.is_some() && !task.dead {
        return Err("only a dead task can have `undo`".into());
    }
    let step = |line::Step { name, output, sleep_ms }| match (output, sleep_ms) {
        (None, None) => Ok((name, StepState::Begun)),
        (Some(output), None) => Ok((name, StepState::Stored(Form::Value.read(output)?))),
        (None, Some(ms)) => Ok((name, StepState::Sleep(ms))),
        (Some(_), Some(_)) => Err("a step can't have both `output` and `sleep_ms`".to_owned()),
    };
    let worklog = WorklogRecord {
        keep_ms: task.keep_result_ms,
        progress: task.progress.take().map(|progress| Form::Value.read(progress)).transpose()?,
        seed,
        steps: task.steps.drain(..).map(step).collect::<Result<_, _>>()?,
        undo: task.undo.take().map(undo_of),
    };
    worklog.check().map_err(|refusal| refusal.to_string())?;
    Ok((worklog != WorklogRecord::default()).then_some(worklog))
}

pub(super) fn result_line(path: String, KeptRecord { id, ttl_ms, kept }: KeptRecord) -> line::TaskResult {
    let (value, dropped) = match kept.result {
        Some(Ok(value)) => (Some(Form::Value.written(&value)), None),
        Some(Err(dropped)) => (None, Some(dropped)),
        None => (None, None),
    };
    line::TaskResult {
        path,
        id: id.0,
        ttl_ms,
        value,
        dropped,
        attempts: kept.attempts,
        undo: kept.undo.map(|undo| undo_line(*undo)),
        error: kept.error.map(error_line),
    }
}

pub(super) fn result_of(line: line::TaskResult) -> Result<KeptRecord, String> {
    let result = match (line.value, line.dropped) {
        (Some(_), Some(_)) => return Err("a result can't have both `value` and `dropped`".into()),
        (Some(value), None) => Some(Ok(Form::Value.read(value)?)),
        (None, dropped) => dropped.map(Err),
    };
    let kept = Kept {
        result,
        attempts: line.attempts,
        error: line.error.map(error_of),
        undo: line.undo.map(undo_of).map(Box::new),
    };
    Ok(KeptRecord { id: Index(line.id), ttl_ms: line.ttl_ms, kept })
}
