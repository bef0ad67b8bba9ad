//! A reusable barrier, at which a fixed number of parties wait for each other.
//!
//! # Rounds
//!
//! Each party calls [`DistributedBarrier::wait`]. When the last party arrives, the round is complete and all
//! parties continue. The next party to arrive starts a new round.
//!
//! # When a party leaves
//!
//! A waiting party leaves if its timeout expires, its future is dropped or its session ends. This breaks the
//! round: all other waiting parties fail with [`LockError::Broken`](crate::LockError::Broken) instead of
//! waiting for a party that is gone. If a party's machine fails, the party still counts as present until its
//! session expires.
//!
//! # The number of parties
//!
//! The number of parties is set when the barrier is created, and can be at most 1,024. Every client passes
//! the number when it opens the barrier, and gets an error if it doesn't match. The cluster removes a barrier
//! automatically when no client has it open.
//!
//! # Example
#![doc = example!(r#"
let barrier = DistributedBarrier::open(&session, "/phases", 2).await?;
let (one, other) = tokio::try_join!(barrier.wait(), barrier.wait())?;
assert_eq!(one.round, other.round);
assert!(!one.is_last && other.is_last);
"#)]

mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::{DistributedBarrier, Passage};
pub use self::op::Inspection;
pub use self::state::Barrier;
