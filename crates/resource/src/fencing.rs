//! Fenced writes, which the cluster rejects if the writer's lock has passed to a newer holder.
//!
//! Suppose that the process holding a lock pauses for so long that its session expires, and another client
//! acquires the lock. When the first process resumes, it may still believe that it holds the lock, and its
//! writes could overwrite those of the new holder.
//!
//! To prevent this, a lock's guard has a fencing token (see [`Fencing`]), which fenced commands carry with
//! them. The servers check the token with the lock and apply the command in the same log entry:
//!
//! | Situation | Result |
//! |---|---|
//! | The token is currently held, or it is the most recent token that the lock issued. | The command is applied. |
//! | The lock has had a newer holder, even one that never wrote anything. | The command fails with [`FenceRefusal::OutOfDate`]. |
//! | The lock never issued the token. | The command fails with [`FenceRefusal::NotAToken`], or with `OutOfDate` if the number is lower than the most recent token. The current holder is not affected. |
//! | The lock was deleted, or was removed because no client had it open. | The command fails with [`FenceRefusal::NoSuchLock`]. |
//!
//! A lock can only fence writes to its own cluster. If you use a guard with a handle from another cluster,
//! the write fails with [`ResourceError::Declined`](crate::ResourceError::Declined) without being sent. A
//! bare [`FencingToken`] doesn't identify its cluster, so you must make sure that it reaches the right one.
//!
//! Reads don't need a token. By the time a new holder can read, the servers already reject all fenced writes
//! from previous holders.
//!
//! # Fencing a custom resource
//!
//! [`Handle::fenced`](crate::Handle::fenced) works for every resource type. The handles that
//! [`#[resource]`](crate::resource) generates offer it as [`FencedHandle::fenced`].
//!
//! # Fenced operations
//!
//! A [`Fenced`] operation carries its token itself. You send it with
//! [`Handle::command_fenced`](crate::Handle::command_fenced), as maps, sets, multimaps and values do. The
//! protected resource records the highest token that it has seen from each lock (see [`Fences`]), and rejects
//! lower ones. The servers also check the token with the lock, except in log entries from before the cluster
//! enabled that feature.
//!
//! To give a command a [`Fenced`] form, add it to the `fenced` list of your operations:
//!
//! ```
//! use atomix_resource::{Operation, operations};
//! use serde::{Deserialize, Serialize};
//!
//! /// Adds a number and returns the sum.
//! #[derive(Debug, Serialize, Deserialize)]
//! pub struct Add(pub u64);
//!
//! operations! {
//!     /// The operations of a counter.
//!     pub struct CounterOperations;
//!     commands { 1: Add -> u64 }
//!     queries {}
//!     fenced { 64: Add }
//! }
//! // The state must also have a field of type `atomix_resource::fencing::Fences`, and implement `Guarded`.
//! // It then gets `Apply<Fenced<Add>>` automatically from its `Apply<Add>`.
//! ```

pub use crate::client::fencing::{FencedHandle, Fencing};
pub use crate::state::fencing::{Fenceable, Fenced, Fences, Guarded};
pub use crate::wire::fencing::{FenceRefusal, FencingToken};
