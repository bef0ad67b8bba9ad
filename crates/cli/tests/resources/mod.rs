//! Commands that use resources.

mod collections;
mod election;
mod group;
mod holders;
mod lock;
mod management;
mod revocation;
mod shared_grants;
mod tasks;
mod topic;
mod watch;
mod workers;
