//! How a command reaches a cluster: its certificate and token, and its session.

pub(crate) mod credentials;
pub(crate) mod session;
pub(crate) mod sizes;
