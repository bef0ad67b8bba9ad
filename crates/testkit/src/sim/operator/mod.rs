//! What an operator does: changes of members, transfers of leadership, upgrades, and restores from a backup.

pub(crate) mod console;
pub(crate) mod console_state;
pub(crate) mod members;
pub(crate) mod requests;
pub(crate) mod restore;
pub(crate) mod upgrades;
