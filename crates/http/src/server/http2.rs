//! Serves HTTP/2 connections on the same address as HTTP/1.1.

use std::convert::Infallible;
use std::error::Error as _;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use axum::extract::ConnectInfo;
use axum::http::Request;
use bytes::{Buf as _, BytesMut};
use futures_util::future::{Either, OptionFuture};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout};
use tower_service::Service as _;

use super::activity::Activity;
use super::authority;
use super::batching::Unanswered;
use super::connection::reach;
use super::meters::Limit;
use super::service::{is_probe, overloaded};
use super::wire::Stream;
use crate::Peer;

/// The bytes that start every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The maximum number of concurrent requests per connection. A caller may also cancel this many at once.
const MAX_STREAMS: u32 = 16_384;
/// The flow-control window for one request, in bytes. `CONNECTION_WINDOW` covers all requests on a
/// connection.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// The maximum number of bytes that are buffered for one response.
const BUFFERED_BYTES: usize = 64 << 10;
/// The server sends a ping after receiving nothing for this long. The caller must respond within
/// `write_time`.
const PING: Duration = Duration::from_secs(60);

/// Reads just enough to detect the protocol. Returns a stream that replays those bytes, and whether the
/// caller uses HTTP/2.
///
/// Returns `None` if the caller disconnects or is too slow, or if the server is stopping.
pub(super) async fn detect(
    mut stream: Box<dyn Stream>,
    activity: &Activity,
) -> Option<(Box<dyn Stream>, bool)> {
    let context = &activity.context;
    let mut first = [0; PREFACE.len()];
    let reading = async {
        let mut filled = 0;
        while filled < PREFACE.len() && PREFACE.starts_with(&first[..filled]) {
            filled += stream.read(&mut first[filled..]).await.ok().filter(|read| *read > 0)?;
        }
        Some(filled)
    };
    let mut is_stopping = context.is_stopping.clone();
    let filled = tokio::select! {
        read = timeout(context.limits.head_time, reading) => read.ok()??,
        _ = is_stopping.wait_for(|is_stopping| *is_stopping) => return None,
    };
    let held = BytesMut::from(&first[..filled]);
    let is_http2 = held == PREFACE;
    Some((Box::new(Inspected { held, cleared: filled, stream, is_http2 }), is_http2))
}

/// Serves an HTTP/2 connection until it ends. No new requests are accepted after the time `last_request`.
pub(super) async fn serve_requests(
    stream: Box<dyn Stream>,
    peer: Peer,
    last_request: Option<SystemTime>,
    activity: &Arc<Activity>,
) {
    let context = &activity.context;
    // An HTTP/2 connection may start a stream at any time, so it counts as one request in progress and can't
    // be evicted. However, unauthenticated callers must not be able to use up the request limit this way. A
    // TLS connection without a client certificate therefore remains evictable until one of its calls
    // succeeds, not counting probes.
    let is_stranger = peer.is_https && peer.certificate.is_none();
    let has_capacity = || is_stranger || activity.begin_request(false).is_ok();
    has_capacity();
    let unanswered = Unanswered::default();
    let service = service_fn(|mut request: Request<Incoming>| {
        let begin = Instant::now();
        request.extensions_mut().insert(peer.clone());
        if let Some(address) = peer.address {
            request.extensions_mut().insert(ConnectInfo(address));
        }
        let is_probe = is_probe(activity, &request);
        let routed = if is_probe || has_capacity() {
            Either::Left(context.router.clone().call(request))
        } else {
            Either::Right(std::future::ready(Ok(overloaded(activity, &request))))
        };
        let context = context.clone();
        // Use a weak reference, because a request's task may outlive its connection and must not keep the
        // connection's permit.
        let on_trial = (is_stranger && !is_probe).then(|| Arc::downgrade(activity));
        let counted = unanswered.count();
        async move {
            let response = routed.await?;
            drop(counted);
            if let Some(activity) = on_trial.and_then(|activity| activity.upgrade())
                && response.status().is_success()
                && response.headers().get("grpc-status").is_none_or(|code| code == "0")
            {
                // If the server is at its request limit, the connection remains evictable.
                _ = activity.begin_request(false);
            }
            context.meters.answered(response.status(), begin.elapsed());
            Ok::<_, Infallible>(response)
        }
    });
    let connection = Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_local_error_reset_streams(context.limits.stream_errors)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(context.limits.head_bytes.try_into().unwrap_or(u32::MAX))
        .max_frame_size(authority::FRAME_BYTES)
        .max_send_buf_size(BUFFERED_BYTES)
        .keep_alive_interval(PING)
        .keep_alive_timeout(context.limits.write_time)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    let mut is_stopping = context.is_stopping.clone();
    tokio::select! {
        biased;
        ended = unanswered.batching(&mut connection) => {
            if ended.is_err_and(|error| is_excessive_load(&error)) {
                context.meters.refused(Limit::Http2);
            }
            return;
        }
        _ = is_stopping.wait_for(|is_stopping| *is_stopping) => {}
        Some(()) = OptionFuture::from(last_request.map(reach)) => {}
    }
    connection.as_mut().graceful_shutdown();
    // An error only affects this caller, so ignore it.
    _ = connection.await;
}

/// Returns `true` if a connection was closed for exceeding `stream_errors` or one of hyper's own frame
/// limits.
///
/// These limits all produce the same error, which can only be recognized by its message.
fn is_excessive_load(error: &hyper::Error) -> bool {
    error.source().is_some_and(|cause| {
        cause.to_string().starts_with("connection error detected: detected excessive load")
    })
}

/// A stream whose bytes the server inspects before hyper sees them, in order to detect the protocol and to
/// repair each HTTP/2 [`authority`].
struct Inspected {
    /// Bytes that were read from the stream but not yet passed to hyper.
    held: BytesMut,
    /// The number of upcoming bytes that can be passed to hyper without further inspection. The count can
    /// include bytes that haven't arrived yet.
    cleared: usize,
    stream: Box<dyn Stream>,
    is_http2: bool,
}

impl AsyncRead for Inspected {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        while this.held.is_empty() || this.cleared == 0 {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            let arrived = &mut buffer.filled_mut()[start..];
            if !this.is_http2 || arrived.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if this.held.is_empty() {
                // Repair the bytes in place in hyper's buffer. Only hold back a trailing frame whose frame
                // header or header block is incomplete.
                let next = authority::repair(arrived, this.cleared);
                let length = next.min(arrived.len());
                this.held.extend_from_slice(&arrived[length..]);
                this.cleared = next - length;
                buffer.set_filled(start + length);
                if length > 0 {
                    return Poll::Ready(Ok(()));
                }
            } else {
                this.held.extend_from_slice(arrived);
                buffer.set_filled(start);
                this.cleared = authority::repair(&mut this.held, 0);
            }
        }
        let length = this.held.len().min(this.cleared).min(buffer.remaining());
        buffer.put_slice(&this.held[..length]);
        this.held.advance(length);
        this.cleared -= length;
        if this.held.is_empty() {
            // Free the buffer, so that an idle connection doesn't keep it.
            this.held = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Inspected {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    /// Disables vectored writes for HTTP/2. With them, `h2` makes a system call for every frame of 256 bytes
    /// or more. Without them, it batches frames of up to 1 KiB.
    fn is_write_vectored(&self) -> bool {
        !self.is_http2 && self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
