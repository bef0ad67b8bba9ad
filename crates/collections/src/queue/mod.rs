//! Replicated queues, for passing items between clients and for running background tasks.
//!
//! This module has two handles, which use the same resource type on the servers. Use [`DistributedQueue`] to
//! take items in your own loop. Use [`DistributedTaskQueue`] to have workers call your code for each task and
//! retry the tasks that fail. Items are delivered in the order in which they were added, unless a task's
//! options or a retry change that order.
//!
//! # Plain queues
//!
//! A [`DistributedQueue`] delivers each item to one client. There are two ways to get an item:
//!
//! - [`DistributedQueue::take`] waits for an item, and the servers keep that item until you call
//!   [`Taken::done`]. If you drop the item or your session ends first, the item returns to its original
//!   position in the queue.
//! - [`DistributedQueue::pop`] removes the item immediately. If the response is lost, the item is lost with
//!   it.
//!
//! # Task queues
//!
//! A [`DistributedTaskQueue`] stores tasks until a [`Worker`] completes them by running your handler. Unless
//! you remove a task, it remains in the queue until it is completed. A task that runs out of attempts or
//! fails permanently is kept as a dead task, which you can inspect and revive. A task can run more than once,
//! so you must make your handlers idempotent.
//!
//! Use [`TaskOptions`] to delay, prioritize or deduplicate a task, or to run related tasks in order. Use a
//! [`Schedule`] to submit tasks at regular times. Use [`set_trace_hooks`] to make traces follow tasks.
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
//! // In a real service, you would get `mails` from `atomix.task_queue("/mails", settings)` and use
//! // `tokio::signal::ctrl_c()` as `stop`.
//! mails.submit("ada@example.org").await?;
//! # let stop = mails.submit_and_wait("bob@example.org");
//! mails.worker().concurrency(16).run_spawned_until(stop, async move |address, _attempt| {
//!     println!("a mail to {address}");
//!     Ok(()) // Returning an error would count as a failed attempt.
//! }).await?;
//! # Ok(())
//! # }
//! ```
//!
//! ## What happens after an attempt
//!
//! Each run of a task is called an attempt. The table shows which events use up one of the task's
//! [attempts](QueueSettings::attempts). A task that has no attempts left becomes dead instead of being
//! retried.
//!
//! | Event | Uses up an attempt? | What happens to the task |
//! |---|---|---|
//! | The handler returns `Ok`. | | The task is complete and is removed from the queue. |
//! | The handler returns an error or panics, or the worker's session expires. | Yes | The task is retried after its [backoff](QueueSettings::backoff), unless the [`Failure`] asks for something else. |
//! | The handler exceeds the [visibility timeout](QueueSettings::patience). | Yes | The task is retried after its backoff. The handler keeps running until the worker loses the task, for example because it is delivered again. |
//! | The handler exceeds the [time limit](QueueSettings::time_limit). | Yes | The handler is canceled, and the task is retried after its backoff. |
//! | A client [aborts](DistributedTaskQueue::abort) the task. | | The handler is canceled, and the task is removed from the queue. |
//! | The handler is canceled during a [graceful shutdown](Worker::run_spawned_until). | No | The task returns to its position in the queue. |
//! | The worker's future is dropped, or its client is closed. | Not the first three times for each task | The task returns to its position in the queue. From the fourth time on, it is retried after its backoff. |
//! | The handler fails because an Atomix quota, disk or queue is full. | No | The task runs again after 1 to 30 seconds. |
//! | The handler fails because it submitted a batch that is larger than a queue's capacity. | Yes | The task is retried after its backoff. |
//! | The worker can't decode the task, so the handler isn't called. | No | The task waits for a worker that can decode it. |
//!
//! A queue that allows only [one attempt](QueueSettings::attempts) is stricter. In such a queue, every run of
//! the handler uses up the attempt, unless the handler postpones its task.
//!
//! ## Results, progress and steps
//!
//! | To do this | Use |
//! |---|---|
//! | Return a value from a handler, and wait for it | [`Worker::returning`], [`TaskOptions::keep_result`], [`DistributedTaskQueue::result`] |
//! | Show how far a task has come | [`Attempt::progress`], [`DistributedTaskQueue::follow`] |
//! | Keep a retry from repeating finished work | [`Attempt::step`], [`Step::within`] |
//! | Wait in the middle of a task | [`Attempt::sleep`] |
//! | Clean up after a task that will never finish | [`Worker::undo`] |
//!
//! Results, progress and outputs count toward the cluster's quota, and anyone who can read the queue can read
//! them. At a full quota, a task that has begun a step can still finish. Other tasks are postponed at their
//! first step if the queue's unfinished tasks already have 4 MiB of steps.
//!
//! A task that has steps is never delivered to a worker of version 0.2.0, or through a [`DistributedQueue`].
//!
//! ## Submitting many tasks from a handler
//!
//! A handler that fails halfway through a long series of submissions repeats them in its next run. To submit
//! each task exactly once, have the handler submit one small batch, along with a follow-up task for the rest,
//! in a transaction that also [completes its own task](Attempt::within). Keep the batch well below the target
//! queue's capacity. If that queue is full, nothing changes and the task is postponed.
//!
//! ## When a worker loses a task
//!
//! Only one worker owns a task at a time. A worker can lose its task, for example when its session expires,
//! and it cancels the handler as soon as it finds out. Because that takes a moment, and because a handler can
//! be canceled only at an await point, the old handler may overlap with the next attempt. The queue ignores
//! the old handler's result, and the cluster rejects its [fenced writes](Attempt).
//!
//! # How long a queue exists
//!
//! Items remain in the queue after the session that added them ends. An empty queue is deleted automatically
//! once no client has it open, unless it has something else to remember, such as custom settings or
//! schedules. A task queue therefore keeps its settings and schedules while it is empty.
//!
//! # Limits
//!
//! - Every server keeps the whole queue in memory.
//! - An item must fit in one command, whose size is limited to
//!   [`COMMAND_BYTES`](atomix_resource::limits::COMMAND_BYTES).
//! - [`DistributedQueue::remove`] and [`DistributedQueue::contains`] find an item by its encoded value, so
//!   equal items must have the same encoding.
//! - While 16 MiB of events are in transit to a client, that client's requests for items wait, and other
//!   clients may be served first.
//! - If [`DistributedQueue::clear`] removes more than about 3 MiB of items, watches on the queue lag, which
//!   closes their streams.

