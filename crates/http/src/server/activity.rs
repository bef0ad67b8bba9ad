//! What one connection is doing, and the time by which that must end.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::Instant;

use super::Context;
use super::connection_table::{ConnectionClass, Overloaded};
use super::meters::Limit;

/// Maximum time in which a caller takes no byte while the server stops.
const WRITE_TIME_AT_STOP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// No byte of the first request has arrived.
    AwaitingFirstByte(Instant),
    /// No byte of a later request has arrived.
    Idle(Instant),
    /// A part of a request's head has arrived.
    Head(Instant),
    /// The router has a request, or its body produces the response.
    Answering,
    /// The response is complete, and a part of it is still in a buffer.
    Flushing,
}

/// The state of one connection. Its socket, its requests and its task share it.
pub(super) struct Activity {
    pub(super) context: Arc<Context>,
    /// Tells the connection to give way to a new one.
    pub(super) replaced: Arc<Notify>,
    state: Mutex<State>,
    _permit: OwnedSemaphorePermit,
}

pub(super) struct State {
    pub(super) phase: Phase,
    class: ConnectionClass,
    /// Since when the socket takes no bytes.
    pub(super) blocked: Option<Instant>,
    /// Bytes that a response's body has produced since the buffers were last empty.
    pub(super) buffered: usize,
    /// Whether a response's body waits for empty buffers.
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

    /// Notes that the connection has no request from now on.
    pub(super) fn wait(&self, state: &mut State, phase: fn(Instant) -> Phase) {
        state.phase = phase(Instant::now());
        state.class = self.context.connections.wait(Some(state.class), &self.replaced);
    }

    pub(super) fn begin_request(&self, is_probe: bool) -> Result<(), Overloaded> {
        let mut state = self.state();
        state.phase = Phase::Answering;
        let connections = &self.context.connections;
        // A probe that does not count as a request can't crowd out other probes, even if its caller does not
        // read.
        state.class = if is_probe {
            connections.wait(Some(state.class), &self.replaced)
        } else {
            connections.begin_request(state.class)?
        };
        Ok(())
    }

    /// Returns the time at which the connection ends unless it makes progress. A handler has no such time.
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
