//! A table: the replicated state of maps, sets and multimaps, from keys to values, both of them bytes.
//!
//! Keys are in order. Each entry has the version of its last write, and can have a deadline at which the
//! servers remove it. Clients can watch all keys, one key or a range. A client that is too slow to watch
//! loses its watches, not its session.

mod footprint;
pub mod op;
mod span;
pub(crate) mod spans;
mod state;
#[cfg(test)]
mod tests;

pub use self::op::{KEY_BYTES, TableOperations, When, Written};
pub use self::span::Span;
pub use self::state::export::stored_entries;
pub(crate) use self::state::page::page;
pub use self::state::{Maps, MultiMaps, Sets, Table, TableKind};
