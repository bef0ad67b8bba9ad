//! Serves one connection, from the TLS handshake until it closes.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, SystemTime};

use futures_util::future::OptionFuture;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::activity::{Activity, Phase};
use super::meters::Limit;
use super::service::Service;
use super::wire::{Stream, Wire};
use super::{handshake, refusal};
use crate::Peer;
use crate::problem::{Code, Problem};

/// The smallest buffer size that hyper accepts.
const MIN_BUFFER: usize = 8 << 10;
/// How often to check the wall clock, so that a clock jump can't hide a certificate's expiry for long.
const CLOCK_CHECK: Duration = Duration::from_secs(10);
/// A connection stops accepting new requests this long before the caller's certificate expires.
const CERTIFICATE_DRAIN_TIME: Duration = Duration::from_secs(60);

type Connection = http1::Connection<TokioIo<Wire>, Service>;

/// Why a connection ended.
enum End {
    /// hyper finished serving the connection.
    Finished(hyper::Result<()>),
    /// The connection missed its deadline.
    Late,
    /// The server is stopping or the certificate is about to expire, and no request is in progress.
    Stopped,
}

/// Serves a connection until it ends or is evicted.
pub(super) async fn serve(socket: TcpStream, address: SocketAddr, activity: Activity) {
    let activity = Arc::new(activity);
    tokio::select! {
        biased;
        () = activity.replaced.notified() => {}
        () = establish(socket, address, &activity) => {}
    }
}

async fn establish(socket: TcpStream, address: SocketAddr, activity: &Arc<Activity>) {
    let context = &*activity.context;
    let mut peer = Peer { address: Some(address), ..Peer::default() };
    let Some(https) = &context.https else {
        return serve_requests(Box::new(socket), peer, None, activity).await;
    };
    // Box the handshake's future, which is large and is only needed at the start of the connection.
    let accepting = Box::pin(handshake::accept(socket, address, https, context));
    let mut is_stopping = context.is_stopping.clone();
    let stream = tokio::select! {
        accepted = timeout(context.limits.handshake_time, accepting) => match accepted {
            Ok(Some(stream)) => Box::new(stream),
            Ok(None) => return,
            Err(_) => return context.meters.refused(Limit::HandshakeTime),
        },
        _ = is_stopping.wait_for(|is_stopping| *is_stopping) => return,
    };
    activity.wait(&mut activity.state(), Phase::AwaitingFirstByte);
    peer.is_https = true;
    let Some((name, end)) = https.caller(stream.get_ref().1) else {
        return serve_requests(stream, peer, None, activity).await;
    };
    peer.certificate = Some(name.into());
    let last_request = end.checked_sub(CERTIFICATE_DRAIN_TIME).filter(|time| *time > SystemTime::now());
    tokio::select! {
        biased;
        () = reach(end) => {}
        () = serve_requests(stream, peer, last_request, activity) => {}
    }
}

/// Waits until the wall clock reaches `end`.
pub(super) async fn reach(end: SystemTime) {
    while let Ok(rest) = end.duration_since(SystemTime::now()) {
        sleep(rest.min(CLOCK_CHECK)).await;
    }
}

/// Serves the requests on an established connection. No new requests are accepted after the time
/// `last_request`.
async fn serve_requests(
    stream: Box<dyn Stream>,
    peer: Peer,
    last_request: Option<SystemTime>,
    activity: &Arc<Activity>,
) {
    #[cfg(feature = "http2")]
    let stream = if activity.context.has_http2 {
        match super::http2::detect(stream, activity).await {
            Some((stream, true)) => {
                // Box the future so that HTTP/1.1 connections don't pay for its size.
                return Box::pin(super::http2::serve_requests(stream, peer, last_request, activity)).await;
            }
            Some((stream, false)) => stream,
            None => return,
        }
    } else {
        stream
    };
    let limits = &activity.context.limits;
    let has_one_request = limits.idle_time.is_zero();
    let wire = Wire { stream, activity: activity.clone(), owes_refusal: false };
    let mut connection = http1::Builder::new()
        .keep_alive(!has_one_request)
        // On a keep-alive connection, treat EOF as a disconnect and cancel the request, so that a long poll
        // doesn't outlive its caller.
        .half_close(has_one_request)
        // `drive` enforces `head_time` instead, because hyper's timer would also count the idle time between
        // requests.
        .header_read_timeout(None)
        .max_header_size(limits.head_bytes)
        .max_buf_size(limits.head_bytes.max(MIN_BUFFER))
        .serve_connection(TokioIo::new(wire), Service { activity: activity.clone(), peer });
    let end = drive(&mut connection, last_request, activity).await;
    let phase = activity.state().phase;
    let Wire { mut stream, owes_refusal, .. } = connection.into_parts().io.into_inner();
    activity.wait(&mut activity.state(), Phase::Idle);
    let meters = &activity.context.meters;
    let problem = match (end, phase) {
        (End::Finished(Err(error)), _) if owes_refusal && error.is_parse_too_large() => {
            meters.refused(Limit::HeadBytes);
            let max = limits.head_bytes;
            let detail = format!(
                "the request headers are too large: the limit is 100 headers and {max} bytes, including \
                 the request line"
            );
            Problem::new(Code::HeadTooLarge, detail)
        }
        (End::Finished(Err(error)), _) if owes_refusal || error.is_parse_version_h2() => {
            Problem::malformed(format!("the request is not HTTP/1.1: {error}"))
        }
        (End::Late, Phase::Head(_)) => {
            meters.refused(Limit::HeadTime);
            Problem::new(Code::SlowHead, format!("the headers did not arrive within {:?}", limits.head_time))
        }
        (End::Late, Phase::Answering | Phase::Flushing) => return meters.refused(Limit::WriteTime),
        (End::Finished(Err(_)) | End::Stopped, _) => return,
        // Close without sending an error, which an idle caller would mistake for the response to its next
        // request.
        (End::Finished(Ok(())) | End::Late, _) => return refusal::close(&mut *stream).await,
    };
    refusal::refuse(&mut *stream, &problem).await;
}

/// Polls the hyper connection until it ends, while enforcing deadlines and graceful shutdown.
async fn drive(connection: &mut Connection, last_request: Option<SystemTime>, activity: &Activity) -> End {
    let mut signal = activity.context.is_stopping.clone();
    let mut stop = pin!(async {
        tokio::select! {
            _ = signal.wait_for(|is_stopping| *is_stopping) => {}
            Some(()) = OptionFuture::from(last_request.map(reach)) => {}
        }
    });
    let mut is_stopping = false;
    let mut timer = pin!(sleep(activity.context.limits.head_time));
    poll_fn(|context| {
        loop {
            if let Poll::Ready(result) = connection.poll_without_shutdown(context) {
                return Poll::Ready(End::Finished(result));
            }
            if is_stopping || stop.as_mut().poll(context).is_pending() {
                break;
            }
            if !activity.state().has_request() {
                return Poll::Ready(End::Stopped);
            }
            is_stopping = true;
            Pin::new(&mut *connection).graceful_shutdown();
        }
        let Some(deadline) = activity.deadline(is_stopping) else { return Poll::Pending };
        // Most requests move the deadline later. In that case, let the timer fire before resetting it, which
        // avoids a reset for every request.
        if deadline < timer.deadline() {
            timer.as_mut().reset(deadline);
        }
        while timer.as_mut().poll(context).is_ready() {
            if deadline <= Instant::now() {
                return Poll::Ready(End::Late);
            }
            timer.as_mut().reset(deadline);
        }
        Poll::Pending
    })
    .await
}
