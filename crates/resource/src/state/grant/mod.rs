//! Runs on servers: the grants of a resource, and the requests that wait.

pub(super) mod capacity;
pub(super) mod grants;
