//! Runs on clients: a request from its call until its grant, and the grant until it is given back.

pub(super) mod hold;
pub(super) mod pending;
mod request;
pub(super) mod requests;
mod revocations;
pub(super) mod running;
mod waiters;
