//! Applies and prints a task queue's settings. Only settings that were passed as flags are compared with the
//! queue's.

use std::sync::Once;
use std::time::Duration;

use atomix::collections::queue::QueueSettings;
use atomix::queue::Queue;
use atomix::queue::op::Status;
use atomix::resource::{Handle, Sharing};
use atomix::{Atomix, Consistency, Error, ResourceError};
use atomix_http::json::MAX_EXACT;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::AnyTasks;
use super::forms::milliseconds;
use crate::args::{ResourceQuery, TaskSettings};
use crate::exit::{Result, bail, note, say};
use crate::output::durations::exact;

/// How long to wait before each retry if we can't replace an empty queue's settings. The replacement can fail
/// briefly while another `atomix` process has the queue open to read its settings.
const PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(100)];

/// Opens a task queue with the given settings.
///
/// If the queue is empty and unused, the given settings replace its current ones. Otherwise, settings from
/// `tasks configure` take precedence, and any other mismatch is an error.
pub(super) async fn open(atomix: &Atomix, path: &str, given: &TaskSettings) -> Result<AnyTasks> {
    if *given == TaskSettings::default() {
        return Ok(atomix.get(path).await?);
    }
    warn_of_zero_capacity(given);
    let mut pauses = PAUSES.into_iter();
    loop {
        let mut found = QueueSettings::default();
        if atomix.exists(path).await?.is_some() {
            let tasks: AnyTasks = atomix.get(path).await?;
            found = tasks.inspect().await?.settings;
            if changed(found, given) == found {
                return Ok(tasks);
            }
        }
        // If `--attempts` or `--patience` wasn't passed, use "no limit" rather than the queue's previous
        // value.
        let attempts = given.attempts.or(Some(None));
        let patience = given.patience.or(Some(None));
        let wanted = changed(found, &TaskSettings { attempts, patience, ..*given });
        match Box::pin(open_with(atomix, path, wanted)).await {
            Err(Error::Resource(error @ ResourceError::OtherConfiguration { .. })) => match pauses.next() {
                Some(pause) => sleep(pause).await,
                None => {
                    bail!("{error}; leave the settings out, or change them with `atomix tasks configure`")
                }
            },
            tasks => {
                let tasks: AnyTasks = tasks?;
                let kept = tasks.inspect().await?.settings;
                if wanted == QueueSettings::default() && kept != wanted {
                    note(&format!(
                        "{path} already exists, so its settings were not changed ({kept}); to change \
                         them, use `atomix tasks configure`"
                    ));
                } else if changed(kept, given) != kept {
                    note(&format!(
                        "the settings that you passed were ignored, because {path} uses the ones set \
                         with `atomix tasks configure`: {kept}"
                    ));
                }
                return Ok(tasks);
            }
        }
    }
}

/// Opens a queue with settings that came from flags.
///
/// The library takes default settings to mean that the caller has no preference. A flag such as
/// `--attempts none` is a preference even though it equals the default, so we check for that conflict here.
async fn open_with(atomix: &Atomix, path: &str, wanted: QueueSettings) -> Result<AnyTasks, Error> {
    if wanted != QueueSettings::default() {
        return atomix.task_queue(path, wanted).await;
    }
    let tasks: AnyTasks = atomix.get(path).await?;
    let session = atomix.session().await?;
    let queue = Handle::<Queue>::open(&session, path, &None, Sharing::Shared).await?;
    // Only the queue's status shows whether a client explicitly requested the current settings.
    let (_, status) = queue.query(&Status {}, Consistency::Linearizable).await?;
    let found = QueueSettings::from(status.settings);
    if found == wanted || status.overview.is_configured || !status.overview.is_timing_declared {
        return Ok(tasks);
    }
    let (wanted, found) = (wanted.to_string(), found.to_string());
    Err(Error::Resource(ResourceError::OtherConfiguration { path: path.to_owned(), wanted, found }))
}

