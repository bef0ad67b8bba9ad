//! Performs the TLS handshake between the *dialer*, which opened the connection, and the listener.
//!
//! A *flight* is the group of TLS records that one end sends before it waits for the other. Each flight is
//! sent as one frame of the inner transport. The handshake adds two things to TLS:
//!
//! - The listener confirms success by sending the encrypted byte [`ACCEPTED`]. In TLS 1.3, the dialer would
//!   otherwise finish before the listener had checked its certificate.
//! - An end that aborts the handshake sends an unencrypted *notice*, which is [`NOTICE`] followed by the
//!   label of the cause. TLS alerts aren't specific enough to distinguish the causes.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use atomix_protocol::GroupId;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Refusal, RefusalReason};
use atomix_transport::Connection;
use bytes::Bytes;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout};

use crate::certificate::{Holder, SCHEME};
use crate::credentials::Store;
use crate::failure::{Cause, Failure};
use crate::records::{self, are_records, outgoing};
use crate::verifier::Endpoint;
use crate::workers::Workers;

pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the other end can take to send its first frame before the handshake counts as stalled.
pub(crate) const FIRST_FRAME_STALL: Duration = Duration::from_millis(100);
/// How long the other end can take to send each frame after the first before the handshake counts as stalled.
/// This is longer than `FIRST_FRAME_STALL` because the other end has to compute those frames.
pub(crate) const LATER_FRAME_STALL: Duration = Duration::from_secs(2);
const FLIGHT_BYTES: usize = 64 << 10;
const FLIGHTS: usize = 4;
const ACCEPTED: u8 = 1;
const NOTICE: u8 = 0xff;

/// The time when a handshake started waiting for the other end, and how long it can wait before it counts as
/// stalled. `None` while the handshake isn't waiting for the other end.
pub(crate) type Waiting = Arc<Mutex<Option<(Instant, Duration)>>>;

pub(crate) struct Handshake {
    pub(crate) inner: Connection,
    pub(crate) waiting: Waiting,
    /// The number of handshake frames that were read from the other end so far.
    pub(crate) flights: usize,
    received: VecDeque<Bytes>,
    endpoint: Endpoint,
    workers: Workers,
}

impl Handshake {
    pub(crate) fn new(inner: Connection, endpoint: Endpoint, workers: Workers) -> Self {
        Handshake { inner, waiting: Arc::default(), flights: 0, received: VecDeque::new(), endpoint, workers }
    }

    pub(crate) async fn dial(&mut self, mut tls: rustls::Connection) -> Result<rustls::Connection, Failure> {
        self.flush(&mut tls).await?;
        let first = self.next().await.map_err(|failure| match failure.cause {
            Cause::CLOSED if !failure.reported => Cause::NO_TLS
                .with("it closed the connection without responding, so it may just be shutting down"),
            _ => failure,
        })?;
        let mut tls = self.exchange(tls, first).await?;
        feed(&mut tls, &self.next().await?)?;
        let mut confirmation = [0];
        match tls.reader().read_exact(&mut confirmation) {
            Ok(()) if confirmation == [ACCEPTED] => Ok(tls),
            _ => Err(Cause::PROTOCOL.with("no confirmation")),
        }
    }

    pub(crate) async fn accept(&mut self, store: Arc<Store>) -> Result<rustls::Connection, Failure> {
        let first = self.next().await?;
        // Check whether the dialer already gave up and closed the connection, so that we don't waste a
        // signature on it.
        let mut further = Vec::new();
        if now_or_never(self.inner.receiver.receive(&mut further)).transpose()? == Some(false) {
            return Err(Cause::CLOSED.with(""));
        }
        self.received.extend(further);
        let endpoint = self.endpoint;
        let tls = self.workers.run(move || store.refresh().accept(endpoint)).await?;
        let mut tls = self.exchange(tls, first).await?;
        tls.writer().write_all(&[ACCEPTED]).map_err(|error| Cause::PROTOCOL.with(error))?;
        self.flush(&mut tls).await?;
        Ok(tls)
    }

    /// Turns a successful handshake into an encrypted connection.
    pub(crate) fn finish(mut self, tls: rustls::Connection, store: &Store) -> Connection {
        let leaf = tls.peer_certificates().and_then(<[_]>::first);
        let holder = leaf.map(|leaf| Holder::of(leaf).expect("the verifier has accepted this certificate"));
        let expires_at = holder.as_ref().map(|holder| holder.expires_at);
        let anonymous = || store.current().holder().map(|own| format!("{SCHEME}{}/anonymous", own.cluster));
        self.inner.peer = holder.map(|holder| holder.peer).or_else(anonymous);
        records::wrap(self.inner, tls, self.received.into(), expires_at)
    }

