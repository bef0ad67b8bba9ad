//! Connects a command to a cluster, which includes loading its credentials and opening its session.

pub(crate) mod credentials;
pub(crate) mod session;
pub(crate) mod sizes;
