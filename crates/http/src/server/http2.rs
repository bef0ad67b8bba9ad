//! Connections that speak HTTP/2, beside those with HTTP/1.1 at the same address.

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
use super::connection::reach;
use super::meters::Limit;
use super::service::{is_probe, overloaded};
use super::wire::Stream;
use crate::Peer;

/// The bytes with which a caller begins HTTP/2.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Maximum number of requests of one connection at a time. A caller may also cancel so many at once.
const MAX_STREAMS: u32 = 16_384;
/// Bytes that a caller may send ahead for one request, and for all requests of its connection.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// Bytes of one response that may wait for the socket.
const BUFFERED_BYTES: usize = 64 << 10;
/// Silence after which the server sends a ping. The caller must answer within the limit `write_time`.
const PING: Duration = Duration::from_secs(60);

/// Reads as many bytes as it takes to tell the protocol. Returns the stream with all its bytes, and whether
/// it speaks HTTP/2. `None` if the caller has left or is too slow, or if the server stops.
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

/// Serves a connection until it ends. After `last_request`, it takes no further request.
pub(super) async fn serve_requests(
    stream: Box<dyn Stream>,
    peer: Peer,
    last_request: Option<SystemTime>,
    activity: &Arc<Activity>,
) {
    let context = &activity.context;
    // The connection may carry streams at any time, so it never gives way to another one. But strangers must
    // not occupy all permits: without a certificate, a connection keeps its permit after a call that has
    // succeeded.
    let is_stranger = peer.is_https && peer.certificate.is_none();
    let has_capacity = || is_stranger || activity.begin_request(false).is_ok();
    has_capacity();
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
        // A request's task may outlast its connection, and must not keep the connection's permit.
        let on_trial = (is_stranger && !is_probe).then(|| Arc::downgrade(activity));
        async move {
            let response = routed.await?;
            if let Some(activity) = on_trial.and_then(|activity| activity.upgrade())
                && response.status().is_success()
                && response.headers().get("grpc-status").is_none_or(|code| code == "0")
            {
                // At the limit of requests, it goes on giving way.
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
        ended = &mut connection => {
            if ended.is_err_and(|error| is_excessive_load(&error)) {
                context.meters.refused(Limit::Http2);
            }
            return;
        }
        _ = is_stopping.wait_for(|is_stopping| *is_stopping) => {}
        Some(()) = OptionFuture::from(last_request.map(reach)) => {}
    }
    connection.as_mut().graceful_shutdown();
    // A failure concerns only the caller.
    _ = connection.await;
}

/// Returns whether a connection has ended at `stream_errors`, or at one of hyper's own limits for a caller's
/// frames. They have one error, and only its text tells it from others.
fn is_excessive_load(error: &hyper::Error) -> bool {
    error.source().is_some_and(|cause| {
        cause.to_string().starts_with("connection error detected: detected excessive load")
    })
}

/// A stream that the server reads before hyper does: its first bytes, and in HTTP/2 each [`authority`].
struct Inspected {
    /// Bytes that were read, and that hyper does not have yet.
    held: BytesMut,
    /// Number of next bytes that hyper may have. They need not have arrived.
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
                // The bytes stay in hyper's buffer, except for a frame whose head or headers are incomplete.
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
            // An idle connection keeps no buffer.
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

    /// With vectored writes, HTTP/2 makes a system call for each frame from 256 bytes on. Without them, it
    /// gathers frames of up to 1 KiB.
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
