//! Follows commands from their submission to their result, with one `tracing` span each.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use async_trait::async_trait;
use atomix_protocol::client::Consistency;
use atomix_protocol::{InstanceId, LocalTime, Sequence, SessionId};
use atomix_session::core::Output;
use atomix_session::{
    Completion, CoreSession, EventSink, Locals, Session, SessionEnd, SessionState, Subscription, Task,
};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::field::Empty;
use tracing::{Span, trace, trace_span};

/// Servers use the same target.
const TARGET: &str = "atomix::command";

/// Spans of the commands that have no result yet. The session's window limits their number.
#[derive(Clone, Default)]
pub(crate) struct Spans(Arc<Mutex<BTreeMap<Sequence, Span>>>);

impl Spans {
    /// Ends the spans of the commands that these outputs complete.
    pub(crate) fn complete(&self, outputs: &[Output]) {
        if self.0.lock().is_empty() {
            return;
        }
        for output in outputs {
            let Output::Completed(sequence, result) = output else { continue };
            let Some(span) = self.0.lock().remove(sequence) else { continue };
            match result {
                Ok(outcome) => trace!(target: TARGET, parent: &span, index = outcome.index.0, "completed"),
                Err(error) => trace!(target: TARGET, parent: &span, %error, "failed"),
            }
        }
    }

    /// Ends all spans, because the driver has stopped.
    pub(crate) fn abandon(&self) {
        let spans = mem::take(&mut *self.0.lock());
        for span in spans.into_values() {
            trace!(target: TARGET, parent: &span, error = "the client has stopped", "failed");
        }
    }
}

/// A session that begins a span for each command, as a child of the caller's span.
pub(crate) struct SpannedSession {
    pub(crate) inner: CoreSession,
    pub(crate) spans: Spans,
    pub(crate) runtime: Handle,
    pub(crate) locals: Locals,
}

#[async_trait]
impl Session for SpannedSession {
    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        let span = trace_span!(target: TARGET, "submit", session = self.id().0, sequence = Empty);
        if span.is_disabled() {
            return self.inner.submit(command, numbered);
        }
        let (bytes, mut accepted) = (command.len(), false);
        let completion = self.inner.submit(command, &mut |sequence| {
            accepted = true;
            span.record("sequence", sequence.0);
            trace!(target: TARGET, parent: &span, bytes, "submitted");
            self.spans.0.lock().insert(sequence, span.clone());
            numbered(sequence);
        });
        if !accepted {
            trace!(target: TARGET, parent: &span, error = "not done: the client did not send it", "failed");
        }
        completion
    }

    fn id(&self) -> SessionId {
        self.inner.id()
    }

    fn command_bytes(&self) -> usize {
        self.inner.command_bytes()
    }

    fn submit_detached(&self, command: Bytes) {
        self.inner.submit_detached(command);
    }

    fn query(&self, query: Bytes, consistency: Consistency) -> Completion {
        self.inner.query(query, consistency)
    }

    fn events(&self, instance: InstanceId, sink: EventSink) -> Subscription {
        self.inner.events(instance, sink)
    }

    fn state(&self) -> SessionState {
        self.inner.state()
    }

    fn states(&self) -> watch::Receiver<SessionState> {
        self.inner.states()
    }

    fn end(&self) -> Option<SessionEnd> {
        self.inner.end()
    }

    fn now(&self) -> LocalTime {
        self.inner.now()
    }

    fn valid_until(&self) -> LocalTime {
        self.inner.valid_until()
    }

    fn settled_at(&self) -> LocalTime {
        self.inner.settled_at()
    }

    async fn sleep_until(&self, deadline: LocalTime) {
        self.inner.sleep_until(deadline).await;
    }

    fn spawn(&self, task: Task) -> Subscription {
        let task = self.runtime.spawn(task).abort_handle();
        Subscription::new(move || task.abort())
    }

    fn locals(&self) -> Option<&Locals> {
        Some(&self.locals)
    }
}
