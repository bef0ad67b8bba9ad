//! Runs a bounded number of handshakes at once.
//!
//! A host with more than its share of handshakes loses its stalled ones. Handshakes that make progress are
//! never dropped, because all clients of one host connect at once when a leader fails.
//!
//! Connections that have waited too long for a handshake are told to come back later. Otherwise the listener
//! would spend all its time on dialers that are about to give up, and no handshake would finish.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use atomix_transport::{AcceptBacklog, Connection, Listener, TransportError};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::coop::consume_budget;
use tokio::task::{Id, JoinHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout};

use crate::certificate::host;
use crate::dials::DIALS;
use crate::failure::{Cause, FailureLog};
use crate::handshake::{
    FIRST_FRAME_STALL, HANDSHAKE_TIMEOUT, Handshake, LATER_FRAME_STALL, Waiting, now_or_never,
};
use crate::transport::{BUSY_PAUSES, TlsTransport};
use crate::workers::Workers;

/// Maximum number of handshakes at once: a quarter of the usual limit of open files. Further connections wait in the inner
/// listener.
pub(crate) const HANDSHAKES: usize = 256;
/// Number of unfinished handshakes that count as a backlog even while all of them wait for their dialers. A
/// process dials only twice as many at once, so thousands of its sessions may wait behind them.
pub(crate) const BACKLOG_THRESHOLD: usize = DIALS / 2;
/// Maximum number of finished handshakes that wait for `accept`. Further ones keep their places.
pub(crate) const FINISHED: usize = 16;
/// Time for which connections may wait in the inner listener without a break, before all of them are refused.
pub(crate) const BACKLOG_WAIT: Duration = Duration::from_millis(500);
/// Maximum number of those refusals at once. Each needs a file descriptor.
const REFUSALS: usize = 64;
/// Maximum number of stalled handshakes of one host.
pub(crate) const HANDSHAKES_PER_HOST: usize = 128;
/// A host that used up the long wait gets only the short one for this time. Otherwise it could keep the
/// listener full.
const HOST_PENALTY: Duration = Duration::from_secs(30);
/// Time between two searches for stalled handshakes.
const SWEEP: Duration = Duration::from_millis(10);
/// Time between two reads of the files without a new connection. Keeps warnings and the expiry gauge current.
const REFRESH: Duration = Duration::from_secs(10);

type Accepted = Result<Connection, TransportError>;
type Serving = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(crate) struct TlsListener {
    address: String,
    name: Option<String>,
    chain_expiry: watch::Receiver<SystemTime>,
    accepted: mpsc::Receiver<Accepted>,
    backlog: Arc<OnceLock<AcceptBacklog>>,
    /// Owns the inner listener. `task` only polls it: an aborted task ends later, but a drop must free the
    /// address at once.
    serving: Arc<Mutex<Option<Serving>>>,
    task: JoinHandle<()>,
}

impl TlsListener {
    pub(crate) fn start(inner: Box<dyn Listener>, transport: TlsTransport) -> Self {
        let address = inner.address();
        let name = transport.store.current().holder().map(|holder| holder.peer.clone());
        let chain_expiry = transport.store.chain_expiry.subscribe();
        let (ready, accepted) = mpsc::channel(FINISHED);
        // Not the workers of `transport`: a server's own dials must not wait behind its clients.
        let workers = Workers::default();
        let backlog = workers.backlog.clone();
        let serving: Serving = Box::pin(async move {
            tokio::select! {
                error = serve(inner, &transport, workers, &ready) => drop(ready.send(Err(error)).await),
                () = refresh(&transport) => {}
            }
        });
        let serving = Arc::new(Mutex::new(Some(serving)));
        let shared = serving.clone();
        let task = tokio::spawn(poll_fn(move |cx| {
            shared.lock().as_mut().map_or(Poll::Ready(()), |serving| serving.as_mut().poll(cx))
        }));
        TlsListener { address, name, chain_expiry, accepted, backlog, serving, task }
    }
}

impl Drop for TlsListener {
    fn drop(&mut self) {
        self.serving.lock().take();
        self.task.abort();
    }
}

#[async_trait]
impl Listener for TlsListener {
    async fn accept(&mut self) -> Accepted {
        self.backlog.get_or_init(AcceptBacklog::current);
        self.accepted
            .recv()
            .await
            .unwrap_or_else(|| Err(TransportError::Lost("the listener has stopped".into())))
    }

    fn is_exposed(&self) -> Option<bool> {
        Some(false)
    }

    fn authenticated_name(&self) -> Option<String> {
        self.name.clone()
    }

    fn certificate_expiry(&self) -> Option<watch::Receiver<SystemTime>> {
        Some(self.chain_expiry.clone())
    }

    fn address(&self) -> String {
        self.address.clone()
    }
}

async fn refresh(transport: &TlsTransport) {
    loop {
        FailureLog::register();
        sleep(REFRESH).await;
        let store = transport.store.clone();
        let _ = transport.workers.run(move || Ok(store.refresh())).await;
        let has_passed = |end: Option<SystemTime>| end.is_some_and(|end| end < SystemTime::now());
        if has_passed(transport.expires_at()) {
            tracing::error!(
                "this process's TLS certificate has expired, so all connections will fail: replace it"
            );
        } else if has_passed(transport.chain_expires_at()) {
            tracing::error!(
                "a CA in this process's TLS certificate chain has expired, so new connections may fail: \
                 replace it"
            );
        }
    }
}

