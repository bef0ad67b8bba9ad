//! A latch: opens for ever when it was counted down to zero.
//!
//! Clients wait until a number of steps is done, by whichever clients. A latch that is open stays open, and
//! can't be closed again. It stays on the servers until it is deleted, also when no client has it open.
//!
//! **The count** is set when the latch is created. Each client names it when it opens the latch, and gets an
//! error if the numbers differ.
#![doc = example!(r#"
let latch = DistributedCountDownLatch::open(&session, "/migrated", 2).await?;
let waiting = latch.wait();
assert_eq!(latch.count_down(1).await?, 1);
assert_eq!(latch.count_down(1).await?, 0);
waiting.await?;
"#)]

mod handle;
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::DistributedCountDownLatch;
pub use self::op::Inspection;
pub use self::state::Latch;
