//! A barrier: a number of parties wait for each other, round after round.
//!
//! **A round** ends when the last party has arrived. All parties go on then, and the next arrival begins the
//! next round.
//!
//! **A party that leaves breaks the round.** If a party gives up, because its time is up, its future is
//! dropped or its session has ended, all others that wait get
//! [`LockError::Broken`](crate::LockError::Broken). So no party waits for an absent one. A party whose
//! machine fails is counted until its session has ended.
//!
//! **The number of parties** is set when the barrier is created, at most 1,024. Each client names it when it
//! opens the barrier, and gets an error if the numbers differ. A barrier that no client has open is removed.
#![doc = example!(r#"
let barrier = DistributedBarrier::open(&session, "/phases", 2).await?;
let (one, other) = (barrier.wait(), barrier.wait());
let (one, other) = (one.await?, other.await?);
assert_eq!(one.round, other.round);
assert!(!one.is_last && other.is_last);
"#)]

mod handle;
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::{DistributedBarrier, Passage};
pub use self::op::Inspection;
pub use self::state::Barrier;
