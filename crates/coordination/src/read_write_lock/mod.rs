//! A distributed read-write lock, which either many readers or one writer can hold.
//!
//! # Ordering
//!
//! Requests acquire the lock in the order in which they were made, whether they are for reading or writing.
//! New readers line up behind a waiting writer, so writers don't starve. The
//! [`lock`](crate::lock#acquiring-and-releasing) module lists the exceptions to this order.
//!
//! # Relationship to the plain lock
//!
//! A [`DistributedReadWriteLock`] and a [`DistributedLock`](crate::DistributedLock) at the same path refer to
//! the same lock. A writer holds it exclusively, exactly as if it had used `DistributedLock`, and readers
//! share it. What the [`lock`](crate::lock) module says about losing the lock, clocks and fencing applies
//! here too.
//!
//! # Fencing tokens
//!
//! Only a writer has a fencing token. Readers hold the lock at the same time, so a [`Fence`](crate::Fence)
//! would reject all but the most recent one.
//!
//! # Example
#![doc = example!(r#"
let config = DistributedReadWriteLock::open(&session, "/config").await?;
let (one, another) = (config.read().await?, config.read().await?);
assert!(config.try_write().await?.is_none());
drop((one, another));
let guard = config.write().await?;
guard.run(async { /* no client reads now */ }).await?;
"#)]

mod handle;
#[cfg(test)]
mod tests;

pub use self::handle::DistributedReadWriteLock;
pub use crate::guard::{LockGuard, ReadGuard};
