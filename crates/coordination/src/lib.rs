//! Coordination of clients: locks, leader elections, membership groups, semaphores, barriers and latches.
//!
//! The servers keep the state of each resource and replicate it. A client uses it through a handle, over any
//! [`Session`](atomix_resource::Session). A test can use a loop-back session, without a cluster.
//!
//! This crate does not control what a lock protects. A holder passes its [`Token`] along, and the protected
//! resource checks it: with a [`Fence`], or as maps do with [`fencing`](atomix_resource::fencing).
//!
//! | module | content |
//! |---|---|
//! | [`lock`] | [`DistributedLock`]: one holder at a time |
//! | [`read_write_lock`] | [`DistributedReadWriteLock`]: many readers or one writer |
//! | [`semaphore`] | [`DistributedSemaphore`]: a number of permits |
//! | [`barrier`] | [`DistributedBarrier`]: a number of parties wait for each other |
//! | [`latch`] | [`DistributedCountDownLatch`]: opens when it was counted down |
//! | [`election`] | [`DistributedLeaderElection`]: one leader among the candidates |
//! | [`group`] | [`DistributedMembershipGroup`]: clients that know of each other, and run tasks for each other |
//! | `guard` | [`LockGuard`], [`ReadGuard`], [`Permit`], [`Leadership`]: what this process holds |
//! | `held` | the inside of a guard, and the lost guards that a program keeps |
//! | `contender` | what the handles of one resource share in a client |
//! | `patience` | how long a request waits |
//! | `token` | [`Token`], [`Holder`] |
//! | `fence` | [`Fence`]: refuses tokens of earlier holders |
//! | `fence_file` | the file in which a fence keeps its token |
//! | `error` | [`LockError`] |
//! | `register` | [`register`]: adds these resources to a server |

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
mod legacy;
pub mod lock;
pub mod read_write_lock;
mod register;
pub mod semaphore;
#[cfg(test)]
mod tests;
mod token;

pub use atomix_resource::{Effect, HasEffect, NotDone, ResourceError};

pub use crate::barrier::DistributedBarrier;
pub use crate::election::{DistributedLeaderElection, Elections};
pub use crate::error::LockError;
#[doc(hidden)]
pub use crate::fence::file as fence_file;
pub use crate::fence::{Fence, FenceError};
pub use crate::group::{DistributedMembershipGroup, GroupError, GroupMember};
pub use crate::guard::{Leadership, LockGuard, Lost, Permit, ReadGuard};
pub use crate::latch::DistributedCountDownLatch;
pub use crate::lock::DistributedLock;
pub use crate::read_write_lock::DistributedReadWriteLock;
pub use crate::register::register;
pub use crate::semaphore::DistributedSemaphore;
pub use crate::token::{Holder, Token};
