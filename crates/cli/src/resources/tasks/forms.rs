//! Formats tasks and times for output.

use std::time::SystemTime;

use atomix::collections::queue::{AttemptError, TaskInfo, TaskState};
use atomix::resource::encoding::Any;
use atomix::resource::text::shortened;
pub(crate) use atomix_http::json::milliseconds;
use atomix_http::json::{TaskFacts, TaskNumber, reason};
use jiff::Timestamp;
use serde_json::json;

use crate::output::durations::rough;
use crate::output::table::{Table, or_dash};
use crate::output::text::{escape, field, name, shown};

pub(super) type Task = TaskInfo<Any>;

/// The column headings for [`row`].
pub(super) const HEADS: [&str; 9] =
    ["id", "state", "age", "attempts", "due", "priority", "key", "task", "last error"];

/// Formats a time in RFC 3339 format, in UTC.
pub(super) fn utc(time: SystemTime) -> String {
    Timestamp::try_from(time).unwrap_or(Timestamp::MAX).to_string()
}

fn state(task: &Task) -> String {
    match (task.state, task.running_for) {
        (TaskState::Dead, _) => "dead".into(),
        _ if task.is_aborted => "aborted".into(),
        (TaskState::InHand, Some(time)) => format!("in hand for {}", rough(time)),
        (TaskState::InHand, None) => "in hand".into(),
        (_, Some(time)) => format!("late, runs for {}", rough(time)),
        _ if task.is_unreadable => "unreadable".into(),
        _ => "waiting".into(),
    }
}

fn due(task: &Task) -> String {
    match task.state {
        TaskState::Waiting if task.delay.is_zero() => "now".into(),
        TaskState::Waiting => format!("in {}", rough(task.delay)),
        _ => "-".into(),
    }
}

fn value(task: &Task) -> String {
    task.task.as_ref().map_or_else(|error| format!("({error})"), |value| shown(value, false))
}

/// Returns the task's last error message. If no worker reported one, this falls back to the reason why the
/// task was returned.
fn last_error(task: &Task) -> Option<&str> {
    let kept = task.errors.last().map(|error| error.text.as_str());
    kept.or_else(|| task.returned.is_some().then(|| reason(task.returned)))
}

/// Returns a task's table cells, with long strings shortened.
pub(super) fn row(task: &Task) -> [String; 9] {
    [
        task.id.to_string(),
        state(task),
        or_dash(task.age.map(rough)),
        task.attempts.to_string(),
        due(task),
        task.priority.to_string(),
        or_dash(task.key.as_ref().map(|key| shortened(key, 20, 10))),
        shortened(value(task), 40, 0),
        or_dash(last_error(task).map(|error| shortened(error, 50, 70))),
    ]
}

/// Formats a task as a line of `tasks dead --long` output.
pub(super) fn dead_line(task: &Task) -> String {
    let id = task.id;
    let attempts = task.attempts;
    let reason = reason(task.returned);
    let key = task.key.as_deref().unwrap_or_default();
    let error = last_error(task).unwrap_or_default();
    let age = task.age.map(rough).unwrap_or_default();
    format!("{id}\t{attempts}\t{reason}\t{}\t{age}\t{}\t{}", escape(&value(task)), escape(key), escape(error))
}

/// Formats all of a task's details as multiple lines of text.
pub(super) fn as_text(task: &Task) -> String {
    let mut table = Table::new(["id".into(), task.id.to_string()]);
    let explanation = match task {
        Task { is_unreadable: true, .. } => " (waiting for a worker that can decode the task)",
        Task { is_aborted: true, .. } => " (waiting for its worker to stop)",
        _ => "",
    };
    table.row(["state", &(state(task) + explanation)]);
    table.row(["age", &or_dash(task.age.map(rough))]);
    table.row(["attempts", &task.attempts.to_string()]);
    table.row(["due", &due(task)]);
    table.row(["priority", &task.priority.to_string()]);
    table.row(["key", &or_dash(task.key.as_deref().map(escape))]);
    if let Some(group) = &task.group {
        table.row(["group", &escape(group)]);
    }
    for (name, value) in &task.headers {
        table.row(["header", &escape(&format!("{name}={value}"))]);
    }
    table.row(["tick", &or_dash(task.tick.map(utc))]);
    table.row(["task", &escape(&value(task))]);
    for AttemptError { attempt, age, reason: why, text, .. } in &task.errors {
        let age = rough(*age);
        let why = reason(Some(*why));
        let text = escape(text);
        table.row(["error", &format!("attempt {attempt}, {age} ago, {why}: {text}")]);
    }
    table.to_string().trim_end().into()
}

/// Formats all of a task's details as one line of JSON.
pub(super) fn as_json(task: &Task) -> String {
    let state = match task.state {
        TaskState::Dead => "dead",
        TaskState::InHand => "in_hand",
        _ => "waiting",
    };
    let mut details = json!(TaskFacts::from(task));
    // `TaskFacts` uses the HTTP API's field names and formats. Set the fields for which the command line's
    // released output is different.
    details["state"] = json!(state);
    details["due_in_ms"] = json!((task.state == TaskState::Waiting).then(|| milliseconds(task.delay)));
    details["tick"] = json!(task.tick.map(utc));
    // A task can contain data that `serde_json::Value` can't represent, such as non-string keys. Format it
    // the way other subcommands format values, and splice it in.
    let value = task.task.as_ref().map_or("null".into(), |value| field(value, true));
    format!(r#"{{"id":{},"task":{value},{}"#, json!(TaskNumber(task.id.0)), &name(&details.to_string())[1..])
}
