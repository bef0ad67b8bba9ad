//! A queue's settings, and the formats in which they are sent and stored.

use std::fmt;
use std::time::Duration;

use atomix_resource::ResourceError;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::op::{GROUP_CONCURRENCY, Policy};

/// The settings of a queue, which control retries, timeouts, capacity and the rate limit.
///
/// By default, nothing is limited. A failed task is retried indefinitely, after a backoff that grows from 250
/// milliseconds to 5 minutes.
///
/// ```
/// use std::time::Duration;
/// # use atomix_collections::queue::QueueSettings;
/// let minute = Duration::from_secs(60);
/// let settings = QueueSettings::default().attempts(10).backoff(minute, 60 * minute).time_limit(5 * minute);
/// assert_eq!(settings.get_attempts(), Some(10));
/// ```
///
/// # Opening a queue that has different settings
///
/// The settings are stored in the queue, which keeps them even while it is empty. You can change them at any
/// time with [`configure`](super::DistributedTaskQueue::configure). If you open an existing queue with
/// settings that differ from the stored ones, the first of these cases that matches applies:
///
/// - If you pass the default settings, as a producer typically does, and the queue has no capacity, opening
///   succeeds and the queue keeps its settings.
/// - If the queue's settings were set with `configure`, the queue keeps them. Opening succeeds, and the
///   client logs a warning.
/// - If the queue has the default settings, it adopts yours.
/// - If the queue is empty and no client has it open, opening succeeds. The queue adopts your settings,
///   unless you passed the defaults. In that case it keeps its own, and continues to accept clients with the
///   default settings until a client opens it with custom ones.
/// - Otherwise, opening fails with an error that shows both sets of settings.
///
/// To open a queue regardless of its settings, use `atomix.get(path)`.
///
/// These cases don't apply to [`keep_results`](Self::keep_results) and
/// [`group_concurrency`](Self::group_concurrency), which only change when you name them. Opening a queue with
/// either of them sets it, unless the queue was configured and already has a value for it.
///
/// # Serialization
///
/// Human-readable serde formats, such as JSON, include all of the settings. Binary formats include only
/// `attempts`, `patience` and `capacity`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueSettings {
    pub(super) limits: Limits,
    pub(super) timing: Timing,
    pub(super) rate: Option<Rate>,
    /// Only clients use this field. The replicated state keeps its policy separately, so that the operations
    /// of older clients leave it alone.
    pub(super) policy: Policy,
}

/// A rate limit, which allows at most `tasks` deliveries in any period of `period_ms` milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rate {
    pub(super) tasks: u32,
    pub(super) period_ms: u64,
}

/// The settings that queues have had since version 0.1.1. A request to open a queue carries only these
/// settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "QueueSettings")]
pub(super) struct Limits {
    pub(super) attempts: Option<u32>,
    pub(super) patience_ms: Option<u64>,
    pub(super) capacity: Option<u64>,
}

/// The backoff and the time limit, which apply only to the workers of a task queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Timing {
    pub(super) first_wait_ms: u64,
    pub(super) longest_wait_ms: u64,
    pub(super) time_limit_ms: Option<u64>,
}

/// The replicated state machine uses these defaults too, so they must never change.
impl Default for Timing {
    fn default() -> Self {
        Timing { first_wait_ms: 250, longest_wait_ms: 300_000, time_limit_ms: None }
    }
}

impl Timing {
    fn is_default(&self) -> bool {
        *self == Timing::default()
    }

    /// Returns the backoff after `failures` failed attempts.
    ///
    /// `random` adds jitter of up to one eighth in either direction, so that tasks that failed together
    /// aren't all retried at the same moment.
    pub(super) fn wait_after(&self, failures: u32, random: u64) -> Duration {
        let factor = 2u64.saturating_pow(failures.saturating_sub(1));
        let wait = self.first_wait_ms.saturating_mul(factor).min(self.longest_wait_ms);
        Duration::from_millis((wait - wait / 8).saturating_add(random % (wait / 4 + 1)))
    }
}

