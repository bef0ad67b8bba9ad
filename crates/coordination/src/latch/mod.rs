//! A countdown latch, which lets clients wait until a number of steps have been completed.
//!
//! Any client can count the latch down. When the count reaches zero, the latch opens and all waiting clients
//! continue. An open latch stays open and can't be reset.
//!
//! The initial count is set when the latch is created. Every client passes the count when it requests a
//! handle, and gets an error if it doesn't match. The cluster keeps a latch until you delete it, even if no
//! client is using it.
//!
//! # Example
#![doc = example!(r#"
let latch = DistributedCountDownLatch::open(&session, "/migrated", 2).await?;
assert_eq!(latch.count_down(1).await?, 1);
assert_eq!(latch.count_down(1).await?, 0);
latch.wait().await?;
"#)]

mod handle;
#[doc(hidden)]
pub mod op;
mod state;
#[cfg(test)]
mod tests;

pub use self::handle::DistributedCountDownLatch;
pub use self::op::Inspection;
pub use self::state::Latch;
