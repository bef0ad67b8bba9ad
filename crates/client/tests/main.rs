//! Tests the client's driver against scripted servers.

mod cancel;
mod client;
mod clusters;
mod events;
mod manage;
mod support;
