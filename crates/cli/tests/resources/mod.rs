//! Tests the commands that work with resources.

mod collections;
mod election;
mod group;
mod holders;
mod journal;
mod lock;
mod management;
mod python;
mod rate_limiter;
mod revocation;
mod shard_members;
mod shards;
mod shared_grants;
mod surprises;
mod tasks;
mod topic;
mod txn;
mod watch;
mod workers;
