//! Decides which connection gives way to a new one, and whether a request is admitted.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ConnectionLimits;

/// What a connection counts as. A number is its position in the order in which connections give way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionClass {
    Handshake(u64),
    Waiting(u64),
    Request,
}

/// The refusal of a request at the limit of concurrent requests.
#[derive(Debug)]
pub(super) struct Overloaded;

/// The classes of all connections of a server.
pub(super) struct ConnectionTable {
    pub(super) max_connections: usize,
    pub(super) max_requests: usize,
    max_handshakes: usize,
    table: Mutex<Table>,
}

/// Each connection without a request has a signal here, which closes it.
#[derive(Default)]
struct Table {
    handshakes: BTreeMap<u64, Arc<Notify>>,
    waiting: BTreeMap<u64, Arc<Notify>>,
    requests: usize,
    next: u64,
}

impl Table {
    /// Returns `false` if the connection has had to give way.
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

    /// Closes the connection that has been without a request for longest.
    pub(super) fn evict_oldest(&self) {
        let mut table = self.table.lock();
        let first = |signals: &BTreeMap<u64, _>| signals.keys().next().copied().unwrap_or(u64::MAX);
        if first(&table.handshakes) < first(&table.waiting) {
            close_oldest(&mut table.handshakes);
        } else {
            close_oldest(&mut table.waiting);
        }
    }

    /// Returns the class of a new connection with TLS, and whether another handshake has had to give way.
    pub(super) fn begin_handshake(&self, signal: &Arc<Notify>) -> (ConnectionClass, bool) {
        let mut table = self.table.lock();
        let has_replaced =
            table.handshakes.len() >= self.max_handshakes && close_oldest(&mut table.handshakes);
        let position = table.position();
        table.handshakes.insert(position, signal.clone());
        (ConnectionClass::Handshake(position), has_replaced)
    }

    /// Returns the class of a connection that waits for a request from now on.
    pub(super) fn wait(&self, former: Option<ConnectionClass>, signal: &Arc<Notify>) -> ConnectionClass {
        let mut table = self.table.lock();
        let position = table.position();
        if former.is_none_or(|former| table.leave(former)) {
            table.waiting.insert(position, signal.clone());
        }
        ConnectionClass::Waiting(position)
    }

    /// Returns the class of a connection with a request. After a refusal, it keeps its former class.
    pub(super) fn begin_request(&self, former: ConnectionClass) -> Result<ConnectionClass, Overloaded> {
        if former == ConnectionClass::Request {
            return Ok(former);
        }
        let mut table = self.table.lock();
        let has_capacity = table.requests < self.max_requests;
        // A connection that is about to close must not begin work whose answer it can't send.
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
