//! The code that runs on servers: the [registry] that hosts all resources, and the server side of each
//! feature that spans resources.
//!
//! Each feature's module defines that feature's state and adds methods to the registry.

pub(crate) mod delegation;
pub(crate) mod fencing;
pub(crate) mod idempotency;
pub(crate) mod registry;
pub(crate) mod revocation;
pub(crate) mod transaction;
pub(crate) mod unwritten;
