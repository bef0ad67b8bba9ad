//! Runs on servers: what the replicated state of one resource is written with.
//!
//! A state implements [`Resource`](crate::Resource) and its [operations](operation). It sees the cluster only
//! through a [`Context`](crate::Context). The registry in `server` hosts such states.

pub(crate) mod audit_log;
pub(crate) mod context;
pub(crate) mod delegation;
pub(crate) mod fencing;
mod flags;
pub mod footprint;
pub(crate) mod garbage;
pub(crate) mod grant;
pub(crate) mod hooks;
pub mod memory;
pub mod operation;
pub mod ordered;
pub mod parts;
pub(crate) mod permissions;
pub(crate) mod pieces;
pub(crate) mod receipts;
pub(crate) mod recorder;
pub(crate) mod required;
pub(crate) mod resource;
pub(crate) mod size;
pub(crate) mod snapshot;
pub(crate) mod stored;
pub(crate) mod turns;
