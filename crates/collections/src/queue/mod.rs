//! Replicated queues: for items that programs take out, and for tasks that workers do.
//!
//! Both handles serve the same kind of resource. Items without a delay or a priority are in the order in
//! which they were added.
//!
//! **[`DistributedQueue`]** gives each item to one client. [`DistributedQueue::pop`] removes it at once: if
//! the answer is lost, so is the item. [`DistributedQueue::take`] waits for an item, and the servers keep it
//! until [`Taken::done`]. If the program drops the item, or its session ends, the item returns to its place.
//!
//! **[`DistributedTaskQueue`]** runs the program's code for each task, in a [`Worker`]. No task is lost: each
//! is done at least once, or is put aside as dead after its last attempt. [`TaskOptions`] delay a task, give
//! it a priority, make it unique, or order it in a group. A [`Schedule`] adds tasks at given times.
//!
//! | the handler | the attempt | the task |
//! |---|---|---|
//! | returns `Ok` | | is done |
//! | returns an error, panics, or its session expires | fails | waits for its [backoff](QueueSettings::backoff), or as the [`Failure`] says |
//! | exceeds the [patience](QueueSettings::patience) | fails | waits for its backoff; the handler goes on until the task is handed out again or dead |
//! | exceeds the [time limit](QueueSettings::time_limit) | fails | waits for its backoff; the handler is cancelled |
//! | is cancelled by a [graceful stop](Worker::run_spawned_until) | does not count | returns to its place |
//! | is dropped with its worker, or its client closes | does not count, three times for each task | returns to its place |
//! | returns an error for a full quota, disk or queue | does not count | runs again after 1 to 30 s |
//! | is not called, because the task does not decode | does not count | goes to a worker that can decode it |
//!
//! With a single [attempt](QueueSettings::attempts), each run counts, unless the handler postpones its task.
//!
//! A task has one valid owner at a time. The worker cancels a handler when it hears that the task is lost,
//! and that takes a moment. Until then the handler may run beside the next one, but neither its result nor
//! its [fenced](Attempt) writes count.
//!
//! **When a session ends**, the items that it has added stay. A task queue keeps its settings and schedules
//! while it is empty. A queue that has neither is deleted when it is empty and no client has it open.
//!
//! **Earlier versions.** While a server has an earlier version, `submit` and `work` behave as in that
//! version, and the calls that it lacks return
//! [`ResourceError::NotUnderstood`](crate::ResourceError::NotUnderstood). Workers of earlier versions share a
//! queue with later ones. Their failed tasks return without a backoff, as the items of
//! [`DistributedQueue::take`] do.
//!
//! **Limits.** An item must fit into a command of [`COMMAND_BYTES`](atomix_resource::limits::COMMAND_BYTES).
//! [`DistributedQueue::remove`] and [`DistributedQueue::contains`] compare all items, so their cost grows
//! with the queue. Every server keeps the whole queue in memory. While 16 MiB of events are on their way to a
//! client, its requests for items wait, and other clients may pass it. A watch lags at a
//! [`DistributedQueue::clear`] of more than about 3 MiB.
//!
//! ```
//! # use atomix_collections::{DistributedTaskQueue, register};
//! # use atomix_collections::queue::QueueSettings;
//! # use atomix_testkit::loopback::Loopback;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(atomix_resource::Registry::new())).session();
//! # let settings = QueueSettings::default().attempts(3);
//! # let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", settings).await?;
//! // `mails` comes from `atomix.task_queue("/mails", settings)`, and `stop` from `tokio::signal::ctrl_c()`.
//! mails.submit("ada@example.org").await?;
//! # let stop = mails.submit_and_wait("bob@example.org");
//! mails.worker().concurrency(16).run_spawned_until(stop, async move |address, _attempt| {
//!     println!("a mail to {address}");
//!     Ok(()) // an error counts as a failed attempt
//! }).await?;
//! # Ok(())
//! # }
//! ```

mod error;
mod handle;
pub mod op;
mod settings;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::QueueError;
pub use self::handle::DistributedQueue;
#[cfg(feature = "cron")]
pub use self::handle::schedule::ScheduleError;
pub use self::handle::schedule::{Missed, Schedule, ScheduleInfo};
pub use self::handle::taken::Taken;
pub use self::handle::tasks::{AttemptError, DeadTask, DistributedTaskQueue, TaskInfo, TaskOptions};
pub use self::handle::watch::{QueueChange, QueueStream};
pub use self::handle::within::{QueueWithin, TakenWithin, TaskQueueWithin};
pub use self::handle::worker::{Attempt, Failure, TakenTask, Worker};
pub use self::op::{Inspection, Outcome, Returned, Submitted, TaskCounts, TaskState};
pub use self::settings::QueueSettings;
pub use self::state::Queue;
#[doc(hidden)]
pub use self::state::export::{StoredQueue, stored_queue, stored_queue_with_ids};
