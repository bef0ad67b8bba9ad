//! Runs on servers: the [registry] that hosts all resources, and its side of each feature that spans resources.
//!
//! The module of a feature has the feature's replicated state, and adds methods to the registry.

pub(crate) mod delegation;
pub(crate) mod fencing;
pub(crate) mod receipts;
pub(crate) mod registry;
pub(crate) mod revocation;
pub(crate) mod transaction;
pub(crate) mod unwritten;
