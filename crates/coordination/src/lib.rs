//! Distributed locks, leader elections, shards, groups, semaphores, rate limiters, barriers and latches for
//! Atomix.
//!
//! Each of these resources has two parts. The servers store and replicate its state, and a client uses it
//! through a handle. A handle works with any [`Session`](atomix_resource::Session), so a test can use a
//! loopback session instead of a cluster. To host the resources on a server, call [`register()`].
//!
//! | Handle | Purpose | Guarantees and example |
//! |---|---|---|
//! | [`DistributedLock`] | Allows one holder at a time. | [`lock`] |
//! | [`DistributedReadWriteLock`] | Allows many readers or one writer. | [`read_write_lock`] |
//! | [`DistributedSemaphore`] | Limits concurrency to a number of permits. | [`semaphore`] |
//! | [`DistributedRateLimiter`] | Limits how often something happens for each key. | [`rate_limiter`] |
//! | [`DistributedBarrier`] | Makes a fixed number of parties wait for each other. | [`barrier`] |
//! | [`DistributedCountDownLatch`] | Makes clients wait until a count reaches zero. | [`latch`] |
//! | [`DistributedLeaderElection`] | Picks one leader among several candidates. | [`election`] |
//! | [`DistributedShards`] | Divides long-running work among the instances of a service. | [`shards`] |
//! | [`DistributedMembershipGroup`] | Lists instances and lets them run tasks for each other. | [`group`] |
//!
//! # Guards and fencing
//!
//! When you acquire a lock, a permit or a leadership, you get a guard: a [`LockGuard`], [`ReadGuard`],
//! [`Permit`] or [`Leadership`]. Dropping the guard releases what it holds.
//!
//! A lock doesn't control access to the data that it is meant to protect. To keep a previous holder from
//! changing that data, you must send the holder's fencing [`Token`] with each request, and the receiver must
//! check it. An external store can do that with a [`Fence`]. Atomix resources such as maps check tokens as
//! described in the [`fencing`](atomix_resource::fencing) module.

// Each resource has its own directory. There, `mod.rs` documents the guarantees, `op` defines the wire format
// (`operations` for the lock), `state` runs on the servers, and `handle` runs on clients. The read-write lock
// has only a handle, because it shares the lock's state. The `guard` module also runs on clients, while
// `fence` runs in the external store that a holder writes to.

#![forbid(unsafe_code)]

#[macro_use]
mod example;
pub mod barrier;
pub mod election;
mod error;
mod fence;
pub mod group;
mod guard;
pub mod latch;
#[doc(hidden)]
pub mod legacy;
pub mod lock;
pub mod rate_limiter;
pub mod read_write_lock;
mod register;
pub mod semaphore;
pub mod shards;
#[cfg(test)]
mod tests;
mod token;
mod waiting;

pub use atomix_resource::{Effect, HasEffect, NotDone, ResourceError};

pub use crate::barrier::DistributedBarrier;
pub use crate::election::{DistributedLeaderElection, Elections};
pub use crate::error::LockError;
#[doc(hidden)]
pub use crate::fence::file as fence_file;
pub use crate::fence::{Fence, FenceError};
pub use crate::group::{DistributedMembershipGroup, GroupError, GroupMember};
pub use crate::guard::{Leadership, LockGuard, Loss, Lost, Permit, ReadGuard};
pub use crate::latch::DistributedCountDownLatch;
pub use crate::lock::DistributedLock;
pub use crate::rate_limiter::{DistributedRateLimiter, Rate, RateLimitError};
pub use crate::read_write_lock::DistributedReadWriteLock;
pub use crate::register::register;
pub use crate::semaphore::DistributedSemaphore;
pub use crate::shards::DistributedShards;
pub use crate::token::{Holder, Token};
