//! Fault injection for an in-process cluster.
//!
//! A *gate* wraps a server's transport, clock and threads, so that a test can isolate, freeze or kill the
//! server.

use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;
use std::{fmt, io};

use async_trait::async_trait;
use atomix_host::{Blocking, Host, Jumps, LocalTime, Step};
use atomix_transport::{
    Allowance, Connection, FrameReceiver, FrameSender, Listener, Transport, TransportError,
};
use bytes::Bytes;
use tokio::sync::watch;

/// How often a frozen thread checks whether it can resume.
const FROZEN_POLL: Duration = Duration::from_millis(10);
/// The TCP transport's maximum frame size. We apply it to the otherwise unlimited in-memory network too, so
/// that a test can't pass in memory but fail over TCP.
const FRAME_BYTES: usize = 4 << 20;

/// The transport that all servers and clients of a cluster share.
#[derive(Clone)]
pub(super) struct Network(pub(super) Arc<dyn Transport>);

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Network")
    }
}

/// The fault, if any, that a test has injected on a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Healthy,
    Isolated,
    Frozen,
    Killed,
}

#[derive(Clone, Copy, Debug)]
struct State {
    condition: Condition,
    /// The time at which the condition started.
    since: LocalTime,
}

/// A handle that `Cluster` uses to freeze, isolate or kill one server. A new gate is created each time the
/// server starts.
#[derive(Debug)]
pub(super) struct Gate(ServerSide);

/// The server's side of a [`Gate`], which acts as the server's transport and host.
#[derive(Clone, Debug)]
struct ServerSide {
    network: Network,
    host: Arc<dyn Host>,
    state: watch::Sender<State>,
    /// Detects when the server has released its address and storage. The listener and each of the server's
    /// threads hold a receiver, so the channel closes once all of them are gone.
    users: watch::Sender<()>,
}

// The state is always replaced as a whole, so a panic can't leave it partly updated.
impl RefUnwindSafe for ServerSide {}

impl Gate {
    pub(super) fn new(network: Network, host: Arc<dyn Host>) -> Self {
        let state = watch::Sender::new(State { condition: Condition::Healthy, since: host.now() });
        Gate(ServerSide { network, host, state, users: watch::Sender::new(()) })
    }

    pub(super) fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.0.clone())
    }

    pub(super) fn host(&self) -> Arc<dyn Host> {
        Arc::new(self.0.clone())
    }

    pub(super) fn condition(&self) -> Condition {
        self.0.state.borrow().condition
    }

    pub(super) fn set(&self, condition: Condition) {
        if condition != self.condition() {
            // Read the clock while holding the lock, so that the server can't have seen a time later than
            // `since`. Otherwise, freezing could make its clock jump backward.
            self.0.state.send_modify(|state| *state = State { condition, since: self.0.host.now() });
        }
    }

    /// Waits until the server has released its address and its storage.
    pub(super) async fn released(&self) {
        self.0.users.closed().await;
    }
}

impl Drop for Gate {
    /// Kills a frozen or isolated server, whose tasks and threads would otherwise wait forever.
    fn drop(&mut self) {
        if self.condition() != Condition::Healthy {
            self.set(Condition::Killed);
        }
    }
}

impl Host for ServerSide {
    /// Returns a constant time while the server is frozen, so that none of its timeouts expire.
    fn now(&self) -> LocalTime {
        let state = self.state.borrow();
        if state.condition == Condition::Frozen { state.since } else { self.host.now() }
    }

    fn wall_clock(&self) -> Option<std::time::SystemTime> {
        self.host.wall_clock()
    }

    fn jumps(&self) -> Jumps {
        self.host.jumps()
    }

    fn random(&self) -> io::Result<u64> {
        self.host.random()
    }

    fn program(&self) -> u64 {
        self.host.program()
    }

    fn memory_bytes(&self) -> Option<u64> {
        self.host.memory_bytes()
    }

    fn memory_limit_bytes(&self) -> Option<u64> {
        self.host.memory_limit_bytes()
    }

    fn machine_memory_bytes(&self) -> Option<u64> {
        self.host.machine_memory_bytes()
    }

    fn release_memory(&self) {
        self.host.release_memory();
    }

    fn cores(&self) -> usize {
        self.host.cores()
    }

    fn introduction(&self) -> atomix_host::Introduction {
        self.host.introduction()
    }

    fn spawn(&self, name: &str, work: Box<dyn Blocking>) -> io::Result<Waker> {
        let work = BehindGate {
            inner: work,
            frame_filter: self.frame_filter(),
            _user: Some(self.users.subscribe()),
        };
        self.host.spawn(name, Box::new(work))
    }

    fn spawn_thread(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        self.host.spawn_thread(name, work)
    }

