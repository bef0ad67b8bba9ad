//! A replicated counter, which holds an `i64` that clients can change atomically.
//!
//! A counter starts at zero, and can range from -2^63 to 2^63 - 1. Each change is a single command that
//! doesn't need a read first, so clients never have to retry because of contention.
//!
//! The counter doesn't belong to a session, so it keeps its value when clients disconnect. A counter that was
//! never written is normally deleted when its last handle is dropped. A client that recovers its session
//! creates such a counter again.
#![doc = example!(r#"
let visits = DistributedLong::open(&session, "/visits").await?;
let (first, second) = (visits.increment_and_get(), visits.increment_and_get());
assert_eq!((first.await?, second.await?), (1, 2)); // Increments apply in the order of the calls.
assert!(visits.compare_and_set(2, 10).await?);
assert_eq!(visits.get().await?, 10);
"#)]

mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;
mod within;

pub use self::handle::DistributedLong;
pub use self::op::Overflow;
pub use self::state::Long;
pub use self::within::LongWithin;
