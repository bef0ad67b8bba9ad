//! How a queue is configured.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// How a queue is configured. By default, nothing is limited, and a task that has failed waits from 250 ms up
/// to 5 minutes.
///
/// The queue stores its settings, and keeps them while it is empty. A program that opens it with the default
/// settings, as a producer does, accepts any that have no capacity. Any other difference is an error that names
/// both, unless the queue has the default settings, was configured, or is empty and no client has it open.
/// `atomix.get(path)` accepts any settings.
/// [`configure`](super::DistributedTaskQueue::configure) changes them at any time.
///
/// ```
/// use std::time::Duration;
/// # use atomix_collections::queue::QueueSettings;
/// let minute = Duration::from_secs(60);
/// let settings = QueueSettings::default().attempts(10).backoff(minute, 60 * minute).time_limit(5 * minute);
/// assert_eq!(settings.get_attempts(), Some(10));
/// ```
///
/// With serde, formats that people read hold all settings. Binary formats hold the attempts, the patience and
/// the capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueSettings {
    pub(super) limits: Limits,
    pub(super) timing: Timing,
    pub(super) rate: Option<Rate>,
}

/// Workers get at most `tasks` within any period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rate {
    pub(super) tasks: u32,
    pub(super) period_ms: u64,
}

/// The settings that all released versions know. They are the configuration with which a client opens a
/// queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "QueueSettings")]
pub(super) struct Limits {
    pub(super) attempts: Option<u32>,
    pub(super) patience_ms: Option<u64>,
    pub(super) capacity: Option<u64>,
}

/// The settings that concern only the workers of a task queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Timing {
    pub(super) first_wait_ms: u64,
    pub(super) longest_wait_ms: u64,
    pub(super) time_limit_ms: Option<u64>,
}

/// Servers use these values too, so they never change.
impl Default for Timing {
    fn default() -> Self {
        Timing { first_wait_ms: 250, longest_wait_ms: 300_000, time_limit_ms: None }
    }
}

impl Timing {
    fn is_default(&self) -> bool {
        *self == Timing::default()
    }

    /// Returns the wait after this many failures. `random` moves it by up to an eighth, so that tasks which
    /// have failed together return apart.
    pub(super) fn wait_after(&self, failures: u32, random: u64) -> Duration {
        let factor = 2u64.saturating_pow(failures.saturating_sub(1));
        let wait = self.first_wait_ms.saturating_mul(factor).min(self.longest_wait_ms);
        Duration::from_millis((wait - wait / 8).saturating_add(random % (wait / 4 + 1)))
    }
}

impl QueueSettings {
    /// An item that was handed out this many times, and returned each time, is put aside as dead.
    ///
    /// With 1, a task runs at most once, unless the program postpones it or gives it back. So it is also dead if
    /// its worker is stopped in the middle, or if its handler meets a full quota, disk or queue.
    #[must_use]
    #[doc(alias("retries", "max_attempts"))]
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.limits.attempts = Some(attempts.max(1));
        self
    }

    /// Sets the timeout after which an attempt counts as failed, and its item returns to the queue.
    ///
    /// A worker goes on until another one gets the task, or until the task is dead. Its result counts until
    /// then. A handler that makes progress can [extend](super::Attempt::extend) its time.
    #[must_use]
    #[doc(alias("visibility_timeout", "ack_timeout"))]
    pub fn patience(mut self, patience: Duration) -> Self {
        self.limits.patience_ms = Some(milliseconds(patience));
        self
    }

    /// The queue refuses a new item while it has this many.
    #[must_use]
    pub fn capacity(mut self, items: u64) -> Self {
        self.limits.capacity = Some(items);
        self
    }

    /// A task waits for `first` after its first failed attempt, and twice as long after each further one, up
    /// to `longest`. Each wait differs from that by up to an eighth, at random.
    #[must_use]
    pub fn backoff(mut self, first: Duration, longest: Duration) -> Self {
        self.timing.first_wait_ms = milliseconds(first);
        self.timing.longest_wait_ms = milliseconds(longest.max(first));
        self
    }

    /// Sets the timeout after which an attempt fails, and its handler is cancelled. A handler can't extend
    /// this time.
    #[must_use]
    #[doc(alias = "timeout")]
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.timing.time_limit_ms = Some(milliseconds(limit));
        self
    }

    /// All workers together begin at most `tasks` attempts within any `period`. Retries count too. The least is
    /// one task, and one millisecond.
    ///
    /// The attempts of a period may begin at once. For an even pace, choose a short period: 10 in a second in
    /// place of 600 in a minute.
    #[must_use]
    #[doc(alias = "throttle")]
    pub fn rate_limit(mut self, tasks: u32, period: Duration) -> Self {
        self.rate = Some(Rate { tasks: tasks.max(1), period_ms: milliseconds(period).max(1) });
        self
    }

    /// Returns the tasks and the period of [`QueueSettings::rate_limit`].
    #[must_use]
    pub fn get_rate_limit(&self) -> Option<(u32, Duration)> {
        self.rate.map(|rate| (rate.tasks, Duration::from_millis(rate.period_ms)))
    }

    /// Returns the value of [`QueueSettings::attempts`].
    #[must_use]
    pub fn get_attempts(&self) -> Option<u32> {
        self.limits.attempts
    }

    /// Returns the value of [`QueueSettings::patience`].
    #[must_use]
    pub fn get_patience(&self) -> Option<Duration> {
        self.limits.patience_ms.map(Duration::from_millis)
    }

    /// Returns the value of [`QueueSettings::capacity`].
    #[must_use]
    pub fn get_capacity(&self) -> Option<u64> {
        self.limits.capacity
    }

    /// Returns the first and the maximum wait of [`QueueSettings::backoff`].
    #[must_use]
    pub fn get_backoff(&self) -> (Duration, Duration) {
        (Duration::from_millis(self.timing.first_wait_ms), Duration::from_millis(self.timing.longest_wait_ms))
    }

    /// Returns the value of [`QueueSettings::time_limit`].
    #[must_use]
    pub fn get_time_limit(&self) -> Option<Duration> {
        self.timing.time_limit_ms.map(Duration::from_millis)
    }
}

/// Returns whole milliseconds, rounded up so that nothing happens early.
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
        self.get_time_limit().map_or(Ok(()), |limit| write!(f, ", a time limit of {limit:?}"))
    }
}

/// [`QueueSettings`] in a format that names its fields.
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
}

impl Serialize for QueueSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return self.limits.serialize(serializer);
        }
        let Limits { attempts, patience_ms, capacity } = self.limits;
        Readable { attempts, patience_ms, capacity, timing: self.timing, rate_limit: self.rate }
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
        let Readable { attempts, patience_ms, capacity, timing, rate_limit } =
            Readable::deserialize(deserializer)?;
        Ok(QueueSettings { limits: Limits { attempts, patience_ms, capacity }, timing, rate: rate_limit })
    }
}

/// [`QueueSettings`] on the wire, without the rate limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllSettings(Limits, Timing);

impl From<QueueSettings> for AllSettings {
    fn from(settings: QueueSettings) -> Self {
        AllSettings(settings.limits, settings.timing)
    }
}

impl From<AllSettings> for QueueSettings {
    fn from(AllSettings(limits, timing): AllSettings) -> Self {
        QueueSettings { limits, timing, rate: None }
    }
}

/// All [`QueueSettings`] on the wire.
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
