//! The task that accepts connections from a listener and passes them to the event loop.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio::task::coop::unconstrained;

use crate::inbox::Notice;
use crate::{AcceptBacklog, Listener};

/// The maximum number of accepted connections that can wait for the event loop. At this limit, the task stops
/// accepting.
const ACCEPTED: usize = 128;
/// The connection limit is divided by this number to get the size of the accept queue, up to `ACCEPTED`.
///
/// A low connection limit needs a shorter queue, because each waiting connection uses a file descriptor even
/// if the event loop then drops it.
const LINKS_PER_ACCEPTED: usize = 32;

/// Accepts connections until the listener fails or the event loop is gone.
pub(crate) async fn accept_all(
    mut listener: Box<dyn Listener>,
    notifier: mpsc::UnboundedSender<Notice>,
    max_links: usize,
) {
    let room = Arc::new(Semaphore::new((max_links / LINKS_PER_ACCEPTED).clamp(1, ACCEPTED)));
    // Exempt `accept` from tokio's cooperative budget. When the budget runs out, the task then yields at the
    // semaphore below instead, where `AcceptBacklog` measures the delay.
    while let Ok(connection) = unconstrained(listener.accept()).await {
        let entry = AcceptBacklog::current().enter();
        let Ok(permit) = room.clone().acquire_owned().await else { return };
        if notifier.send(Notice::Accepted(connection, permit, entry)).is_err() {
            return;
        }
    }
}
