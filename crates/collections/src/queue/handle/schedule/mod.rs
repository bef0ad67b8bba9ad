//! Schedules, which submit a task at a fixed interval or according to a cron expression.
//!
//! A *tick* is a time at which a schedule is due to submit a task. The queue records which spans of time are
//! *covered*, meaning that their ticks were already handled, so any number of clients can run the same
//! schedule.

#[cfg(feature = "cron")]
mod cron;
pub(super) mod due;
mod parsing;
mod plan;
#[cfg(feature = "cron")]
mod steps;
pub(super) mod wall_clock;

use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use atomix_resource::grant::Requests;
use atomix_resource::{Backoff, Consistency, Handle, ResourceError, Session};
use futures_util::future::select;

#[cfg(feature = "cron")]
pub use self::cron::ScheduleError;
use self::plan::Step;
use self::wall_clock::{END_OF_TIME, WallTime, from_millis, to_millis};
use super::tasks::{FullTask, TaskOptions};
use crate::queue::error::QueueError;
use crate::queue::op::{LocalTick, Rejected, ScheduleRecord, Schedules, Span, Tick};
use crate::queue::settings::milliseconds;
use crate::queue::state::Queue;

/// The longest time to sleep before reading the wall clock again, because that clock can jump.
const MAX_SLEEP: Duration = Duration::from_secs(5);

/// A fixed interval or a cron expression that tells
/// [`DistributedTaskQueue::schedule`](crate::DistributedTaskQueue::schedule) when to submit a task.
///
/// ```
/// use std::time::{Duration, UNIX_EPOCH};
/// # use atomix_collections::queue::{Missed, Schedule};
/// let hourly = Schedule::every(Duration::from_secs(3_600)).missed(Missed::All);
/// let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
/// assert_eq!(hourly.next_after(at(4_000)), Some(at(7_200)));
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Schedule {
    times: Times,
    missed: Missed,
    /// The tolerance, if the application set one.
    tolerance_ms: Option<u64>,
    pub(super) options: TaskOptions,
}

#[derive(Clone, Debug)]
enum Times {
    /// Ticks at every multiple of this many milliseconds since the Unix epoch.
    Every(u64),
    #[cfg(feature = "cron")]
    Cron(std::sync::Arc<cron::Cron>),
}

/// What a schedule does about the runs that it missed. A run can be missed because no client was running the
/// schedule, or because the cluster was unavailable.
///
/// By default, a scheduled time counts as missed once the next one is due, or once it is overdue by more than
/// a minute. You can change that with [`Schedule::tolerance`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Missed {
    /// Submits one task, for the most recent missed time. For example, after three nights of downtime, a
    /// nightly job runs once instead of three times.
    ///
    /// If a newer scheduled time is due and hasn't been missed, the missed times get no task at all.
    #[default]
    Latest,
    /// Submits a task for every missed time.
    All,
    /// Submits no tasks for the missed times, and continues with the next scheduled time.
    Skip,
}

/// A queue's record of one of its schedules.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct ScheduleInfo {
    /// The name under which clients run the schedule.
    pub name: String,
    /// A description of when the schedule runs, in the `Display` format of [`Schedule`].
    pub times: String,
    /// The scheduled time of the last task that the schedule added, or `None` if it hasn't added any.
    pub last_tick: Option<WallTime>,
}

impl Schedule {
    fn new(times: Times) -> Self {
        Schedule { times, missed: Missed::default(), tolerance_ms: None, options: TaskOptions::new() }
    }

    /// Creates a schedule that runs at a fixed interval.
    ///
    /// The scheduled times are the multiples of `interval` since the Unix epoch, so restarting your
    /// application doesn't shift them. For example, an interval of one hour runs at the start of every hour
    /// in UTC. An interval shorter than one millisecond is treated as one millisecond.
    pub fn every(interval: Duration) -> Self {
        Schedule::new(Times::Every(milliseconds(interval).max(1)))
    }

