//! Commands that use the resources of a cluster. Each is a client with a session of its own.

pub(crate) mod coordination;
mod following;
pub(crate) mod group;
pub(crate) mod hints;
pub(crate) mod holders;
pub(crate) mod list;
pub(crate) mod management;
pub(crate) mod map;
pub(crate) mod queue;
pub(crate) mod revocation;
pub(crate) mod set;
pub(crate) mod shards;
pub(crate) mod tasks;
pub(crate) mod topic;
pub(crate) mod txn;
pub(crate) mod values;
pub(crate) mod variable;