impl QueueSettings {
    /// Sets the maximum number of attempts for each task or item, including the first.
    ///
    /// When its last attempt fails, a task becomes dead and remains in the queue until you
    /// [revive](super::DistributedTaskQueue::revive) or discard it. By default, attempts are unlimited, so a
    /// task that always fails is retried forever. A value of 0 is treated as 1.
    ///
    /// # Running a task at most once
    ///
    /// With `attempts(1)`, a task runs at most once, unless you postpone it, give it back or revive it. The
    /// task therefore becomes dead even if its worker is stopped in the middle of the attempt, or if its
    /// handler fails because an Atomix quota, disk or queue is full.
    ///
    /// # Which worker gets the last attempt
    ///
    /// If `attempts` is 2 or more, the queue tries to keep one broken worker from using up the attempts of
    /// tasks that other workers would complete.
    ///
    /// - A worker *keeps failing* once it has failed three different tasks with no success in between. Any
    ///   other worker is *healthy*. Errors, panics, timeouts and
    ///   [`Failure::retry_after`](super::Failure::retry_after) count as failures, but permanent failures,
    ///   postponements and undecodable tasks don't.
    /// - A worker that keeps failing leaves last attempts to the healthy workers, even if they are busy. A
    ///   healthy worker only counts if it isn't shutting down, can decode the task as far as the queue knows,
    ///   and has asked for or run a task within its session timeout.
    /// - The wait starts when the task is due, and starts again whenever such a worker takes or finishes a
    ///   task. When it runs out, the failing worker gets the oldest last attempt, and its next wait starts.
    /// - A worker's first wait is one second, and each further one is twice as long, up to a minute. Only
    ///   that worker's own success resets the wait.
    ///
    /// No other last attempt waits. If a task has failed on only one worker, the queue merely prefers another
    /// worker that is idle and has failed no more tasks since its last success.
    ///
    /// The queue identifies a worker by its session, so workers that share a client count as one, and a
    /// restarted worker begins as healthy. A broken worker can therefore make up to
    /// [`concurrency`](super::Worker::concurrency) + 2 tasks dead before the queue recognizes it, and one
    /// more whenever its wait runs out. You should revive those tasks once you have fixed the cause.
    #[must_use]
    #[doc(alias("retries", "max_attempts"))]
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.limits.attempts = Some(attempts.max(1));
        self
    }

    /// Sets the visibility timeout, which is how long a client can keep a task or item before the attempt
    /// counts as failed and the queue offers it again. By default, there is no visibility timeout. Opening or
    /// configuring a queue with a timeout of zero fails.
    ///
    /// The timeout doesn't cancel a worker's handler. The handler keeps running, and its result still counts,
    /// until the worker loses the task. That happens when the task is delivered again, becomes dead or is
    /// canceled, when the time limit is reached, or when the session expires. If the visibility timeout
    /// expires during the last attempt, the task becomes dead immediately.
    ///
    /// A handler that is making progress can call [`Attempt::extend`](super::Attempt::extend) to get more
    /// time. For a deadline that cancels the handler, use [`QueueSettings::time_limit`].
    #[must_use]
    #[doc(alias("visibility_timeout", "ack_timeout"))]
    pub fn patience(mut self, patience: Duration) -> Self {
        self.limits.patience_ms = Some(milliseconds(patience));
        self
    }

    /// Sets the maximum number of items that the queue can hold. By default, there is no limit.
    ///
    /// A full queue rejects new items with [`QueueError::Full`](super::QueueError::Full). Items that are
    /// waiting, in progress or dead all count toward the capacity, so dead tasks can fill the queue if you
    /// never discard them.
    #[must_use]
    pub fn capacity(mut self, items: u64) -> Self {
        self.limits.capacity = Some(items);
        self
    }

    /// Sets how long a failed task waits before it is retried.
    ///
    /// The task waits for `first` after its first failed attempt. The wait doubles with each additional
    /// failure, up to `longest`. If `longest` is less than `first`, every wait is `first`.
    ///
    /// Each wait is randomly lengthened or shortened by up to one eighth, so that tasks that failed together
    /// aren't all retried at the same moment.
    #[must_use]
    pub fn backoff(mut self, first: Duration, longest: Duration) -> Self {
        self.timing.first_wait_ms = milliseconds(first);
        self.timing.longest_wait_ms = milliseconds(longest.max(first));
        self
    }

    /// Sets how long a handler can run before it is canceled and its attempt counts as failed. By default,
    /// there is no time limit. Opening or configuring a queue with a limit of zero fails.
    ///
    /// Unlike the [visibility timeout](QueueSettings::patience), the time limit can't be extended by the
    /// handler.
    #[must_use]
    #[doc(alias = "timeout")]
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.timing.time_limit_ms = Some(milliseconds(limit));
        self
    }

    /// Limits how fast tasks start. In any `period`, at most `tasks` attempts can start across all workers.
    /// By default, there is no rate limit.
    ///
    /// Retries count toward the limit. `tasks` is raised to at least 1, and `period` to at least one
    /// millisecond.
    ///
    /// All of the attempts that a period allows may start in one burst. For an even pace, choose a short
    /// period, such as 10 per second instead of 600 per minute.
    ///
    /// Your handlers' requests can arrive closer together than their tasks started. If a partner allows at
    /// most five calls in any second, you should therefore leave a margin, such as one task per 250 ms.
    #[must_use]
    #[doc(alias = "throttle")]
    pub fn rate_limit(mut self, tasks: u32, period: Duration) -> Self {
        self.rate = Some(Rate { tasks: tasks.max(1), period_ms: milliseconds(period).max(1) });
        self
    }

    /// Makes the queue keep the [result](super::DistributedTaskQueue::result) of every task for `time` after
    /// the task has finished. By default, a result is kept only if its submitter
    /// [asks for that](super::TaskOptions::keep_result).
    ///
    /// A queue keeps this setting until you name it again, so pass zero to turn it off.
    #[must_use]
    pub fn keep_results(mut self, time: Duration) -> Self {
        self.policy.keep_results_ms = Some(milliseconds(time));
        self
    }

    /// Lets each [task group](super::TaskOptions::group) run up to `tasks` tasks at the same time. The default
    /// is 1, and the value is clamped between 1 and 1,000. A queue keeps this setting until you name it again.
    ///
    /// Only a group's oldest unfinished tasks may run, so they start in order but can finish in any order. A
    /// task keeps its place among them while it is delayed, asleep or waiting for a retry. Groups still take
    /// turns.
    ///
    /// Lowering the limit doesn't stop any task in progress, but no attempt starts in a group until it is
    /// below the new limit.
    #[must_use]
    #[doc(alias = "tenant")]
    pub fn group_concurrency(mut self, tasks: u32) -> Self {
        self.policy.group_concurrency = Some(tasks.clamp(1, GROUP_CONCURRENCY));
        self
    }

    /// Returns how long the queue [keeps results](QueueSettings::keep_results), or `None` if that isn't set.
    #[must_use]
    pub fn get_keep_results(&self) -> Option<Duration> {
        self.policy.keep_results_ms.map(Duration::from_millis)
    }

    /// Returns the [concurrency of each group](QueueSettings::group_concurrency), or `None` if that isn't set.
    #[must_use]
    pub fn get_group_concurrency(&self) -> Option<u32> {
        self.policy.group_concurrency
    }

    /// Returns the [rate limit](QueueSettings::rate_limit) as a number of attempts and a period, or `None` if
    /// there is no rate limit.
    #[must_use]
    pub fn get_rate_limit(&self) -> Option<(u32, Duration)> {
        self.rate.map(|rate| (rate.tasks, Duration::from_millis(rate.period_ms)))
    }

    /// Returns the maximum number of [attempts](QueueSettings::attempts), or `None` if attempts are
    /// unlimited.
    #[must_use]
    pub fn get_attempts(&self) -> Option<u32> {
        self.limits.attempts
    }

    /// Returns the [visibility timeout](QueueSettings::patience), or `None` if there is none.
    #[must_use]
    pub fn get_patience(&self) -> Option<Duration> {
        self.limits.patience_ms.map(Duration::from_millis)
    }

    /// Returns the [capacity](QueueSettings::capacity), or `None` if the number of items is unlimited.
    #[must_use]
    pub fn get_capacity(&self) -> Option<u64> {
        self.limits.capacity
    }

    /// Returns the initial delay and the maximum delay of the [backoff](QueueSettings::backoff), in that
    /// order.
    #[must_use]
    pub fn get_backoff(&self) -> (Duration, Duration) {
        (Duration::from_millis(self.timing.first_wait_ms), Duration::from_millis(self.timing.longest_wait_ms))
    }

    /// Returns the [time limit](QueueSettings::time_limit) for an attempt, or `None` if there is none.
    #[must_use]
    pub fn get_time_limit(&self) -> Option<Duration> {
        self.timing.time_limit_ms.map(Duration::from_millis)
    }

    /// Rejects a timeout of zero, which means "no limit" in many other systems, but would fail every attempt
    /// as it starts. Only clients check this, because logs and snapshots can contain such settings.
    pub(super) fn check(&self, path: &str) -> Result<(), ResourceError> {
        let name = match (self.limits.patience_ms, self.timing.time_limit_ms) {
            (Some(0), _) => "visibility timeout (patience)",
            (_, Some(0)) => "time limit",
            _ => return Ok(()),
        };
        Err(ResourceError::BadConfiguration(format!(
            "{path} (a {name} of zero would fail every attempt; for no limit, remove the setting)"
        )))
    }
}

