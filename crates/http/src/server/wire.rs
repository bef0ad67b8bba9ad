//! Wraps the byte stream that hyper uses, in order to track the connection's progress.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::activity::{Activity, Phase};

/// A socket, with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(super) struct Wire {
    pub(super) stream: Box<dyn Stream>,
    pub(super) activity: Arc<Activity>,
    /// Whether the server still has to send an error for a request head that hyper couldn't parse. hyper's
    /// own error response is discarded, because it has no body.
    pub(super) owes_refusal: bool,
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let mut state = self.activity.state();
        if buffer.filled().len() > before
            && matches!(state.phase, Phase::AwaitingFirstByte(_) | Phase::Idle(_))
        {
            state.phase = Phase::Head(Instant::now());
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !self.activity.state().has_request() {
            self.owes_refusal = true;
            return Poll::Ready(Ok(parts.iter().map(|part| part.len()).sum()));
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        let mut state = self.activity.state();
        state.blocked = if written.is_pending() { state.blocked.or(Some(Instant::now())) } else { None };
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Flushes the stream. hyper only calls this when its own buffer is empty, so success means that nothing
    /// is buffered anymore.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        let mut state = self.activity.state();
        if flushed.is_pending() {
            state.blocked.get_or_insert_with(Instant::now);
            return flushed;
        }
        state.blocked = None;
        state.buffered = 0;
        if std::mem::take(&mut state.is_body_paused) {
            context.waker().wake_by_ref();
        }
        if state.phase == Phase::Flushing {
            self.activity.wait(&mut state, Phase::Idle);
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
