//! The *table*, a sorted map from byte keys to byte values that is the replicated state of every map, set and
//! multimap.
//!
//! Each entry has a version, which is the entry number of its last write. An entry can also have a
//! *deadline*, the cluster time at which its TTL runs out and the servers remove it. Clients can watch the
//! whole table, one key or a range of keys (a *span*). A client that falls too far behind its events loses
//! its watches but keeps its session.

mod footprint;
pub mod op;
mod span;
pub(crate) mod spans;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use self::op::{When, Written};
pub use self::span::Span;
pub use self::state::export::stored_entries;
pub(crate) use self::state::page::page;
pub use self::state::{Maps, MultiMaps, Sets, Table};
