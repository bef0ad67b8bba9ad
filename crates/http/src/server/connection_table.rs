//! Enforces the limits on requests and handshakes, and chooses which connection to evict for a new one.
//!
//! A connection can be evicted unless it is in the `Request` class. Probes don't put a connection in that
//! class, and `http2::serve_requests` has special rules for HTTP/2. Connections are evicted in the order in
//! which they started to wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ConnectionLimits;

/// Determines how a connection counts toward the limits. For a connection that can be evicted, the variant
/// holds its position in the eviction order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionClass {
    Handshake(u64),
    Waiting(u64),
    Request,
}

/// The error for a request that exceeds the limit on concurrent requests.
#[derive(Debug)]
pub(super) struct Overloaded;

/// Tracks the class of each of a server's connections.
pub(super) struct ConnectionTable {
    pub(super) max_connections: usize,
    pub(super) max_requests: usize,
    max_handshakes: usize,
    table: Mutex<Table>,
}

/// The connections, grouped by `ConnectionClass`. Each evictable connection is stored with the `Notify` that
/// tells it to close.
#[derive(Default)]
struct Table {
    handshakes: BTreeMap<u64, Arc<Notify>>,
    waiting: BTreeMap<u64, Arc<Notify>>,
    requests: usize,
    next: u64,
}

impl Table {
    /// Removes a connection from its class. Returns `false` if the connection was already evicted.
    fn leave(&mut self, class: ConnectionClass) -> bool {
        match class {
            ConnectionClass::Handshake(position) => self.handshakes.remove(&position).is_some(),
            ConnectionClass::Waiting(position) => self.waiting.remove(&position).is_some(),
            ConnectionClass::Request => {
                self.requests -= 1;
                true
            }
        }
    }

    fn position(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

fn close_oldest(signals: &mut BTreeMap<u64, Arc<Notify>>) -> bool {
    signals.pop_first().map(|(_, signal)| signal.notify_one()).is_some()
}

impl ConnectionTable {
    pub(super) fn new(limits: &ConnectionLimits) -> Self {
        let max_connections = limits.usable_connections();
        ConnectionTable {
            max_connections,
            max_requests: max_connections - max_connections.div_ceil(16),
            max_handshakes: limits.handshakes.max(1),
            table: Mutex::default(),
        }
    }

    /// Evicts the connection that has gone the longest without a request.
    pub(super) fn evict_oldest(&self) {
        let mut table = self.table.lock();
        let first = |signals: &BTreeMap<u64, _>| signals.keys().next().copied().unwrap_or(u64::MAX);
        if first(&table.handshakes) < first(&table.waiting) {
            close_oldest(&mut table.handshakes);
        } else {
            close_oldest(&mut table.waiting);
        }
    }

    /// Registers a new TLS connection. Returns its class, and whether another handshake was evicted to make
    /// space for it.
    pub(super) fn begin_handshake(&self, signal: &Arc<Notify>) -> (ConnectionClass, bool) {
        let mut table = self.table.lock();
        let has_replaced =
            table.handshakes.len() >= self.max_handshakes && close_oldest(&mut table.handshakes);
        let position = table.position();
        table.handshakes.insert(position, signal.clone());
        (ConnectionClass::Handshake(position), has_replaced)
    }

    /// Moves a connection to the `Waiting` class, at the end of the eviction order.
    pub(super) fn wait(&self, former: Option<ConnectionClass>, signal: &Arc<Notify>) -> ConnectionClass {
        let mut table = self.table.lock();
        let position = table.position();
        if former.is_none_or(|former| table.leave(former)) {
            table.waiting.insert(position, signal.clone());
        }
        ConnectionClass::Waiting(position)
    }

    /// Moves a connection to the `Request` class. If the request is rejected, the connection keeps its class.
    pub(super) fn begin_request(&self, former: ConnectionClass) -> Result<ConnectionClass, Overloaded> {
        if former == ConnectionClass::Request {
            return Ok(former);
        }
        let mut table = self.table.lock();
        let has_capacity = table.requests < self.max_requests;
        // An evicted connection is about to close, so it must not start a request that it couldn't answer.
        if !has_capacity || !table.leave(former) {
            return Err(Overloaded);
        }
        table.requests += 1;
        Ok(ConnectionClass::Request)
    }

    pub(super) fn leave(&self, class: ConnectionClass) {
        self.table.lock().leave(class);
    }
}
