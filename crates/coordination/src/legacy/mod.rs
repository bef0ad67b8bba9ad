//! Frozen code that exists only for compatibility with older releases.
//!
//! | Module | What it supports | Last release that needs it |
//! |---|---|---|
//! | `lock` | Locks that have the original resource type | 0.1.0 |
//! | `methods` | Applications that use the original names of the lock's methods | 0.1.0 |
//! | `election` | Servers that don't store candidate data | 0.1.1 |
//! | `group` | Servers that don't accept reports of stalled tasks | 0.1.1 |
//! | `shards` | Servers that don't support a shard member's `Terms` | 0.1.2 |
//! | `shards::state::legacy` | Log entries that use the old rules for failing members | 0.1.3 |
//! | `shards::state::legacy` | Log entries that use the old shard quotas | 0.1.5 |
//!
//! `shards::state::legacy` lives next to the current code because it needs the state's private fields.
//!
//! When a handle calls an async fallback, it should box the future so that the fallback doesn't increase the
//! size of every call's future.

pub(crate) mod election;
pub(crate) mod group;
pub mod lock;
mod methods;
pub(crate) mod shards;
