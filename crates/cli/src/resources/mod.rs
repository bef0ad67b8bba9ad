//! The subcommands that operate on a cluster's resources. Each one connects as a client with its own session.

pub(crate) mod coordination;
#[cfg(test)]
mod deadlines;
mod following;
pub(crate) mod group;
pub(crate) mod hints;
pub(crate) mod holders;
pub(crate) mod journal;
mod lines;
pub(crate) mod list;
pub(crate) mod management;
pub(crate) mod map;
pub(crate) mod queue;
pub(crate) mod rate_limiter;
pub(crate) mod revocation;
pub(crate) mod set;
pub(crate) mod shards;
pub(crate) mod tasks;
pub(crate) mod topic;
pub(crate) mod txn;
pub(crate) mod values;
pub(crate) mod variable;
