//! A state machine and a replica for the tests.

pub(crate) mod ledger;
pub(crate) mod replica;
