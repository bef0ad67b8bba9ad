//! Commands that run servers in this process, with their settings, their log and their HTTP addresses.

pub(crate) mod admin;
pub(crate) mod config;
pub(crate) mod dev;
pub(crate) mod http;
pub(crate) mod logging;
pub(crate) mod reload;
pub(crate) mod serve;
