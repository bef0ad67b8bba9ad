//! Runs on servers: the grants of a resource, and the requests that wait.

pub(crate) mod capacity;
pub(crate) mod grants;
