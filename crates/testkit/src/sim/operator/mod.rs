//! The simulated operator, who changes the membership, transfers leadership, upgrades servers and restores
//! backups.

pub(crate) mod console;
pub(crate) mod console_state;
pub(crate) mod members;
pub(crate) mod requests;
pub(crate) mod restore;
pub(crate) mod upgrades;
