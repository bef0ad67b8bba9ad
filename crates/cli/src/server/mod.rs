//! The commands that run servers in this process, along with their settings and logging.

pub(crate) mod config;
pub(crate) mod dev;
pub(crate) mod logging;
pub(crate) mod reload;
mod repetitions;
pub(crate) mod serve;
pub(crate) mod storages;
mod systemd;