    fn simulated_call_time(&self) -> Duration {
        self.host.simulated_call_time()
    }
}

#[async_trait]
impl Transport for ServerSide {
    async fn connect(&self, address: &str) -> Result<Connection, TransportError> {
        let mut frame_filter = self.frame_filter();
        frame_filter.opened().await?;
        Ok(frame_filter.guard(self.network.0.connect(address).await?))
    }

    async fn listen(&self, address: &str) -> Result<Box<dyn Listener>, TransportError> {
        let inner = self.network.0.listen(address).await?;
        Ok(Box::new(BehindGate {
            inner,
            frame_filter: self.frame_filter(),
            _user: Some(self.users.subscribe()),
        }))
    }

    fn addresses(&self, written: &[String]) -> Result<Vec<String>, TransportError> {
        self.network.0.addresses(written)
    }

    async fn resolve(&self, address: &str) -> Result<Vec<String>, TransportError> {
        self.network.0.resolve(address).await
    }

    async fn is_shared(&self, address: &str) -> bool {
        self.network.0.is_shared(address).await
    }

    fn frame_bytes(&self) -> usize {
        self.network.0.frame_bytes().min(FRAME_BYTES)
    }

    fn suits_any_runtime(&self) -> bool {
        self.network.0.suits_any_runtime()
    }

    /// Returns the transport for direct connections between clients. [`Gate::released`] doesn't wait for this
    /// transport's listeners.
    ///
    /// A message bus that was opened through the server's own client keeps listening until the application
    /// drops it. If we waited for that listener, killing the server could hang.
    fn between_clients(&self) -> Option<Arc<dyn Transport>> {
        Some(Arc::new(ServerSide { users: watch::Sender::new(()), ..self.clone() }))
    }
}

impl ServerSide {
    fn frame_filter(&self) -> FrameFilter {
        FrameFilter(self.state.subscribe())
    }
}

/// Lets frames through only while the server is healthy.
#[derive(Clone)]
struct FrameFilter(watch::Receiver<State>);

impl FrameFilter {
    /// Waits until the server is healthy, so that frames are allowed through. Fails if the server was killed.
    async fn opened(&mut self) -> Result<(), TransportError> {
        let is_decided = |state: &State| matches!(state.condition, Condition::Healthy | Condition::Killed);
        match self.0.wait_for(is_decided).await.map(|state| state.condition) {
            Ok(Condition::Healthy) => Ok(()),
            _ => Err(TransportError::Lost("the server was killed".into())),
        }
    }

    /// Waits until the server is no longer healthy, so that frames must be blocked.
    async fn closed(&mut self) {
        if self.0.wait_for(|state| state.condition != Condition::Healthy).await.is_err() {
            std::future::pending().await
        }
    }

    fn guard(&self, connection: Connection) -> Connection {
        let sender =
            Box::new(BehindGate { inner: connection.sender, frame_filter: self.clone(), _user: None });
        let receiver =
            Box::new(BehindGate { inner: connection.receiver, frame_filter: self.clone(), _user: None });
        Connection { sender, receiver, ..connection }
    }
}

/// Wraps a thread, a listener or one half of a connection, so that the faults injected through a `Gate` apply
/// to it.
struct BehindGate<T: ?Sized> {
    inner: Box<T>,
    frame_filter: FrameFilter,
    /// `Gate::released` waits until this receiver is dropped. The field must come after `inner`, so that
    /// `inner` is dropped first.
    _user: Option<watch::Receiver<()>>,
}

impl Blocking for BehindGate<dyn Blocking> {
    fn step(&mut self) -> Step {
        let condition = self.frame_filter.0.borrow().condition;
        match condition {
            Condition::Healthy | Condition::Isolated => self.inner.step(),
            Condition::Frozen => Step::Wait(Some(FROZEN_POLL)),
            Condition::Killed => Step::End,
        }
    }
}

#[async_trait]
impl Listener for BehindGate<dyn Listener> {
    async fn accept(&mut self) -> Result<Connection, TransportError> {
        Ok(self.frame_filter.guard(self.inner.accept().await?))
    }

    fn address(&self) -> String {
        self.inner.address()
    }

    fn is_exposed(&self) -> Option<bool> {
        self.inner.is_exposed()
    }
}

#[async_trait]
impl FrameSender for BehindGate<dyn FrameSender> {
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        self.frame_filter.opened().await?;
        self.inner.send(frames).await
    }
}

#[async_trait]
impl FrameReceiver for BehindGate<dyn FrameReceiver> {
    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        loop {
            self.frame_filter.opened().await?;
            tokio::select! {
                biased;
                () = self.frame_filter.closed() => {}
                received = self.inner.receive(frames) => return received,
            }
        }
    }

    fn limit(&mut self, allowance: Allowance) {
        self.inner.limit(allowance);
    }
}