    /// Creates a schedule that runs whenever a cron expression matches the local time in the given IANA time
    /// zone. This function requires the `cron` feature.
    ///
    /// The expression can have the five fields of a crontab entry, or six fields with the seconds first. It
    /// can also be a name such as `@daily`.
    ///
    /// ```
    /// let nightly = atomix_collections::queue::Schedule::cron("30 2 * * *", "Europe/Berlin")?;
    /// assert_eq!(nightly.to_string(), "30 2 * * * in Europe/Berlin");
    /// # Ok::<(), atomix_collections::queue::ScheduleError>(())
    /// ```
    ///
    /// # Steps and weekdays
    ///
    /// A step selects values within one field, so it isn't always an interval. For example, `*/45` in the
    /// minute field matches minutes 0 and 45, and the schedule logs a warning about that when it starts. A
    /// step that can never reach a second value, such as `*/90` or `30/30`, is rejected, unless it is exactly
    /// one cycle long, as `*/60` is. Use [`Schedule::every`] if you need a fixed interval.
    ///
    /// Weekdays are numbered as in crontab: 1 is Monday, and both 0 and 7 are Sunday. Quartz starts with 1
    /// for Sunday instead, so names such as `FRI` are safer. A weekday step without an end, such as `5/2`,
    /// stops at Saturday.
    ///
    /// # Daylight saving time
    ///
    /// An expression with a fixed time of day runs exactly once on a day when the clocks change. If the
    /// clocks skip that time, the schedule runs at the end of the skipped period. If the clocks repeat that
    /// time, the schedule runs at its first occurrence.
    ///
    /// An expression with `*` or a step in its time fields follows the clock instead. It doesn't run for
    /// times that are skipped, and it runs in both occurrences of a repeated hour.
    ///
    /// # Time zone data
    ///
    /// The time zone is looked up in the host's database first, and then in the database that is bundled with
    /// your application. If hosts have different data for a zone, each scheduled time still produces only one
    /// task, which comes from the first host to reach that local time.
    ///
    /// # Errors
    /// Returns a [`ScheduleError`] if the expression or the time zone is invalid.
    #[cfg(feature = "cron")]
    pub fn cron(expression: &str, time_zone: &str) -> Result<Self, ScheduleError> {
        let cron = cron::Cron::parse(expression, time_zone)?;
        match steps::unusable(&cron.expression) {
            Some(explanation) => Err(ScheduleError::Step(explanation)),
            None => Ok(Schedule::new(Times::Cron(cron.into()))),
        }
    }

    /// Parses [`ScheduleInfo::times`], so that tools can show a stored schedule's next run. Unlike
    /// `Schedule::cron`, this accepts every step that the client that stored the schedule may have accepted.
    ///
    /// # Errors
    /// Returns the reason if this version can't interpret the description.
    #[doc(hidden)]
    pub fn from_stored(times: &str) -> Result<Self, String> {
        #[cfg(feature = "cron")]
        if let Some((expression, zone)) = times.rsplit_once(" in ") {
            let cron = cron::Cron::parse(expression, zone).map_err(|error| error.to_string())?;
            return Ok(Schedule::new(Times::Cron(cron.into())));
        }
        let interval = times.strip_prefix("every ").and_then(|interval| match interval.strip_suffix("ms") {
            Some(number) => number.parse().ok().map(Duration::from_millis),
            None => interval.strip_suffix('s')?.parse().ok().map(Duration::from_secs),
        });
        interval.map(Schedule::every).ok_or_else(|| "its description has an unknown format".into())
    }

    /// Sets what the schedule does about the runs that it missed. The default is [`Missed::Latest`].
    pub fn missed(self, missed: Missed) -> Self {
        Schedule { missed, ..self }
    }

    /// Sets how late a scheduled run can be before it counts as missed.
    ///
    /// By default, a run is missed once the next one is due, or after one minute if that comes first. With a
    /// tolerance, every run that is at most that late is submitted, even if several are due at once. The
    /// tolerance is raised to at least one second, because a task is never submitted exactly on time.
    pub fn tolerance(self, tolerance: Duration) -> Self {
        Schedule { tolerance_ms: Some(milliseconds(tolerance).max(1_000)), ..self }
    }

    /// Sets the options with which the schedule submits its tasks.
    ///
    /// You can use the options to keep runs from overlapping. With a [key](TaskOptions::key), a run is
    /// skipped if the previous task is still waiting or in progress. With a [group](TaskOptions::group), the
    /// new task is added but waits for the previous one.
    pub fn options(self, options: TaskOptions) -> Self {
        Schedule { options, ..self }
    }

