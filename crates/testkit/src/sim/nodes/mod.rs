//! Servers and clients. Each wraps the product's own code, passes inputs to it and carries out its outputs.
//!
//! `server` and `client` hold the state of a node. `server_steps` and `client_steps` drive it in the world.

pub(crate) mod client;
pub(crate) mod client_steps;
pub(crate) mod raft_messages;
pub(crate) mod raft_only;
pub(crate) mod server;
pub(crate) mod server_steps;
pub(crate) mod storage_threads;
pub(crate) mod turns;
pub(crate) mod versions;