/// Runs `atomix tasks configure`.
pub(super) async fn configure(ResourceQuery { at, json }: &ResourceQuery, given: &TaskSettings) -> Result {
    warn_of_zero_capacity(given);
    let settings = at.open(async |tasks: AnyTasks| {
        let settings = changed(tasks.inspect().await?.settings, given);
        tasks.configure(settings).await?;
        Ok(settings)
    });
    let settings = settings.await?;
    if *json {
        say!("{}", as_json(&settings));
    } else {
        say!("{}", as_text(&settings));
    }
    Ok(())
}

/// Warns about a capacity of zero, which means "unlimited" in many other systems. A worker that reopens its
/// queue doesn't repeat the warning.
fn warn_of_zero_capacity(given: &TaskSettings) {
    static WARNED: Once = Once::new();
    if given.capacity == Some(Some(0)) {
        WARNED.call_once(|| {
            note("warning: a queue with a capacity of zero rejects every task. For no limit, use --capacity none");
        });
    }
}

/// Returns the queue's current settings, overridden by any that were passed as flags.
fn changed(found: QueueSettings, given: &TaskSettings) -> QueueSettings {
    let (first, longest) = given.backoff.unwrap_or(found.get_backoff());
    let mut settings = QueueSettings::default().backoff(first, longest);
    if let Some(attempts) = given.attempts.unwrap_or(found.get_attempts()) {
        settings = settings.attempts(attempts);
    }
    if let Some(patience) = given.patience.unwrap_or(found.get_patience()) {
        settings = settings.patience(patience);
    }
    if let Some(limit) = given.time_limit.unwrap_or(found.get_time_limit()) {
        settings = settings.time_limit(limit);
    }
    if let Some(capacity) = given.capacity.unwrap_or(found.get_capacity()) {
        settings = settings.capacity(capacity);
    }
    if let Some((tasks, period)) = given.rate_limit.unwrap_or(found.get_rate_limit()) {
        settings = settings.rate_limit(tasks, period);
    }
    if let Some(tasks) = given.group_concurrency.or(found.get_group_concurrency()) {
        settings = settings.group_concurrency(tasks);
    }
    if let Some(time) = given.keep_results.or(found.get_keep_results()) {
        settings = settings.keep_results(time);
    }
    settings
}

/// Formats the settings one per line, using the names and value syntax of the corresponding flags.
pub(super) fn as_text(settings: &QueueSettings) -> String {
    let (first, longest) = settings.get_backoff();
    let lines = [
        ("attempts", settings.get_attempts().map(|attempts| attempts.to_string())),
        ("patience", settings.get_patience().map(exact)),
        ("time-limit", settings.get_time_limit().map(exact)),
        ("backoff", Some(format!("{}..{}", exact(first), exact(longest)))),
        ("capacity", settings.get_capacity().map(|capacity| capacity.to_string())),
        ("rate-limit", settings.get_rate_limit().map(|(tasks, period)| format!("{tasks}/{}", exact(period)))),
    ];
    let mut lines =
        Vec::from(lines.map(|(name, value)| format!("{name:12}{}", value.as_deref().unwrap_or("none"))));
    lines.extend(settings.get_group_concurrency().map(|tasks| format!("group-concurrency {tasks}")));
    lines.extend(settings.get_keep_results().map(|time| format!("keep-results {}", exact(time))));
    lines.join("\n")
}

pub(super) fn as_json(settings: &QueueSettings) -> Value {
    let (first, longest) = settings.get_backoff();
    let mut json = json!({
        "attempts": settings.get_attempts(),
        "patience_ms": settings.get_patience().map(milliseconds),
        "time_limit_ms": settings.get_time_limit().map(milliseconds),
        "backoff_first_ms": milliseconds(first),
        "backoff_longest_ms": milliseconds(longest),
        "capacity": settings.get_capacity().map(|capacity| capacity.min(MAX_EXACT)),
        "rate_limit": settings.get_rate_limit().map(|(tasks, period)| json!({ "tasks": tasks, "period_ms": milliseconds(period) })),
    });
    if let Some(tasks) = settings.get_group_concurrency() {
        json["group_concurrency"] = tasks.into();
    }
    if let Some(time) = settings.get_keep_results() {
        json["keep_results_ms"] = milliseconds(time).into();
    }
    json
}