    /// Returns the first scheduled time after `time`, or `None` if there are no more scheduled times.
    #[must_use]
    pub fn next_after(&self, time: WallTime) -> Option<WallTime> {
        self.tick_after(to_millis(time)).map(from_millis)
    }

    /// Returns the time zone of a cron schedule.
    #[cfg(feature = "cron")]
    #[doc(hidden)]
    #[must_use]
    pub fn time_zone(&self) -> Option<&jiff::tz::TimeZone> {
        match &self.times {
            Times::Every(_) => None,
            Times::Cron(cron) => Some(&cron.zone),
        }
    }

    /// Returns a warning for each misleading step in a cron expression. `interval_option` names the option
    /// that the user can set to get a fixed interval instead.
    #[cfg(feature = "cron")]
    #[doc(hidden)]
    #[must_use]
    pub fn warnings(&self, interval_option: &str) -> Vec<String> {
        match &self.times {
            Times::Every(_) => Vec::new(),
            Times::Cron(cron) => steps::warnings(&cron.expression, interval_option),
        }
    }

    /// Converts a span that ends at a tick (a scheduled time) to local time. Returns `None` if the schedule
    /// has no time zone, or if `Cron::local` can't convert the span.
    #[cfg_attr(not(feature = "cron"), expect(unused_variables, reason = "only cron has time zones"))]
    fn local(&self, span: Span) -> Option<Span> {
        match &self.times {
            Times::Every(_) => None,
            #[cfg(feature = "cron")]
            Times::Cron(cron) => cron.local(span),
        }
    }

    fn tick_after(&self, time: u64) -> Option<u64> {
        let next = match &self.times {
            Times::Every(interval) => (time / interval).checked_add(1)?.checked_mul(*interval),
            #[cfg(feature = "cron")]
            Times::Cron(cron) => cron.next_after(time),
        };
        next.filter(|next| time < *next && *next <= END_OF_TIME)
    }
}

/// Describes when the schedule runs, for example as `every 600s`. A schedule counts as changed when this
/// description differs from the one that the queue has recorded.
// Queues store this text and other versions parse it, so never reword it.
impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.times {
            Times::Every(interval) if interval % 1_000 == 0 => write!(f, "every {}s", interval / 1_000),
            Times::Every(interval) => write!(f, "every {interval}ms"),
            #[cfg(feature = "cron")]
            Times::Cron(cron) => f.write_str(&cron.text),
        }
    }
}

/// Submits the task at each tick. Returns only after an error that retrying can't fix.
pub(super) async fn run(
    queue: &Requests<Queue>,
    name: &str,
    schedule: &Schedule,
    task: &FullTask,
) -> Result<Infallible, QueueError> {
    let handle = queue.handle();
    #[cfg(feature = "cron")]
    for warning in schedule.warnings("Schedule::every") {
        tracing::warn!(target: "atomix_collections::cron", queue = handle.path(), schedule = name, "{warning}");
    }
    let mut record = read(queue, name).await?.unwrap_or_default();
    let mut change = schedule.change(&record, wall_clock::now());
    let mut backoff = Backoff::default();
    // The most recent span that the queue skipped as a duplicate, because a host with different time zone
    // data had already submitted a task for the same local time. The queue doesn't record such a span as
    // handled, so this client has to remember it.
    let mut repeated = None::<Span>;
    loop {
        if let Some(span) = repeated {
            span.add_to(&mut record.covered);
        }
        let (span, task) = match change.unwrap_or_else(|| schedule.plan(&record, wall_clock::now())) {
            Step::Tick(span) => (span, Some(task.clone())),
            Step::Pass(span) => (span, None),
            Step::Wait(_) => {
                wait(queue, schedule, &record).await?;
                // This read blocks while the cluster is unavailable. The next iteration therefore takes any
                // outage into account when it decides whether the tick was missed.
                match read(queue, name).await? {
                    Some(present) => record = present,
                    None if schedule.is_covered_ahead(&record, wall_clock::now()) => {
                        record = ScheduleRecord::default()
                    }
                    None => {}
                }
                continue;
            }
        };
        let local = task.as_ref().and_then(|_| schedule.local(span));
        match send(handle, LocalTick { name: name.into(), text: schedule.to_string(), span, local, task })
            .await
        {
            Ok(Ok(present)) => {
                if local.is_some() && !Span::any_covers(&present.covered, span.to) {
                    let earlier = repeated.filter(|earlier| earlier.to >= span.from);
                    repeated =
                        Some(Span { from: earlier.map_or(span.from, |it| it.from.min(span.from)), ..span });
                }
                record = present;
                change = None;
                backoff = Backoff::default();
                continue;
            }
            Ok(Err(Rejected::Full)) => {
                tracing::warn!(
                    queue = handle.path(),
                    schedule = name,
                    "a scheduled task is delayed because the queue is full; retrying"
                );
                backoff.pause(&**handle.session()).await;
            }
            Ok(Err(rejected)) => return Err(rejected.into()),
            // Retrying is safe even if the effect is unknown, because the queue adds only one task for each
            // tick.
            Err(error) => {
                handle.wait_to_retry(error.clone(), &mut backoff).await?;
                tracing::warn!(
                    queue = handle.path(),
                    schedule = name,
                    %error,
                    "couldn't submit a scheduled task; retrying"
                );
            }
        }
        record = read(queue, name).await?.unwrap_or(record);
    }
}

