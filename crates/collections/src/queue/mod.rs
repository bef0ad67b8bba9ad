//! Replicated queues: for items that programs take out, and for tasks that workers do.
//!
//! Both handles serve the same kind of resource. Items are in the order in which they were added.
//!
//! **[`DistributedQueue`]** gives each item to one client. [`DistributedQueue::pop`] removes it at once: if
//! the answer is lost, so is the item. [`DistributedQueue::take`] waits for an item, and the servers keep it
//! until [`Taken::done`]. If it is dropped, or the session of its client ends, it returns to its place.
//!
//! **[`DistributedTaskQueue`]** runs the program's code for each task. Each task is done at least once. It is
//! handed out again if its worker has failed or panicked, has lost its session, or was too slow ([`Returned`]). After a
//! configured number of attempts it is put aside as dead. No task is lost. A task returns to its old place: without
//! [`QueueSettings::attempts`], a task that always fails occupies one worker for ever.
//!
//! **When a session ends**, the items that it has added stay. When a queue is empty and no client has it open, nothing is left of it,
//! not even its settings. So all clients open it with the same settings.
//!
//! **Limits.** An item must fit into a command of [`COMMAND_BYTES`](atomix_resource::limits::COMMAND_BYTES).
//! [`DistributedQueue::remove`] and [`DistributedQueue::contains`] compare all items, so their cost grows
//! with the queue. Every server keeps the whole queue in memory. While 16 MiB of events are on their way to a
//! client, its requests for items wait, and other clients may pass it. A watch lags at a [`DistributedQueue::clear`]
//! of more than about 3 MiB.
//!
//! ```
//! # use atomix_collections::{DistributedTaskQueue, register};
//! # use atomix_collections::queue::{Outcome, QueueSettings};
//! # use atomix_testkit::loopback::Loopback;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(atomix_resource::Registry::new())).session();
//! let settings = QueueSettings::default().attempts(3);
//! let mails: DistributedTaskQueue<String> = DistributedTaskQueue::open(&session, "/mails", settings).await?;
//! let sent = mails.submit_and_wait("ada@example.org");
//! let worker = mails.work(async |address: String| {
//!     println!("a mail to {address}"); // an error counts as a failed attempt
//!     Ok::<(), std::io::Error>(())
//! });
//! tokio::select! {
//!     outcome = sent => assert_eq!(outcome?, Outcome::Done),
//!     end = worker => end.map(|_| ())?,
//! }
//! # Ok(())
//! # }
//! ```

mod error;
mod handle;
pub mod op;
mod settings;
mod state;
mod taken;
mod tasks;
#[cfg(test)]
mod tests;
mod watch;
mod worker;

pub use self::error::QueueError;
pub use self::handle::DistributedQueue;
pub use self::op::{Inspection, Outcome, Returned};
pub use self::settings::QueueSettings;
pub use self::state::Queue;
pub use self::taken::Taken;
pub use self::tasks::{DeadTask, DistributedTaskQueue};
pub use self::watch::{QueueChange, QueueStream};
