//! Extension points: a custom storage or transport, and direct reads of a replica's state.
//!
//! | to | implement | and pass it to |
//! |---|---|---|
//! | add a kind of resource | a state, as the module [`resource`](mod@crate::resource) shows | [`ReplicaBuilder::registry`](crate::ReplicaBuilder::registry) |
//! | keep the log and the snapshots in your own database | [`Storage`] | [`ReplicaBuilder::storage`](crate::ReplicaBuilder::storage) |
//! | replace TCP | [`Transport`] | `transport` of the builders |
//! | replace the clock, random numbers and threads | [`Host`](crate::host::Host) | `host` of the builders of clients and replicas |
//!
//! The crates `atomix-storage` and `atomix-transport` have the other types that an implementation needs. This
//! crate's example `unix_transport` is a whole transport.
//!
//! A [`LocalReader`] reads the state of your own resource from the replica in this process, without a request.

pub use atomix_storage::{Space, Storage};
pub use atomix_transport::Transport;

#[cfg(unix)]
pub use crate::replica::{LocalReader, LocalState};
