//! The client side of *grants*, such as locks, permits, leaderships and tasks.
//!
//! These modules track a request until the resource decides it, and then track the grant until it is
//! released. The resource's decision, or *verdict*, arrives in the command's reply, or in a later event if
//! the request has to wait.

mod encoded;
pub(crate) mod hold;
pub(crate) mod owners;
pub(crate) mod pending;
mod request;
pub(crate) mod requests;
mod revocations;
pub(crate) mod running;
mod waiters;
pub(crate) mod waits;
