//! The key space as one resource: keys with revisions, their history, transactions and leases.
//!
//! It knows neither HTTP nor protobuf. Its operations have their own types, so a new field of etcd's API
//! never changes a released command. `docs/internals/etcd.md` has the design.
//!
//! - An empty store has revision 1. A command that changes keys adds exactly 1.
//! - A transaction finds all its refusals before it changes anything.
//! - One command touches at most [`MANY_KEYS`] keys, so that its call can't count as hung.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod budget;
mod check;
mod execution;
mod import;
mod keys;
mod leases;
mod legacy;
pub(crate) mod op;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
pub(crate) mod txn;

pub(crate) use self::budget::Budget;
pub(crate) use self::execution::Finished;
pub(crate) use self::keys::{Change, Position};
pub(crate) use self::state::Store;

/// The path of the resource. Rules give rights to etcd's clients at this path.
pub const PATH: &str = "/.atomix/etcd";

/// Maximum number of keys that one command compares, puts and deletes. A lease has at most so many. Each further KiB
/// that a key or a compared value has counts as another key.
pub(crate) const MANY_KEYS: usize = 1_000_000;
/// That limit in the commands that servers of 0.1.2 have too.
pub(crate) const MAX_KEYS: usize = 25_000;
