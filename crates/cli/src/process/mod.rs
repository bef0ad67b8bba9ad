//! This process and its children: signals, commands that run under a grant, and clusters of server processes.

pub mod cluster;
pub(crate) mod job;
pub mod signals;
