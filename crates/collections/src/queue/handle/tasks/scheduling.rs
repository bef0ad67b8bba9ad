//! The methods that run, list and forget schedules.

use std::borrow::Borrow;
use std::convert::Infallible;

use atomix_resource::Consistency;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::DistributedTaskQueue;
use crate::queue::error::QueueError;
use crate::queue::handle::schedule::wall_clock::from_millis;
use crate::queue::handle::schedule::{Schedule, ScheduleInfo, run};
use crate::queue::op::{ScheduleRecord, Schedules, Unschedule};

/// # Schedules
impl<T: Serialize + DeserializeOwned> DistributedTaskQueue<T> {
    /// Adds `task` at each tick of a schedule, until this future is dropped. The first tick is the next one
    /// after the schedule was first run.
    ///
    /// Run the schedule in every instance of a service, with the same `name`. Each tick gets exactly one
    /// task, from the first client whose wall clock reaches it. The queue remembers the ticks while no client
    /// runs the schedule: see [`Missed`](crate::queue::Missed). A full queue, quota or disk delays a tick.
    /// The future goes on through the recoveries of its client.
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
    /// The future ends only with an error: the queue was deleted or has 1,000 other schedules, the session
    /// has ended and the client does not recover, or a server has an earlier version. It also fails for a
    /// task that [`DistributedTaskQueue::submit`] could never add, such as one that is too large.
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

    /// Returns the schedules that clients have run on this queue, by their names.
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

    /// Forgets the ticks of a schedule that no program runs any more. Returns whether the queue knew it.
    ///
    /// This stops no [`DistributedTaskQueue::schedule`] future. A future that still runs brings the schedule
    /// back with its next tick.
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