    /// Tells the other end why the handshake failed, if the message can be sent without waiting.
    pub(crate) fn refuse(&mut self, failure: &Failure) {
        let frame = match failure.cause {
            _ if failure.reported => return,
            Cause::NO_TLS => {
                let detail = "TLS is required at this address: pass the cluster's CA with --tls-ca, or call \
                     `.tls(…)` on the builder";
                Frame::Refusal(Refusal { reason: RefusalReason::Version, detail: detail.into() })
                    .encode(GroupId::DEFAULT)
            }
            cause => notice(cause),
        };
        now_or_never(self.inner.sender.send(&mut vec![frame]));
    }

    /// Tells the dialer that the listener is overloaded, and closes the connection.
    pub(crate) async fn reject_as_busy(mut self) {
        let _ = timeout(FIRST_FRAME_STALL, self.inner.sender.send(&mut vec![notice(Cause::BUSY)])).await;
        // Read what the dialer already sent. Closing a socket with unread data resets the connection, which
        // could discard the notice.
        now_or_never(self.next());
    }

    async fn exchange(
        &mut self,
        mut tls: rustls::Connection,
        mut flight: Bytes,
    ) -> Result<rustls::Connection, Failure> {
        loop {
            tls = self.workers.run(move || feed(&mut tls, &flight).map(|()| tls)).await?;
            let done = !tls.is_handshaking();
            if done && tls.alpn_protocol() != Some(self.endpoint.protocol()) {
                return Err(Cause::PROTOCOL.with("no ALPN name"));
            }
            self.flush(&mut tls).await?;
            if done {
                return Ok(tls);
            }
            flight = self.next().await?;
        }
    }

    async fn flush(&mut self, tls: &mut rustls::Connection) -> Result<(), Failure> {
        if tls.wants_write() {
            let flight = outgoing(tls).map_err(|error| Cause::PROTOCOL.with(error))?;
            *self.waiting.lock() = Some((Instant::now(), LATER_FRAME_STALL));
            self.inner.sender.send(&mut vec![flight]).await?;
            *self.waiting.lock() = None;
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<Bytes, Failure> {
        *self.waiting.lock() =
            Some((Instant::now(), if self.flights == 0 { FIRST_FRAME_STALL } else { LATER_FRAME_STALL }));
        if self.received.is_empty() {
            let mut frames = Vec::new();
            self.inner.receiver.receive(&mut frames).await?;
            self.received = frames.into();
        }
        *self.waiting.lock() = None;
        let frame = self.received.pop_front().ok_or_else(|| Cause::CLOSED.with(""))?;
        self.flights += 1;
        match &frame[..] {
            [NOTICE, label @ ..] => Err(Failure::from_notice(label)),
            _ if !are_records(&frame) => Err(Cause::NO_TLS.with("")),
            _ if frame.len() > FLIGHT_BYTES || self.flights > FLIGHTS => {
                Err(Cause::PROTOCOL.with("the handshake is too long"))
            }
            _ => Ok(frame),
        }
    }
}

fn notice(cause: Cause) -> Bytes {
    [&[NOTICE], cause.label.as_bytes()].concat().into()
}

/// Polls `future` once, and returns its output if it is ready.
pub(crate) fn now_or_never<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(unconstrained(future)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Returns the name that the listener's certificate must contain when dialing `host`.
pub(crate) fn expected_name(endpoint: Endpoint, host: &str) -> Result<ServerName<'static>, Failure> {
    // The verifier doesn't check the host name of a message bus, so any placeholder works.
    let host = if endpoint == Endpoint::Bus { "bus" } else { host };
    ServerName::try_from(host.to_owned())
        .map_err(|_| Cause::WRONG_NAME.with(format!("`{host}` is neither a DNS name nor an IP address")))
}

fn feed(tls: &mut rustls::Connection, mut flight: &[u8]) -> Result<(), Failure> {
    while !flight.is_empty() {
        if tls.read_tls(&mut flight).map_err(|error| Cause::PROTOCOL.with(error))? == 0 {
            return Err(Cause::CLOSED.with(""));
        }
        tls.process_new_packets()?;
    }
    Ok(())
}