/// Converts a duration to milliseconds, rounding up so that no delay or timeout elapses early.
pub(super) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX)
}

impl fmt::Display for QueueSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let or_any = |number: Option<u64>| number.map_or("any number of".into(), |number| number.to_string());
        write!(f, "{} attempts", or_any(self.limits.attempts.map(u64::from)))?;
        match self.get_patience() {
            Some(patience) => write!(f, ", {patience:?} for each")?,
            None => f.write_str(", any time for each")?,
        }
        write!(f, ", {} items", or_any(self.limits.capacity))?;
        let (first, longest) = self.get_backoff();
        if (first, longest) != QueueSettings::default().get_backoff() {
            write!(f, ", a backoff from {first:?} to {longest:?}")?;
        }
        if let Some((tasks, period)) = self.get_rate_limit() {
            write!(f, ", at most {tasks} attempts in {period:?}")?;
        }
        if let Some(time) = self.get_keep_results() {
            write!(f, ", results kept for {time:?}")?;
        }
        if let Some(tasks) = self.get_group_concurrency() {
            write!(f, ", {tasks} tasks at once in each group")?;
        }
        self.get_time_limit().map_or(Ok(()), |limit| write!(f, ", a time limit of {limit:?}"))
    }
}

/// The representation of [`QueueSettings`] in human-readable formats, such as JSON.
#[derive(Serialize, Deserialize)]
#[serde(rename = "QueueSettings")]
struct Readable {
    attempts: Option<u32>,
    patience_ms: Option<u64>,
    capacity: Option<u64>,
    #[serde(default, skip_serializing_if = "Timing::is_default")]
    timing: Timing,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rate_limit: Option<Rate>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    keep_results_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    group_concurrency: Option<u32>,
}

