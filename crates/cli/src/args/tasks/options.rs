//! Options that several `atomix tasks` subcommands share.

use std::time::Duration;

use atomix::collections::queue::QueueSettings;
use atomix::collections::queue::op::GROUP_CONCURRENCY;
use atomix_http::transactions::task_key;
use clap::Args;

use crate::args::Job;
use crate::args::values::duration;

/// The value of a limit, where `None` means unlimited.
pub(crate) type Bound<T> = Option<T>;

/// Settings of a task queue.
#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Queue settings")]
pub(crate) struct TaskSettings {
    /// Maximum number of attempts, including the first, before a task is marked as dead. Use `none` for no
    /// limit [default: none]
    #[arg(long, value_name = "NUMBER", value_parser = |text: &str| bound(text, attempts))]
    pub(crate) attempts: Option<Bound<u32>>,
    /// Visibility timeout: how long a worker can keep a task before the attempt counts as failed and the
    /// queue offers the task again. Use `none` for no timeout [default: none]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| bound(text, timeout))]
    pub(crate) patience: Option<Bound<Duration>>,
    /// How long an attempt can run before it is stopped and counts as failed, even with --extend. Use `none`
    /// for no limit [default: none]
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| bound(text, timeout))]
    pub(crate) time_limit: Option<Bound<Duration>>,
    /// Delay before a failed task is retried. It starts at FIRST and doubles with each failure, up to
    /// LONGEST. Pass a single duration for a constant delay [default: 250ms..5m]
    #[arg(long, value_name = "FIRST..LONGEST", value_parser = backoff)]
    pub(crate) backoff: Option<(Duration, Duration)>,
    /// Maximum number of tasks in the queue, including dead ones. Use `none` for no limit [default: none]
    #[arg(long, value_name = "NUMBER", value_parser = |text: &str| bound(text, capacity))]
    pub(crate) capacity: Option<Bound<u64>>,
    /// Maximum number of attempts that can start per period across all workers, such as 10/s or 100/5m. Use
    /// `none` for no limit [default: none]
    #[arg(long, value_name = "NUMBER/PERIOD", value_parser = |text: &str| bound(text, rate_limit))]
    pub(crate) rate_limit: Option<Bound<(u32, Duration)>>,
    /// Maximum number of tasks of one group that can run at the same time. With more than one, they can finish
    /// in any order [default: 1]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=i64::from(GROUP_CONCURRENCY)))]
    pub(crate) group_concurrency: Option<u32>,
    /// How long to keep the result of every task [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) keep_results: Option<Duration>,
}

/// Options for a newly submitted task.
#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct Submission {
    /// Wait this long before delivering the task to a worker
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) delay: Option<Duration>,
    /// Priority from -128 to 127. Tasks with a higher priority are delivered first [default: 0]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub(crate) priority: Option<i8>,
    /// Deduplication key. The task isn't added if another task with this key is waiting or in progress
    #[arg(long, value_parser = task_key)]
    pub(crate) key: Option<String>,
    /// If the task with the same key is already in progress, add this one anyway and run it afterward. If
    /// it is waiting, give it this value, the earlier due time and the higher priority
    #[arg(long)]
    pub(crate) rerun: bool,
    /// Task group. By default, tasks in the same group run one at a time, in the order in which they were
    /// submitted. Different groups take turns
    #[arg(long, value_name = "NAME", value_parser = task_key)]
    pub(crate) group: Option<String>,
    /// Header to pass to the worker, such as a trace context. Can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = header)]
    pub(crate) header: Vec<(String, String)>,
}

/// The command that processes a task, and how to interpret its exit codes.
#[derive(Debug, Args)]
pub(crate) struct Handler {
    /// How long a running command has to finish after this process is asked to stop [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) stop_timeout: Option<Duration>,
    /// Mark the task as dead, without retrying it, if the command exits with one of these codes
    #[arg(long, value_name = "CODE,...", value_delimiter = ',', value_parser = exit_code)]
    pub(crate) dead_on: Vec<u8>,
    /// If the command exits with CODE, retry the task after DURATION instead of after the usual backoff
    #[arg(long, value_name = "CODE=DURATION,...", value_delimiter = ',', value_parser = code_with_delay)]
    pub(crate) retry_on: Vec<(u8, Duration)>,
    /// If the command exits with CODE, retry the task after DURATION without using up an attempt
    #[arg(long, value_name = "CODE=DURATION,...", value_delimiter = ',', value_parser = code_with_delay)]
    pub(crate) postpone_on: Vec<(u8, Duration)>,
    /// Let the command keep its task beyond --patience. Each time it touches the file named in
    /// ATOMIX_TASK_PROGRESS, it keeps the task for this long
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    pub(crate) extend: Option<Duration>,
    /// When an attempt fails, store the end of the command's standard error with the task
    #[arg(long, conflicts_with = "command_only")]
    pub(crate) keep_stderr: bool,
    #[command(flatten)]
    pub(crate) job: Job,
}

