//! The traits and building blocks for writing a resource's replicated state, which runs on the servers.
//!
//! A state implements [`Resource`](crate::Resource) and its [operations](operation), and interacts with the
//! cluster only through a [`Context`](crate::Context). The registry in the `server` module hosts the states
//! of all resources.

pub(crate) mod audit_log;
pub(crate) mod context;
pub(crate) mod delegation;
pub(crate) mod fencing;
mod flags;
pub mod footprint;
pub(crate) mod garbage;
pub(crate) mod grant;
pub(crate) mod hooks;
pub(crate) mod idempotency;
pub mod memory;
pub mod operation;
pub mod ordered;
pub mod parts;
pub(crate) mod permissions;
pub(crate) mod pieces;
pub(crate) mod recorder;
mod refusal;
pub(crate) mod required;
pub(crate) mod reservations;
pub(crate) mod resource;
pub(crate) mod size;
pub(crate) mod snapshot;
pub(crate) mod stored;
