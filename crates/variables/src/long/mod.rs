//! A number that all clients share, from -2^63 to 2^63 - 1. It begins at zero.
//!
//! Each change is one command, so it costs no read, and no client has to retry. It belongs to no session. A
//! number that was never written is deleted when its last handle is dropped. A client that recovers creates
//! it again.
#![doc = example!(r#"
let visits = DistributedLong::open(&session, "/visits").await?;
let (first, second) = (visits.increment_and_get(), visits.increment_and_get());
assert_eq!((first.await?, second.await?), (1, 2)); // in the order of the calls
assert!(visits.compare_and_set(2, 10).await?);
assert_eq!(visits.get().await?, 10);
"#)]

mod handle;
pub mod op;
mod state;
#[cfg(test)]
mod tests;
mod within;

pub use self::handle::DistributedLong;
pub use self::op::Overflow;
pub use self::state::Long;
pub use self::within::LongWithin;
