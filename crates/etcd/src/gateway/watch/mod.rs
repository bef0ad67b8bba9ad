//! Watches. Each is a cursor into the history of the server's own copy, so none is replicated, and a slow one
//! needs no queue.

mod hub;
mod stream;

pub(super) use self::hub::{Hub, Subscriber};
pub(super) use self::stream::serve;
