//! The simulated servers and clients. Each one wraps the production code, passes inputs to it and carries out
//! its outputs.
//!
//! `server` and `client` hold the state of a node, while `server_steps` and `client_steps` run it.
//!
//! A *whole server* runs the complete engine, and is used in the `full` profile. The `core` profile uses the
//! minimal server in `raft_only` instead.

pub(crate) mod client;
pub(crate) mod client_steps;
pub(crate) mod iterations;
pub(crate) mod raft_messages;
pub(crate) mod raft_only;
pub(crate) mod server;
pub(crate) mod server_steps;
pub(crate) mod storage_threads;
pub(crate) mod versions;
