//! Limits the handshakes that one transport dials to one address at once.
//!
//! When a leader fails, all sessions of a process dial together. Without a limit, each handshake would be
//! so slow that it times out, or that the listener drops it as stalled.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::listener::HANDSHAKES_PER_HOST;

/// Maximum for one queue. Both queues of an address together stay within the share of a host.
pub(crate) const DIALS: usize = HANDSHAKES_PER_HOST / 2;

/// Queues by address, and by whether the dial is anonymous. A server's gateways dial anonymously, and must not
/// delay its links to other servers.
#[derive(Default)]
pub(crate) struct Dials(Mutex<HashMap<(String, bool), Weak<Queue>>>);

struct Queue {
    free: Semaphore,
    released: Notify,
}

/// Permission for one dial, until it is dropped.
pub(crate) struct Permit(Arc<Queue>);

impl Dials {
    /// Waits until a dial may begin. The newest one goes first, because the oldest is about to time out,
    /// and its handshake would be wasted.
    pub(crate) async fn admit(&self, address: &str, is_anonymous: bool) -> Permit {
        let queue = self.queue((address.into(), is_anonymous));
        loop {
            let mut released = pin!(queue.released.notified());
            released.as_mut().enable();
            if let Ok(permit) = queue.free.try_acquire() {
                permit.forget();
                return Permit(queue.clone());
            }
            released.await;
        }
    }

    fn queue(&self, key: (String, bool)) -> Arc<Queue> {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get(&key).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Queue { free: Semaphore::new(DIALS), released: Notify::new() });
        queues.insert(key, Arc::downgrade(&queue));
        queue
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.free.add_permits(1);
        self.0.released.notify_last();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll(dial: Pin<&mut impl Future<Output = Permit>>) -> Poll<Permit> {
        dial.poll(&mut Context::from_waker(Waker::noop()))
    }

    fn fill(dials: &Dials, address: &str) -> Vec<Poll<Permit>> {
        let permits = Vec::from_iter((0..DIALS).map(|_| poll(pin!(dials.admit(address, true)))));
        assert!(permits.iter().all(Poll::is_ready));
        permits
    }

    #[test]
    fn the_newest_dial_goes_first_and_a_cancelled_one_passes_its_turn_on() {
        let dials = Dials::default();
        let mut permits = fill(&dials, "a");
        let [mut oldest, mut older, mut newest] =
            ["a"; 3].map(|address| Box::pin(dials.admit(address, true)));
        assert!(
            [&mut oldest, &mut older, &mut newest].iter_mut().all(|dial| poll(dial.as_mut()).is_pending())
        );
        permits.pop();
        drop(newest);
        assert!(poll(oldest.as_mut()).is_pending());
        assert!(poll(older.as_mut()).is_ready());
        assert!(poll(oldest.as_mut()).is_ready());
    }

    #[test]
    fn a_full_queue_delays_no_other_one_and_unused_ones_are_forgotten() {
        let dials = Dials::default();
        let _silent = fill(&dials, "a");
        assert!(poll(pin!(dials.admit("a", false))).is_ready());
        for address in ["b", "c", "d"] {
            fill(&dials, address);
        }
        assert_eq!(dials.0.lock().len(), 2);
    }
}
