//! The `Session` implementation that resource handles use.
//!
//! It wraps a `CoreSession`, and adds tracing spans, background tasks on the tokio runtime, and an optional
//! flush for synchronous applications that may exit right after dropping a guard or the client.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use async_trait::async_trait;
use atomix_protocol::client::Consistency;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{ClusterId, InstanceId, LocalTime, Sequence, SessionId};
use atomix_session::{
    Completion, CoreSession, EventSink, Locals, Session, SessionEnd, SessionState, Subscription, Task,
};
use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::yield_now;

use crate::spans::Spans;

/// The longest time for which a flush can block a thread that is dropping a guard or the client.
const MAX_FLUSH: Duration = Duration::from_millis(500);

/// A session whose driver runs on a tokio runtime.
pub(crate) struct RunningSession {
    pub(crate) inner: CoreSession,
    pub(crate) spans: Spans,
    pub(crate) runtime: Handle,
    pub(crate) locals: Locals,
    /// See [`ClientOptions::flush_on_drop`](crate::ClientOptions::flush_on_drop).
    pub(crate) flush_on_drop: bool,
    pub(crate) embedded_kinds: Arc<[String]>,
    pub(crate) is_internal: bool,
}

impl RunningSession {
    /// Runs `flushed` on the runtime, and blocks the calling thread until it completes or `MAX_FLUSH`
    /// elapses. Does nothing unless `flush_on_drop` is set and the caller is outside a runtime.
    fn flush(&self, flushed: impl Future<Output = ()> + Send + 'static) {
        if !self.flush_on_drop || Handle::try_current().is_ok() {
            return;
        }
        let (done, is_done) = mpsc::channel::<()>();
        self.runtime.spawn(async move {
            flushed.await;
            drop(done);
        });
        // A timeout isn't an error. At worst, the session keeps its locks and anything else that it holds
        // until it expires.
        let _ = is_done.recv_timeout(MAX_FLUSH);
    }
}

impl Drop for RunningSession {
    fn drop(&mut self) {
        self.inner.shared().close();
        let mut states = self.inner.states();
        self.flush(async move { drop(states.wait_for(|state| state.is_final()).await) });
    }
}

#[async_trait]
impl Session for RunningSession {
    fn submit(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.spans
            .follow((self.id(), command.len()), numbered, |numbered| self.inner.submit(command, numbered))
    }

    fn submit_reserved(&self, command: Bytes, numbered: &mut dyn FnMut(Sequence)) -> Completion {
        self.spans.follow((self.id(), command.len()), numbered, |numbered| {
            self.inner.submit_reserved(command, numbered)
        })
    }

    fn id(&self) -> SessionId {
        self.inner.id()
    }

    fn command_bytes(&self) -> usize {
        self.inner.command_bytes()
    }

    fn operation_timeout(&self) -> Option<Duration> {
        self.inner.operation_timeout()
    }

    fn embeds_kind(&self, kind: &str) -> bool {
        self.embedded_kinds.iter().any(|embedded| embedded == kind)
    }

    fn is_internal(&self) -> bool {
        self.is_internal
    }

    fn submit_detached(&self, command: Bytes) {
        self.inner.submit_detached(command);
        // Give the driver time to send the command. `submit_detached` already woke the driver, which yields
        // at most once before it sends, so yielding twice here is enough.
        self.flush(async {
            yield_now().await;
            yield_now().await;
        });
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

    fn missing_right(&self) -> Option<MissingRight> {
        self.inner.missing_right()
    }

    fn set_outlived(&self, is_outlived: bool) {
        self.inner.set_outlived(is_outlived);
    }

    fn begin_closing(&self) {
        self.inner.begin_closing();
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.inner.cluster()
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

    fn spawn_apart(&self, task: Task) -> Subscription {
        let (stop, stopped) = oneshot::channel::<()>();
        let runtime = self.runtime.clone();
        self.runtime.spawn_blocking(move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    _ = stopped => {}
                    () = task => {}
                }
            });
        });
        Subscription::new(move || drop(stop))
    }

    fn locals(&self) -> Option<&Locals> {
        Some(&self.locals)
    }
}
