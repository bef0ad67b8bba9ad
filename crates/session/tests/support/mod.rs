//! A state machine, a replica and a network for the tests.

pub(crate) mod ledger;
pub(crate) mod replica;
pub(crate) mod world;
