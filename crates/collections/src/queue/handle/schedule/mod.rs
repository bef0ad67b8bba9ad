//! Schedules: one task for each tick of an interval or a cron expression.

#[cfg(feature = "cron")]
mod cron;
mod plan;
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

/// Maximum sleep between two readings of the wall clock, which may jump.
const MAX_SLEEP: Duration = Duration::from_secs(5);

/// The times at which [`DistributedTaskQueue::schedule`](crate::DistributedTaskQueue::schedule) adds a task.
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
    tolerance_ms: u64,
    pub(super) options: TaskOptions,
}

#[derive(Clone, Debug)]
enum Times {
    /// Each multiple of this many milliseconds.
    Every(u64),
    #[cfg(feature = "cron")]
    Cron(std::sync::Arc<cron::Cron>),
}

/// What a schedule does about ticks that were missed, because no program ran it or the cluster was away.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Missed {
    /// Adds one task, for the latest missed tick. After three nights of downtime, a nightly job runs once,
    /// not three times. If a later tick is due, only that tick gets a task.
    #[default]
    Latest,
    /// Adds a task for each tick.
    All,
    /// Adds no task, and waits for the next tick.
    Skip,
}

/// What a queue knows about one of its schedules.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleInfo {
    /// Its name.
    pub name: String,
    /// Its times, as a [`Schedule`] displays them.
    pub times: String,
    /// The tick of the last task that it has added.
    pub last_tick: Option<WallTime>,
}

impl Schedule {
    fn new(times: Times) -> Self {
        Schedule { times, missed: Missed::default(), tolerance_ms: 60_000, options: TaskOptions::new() }
    }

    /// Ticks at each multiple of an interval since 1970, so that restarts don't shift it. An hour ticks at
    /// each full hour of UTC. The shortest interval is a millisecond.
    pub fn every(interval: Duration) -> Self {
        Schedule::new(Times::Every(milliseconds(interval).max(1)))
    }

    /// Ticks when a cron expression matches the local time in a zone of the IANA database. This needs the
    /// feature `cron`.
    ///
    /// An expression has the five fields of crontab, or six with the seconds first, or is a name such as
    /// `@daily`.
    ///
    /// When the clocks change, a fixed time ticks once: at the end of the gap that has skipped it, or at its
    /// first occurrence. An expression with `*` or a step in its time follows the clock: it has no tick in
    /// the gap, and ticks in both repeated hours.
    ///
    /// The host's database of time zones comes first, and then the one in the program. If hosts disagree about a
    /// zone, a tick still gets one task, from the host that reaches its local time first.
    ///
    /// ```
    /// let nightly = atomix_collections::queue::Schedule::cron("30 2 * * *", "Europe/Berlin")?;
    /// assert_eq!(nightly.to_string(), "30 2 * * * in Europe/Berlin");
    /// # Ok::<(), atomix_collections::queue::ScheduleError>(())
    /// ```
    ///
    /// # Errors
    /// [`ScheduleError`] if the expression or the time zone is invalid.
    #[cfg(feature = "cron")]
    pub fn cron(expression: &str, time_zone: &str) -> Result<Self, ScheduleError> {
        Ok(Schedule::new(Times::Cron(cron::Cron::parse(expression, time_zone)?.into())))
    }

    /// Sets the policy for missed ticks. The default is [`Missed::Latest`].
    pub fn missed(self, missed: Missed) -> Self {
        Schedule { missed, ..self }
    }

    /// Sets how late a tick may be before it counts as missed. The default is a minute, which covers a change
    /// of leader, a restart, and clocks that differ by less. The least is a second, because no tick is
    /// exactly on time.
    pub fn tolerance(self, tolerance: Duration) -> Self {
        Schedule { tolerance_ms: milliseconds(tolerance).max(1_000), ..self }
    }

    /// Sets the options of the tasks. With a [key](TaskOptions::key), a tick adds no task while the last one
    /// waits or is in progress. With a [group](TaskOptions::group), its task waits for the last one.
    pub fn options(self, options: TaskOptions) -> Self {
        Schedule { options, ..self }
    }

    /// Returns the first tick after a time.
    #[must_use]
    pub fn next_after(&self, time: WallTime) -> Option<WallTime> {
        self.tick_after(to_millis(time)).map(from_millis)
    }

    /// Returns the span of a tick in local time, if the schedule has a time zone.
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

/// Describes the times. A queue recognises a changed schedule by this text.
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

/// Adds the task at each tick, until an error that a retry can't fix.
pub(super) async fn run(
    queue: &Requests<Queue>,
    name: &str,
    schedule: &Schedule,
    task: &FullTask,
) -> Result<Infallible, QueueError> {
    let handle = queue.handle();
    let mut record = read(queue, name).await?.unwrap_or_default();
    let mut change = schedule.change(&record, wall_clock::now());
    let mut backoff = Backoff::default();
    // The last span whose tick had its task from a host with other data about the time zone.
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
                // The read returns only when the cluster serves. Then the plan decides whether the tick was
                // missed.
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
                    "a tick waits, because the queue is full"
                );
                backoff.pause(&**handle.session()).await;
            }
            Ok(Err(rejected)) => return Err(rejected.into()),
            // A second command for a tick adds nothing, so an unknown outcome does no harm.
            Err(error) if handle.wait_to_retry(&error, &mut backoff).await => {
                tracing::warn!(queue = handle.path(), schedule = name, %error, "a tick waits");
            }
            Err(error) => return Err(error.into()),
        }
        record = read(queue, name).await?.unwrap_or(record);
    }
}

/// Sends a tick. `Tick` serves a tick without extras or a local time, and servers up to 0.1.2.
async fn send(
    handle: &Handle<Queue>,
    tick: LocalTick,
) -> Result<Result<ScheduleRecord, Rejected>, ResourceError> {
    let has_extras = tick.task.as_ref().is_some_and(|(_, extras)| !extras.is_empty());
    if has_extras || tick.local.is_some() {
        match handle.command(&tick).reply().await {
            Err(ResourceError::NotUnderstood { .. }) if !has_extras => {}
            reply => return reply,
        }
    }
    let LocalTick { name, text, span, task, .. } = tick;
    handle.command(&Tick { name, text, span, task: task.map(|(task, _)| task) }).reply().await
}

async fn read(queue: &Requests<Queue>, name: &str) -> Result<Option<ScheduleRecord>, QueueError> {
    let read = Schedules { name: Some(name.into()) };
    let (_, found) = queue.handle().retry(|| queue.handle().query(&read, Consistency::Linearizable)).await?;
    Ok(found.into_iter().next().map(|(_, record)| record))
}

/// Waits until a tick is due. If the next ticks are covered by mistake, it returns earlier, because an
/// operator may reset the schedule.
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
        if !queue.handle().recovered().await {
            return Err(queue.handle().session_ended().into());
        }
        if schedule.is_covered_ahead(record, now) {
            return Ok(());
        }
    }
}

/// Sleeps for a time, or until the session has ended for good.
async fn sleep(session: &dyn Session, time: Duration) {
    let mut states = session.states();
    let ended = std::pin::pin!(async move { drop(states.wait_for(|state| state.is_final()).await) });
    select(session.sleep_until(session.now() + time), ended).await;
}
