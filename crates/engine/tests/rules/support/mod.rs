//! Fixtures. A `World` is a few servers with real clients. A `SingleServer` has the test at the other end
//! of all its links. A `ClientRig` adds a disk and clients to it.

pub(crate) mod access_rules;
pub(crate) mod client_rig;
pub(crate) mod disk;
pub(crate) mod journal;
pub(crate) mod operator;
pub(crate) mod seeds;
pub(crate) mod single_server;
pub(crate) mod turns;
pub(crate) mod users;
pub(crate) mod world;