/// The connections that wait in the inner listener.
struct Backlog {
    inner: Box<dyn Listener>,
    /// Since when connections may have waited.
    since: Option<Instant>,
}

impl Backlog {
    /// Returns the next connection. Without room for its handshake, it first waits until the backlog is too
    /// old. Cancel-safe.
    async fn next(&mut self, has_room: bool) -> Accepted {
        loop {
            if !has_room {
                sleep_until(*self.since.get_or_insert_with(Instant::now) + BACKLOG_WAIT).await;
            }
            // Tokio's budget would make a full backlog seem empty, so it is used up separately.
            consume_budget().await;
            if let Some(accepted) = now_or_never(self.inner.accept()) {
                return accepted;
            }
            self.since = None;
            if has_room {
                return self.inner.accept().await;
            }
        }
    }
}

struct Pending {
    host: String,
    waiting: Waiting,
    evicted: Arc<Notify>,
}

async fn serve(
    inner: Box<dyn Listener>,
    transport: &TlsTransport,
    workers: Workers,
    ready: &mpsc::Sender<Accepted>,
) -> TransportError {
    let mut tasks = JoinSet::new();
    let mut refusals = JoinSet::new();
    let mut pending: HashMap<Id, Pending> = HashMap::new();
    let mut distrusted = HashMap::new();
    let mut sweep = interval(SWEEP);
    sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut backlog = Backlog { inner, since: None };
    loop {
        let has_room = tasks.len() < HANDSHAKES;
        let _crowd =
            workers.backlog.get().filter(|_| pending.len() >= BACKLOG_THRESHOLD).map(AcceptBacklog::enter);
        tokio::select! {
            Some(ended) = tasks.join_next_with_id() => {
                pending.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
            Some(_) = refusals.join_next() => {}
            _ = sweep.tick(), if pending.len() > HANDSHAKES_PER_HOST => {
                // A listener that only waits for its dialers is not overloaded, and eviction makes room. With
                // refusals, silent connections could keep honest ones out.
                if pending.values().all(|entry| entry.waiting.lock().is_some()) {
                    backlog.since = None;
                }
                evict(&mut pending, &mut distrusted);
            }
            accepted = backlog.next(has_room), if has_room || refusals.len() < REFUSALS => {
                let handshake = match accepted {
                    Ok(connection) => Handshake::new(connection, transport.endpoint, workers.clone()),
                    Err(error) => return error,
                };
                if !has_room {
                    transport.failures.record(&handshake.inner.remote, &Cause::BUSY.with(""));
                    if let Some(backlog) = workers.backlog.get() {
                        backlog.refuse(BUSY_PAUSES[1]);
                    }
                    refusals.spawn(handshake.reject_as_busy());
                    continue;
                }
                let host = host(&handshake.inner.remote).into();
                let entry = Pending { host, waiting: handshake.waiting.clone(), evicted: Arc::default() };
                let task = tasks.spawn(admit(handshake, transport.clone(), entry.evicted.clone(), ready.clone()));
                pending.insert(task.id(), entry);
            }
        }
    }
}

/// Ends the stalled handshakes of each host that has more than its share.
fn evict(pending: &mut HashMap<Id, Pending>, distrusted: &mut HashMap<String, Instant>) {
    let mut hosts: HashMap<String, usize> = HashMap::new();
    for entry in pending.values() {
        *hosts.entry(entry.host.clone()).or_default() += 1;
    }
    let share = if pending.len() < HANDSHAKES { HANDSHAKES_PER_HOST } else { (HANDSHAKES - 1) / hosts.len() };
    let share = share.min(HANDSHAKES_PER_HOST);
    let now = Instant::now();
    distrusted.retain(|_, until| *until > now);
    pending.retain(|_, entry| {
        let Some((since, stall_timeout)) = *entry.waiting.lock() else { return true };
        let stall_timeout =
            if distrusted.contains_key(&entry.host) { FIRST_FRAME_STALL } else { stall_timeout };
        let ends = hosts[&entry.host] > share && since + stall_timeout <= now;
        if ends && stall_timeout == LATER_FRAME_STALL {
            distrusted.insert(entry.host.clone(), now + HOST_PENALTY);
        }
        if ends {
            entry.evicted.notify_one();
        }
        !ends
    });
}

async fn admit(
    mut handshake: Handshake,
    transport: TlsTransport,
    evicted: Arc<Notify>,
    ready: mpsc::Sender<Accepted>,
) {
    let outcome = tokio::select! {
        outcome = handshake.accept(transport.store.clone()) => outcome,
        () = sleep(HANDSHAKE_TIMEOUT) => Err(Cause::TIMEOUT.with("")),
        () = evicted.notified() => Err(Cause::BUSY.with("")),
    };
    match outcome {
        Ok(tls) => drop(ready.send(Ok(handshake.finish(tls, &transport.store))).await),
        // A health check that only opens the port has not begun a handshake.
        Err(failure) if failure.cause == Cause::CLOSED && handshake.flights == 0 => {}
        Err(failure) => {
            transport.failures.record(&handshake.inner.remote, &failure);
            handshake.refuse(&failure);
            if failure.cause == Cause::NO_TLS {
                // A plain client may still be sending. A close with unread bytes resets the connection, which
                // may lose the refusal.
                let draining =
                    async { while handshake.inner.receiver.receive(&mut Vec::new()).await == Ok(true) {} };
                let _ = timeout(FIRST_FRAME_STALL, draining).await;
            }
        }
    }
}
