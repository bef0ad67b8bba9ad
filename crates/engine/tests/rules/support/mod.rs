//! Fixtures for the engine's tests.
//!
//! A `World` simulates a few servers with real clients. A `SingleServer` is one server for which the test
//! plays every peer and client. A `ClientRig` adds a disk and client helpers to a `SingleServer`.

pub(crate) mod access_rules;
pub(crate) mod client_rig;
pub(crate) mod disk;
pub(crate) mod iterations;
pub(crate) mod journal;
pub(crate) mod operator;
pub(crate) mod seeds;
pub(crate) mod single_server;
pub(crate) mod users;
pub(crate) mod world;
