//! Runs on clients: a request from its call until its grant, and the grant until it is given back.

pub(crate) mod hold;
pub(crate) mod pending;
mod request;
pub(crate) mod requests;
mod revocations;
pub(crate) mod running;
mod waiters;
