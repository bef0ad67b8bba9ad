//! Extension points for custom storage and transports, and for reading an embedded server's state directly.
//!
//! | Task | Implement | Pass it to |
//! |---|---|---|
//! | Add a resource type | A state machine, as described in the [`resource`](mod@crate::resource) module | [`ReplicaBuilder::registry`](crate::ReplicaBuilder::registry) |
//! | Store the log and snapshots in your own database | [`Storage`] | [`ReplicaBuilder::storage`](crate::ReplicaBuilder::storage) |
//! | Replace TCP | [`Transport`] | The `transport` method of the client and replica builders |
//! | Replace the clock, random numbers and threads | [`Host`](crate::host::Host) | The `host` method of the client and replica builders |
//!
//! The other types that your implementation needs are in the `atomix-storage` and `atomix-transport` crates.
//! For a complete transport, see this crate's `unix_transport` example.
//!
//! A [`LocalReader`] lets you read a custom resource's state directly from the embedded server, without
//! sending a request.

pub use atomix_storage::{Space, Storage};
pub use atomix_transport::Transport;

#[cfg(all(unix, feature = "server"))]
pub use crate::replica::{LocalReader, LocalState};
