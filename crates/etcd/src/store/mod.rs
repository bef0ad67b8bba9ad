//! The *store*, which holds etcd's entire key space in a single Atomix resource: the keys, their history and
//! the leases.
//!
//! The store knows nothing about HTTP or protobuf. Its operations have their own types, so adding a field
//! from etcd's API never changes the format of a released command.
//!
//! A transaction can read any number of keys, but a command's response must fit in one frame, and a long read
//! would delay all other requests. A command therefore *defers* its large reads. It returns a position in the
//! history, and the gateway reads the keys as of that position from its own server's copy.
//!
//! The store maintains these invariants:
//!
//! - An empty store is at revision 1, and each transaction that changes keys adds exactly one revision.
//! - A transaction is either rejected before it changes anything, or runs completely.
//! - A command touches at most [`MANY_KEYS`] keys, so that the server never mistakes it for a hung resource.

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

/// The path of the resource that holds the etcd key space. To give etcd clients permissions, add ACL rules
/// for this path.
pub const PATH: &str = "/.atomix/etcd";

/// The maximum number of keys that one command can compare, put and delete, and the maximum number of keys
/// per lease.
///
/// Each full KiB in a key or a compared value counts as one additional key.
pub(crate) const MANY_KEYS: usize = 1_000_000;
/// The lower limit that replaces `MANY_KEYS` in the original commands, such as `Write`. Logs contain those
/// commands, so the limit must never change.
pub(crate) const MAX_KEYS: usize = 25_000;
