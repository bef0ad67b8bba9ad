//! Models the TLS handshake queues in `dials.rs`, `listener.rs` and `transport.rs` of `atomix-transport-tls`.
//!
//! Before each connection, the dialer connects to a second port on the server and waits for a single frame
//! that accepts or rejects it. The server's own process sends that frame, so the queue freezes or dies along
//! with the server. As with real TLS, a handshake takes up the server's time even if the dialer has given up.
//!
//! The timers have their real values, but the queue sizes are [scaled down](Capacity). The model leaves out
//! the dialer's CPU time, the eviction of stalled handshakes, and the load that handshakes put on the engine.

use std::collections::BTreeMap;
use std::future::ready;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use atomix_sim::{Process, mark};
use atomix_transport::{AcceptBacklog, Connection, Listener, Transport, TransportError, report_busy};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::clients::CROWD;

const FIRST_CHECK: Duration = Duration::from_millis(200);
pub(super) const LATER_CHECK: Duration = Duration::from_millis(500);
const BACKLOG_WAIT: Duration = Duration::from_millis(500);
const BUSY_PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(1)];
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Work in a full listener. The real one has 256 places, and the model assumes a millisecond for each.
const ADMITTED_WORK: Duration = Duration::from_millis(256);

const PORT: u16 = 8702;
const ACCEPTED: &str = "accepted";
const BUSY: &str = "busy";

/// Whether dials need a handshake. At first they don't, so that the crowd gathers quickly.
pub(super) static IS_SLOW: AtomicBool = AtomicBool::new(false);
/// Number of handshakes that all servers have admitted.
pub(super) static HANDSHAKES: AtomicU32 = AtomicU32::new(0);
/// Number of dials that clients have given up before they had a result.
pub(super) static ABANDONED: AtomicU32 = AtomicU32::new(0);
/// For each server, the sum of its handshakes' times and of the pauses that it has imposed on dialers.
pub(super) static BUSY_TIMES: Mutex<BTreeMap<String, Duration>> = Mutex::new(BTreeMap::new());

fn add_busy_time(server: Process, time: Duration) {
    *BUSY_TIMES.lock().entry(server.name()).or_default() += time;
}

/// The speed of a server. One slow handshake stands for many real ones, so the queues have fewer places.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    /// Mean time of a handshake. A single one differs by up to a fifth.
    pub(super) service_time: Duration,
}

impl Capacity {
    fn listener_places(self) -> usize {
        ADMITTED_WORK.div_duration_f64(self.service_time).ceil() as usize
    }

    fn dialer_places(self) -> usize {
        self.listener_places().div_ceil(4)
    }
}

/// Runs the handshakes of a server, one at a time.
pub(super) async fn serve(transport: &SlowTransport) -> Result<(), TransportError> {
    let SlowTransport { process, capacity, .. } = *transport;
    let listener = process.transport().listen(&format!("{}:{PORT}", process.name())).await?;
    let mut backlog = Backlog { listener, since: None };
    let processor = Arc::new(Semaphore::new(1));
    let mut admitted = JoinSet::new();
    loop {
        let has_room = admitted.len() < capacity.listener_places();
        let connection = tokio::select! {
            Some(_) = admitted.join_next() => continue,
            accepted = backlog.next(has_room) => accepted?,
        };
        let reported = transport.backlog.get().expect("the server accepts connections");
        if !has_room {
            mark("a listener refuses a dial");
            reported.refuse(BUSY_PAUSES[1]);
            add_busy_time(process, BUSY_PAUSES[1]);
            answer(connection, BUSY).await;
            continue;
        }
        HANDSHAKES.fetch_add(1, Relaxed);
        let processor = processor.clone();
        let entry = reported.enter();
        admitted.spawn(async move {
            let _turn = processor.acquire().await;
            let begun = Instant::now();
            process.blocking_job(with_jitter(process, capacity.service_time, 20)).await;
            add_busy_time(process, begun.elapsed());
            drop(entry);
            answer(connection, ACCEPTED).await;
        });
    }
}

async fn answer(mut connection: Connection, verdict: &'static str) {
    // The dialer may have given up.
    let _ = connection.sender.send(&mut vec![Bytes::from(verdict)]).await;
}

fn with_jitter(process: Process, time: Duration, percent: u64) -> Duration {
    time * process.random(100 - percent..100 + percent) as u32 / 100
}

struct Backlog {
    listener: Box<dyn Listener>,
    /// Since when connections may have waited.
    since: Option<Instant>,
}

