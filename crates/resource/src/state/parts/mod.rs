//! Building blocks for the replicated states of resources.

mod deadlines;
mod wait_queue;
mod watchers;

pub use self::deadlines::Deadlines;
pub use self::wait_queue::WaitQueue;
pub use self::watchers::Watchers;