/// Tells the queue about a tick, using `LocalTick` if it has task extras or a local time, and the smaller
/// `Tick` command otherwise.
async fn send(
    handle: &Handle<Queue>,
    tick: LocalTick,
) -> Result<Result<ScheduleRecord, Rejected>, ResourceError> {
    let has_extras = tick.task.as_ref().is_some_and(|(_, extras)| !extras.is_empty());
    if has_extras || tick.local.is_some() {
        return handle.command(&tick).reply().await;
    }
    let LocalTick { name, text, span, task, .. } = tick;
    handle.command(&Tick { name, text, span, task: task.map(|(task, _)| task) }).reply().await
}

async fn read(queue: &Requests<Queue>, name: &str) -> Result<Option<ScheduleRecord>, QueueError> {
    let read = Schedules { name: Some(name.into()) };
    let (_, found) = queue.handle().retry(|| queue.handle().query(&read, Consistency::Linearizable)).await?;
    Ok(found.into_iter().next().map(|(_, record)| record))
}

/// Waits until a tick is due. Returns early if a client with a wrong clock already marked the upcoming ticks
/// as handled. The caller then rereads the record, and notices if an operator has reset the schedule.
async fn wait(
    queue: &Requests<Queue>,
    schedule: &Schedule,
    record: &ScheduleRecord,
) -> Result<(), QueueError> {
    loop {
        let now = wall_clock::now();
        let Step::Wait(tick) = schedule.plan(record, now) else { return Ok(()) };
        let left = tick.map_or(MAX_SLEEP, |tick| Duration::from_millis(tick - now));
        sleep(&**queue.handle().session(), left.min(MAX_SLEEP)).await;
        queue.handle().until_recovered().await?;
        if schedule.is_covered_ahead(record, now) {
            return Ok(());
        }
    }
}

/// Sleeps for `time`, or until the session has permanently ended.
async fn sleep(session: &dyn Session, time: Duration) {
    let mut states = session.states();
    let ended = std::pin::pin!(async move { drop(states.wait_for(|state| state.is_final()).await) });
    select(session.sleep_until(session.now() + time), ended).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "cron")]
    #[test]
    fn a_stored_schedule_is_understood_even_if_a_new_one_like_it_is_rejected() {
        for times in ["every 1500ms", "every 60s", "30 2 * * MON in Europe/Berlin", "*/90 * * * * in UTC"] {
            assert_eq!(Schedule::from_stored(times).unwrap().to_string(), times);
        }
        assert!(matches!(Schedule::cron("*/90 * * * *", "UTC"), Err(ScheduleError::Step(_))));
        assert!(Schedule::from_stored("every full moon").is_err());
    }

    #[test]
    fn an_interval_in_seconds_keeps_its_released_text() {
        assert_eq!(Schedule::every(Duration::from_secs(3_600)).to_string(), "every 3600s");
    }

    #[test]
    fn an_interval_in_milliseconds_keeps_its_released_text() {
        assert_eq!(Schedule::every(Duration::from_millis(1_500)).to_string(), "every 1500ms");
    }

    #[cfg(feature = "cron")]
    #[test]
    fn a_cron_expression_keeps_its_released_text() {
        assert_eq!(Schedule::cron("30 2 * * *", "UTC").unwrap().to_string(), "30 2 * * * in UTC");
    }
}
