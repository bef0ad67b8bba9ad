//! Tracks which phase a connection is in, and the deadline for that phase.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::Instant;

use super::Context;
use super::connection_table::{ConnectionClass, Overloaded};
use super::meters::Limit;

/// How long a write can be blocked while the server is shutting down.
const WRITE_TIME_AT_STOP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The connection is waiting for the first byte of its first request.
    AwaitingFirstByte(Instant),
    /// The connection is waiting for the first byte of another request.
    Idle(Instant),
    /// Part of a request's head (its request line and headers) has arrived.
    Head(Instant),
    /// The router is handling a request, or the response body is still being produced.
    Answering,
    /// The response is complete, but part of it is still buffered.
    Flushing,
}

/// The state of one connection, shared by its socket wrapper, its requests and its task.
pub(super) struct Activity {
    pub(super) context: Arc<Context>,
    /// Signals that the connection was evicted and must close.
    pub(super) replaced: Arc<Notify>,
    state: Mutex<State>,
    _permit: OwnedSemaphorePermit,
}

pub(super) struct State {
    pub(super) phase: Phase,
    class: ConnectionClass,
    /// The time when the socket stopped accepting writes, or `None` if it isn't blocked.
    pub(super) blocked: Option<Instant>,
    /// The number of bytes that the response body produced since the buffers were last empty.
    pub(super) buffered: usize,
    /// Whether the response body is waiting for the buffers to be flushed.
    pub(super) is_body_paused: bool,
}

impl State {
    pub(super) fn has_request(&self) -> bool {
        matches!(self.phase, Phase::Answering | Phase::Flushing)
    }
}

impl Activity {
    pub(super) fn new(context: Arc<Context>, permit: OwnedSemaphorePermit) -> Self {
        let replaced = Arc::new(Notify::new());
        let class = if context.https.is_some() {
            let (class, has_replaced) = context.connections.begin_handshake(&replaced);
            if has_replaced {
                context.meters.refused(Limit::Handshakes);
            }
            class
        } else {
            context.connections.wait(None, &replaced)
        };
        context.meters.connections.increment(1);
        let phase = Phase::AwaitingFirstByte(Instant::now());
        let state = State { phase, class, blocked: None, buffered: 0, is_body_paused: false };
        Activity { context, replaced, state: Mutex::new(state), _permit: permit }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Enters a phase in which the connection has no request, and can therefore be evicted.
    pub(super) fn wait(&self, state: &mut State, phase: fn(Instant) -> Phase) {
        state.phase = phase(Instant::now());
        state.class = self.context.connections.wait(Some(state.class), &self.replaced);
    }

    pub(super) fn begin_request(&self, is_probe: bool) -> Result<(), Overloaded> {
        let mut state = self.state();
        state.phase = Phase::Answering;
        let connections = &self.context.connections;
        // A probe (such as a health check) doesn't count as a request, so its connection can still be
        // evicted. This keeps a caller that never reads its probe responses from locking out other probes.
        state.class = if is_probe {
            connections.wait(Some(state.class), &self.replaced)
        } else {
            connections.begin_request(state.class)?
        };
        Ok(())
    }

    /// Returns when the connection will be closed unless it makes progress. There is no deadline during a
    /// request unless a write is blocked.
    pub(super) fn deadline(&self, is_stopping: bool) -> Option<Instant> {
        let limits = &self.context.limits;
        let state = self.state();
        match (state.phase, state.blocked) {
            (Phase::AwaitingFirstByte(since) | Phase::Head(since), _) => since.checked_add(limits.head_time),
            (Phase::Idle(since), _) => since.checked_add(limits.idle_time.max(Duration::from_millis(1))),
            (_, Some(since)) if is_stopping => since.checked_add(limits.write_time.min(WRITE_TIME_AT_STOP)),
            (_, blocked) => blocked?.checked_add(limits.write_time),
        }
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.context.connections.leave(self.state.get_mut().class);
        self.context.meters.connections.decrement(1);
    }
}
