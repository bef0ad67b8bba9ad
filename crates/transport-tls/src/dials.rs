//! Limits the number of concurrent outgoing handshakes, called *dials*, from one runtime to one address.
//!
//! When a leader fails, all sessions in a process reconnect at the same time. Without a limit, each handshake
//! would be so slow that it would time out or the listener would evict it as stalled. All transports share
//! the limit, because an application may create a transport for each session.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use atomix_transport::report_busy;
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::listener::HANDSHAKES_PER_HOST;

/// The maximum number of concurrent outgoing handshakes per queue.
///
/// An address can have two queues, depending on whether this end presents a server certificate. Together,
/// they stay within the listener's limit for one host.
pub(crate) const DIALS: usize = HANDSHAKES_PER_HOST / 2;
/// How long a dial waits before it first checks whether other dials are succeeding. This is shorter than a
/// session's shortest connection timeout.
const FIRST_CHECK: Duration = Duration::from_millis(200);
/// The interval between later checks while a dial is queued. Thousands of dials can be waiting, so they must
/// not wake often.
const LATER_CHECK: Duration = Duration::from_millis(500);

pub(crate) static ALL_DIALS: LazyLock<Dials> = LazyLock::new(Dials::default);

/// The dial queues, keyed by runtime, address and whether the dial presents a server certificate.
///
/// A server's gateways dial without that certificate. They get a separate queue so that they can't delay the
/// server's connections to other servers.
#[derive(Default)]
pub(crate) struct Dials(Mutex<HashMap<(runtime::Id, String, bool), Weak<Queue>>>);

pub(crate) struct Queue {
    free: Semaphore,
    /// The number of outgoing handshakes that have started. Handshakes are numbered in the order in which
    /// they start, beginning with 1.
    begun: AtomicU64,
    /// The highest number of any handshake that succeeded, or 0 if none did.
    succeeded: AtomicU64,
}

impl Dials {
    pub(crate) fn queue(&self, address: &str, is_server: bool) -> Arc<Queue> {
        let key = (Handle::current().id(), address.into(), is_server);
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get(&key).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Queue { free: Semaphore::new(DIALS), begun: 0.into(), succeeded: 0.into() });
        queues.insert(key, Arc::downgrade(&queue));
        queue
    }
}

impl Queue {
    /// Waits for a free slot, and then runs `dial`.
    pub(crate) async fn run<T, E>(
        &self,
        mut dial: impl Future<Output = Result<T, E>> + Unpin,
    ) -> Result<T, E> {
        let turn = self.wait_for_slot().await;
        let number = self.begun.fetch_add(1, Relaxed) + 1;
        let dialed = loop {
            if let Ok(dialed) = timeout(FIRST_CHECK, &mut dial).await {
                break dialed;
            }
            // If a handshake that started later already succeeded, this one probably reached a frozen server
            // that shares its address with working ones. Release the slot, because stuck handshakes would
            // otherwise soon occupy every slot.
            if self.succeeded.load(Relaxed) > number {
                drop(turn);
                break dial.await;
            }
        };
        dialed.inspect(|_| _ = self.succeeded.fetch_max(number, Relaxed))
    }

    /// Waits for a free slot. As long as other dials keep succeeding, the wait doesn't count toward the
    /// caller's timeout.
    async fn wait_for_slot(&self) -> SemaphorePermit<'_> {
        let mut turn = pin!(self.free.acquire());
        let mut pause = FIRST_CHECK;
        loop {
            let before = self.succeeded.load(Relaxed);
            let waited = timeout(pause, &mut turn).await;
            if self.succeeded.load(Relaxed) > before {
                report_busy(LATER_CHECK);
            }
            if let Ok(turn) = waited {
                return turn.expect("the semaphore is never closed");
            }
            pause = LATER_CHECK;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use atomix_transport::{
        Connection, LinkEvent, LinkLimits, Links, Listener, MemoryNetwork, Transport, TransportError,
    };
    use tokio::task::JoinSet;
    use tokio::time::sleep;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// Begins dials that never end.
    async fn freeze(queue: &Arc<Queue>, dials: usize) -> JoinSet<Result<(), ()>> {
        let queues = std::iter::repeat_n(queue.clone(), dials);
        let frozen = queues.map(|queue| async move { queue.run(pending()).await }).collect();
        sleep(LATER_CHECK).await;
        frozen
    }

    async fn has_room(queue: &Queue) -> bool {
        timeout(LONG, queue.run(ready(Ok::<(), ()>(())))).await.is_ok()
    }

    /// Each dial takes half of [`FIRST_CHECK`] after its turn has come.
    struct Queued(Arc<Queue>, MemoryNetwork);

    #[async_trait::async_trait]
    impl Transport for Queued {
        async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
            let dial = pin!(async {
                sleep(FIRST_CHECK / 2).await;
                self.1.connect(address).await
            });
            self.0.run(dial).await
        }

        async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
            self.1.listen(address).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_queue_that_moves_may_outlast_the_timeout_of_its_dials() {
        let transport = Arc::new(Queued(Dials::default().queue("a", false), MemoryNetwork::new()));
        let mut listener = transport.listen("a").await.unwrap();
        let limits = LinkLimits { connect_timeout: 2 * FIRST_CHECK, ..LinkLimits::default() };
        let mut links = Links::new(transport, limits);
        let dials = 0..20 * DIALS as u64;
        dials.clone().for_each(|link| links.dial(link, "a"));
        let mut accepted = Vec::new();
        for _ in dials {
            let event = links.next().await;
            assert!(matches!(event, LinkEvent::Dialed(_)), "{event:?}");
            accepted.push(listener.accept().await.unwrap());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_server_behind_a_shared_address_does_not_hold_all_dials() {
        let queue = Dials::default().queue("a", false);
        let mut frozen = Vec::new();
        for _ in 0..4 {
            frozen.push(freeze(&queue, DIALS / 2).await);
            assert!(has_room(&queue).await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_queue_delays_no_other_one_and_unused_ones_are_forgotten() {
        let dials = Dials::default();
        let _frozen = freeze(&dials.queue("a", true), DIALS).await;
        assert!(!has_room(&dials.queue("a", true)).await);
        for (address, is_server) in [("a", false), ("b", true), ("c", true)] {
            assert!(has_room(&dials.queue(address, is_server)).await);
        }
        assert_eq!(dials.0.lock().len(), 2);
    }
}