fn bound<T>(text: &str, parse: fn(&str) -> Result<T, String>) -> Result<Bound<T>, String> {
    if text.trim().eq_ignore_ascii_case("none") { Ok(None) } else { parse(text).map(Some) }
}

fn attempts(text: &str) -> Result<u32, String> {
    let attempts = text.parse().ok().filter(|attempts| *attempts > 0);
    attempts.ok_or_else(|| format!("expected a number from 1 to {}, or `none`", u32::MAX))
}

fn timeout(text: &str) -> Result<Duration, String> {
    Some(duration(text)?)
        .filter(|time| !time.is_zero())
        .ok_or_else(|| "the duration must be longer than zero; for no limit, use `none`".into())
}

fn capacity(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| "expected a whole number such as 1000, or `none`".into())
}

/// Parses a rate such as `10/s` or `100/5m`.
fn rate_limit(text: &str) -> Result<(u32, Duration), String> {
    let form = "expected a positive number and a time period, such as 10/s or 100/5m, or `none`";
    per_period(text)
        .and_then(|(tasks, period)| Some((tasks.try_into().ok()?, period)))
        .ok_or_else(|| form.into())
}

/// Parses a rate such as `10/s` or `100/5m`.
pub(crate) fn per_period(text: &str) -> Option<(u64, Duration)> {
    let (number, period) = text.split_once('/')?;
    let number = number.trim().parse().ok().filter(|number| *number > 0)?;
    let count = if period.trim_start().starts_with(char::is_alphabetic) { "1" } else { "" };
    Some((number, positive_duration(&format!("{count}{}", period.trim())).ok()?))
}

fn header(text: &str) -> Result<(String, String), String> {
    let is_name = |name: &str| !name.is_empty() && !name.contains([' ', ':']);
    let parts = text.split_once('=').filter(|(name, _)| is_name(name));
    let (name, value) = parts.ok_or("expected NAME=VALUE, such as traceparent=00-4bf92f-00f067-01")?;
    Ok((name.into(), value.into()))
}

pub(super) fn positive_duration(text: &str) -> Result<Duration, String> {
    Some(duration(text)?)
        .filter(|time| !time.is_zero())
        .ok_or_else(|| "the duration must be longer than zero".into())
}

/// Parses a backoff such as `1s..5m`, `10s`, `default` or `none` into the first and the longest delay.
fn backoff(text: &str) -> Result<(Duration, Duration), String> {
    match text.trim() {
        "default" => return Ok(QueueSettings::default().get_backoff()),
        "none" => return Ok((Duration::ZERO, Duration::ZERO)),
        _ => {}
    }
    let (first, longest) = text.split_once("..").unwrap_or((text, text));
    match (duration(first)?, duration(longest)?) {
        (first, longest) if first > longest => Err("the shorter delay must come first, as in 1s..5m".into()),
        (first, longest) if first.is_zero() && !longest.is_zero() => {
            Err("a delay of zero can't grow by doubling: start with a longer one, as in 10ms..5m".into())
        }
        waits => Ok(waits),
    }
}

fn exit_code(text: &str) -> Result<u8, String> {
    text.trim()
        .parse()
        .ok()
        .filter(|code| *code > 0)
        .ok_or_else(|| "expected an exit code from 1 to 255".into())
}

/// Parses an exit code and a delay, such as `75=30s`.
fn code_with_delay(text: &str) -> Result<(u8, Duration), String> {
    let (code, delay) = text.split_once('=').ok_or("expected an exit code and a duration, such as 75=30s")?;
    Ok((exit_code(code)?, duration(delay)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backoff_is_a_range_or_one_wait() {
        let seconds = Duration::from_secs;
        assert_eq!(backoff("1s..1m"), Ok((seconds(1), seconds(60))));
        assert_eq!(backoff("5s"), Ok((seconds(5), seconds(5))));
        assert_eq!(backoff("none"), backoff("0s"));
        assert_eq!(backoff("default"), backoff("250ms..5m"));
        for wrong in ["", "1m..1s", "0s..1m", "1..2", "1s.."] {
            assert!(backoff(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_rate_has_a_number_and_a_period() {
        assert_eq!(rate_limit("10/s"), Ok((10, Duration::from_secs(1))));
        assert_eq!(rate_limit(" 100 / 5m "), Ok((100, Duration::from_secs(300))));
        for wrong in ["", "10", "0/s", "10/", "10/0s", "10/5", "1.5/s", "/s"] {
            assert!(rate_limit(wrong).is_err_and(|error| error.contains("10/s")), "{wrong}");
        }
    }

    #[test]
    fn success_has_no_other_meaning() {
        assert_eq!(code_with_delay("75=30s"), Ok((75, Duration::from_secs(30))));
        for wrong in ["0=1s", "256=1s", "75", "75=", "=1s"] {
            assert!(code_with_delay(wrong).is_err(), "{wrong}");
        }
    }
}
