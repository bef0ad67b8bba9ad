//! Sends the commands with which an attempt stores a step or a result.
//!
//! These commands can't use the client's reserved capacity, as a worker's other reports do. A reserved command is
//! resent for as long as a quota or disk is full, which would hold up the whole session.

use atomix_resource::{Apply, Backoff, Handle, NotDone, Operation, ResourceError};

use crate::queue::state::Queue;

/// How often a command is sent again. The pauses add up to about 20 seconds.
const RETRIES: usize = 30;

/// Returns whether a command was rejected only because the client or the cluster is busy.
fn is_busy(error: &ResourceError) -> bool {
    let is_full = matches!(error, ResourceError::NotDone(NotDone::OverQuota | NotDone::Full));
    error.is_not_done() && error.is_transient() && !is_full
}

/// Immediately sends `command`, and repeats it for a while under backpressure, so that finished work isn't lost.
pub(super) fn store<O>(
    queue: &Handle<Queue>,
    command: O,
) -> impl Future<Output = Result<O::Reply, ResourceError>> + Send + use<O>
where
    O: Operation<Reply: Send> + Send,
    Queue: Apply<O>,
{
    let (mut call, queue) = (queue.command(&command), queue.clone());
    async move {
        let mut backoff = Backoff::default();
        for _ in 0..RETRIES {
            match call.await {
                Err(error) if is_busy(&error) => {}
                reply => return Ok(reply?.1),
            }
            backoff.pause(&**queue.session()).await;
            call = queue.command(&command);
        }
        Ok(call.await?.1)
    }
}
