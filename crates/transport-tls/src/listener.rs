//! The TLS listener, which runs a limited number of handshakes concurrently.
//!
//! If a host has more than its share of the handshakes, the listener *evicts* (aborts) those that have
//! stalled. Handshakes that are making progress are never evicted, because all clients on one host
//! legitimately connect at the same time when a leader fails.
//!
//! When connections have been waiting too long for a handshake slot, the listener rejects them and tells them
//! to retry later. Otherwise, it would spend all of its time on dialers that are about to time out, and no
//! handshake would finish.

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
use crate::credentials::Store;
use crate::dials::DIALS;
use crate::failure::{Cause, FailureLog};
use crate::handshake::{
    FIRST_FRAME_STALL, HANDSHAKE_TIMEOUT, Handshake, LATER_FRAME_STALL, Waiting, now_or_never,
};
use crate::transport::{BUSY_PAUSES, TlsTransport};
use crate::workers::Workers;

/// The maximum number of concurrent handshakes, which is a quarter of the usual open file limit. Additional
/// connections wait in the inner listener.
pub(crate) const HANDSHAKES: usize = 256;
/// With this many unfinished handshakes, the server counts as having a backlog even if all of them are just
/// waiting for data from the other end.
///
/// A client process runs only twice this many dials at a time, so thousands of its sessions could be queued
/// behind them.
pub(crate) const BACKLOG_THRESHOLD: usize = DIALS / 2;
/// The maximum number of established connections that can wait for `accept`. Beyond that, finished handshakes
/// keep occupying their slots.
pub(crate) const FINISHED: usize = 16;
/// How long connections can be continuously queued in the inner listener. After this time, a connection is
/// rejected if no handshake slot is free.
pub(crate) const BACKLOG_WAIT: Duration = Duration::from_millis(500);
/// The maximum number of connections that are being rejected as busy at any one time. Each uses a file
/// descriptor.
const REFUSALS: usize = 64;
/// When a host has more unfinished handshakes than this, its stalled ones are evicted.
pub(crate) const HANDSHAKES_PER_HOST: usize = 128;
/// How long a host is penalized after one of its handshakes is evicted for exceeding `LATER_FRAME_STALL`.
///
/// During this time, the shorter `FIRST_FRAME_STALL` applies to all of the host's handshake frames.
/// Otherwise, the host could keep all slots occupied.
const HOST_PENALTY: Duration = Duration::from_secs(30);
/// The interval between checks for stalled handshakes.
const SWEEP: Duration = Duration::from_millis(10);
/// How often the TLS files are reloaded even without new connections, to keep the warnings and the expiry
/// gauge up to date.
const REFRESH: Duration = Duration::from_secs(10);

type Accepted = Result<Connection, TransportError>;
type Serving = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(crate) struct TlsListener {
    address: String,
    store: Arc<Store>,
    accepted: mpsc::Receiver<Accepted>,
    backlog: Arc<OnceLock<AcceptBacklog>>,
    /// The future that owns the inner listener and runs the handshakes.
    ///
    /// `task` polls the future but doesn't own it. An aborted task is dropped asynchronously, whereas
    /// dropping the listener must release its address immediately.
    serving: Arc<Mutex<Option<Serving>>>,
    task: JoinHandle<()>,
}

impl TlsListener {
    pub(crate) fn start(inner: Box<dyn Listener>, transport: TlsTransport) -> Self {
        let address = inner.address();
        let store = transport.store.clone();
        let (ready, accepted) = mpsc::channel(FINISHED);
        // Don't share the worker threads of `transport`, so that a server's outgoing handshakes don't wait
        // behind the handshakes of its clients.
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
        TlsListener { address, store, accepted, backlog, serving, task }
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

    fn set_addresses(&mut self, own: &[String], shared: &[String]) -> Result<(), TransportError> {
        self.store.set_addresses(own, shared).map_err(|error| TransportError::CannotListen {
            address: self.address.clone(),
            reason: error.to_string(),
        })
    }

    fn authenticated_name(&self) -> Option<String> {
        self.store.current().holder().map(|holder| holder.peer.clone())
    }

    fn certificate_expiry(&self) -> Option<watch::Receiver<SystemTime>> {
        Some(self.store.chain_expiry.subscribe())
    }

    fn certificate_rejected(&self) -> Option<watch::Receiver<bool>> {
        Some(self.store.is_rejected.subscribe())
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
                 rotate the CA"
            );
        }
    }
}

/// The connections that are waiting in the inner listener.
struct Backlog {
    inner: Box<dyn Listener>,
    /// The time when the listener ran out of handshake slots. It is reset when no connection is queued, or
    /// when every handshake is just waiting for the other end.
    since: Option<Instant>,
}

impl Backlog {
    /// Returns the next connection. This method is cancel safe.
    ///
    /// If there is no free handshake slot, it returns a connection only once the backlog has lasted for
    /// `BACKLOG_WAIT`. The caller then rejects that connection.
    async fn next(&mut self, has_room: bool) -> Accepted {
        loop {
            if !has_room {
                sleep_until(*self.since.get_or_insert_with(Instant::now) + BACKLOG_WAIT).await;
            }
            // `now_or_never` ignores tokio's cooperative budget, because an exhausted budget would make a
            // full queue look empty. Consume the budget here instead, so that this task still yields to
            // others.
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
                // If every handshake is waiting for the other end, the listener isn't overloaded, and
                // evicting the stalled ones will free slots. Don't start rejecting connections in this case,
                // because idle connections could then keep legitimate clients out.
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

/// Aborts the stalled handshakes of every host that is using more than its share of the slots. When all slots
/// are taken, the share is reduced so that at least one host exceeds it.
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

/// Runs one incoming handshake, and passes the connection to `accept` or reports the failure.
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
        // Don't report a connection that closed without sending a frame, such as a TCP health check.
        Err(failure) if failure.cause == Cause::CLOSED && handshake.flights == 0 => {}
        Err(failure) => {
            transport.failures.record(&handshake.inner.remote, &failure);
            handshake.refuse(&failure);
            if failure.cause == Cause::NO_TLS {
                // A client without TLS may still be sending, so drain the connection briefly. Closing a
                // socket with unread data resets the connection, which could discard our error message.
                let draining =
                    async { while handshake.inner.receiver.receive(&mut Vec::new()).await == Ok(true) {} };
                let _ = timeout(FIRST_FRAME_STALL, draining).await;
            }
        }
    }
}
