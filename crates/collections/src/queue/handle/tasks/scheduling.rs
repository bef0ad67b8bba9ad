//! The methods that run, list and forget schedules.

use std::borrow::Borrow;
use std::convert::Infallible;
use std::time::Duration;

use atomix_resource::Consistency;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedTaskQueue;
use crate::queue::error::QueueError;
use crate::queue::handle::schedule::wall_clock::from_millis;
use crate::queue::handle::schedule::{Schedule, ScheduleInfo, due, run};
use crate::queue::op::{ScheduleRecord, Schedules, Unschedule};

/// # Schedules
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Submits `task` repeatedly, at the times that `schedule` specifies. The schedule runs for as long as
    /// the returned future does.
    ///
    /// A new schedule submits its first task at the next scheduled time, not immediately.
    ///
    /// Schedules are run by clients, not by the servers, so you should run the schedule under the same `name`
    /// in every instance of your service. Each scheduled time still produces at most one task, which is
    /// submitted by the first client whose wall clock reaches that time.
    ///
    /// The queue remembers which times it has handled, even while no client runs the schedule.
    /// [`Missed`](crate::queue::Missed) determines what happens to the times that passed in the meantime. If
    /// the queue, a quota or a disk is full, the submission is delayed. If the client recovers from a lost
    /// session, the schedule continues in the new session.
    ///
    /// An instance whose clock is far ahead submits runs early, and they aren't submitted again when their
    /// real time comes. With `Missed::All`, it submits all of the runs that it skipped over at once, and the
    /// other instances then submit nothing. To avoid a gap, correct the clock and then call
    /// [`forget_schedule`](Self::forget_schedule).
    ///
    /// If you change a schedule's times, the new times apply only from then on.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use atomix_collections::DistributedTaskQueue;
    /// # use atomix_collections::queue::Schedule;
    /// fn poll_feeds(feeds: &DistributedTaskQueue<String>) {
    ///     tokio::spawn(feeds.schedule("news", Schedule::every(Duration::from_secs(600)), "https://example.org/news"));
    /// }
    /// ```
    ///
    /// # Errors
    /// The future resolves only with an error, for example in these cases:
    ///
    /// - The queue was deleted.
    /// - The queue already has 1,000 other schedules, or `name` is longer than 1,024 bytes.
    /// - The session ended and the client doesn't recover.
    /// - The task is one that [`DistributedTaskQueue::submit`] could never add, for example because it is too
    ///   large.
    #[doc(alias = "cron", alias = "periodic")]
    pub fn schedule<Q>(
        &self,
        name: &str,
        schedule: Schedule,
        task: &Q,
    ) -> impl Future<Output = Result<Infallible, QueueError>> + Send + use<T, Q>
    where
        T: Borrow<Q>,
        Q: Serialize + ?Sized,
    {
        let queue = self.requests().clone();
        let name = name.to_owned();
        let task = self.new_task(task, schedule.options.clone());
        async move { run(&queue, &name, &schedule, &task?).await }
    }

    /// Does the part of [`schedule`](Self::schedule) that is due now, for a gateway. Returns how long to wait
    /// before the next call, or `None` if there are no more scheduled times. Only a call with `is_start`
    /// records a change of the schedule's times.
    ///
    /// # Errors
    /// Fails for the same reasons as [`submit`](Self::submit), but is always safe to retry.
    #[doc(hidden)]
    pub async fn submit_due(
        &self,
        name: &str,
        schedule: &Schedule,
        task: &T,
        is_start: bool,
    ) -> Result<Option<Duration>, QueueError> {
        let task = self.new_task(task, schedule.options.clone())?;
        due::submit_due(self.handle(), name, schedule, &task, is_start).await
    }

    /// Returns the schedules that clients have run on this queue, ordered by name.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(read)]
    pub fn schedules(&self) -> impl Future<Output = Result<Vec<ScheduleInfo>, QueueError>> + Send + use<T> {
        let schedules = self.handle().query(&Schedules { name: None }, Consistency::Linearizable);
        let info = |(name, record): (String, ScheduleRecord)| ScheduleInfo {
            name,
            times: record.text,
            last_tick: record.last_tick.map(from_millis),
        };
        async move { Ok(schedules.await?.1.into_iter().map(info).collect()) }
    }

    /// Deletes the queue's record of a schedule, so that the queue no longer remembers which scheduled times
    /// it handled. Returns `false` if the queue has no schedule with this name.
    ///
    /// Use this method to clean up a schedule that your application no longer runs. It doesn't stop any
    /// [`DistributedTaskQueue::schedule`] future, and a future that is still running recreates the record at
    /// its next scheduled time.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(write)]
    pub fn forget_schedule(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<bool, QueueError>> + Send + use<T> {
        self.handle().command(&Unschedule { name: name.into() }).reply()
    }
}
