//! The task that passes the connections of a listener to the event loop.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::task::coop::unconstrained;

use crate::inbox::Notice;
use crate::{AcceptBacklog, Listener};

/// Accepted connections that may wait for the event loop. When there are more, the listener pauses.
const ACCEPTED: usize = 128;
/// With a low limit of links, fewer may wait: each has a file descriptor, also one that will be dropped.
const LINKS_PER_ACCEPTED: usize = 32;

/// Accepts connections until the listener or the event loop ends.
pub(crate) async fn accept_all(
    mut listener: Box<dyn Listener>,
    notifier: mpsc::UnboundedSender<Notice>,
    max_links: usize,
) {
    let room = Arc::new(Semaphore::new((max_links / LINKS_PER_ACCEPTED).clamp(1, ACCEPTED)));
    // When the task has used up tokio's budget, it yields at the semaphore, where the wait counts as backlog.
    while let Ok(connection) = unconstrained(listener.accept()).await {
        let entry = AcceptBacklog::current().enter();
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        if notifier.send(Notice::Accepted(connection, permit, entry)).is_err() {
            return;
        }
    }
}