mod error;
mod handle;
#[doc(hidden)]
pub mod op;
mod settings;
mod state;
#[cfg(test)]
mod tests;

pub use self::error::{NoResult, QueueError};
pub use self::handle::DistributedQueue;
#[cfg(feature = "cron")]
pub use self::handle::schedule::ScheduleError;
pub use self::handle::schedule::{Missed, Schedule, ScheduleInfo};
pub use self::handle::taken::Taken;
pub use self::handle::tasks::{
    AttemptError, DeadTask, DistributedTaskQueue, StepInfo, TaskFollower, TaskHistory, TaskInfo, TaskOptions,
    TaskStatus, UndoStatus,
};
pub use self::handle::traces::set_trace_hooks;
pub use self::handle::watch::{QueueChange, QueueStream};
pub use self::handle::within::{QueueWithin, TakenWithin, TaskQueueWithin};
pub use self::handle::worker::{Attempt, Failure, IntoFailure, Step, StepWithin, TakenTask, Worker};
pub use self::op::{
    Dropped, GroupInfo, Inspection, Outcome, Returned, StepRefusal, Submitted, TaskCounts, TaskState,
};
pub use self::settings::QueueSettings;
pub use self::state::Queue;
#[doc(hidden)]
pub use self::state::export::{StoredQueue, stored_queue};