impl Backlog {
    /// Returns the next connection. Without room for it, first waits until the backlog is too old.
    async fn next(&mut self, has_room: bool) -> Result<Connection, TransportError> {
        loop {
            if !has_room {
                sleep_until(*self.since.get_or_insert_with(Instant::now) + BACKLOG_WAIT).await;
            }
            tokio::select! {
                biased;
                accepted = self.listener.accept() => return accepted,
                () = ready(()) => {}
            }
            self.since = None;
            if has_room {
                return self.listener.accept().await;
            }
        }
    }
}

/// Returns a transport with its own queues of dials, as each real process has.
pub(super) fn transport(process: Process, capacity: Capacity) -> Arc<SlowTransport> {
    Arc::new(SlowTransport { process, capacity, queues: Mutex::default(), backlog: Arc::default() })
}

pub(super) struct SlowTransport {
    process: Process,
    capacity: Capacity,
    queues: Mutex<BTreeMap<String, Arc<Queue>>>,
    backlog: Arc<OnceLock<AcceptBacklog>>,
}

impl SlowTransport {
    fn queue(&self, address: &str) -> Arc<Queue> {
        let free = Semaphore::new(self.capacity.dialer_places());
        let empty = Queue { free, begun: AtomicU32::new(0), succeeded: AtomicU32::new(0) };
        self.queues.lock().entry(address.into()).or_insert_with(|| Arc::new(empty)).clone()
    }

    async fn dial(&self, address: &str) -> Result<Connection, TransportError> {
        let inner = self.process.transport();
        let host = address.split_once(':').map_or(address, |(host, _)| host);
        let failure =
            |reason: &str| TransportError::Unreachable { address: address.into(), reason: reason.into() };
        let mut pauses = BUSY_PAUSES.into_iter();
        loop {
            let mut handshake = inner.connect(&format!("{host}:{PORT}")).await?;
            let mut frames = Vec::new();
            let received = timeout(HANDSHAKE_TIMEOUT, handshake.receiver.receive(&mut frames)).await;
            if !matches!(received, Ok(Ok(true))) {
                return Err(failure("the handshake got no answer"));
            }
            if frames[0] == ACCEPTED {
                return inner.connect(address).await;
            }
            let Some(pause) = pauses.next() else { return Err(failure(BUSY)) };
            let pause = with_jitter(self.process, pause, 50);
            report_busy(pause + BACKLOG_WAIT);
            sleep(pause).await;
        }
    }
}

#[async_trait]
impl Transport for SlowTransport {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        if !IS_SLOW.load(Relaxed) {
            return self.process.transport().connect(address).await;
        }
        let queue = self.queue(address);
        let unfinished = UnfinishedDial(self.process);
        let turn = queue.turn().await;
        let number = queue.begun.fetch_add(1, Relaxed) + 1;
        let mut dial = pin!(self.dial(address));
        let dialed = loop {
            if let Ok(dialed) = timeout(FIRST_CHECK, &mut dial).await {
                break dialed;
            }
            // A dial that later ones have overtaken frees its place.
            if queue.succeeded.load(Relaxed) > number {
                drop(turn);
                break dial.await;
            }
        };
        std::mem::forget(unfinished);
        if dialed.is_ok() {
            queue.succeeded.fetch_max(number, Relaxed);
        }
        dialed
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        let inner = self.process.transport().listen(address).await?;
        Ok(Box::new(ServerPort { inner, backlog: self.backlog.clone() }))
    }
}

/// Passes the server's backlog to [`serve`].
struct ServerPort {
    inner: Box<dyn Listener>,
    backlog: Arc<OnceLock<AcceptBacklog>>,
}

#[async_trait]
impl Listener for ServerPort {
    async fn accept(&mut self) -> Result<Connection, TransportError> {
        self.backlog.get_or_init(AcceptBacklog::current);
        self.inner.accept().await
    }

    fn address(&self) -> String {
        self.inner.address()
    }
}

struct UnfinishedDial(Process);

impl Drop for UnfinishedDial {
    fn drop(&mut self) {
        if self.0.name() == CROWD {
            ABANDONED.fetch_add(1, Relaxed);
        }
    }
}

/// The dials of one transport to one address.
struct Queue {
    free: Semaphore,
    begun: AtomicU32,
    /// Highest number of a dial that has succeeded.
    succeeded: AtomicU32,
}

impl Queue {
    /// Waits for a free place, and reports a busy server while earlier dials succeed.
    async fn turn(&self) -> SemaphorePermit<'_> {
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
