//! Implements etcd's watches.
//!
//! A watch is a cursor into the history of this server's copy of the store. Watches therefore don't have to
//! be replicated, and a slow client doesn't need an event queue.

mod hub;
mod stream;

pub(super) use self::hub::{Hub, Subscriber};
pub(super) use self::stream::serve;
