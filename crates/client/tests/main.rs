//! Tests the driver of a client against scripted servers.

mod cancel;
mod client;
mod clusters;
mod events;
mod manage;
mod support;
