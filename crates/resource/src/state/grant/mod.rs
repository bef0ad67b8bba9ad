//! The server side of lock-like resources: their capacity, their holders and their waiting requests.

pub(crate) mod capacity;
pub(crate) mod grants;
