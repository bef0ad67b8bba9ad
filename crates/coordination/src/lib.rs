//! Coordination of clients: locks, leader elections, shards, groups, semaphores, barriers and latches.
//!
//! The servers keep the state of each resource and replicate it. A client uses it through a handle, over any
//! [`Session`](atomix_resource::Session). A test can use a loop-back session, without a cluster.
//!
//! This crate does not control what a lock protects. A holder passes its [`Token`] along, and the protected
//! resource checks it: with a [`Fence`], or as maps do with [`fencing`](atomix_resource::fencing).
//!
//! | resource | what it is | guarantees |
//! |---|---|---|
//! | [`DistributedLock`] | one holder at a time | [`lock`] |
//! | [`DistributedReadWriteLock`] | many readers or one writer | [`read_write_lock`] |
//! | [`DistributedSemaphore`] | a number of permits | [`semaphore`] |
//! | [`DistributedBarrier`] | a number of parties wait for each other | [`barrier`] |
//! | [`DistributedCountDownLatch`] | opens when it was counted down | [`latch`] |
//! | [`DistributedLeaderElection`] | one leader among the candidates | [`election`] |
//! | [`DistributedShards`] | shards of work, spread over members | [`shards`] |
//! | [`DistributedMembershipGroup`] | clients that know of each other, and run tasks for each other | [`group`] |
//!
//! A client holds a grant through a guard: [`LockGuard`], [`ReadGuard`], [`Permit`] or [`Leadership`].
//! [`register()`] adds these resources to a server.

// Each resource is a folder. `mod` states its guarantees, and `op` is its wire format. `state` runs on
// servers, and `handle` on clients. `guard` runs on clients too, and `fence` in the program that a holder
// writes to.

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
pub use crate::read_write_lock::DistributedReadWriteLock;
pub use crate::register::register;
pub use crate::semaphore::DistributedSemaphore;
pub use crate::shards::DistributedShards;
pub use crate::token::{Holder, Token};