impl Serialize for QueueSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return self.limits.serialize(serializer);
        }
        let Limits { attempts, patience_ms, capacity } = self.limits;
        let Policy { keep_results_ms, group_concurrency } = self.policy;
        let (timing, rate_limit) = (self.timing, self.rate);
        Readable { attempts, patience_ms, capacity, timing, rate_limit, keep_results_ms, group_concurrency }
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for QueueSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return Ok(QueueSettings {
                limits: Limits::deserialize(deserializer)?,
                ..QueueSettings::default()
            });
        }
        let Readable {
            attempts,
            patience_ms,
            capacity,
            timing,
            rate_limit,
            keep_results_ms,
            group_concurrency,
        } = Readable::deserialize(deserializer)?;
        Ok(QueueSettings {
            limits: Limits { attempts, patience_ms, capacity },
            timing,
            rate: rate_limit,
            policy: Policy { keep_results_ms, group_concurrency },
        })
    }
}

/// The wire format of [`QueueSettings`] that has neither the rate limit nor the [`Policy`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllSettings(Limits, Timing);

impl From<QueueSettings> for AllSettings {
    fn from(settings: QueueSettings) -> Self {
        AllSettings(settings.limits, settings.timing)
    }
}

impl From<AllSettings> for QueueSettings {
    fn from(AllSettings(limits, timing): AllSettings) -> Self {
        QueueSettings { limits, timing, ..QueueSettings::default() }
    }
}

/// The wire format of [`QueueSettings`] that includes every setting except the [`Policy`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RatedSettings(AllSettings, Option<Rate>);

impl From<QueueSettings> for RatedSettings {
    fn from(settings: QueueSettings) -> Self {
        RatedSettings(settings.into(), settings.rate)
    }
}

impl From<RatedSettings> for QueueSettings {
    fn from(RatedSettings(settings, rate): RatedSettings) -> Self {
        QueueSettings { rate, ..settings.into() }
    }
}
