//! A read-write lock: many readers or one writer, in the whole cluster.
//!
//! **Order.** Requests are granted in their order, whether they are for reading or writing. So no reader
//! passes a writer that waits, and no request starves.
//!
//! **The same lock for both kinds of handles.** The writer holds the lock as if it had used a
//! [`DistributedLock`](crate::DistributedLock) at the same path. A reader holds a share of it. The guarantees
//! of [the lock's page](crate::lock) about loss, clocks and late effects hold here too.
//!
//! **Tokens.** Only a writer has a fencing token. Readers hold their shares at the same time, so a
//! [`Fence`](crate::Fence) would refuse all but the last one.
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
