//! Lets an HTTP/2 connection send the responses that are ready in one packet.
//!
//! Each request has its own task, which wakes the connection's task when it has a response. Tokio runs a task
//! that was just woken before all that are already waiting, so every response would cost a system call on
//! both sides.

use std::future::poll_fn;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::ready;

use tokio::task::yield_now;

/// Counts the requests of one connection that have no response yet.
#[derive(Default)]
pub(super) struct Unanswered(Arc<()>);

impl Unanswered {
    /// Counts a request until the returned value is dropped.
    pub(super) fn count(&self) -> Arc<()> {
        self.0.clone()
    }

    /// Runs `connection`. While several requests are unanswered, it lets the waiting tasks run before each turn.
    pub(super) async fn batching<F: Future + Unpin>(&self, mut connection: F) -> F::Output {
        let mut has_yielded = false;
        poll_fn(|context| {
            // One of the references is our own.
            if !mem::take(&mut has_yielded) && Arc::strong_count(&self.0) > 2 {
                has_yielded = true;
                ready!(pin!(yield_now()).poll(context));
            }
            Pin::new(&mut connection).poll(context)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn responses_that_are_ready_go_out_together() {
        const REQUESTS: usize = 256;
        let connection = tokio::spawn(async {
            let (unanswered, (sender, mut responses)) = (Unanswered::default(), unbounded_channel());
            for sender in vec![sender; REQUESTS] {
                let counted = unanswered.count();
                tokio::spawn(async move { (drop(counted), sender.send(())) });
            }
            let sending = async {
                let mut packets = 0;
                while responses.recv_many(&mut Vec::new(), REQUESTS).await > 0 {
                    packets += 1;
                }
                packets
            };
            unanswered.batching(pin!(sending)).await
        });
        let packets = connection.await.unwrap();
        assert!(packets <= REQUESTS / 16, "{packets}");
    }
}
