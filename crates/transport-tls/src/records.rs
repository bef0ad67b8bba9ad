//! The sending and receiving halves of an established TLS connection.
//!
//! The caller's frames are called *outer frames*. They are concatenated into one plaintext stream, each as a
//! little-endian `u32` length followed by the payload. The stream is encrypted into TLS records, which travel
//! in the wrapped transport's frames, called *inner frames*. An inner frame always contains whole records.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufWriter, Write};
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use atomix_transport::{Allowance, Connection, FrameReceiver, FrameSender, TransportError};
use bytes::{Buf, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep};

/// The maximum payload size of a plaintext frame.
pub(crate) const FRAME_BYTES: usize = 4 << 20;
/// How long to wait for the rest of a partially received plaintext frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum amount of plaintext in one TLS record.
const RECORD_BYTES: usize = 16 << 10;
const HEADER_BYTES: usize = 4;

/// The state that both halves share. Neither half holds the lock across an `await`.
struct Session {
    tls: Mutex<rustls::Connection>,
    /// The time when the connection must close, which is shortly before the other end's certificate expires.
    /// `None` if the other end has no certificate.
    expires_at: Option<SystemTime>,
}

impl Session {
    fn time_left(&self) -> Result<Duration, TransportError> {
        let left = self.expires_at.map_or(Ok(Duration::MAX), |end| end.duration_since(SystemTime::now()));
        left.map_err(|_| {
            TransportError::Lost(
                "the certificate that the other end used to connect has expired or is about to expire".into(),
            )
        })
    }
}

/// Returns a random time up to one minute before a certificate expires.
///
/// The jitter keeps all connections that use the certificate from closing at the same moment, which followers
/// would mistake for a leader failure.
fn jitter_expiry(end: SystemTime) -> SystemTime {
    let left = end.duration_since(SystemTime::now()).unwrap_or_default();
    let window = (left.as_secs() / 4).min(60) * 1_000;
    end - Duration::from_millis(RandomState::new().hash_one(left) % (window + 1))
}

/// Wraps `inner` in an established TLS session. `sealed` holds any encrypted frames that arrived together
/// with the end of the handshake.
pub(crate) fn wrap(
    inner: Connection,
    tls: rustls::Connection,
    sealed: Vec<Bytes>,
    expires_at: Option<SystemTime>,
) -> Connection {
    let expires_at = expires_at.map(jitter_expiry);
    let session = Arc::new(Session { tls: Mutex::new(tls), expires_at });
    let sender = Box::new(TlsSender { inner: inner.sender, session: session.clone() });
    let receiver = Box::new(TlsReceiver {
        inner: inner.receiver,
        session,
        sealed,
        plain: BytesMut::new(),
        deadline: None,
        alarm: Box::pin(sleep(Duration::ZERO)),
        failed: None,
        allowance: None,
    });
    Connection { peer: inner.peer, remote: inner.remote, sender, receiver }
}

/// Returns true if `frame` consists of one or more whole TLS records.
pub(crate) fn are_records(mut frame: &[u8]) -> bool {
    while let [20..=23, 3, _, high, low, rest @ ..] = frame {
        match rest.get(usize::from(u16::from_be_bytes([*high, *low]))..) {
            Some([]) => return true,
            Some(rest) => frame = rest,
            None => break,
        }
    }
    false
}

/// Removes and returns the TLS records that are waiting to be sent.
pub(crate) fn outgoing(tls: &mut rustls::Connection) -> io::Result<Bytes> {
    let mut records = Vec::new();
    while tls.wants_write() {
        tls.write_tls(&mut records)?;
    }
    Ok(records.into())
}

fn check_length(length: usize) -> Result<(), TransportError> {
    if length > FRAME_BYTES {
        return Err(TransportError::BadFrame(format!(
            "the frame length of {length} bytes exceeds the limit of {FRAME_BYTES}"
        )));
    }
    Ok(())
}

fn broken(error: impl std::fmt::Display) -> TransportError {
    TransportError::BadFrame(format!("TLS: {error}"))
}

struct TlsSender {
    inner: Box<dyn FrameSender>,
    session: Arc<Session>,
}

#[async_trait]
impl FrameSender for TlsSender {
    /// Encrypts and sends `frames`. The only `await` is on the inner transport, so `Links` usually completes
    /// the call in a single poll.
    async fn send(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        self.session.time_left()?;
        frames.iter().try_for_each(|frame| check_length(frame.len()))?;
        let mut sealed = Vec::new();
        Sealer { session: &self.session, sealed: &mut sealed }.seal(frames).map_err(broken)?;
        self.inner.send(&mut sealed).await
    }
}

/// A writer that encrypts the data from each `write` call into one frame for the wrapped transport.
struct Sealer<'a> {
    session: &'a Session,
    sealed: &'a mut Vec<Bytes>,
}

impl Sealer<'_> {
    /// Encrypts `frames` through a buffer, so that small frames share a TLS record. Large frames bypass the
    /// buffer.
    fn seal(self, frames: &mut Vec<Bytes>) -> io::Result<()> {
        let total: usize = frames.iter().map(|frame| HEADER_BYTES + frame.len()).sum();
        let mut writer = BufWriter::with_capacity(total.min(RECORD_BYTES), self);
        for frame in frames.drain(..) {
            writer.write_all(&(frame.len() as u32).to_le_bytes())?;
            writer.write_all(&frame)?;
        }
        writer.flush()
    }
}

impl Write for Sealer<'_> {
    fn write(&mut self, plain: &[u8]) -> io::Result<usize> {
        let mut tls = self.session.tls.lock();
        let taken = tls.writer().write(&plain[..plain.len().min(3 * RECORD_BYTES)])?;
        self.sealed.push(outgoing(&mut tls)?);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct TlsReceiver {
    inner: Box<dyn FrameReceiver>,
    session: Arc<Session>,
    /// Frames that were received from the wrapped transport but not decrypted yet.
    sealed: Vec<Bytes>,
    /// The part of the next plaintext frame that was decrypted so far.
    plain: BytesMut,
    /// The time by which the partial frame in `plain` must be complete.
    deadline: Option<Instant>,
    /// Wakes the receiver to check `deadline` and the certificate's expiration.
    ///
    /// The timer is never set more than [`FRAME_TIMEOUT`] ahead, so it always fires before a new deadline
    /// passes. This avoids resetting a timer for every frame.
    alarm: Pin<Box<Sleep>>,
    failed: Option<TransportError>,
    allowance: Option<Allowance>,
}

impl TlsReceiver {
    fn decrypt(&mut self) -> Result<(), TransportError> {
        self.plain.reserve(self.sealed.iter().map(Bytes::len).sum());
        for frame in mem::take(&mut self.sealed) {
            if !are_records(&frame) {
                return Err(broken("a frame does not consist of whole records"));
            }
            let mut tls = self.session.tls.lock();
            let mut rest = &frame[..];
            while !rest.is_empty() {
                if tls.read_tls(&mut rest).map_err(broken)? == 0 {
                    return Err(broken("records follow the end of the session"));
                }
                let processed = tls.process_new_packets();
                let mut reader = tls.reader();
                while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                    self.plain.extend_from_slice(chunk);
                    let length = chunk.len();
                    reader.consume(length);
                }
                processed.map_err(broken)?;
            }
        }
        Ok(())
    }

    fn take_complete(&mut self, frames: &mut Vec<Bytes>) -> Result<(), TransportError> {
        while let Some(header) = self.plain.first_chunk() {
            let length = u32::from_le_bytes(*header) as usize;
            check_length(length)?;
            if self.plain.len() < HEADER_BYTES + length {
                break;
            }
            self.plain.advance(HEADER_BYTES);
            frames.push(self.plain.split_to(length).freeze());
            self.deadline = None;
        }
        if self.deadline.is_none() {
            // Copy the start of the next frame into a new buffer, so that it doesn't keep the memory of
            // earlier frames alive.
            self.plain = BytesMut::from(&self.plain[..]);
        }
        Ok(())
    }

    /// Returns how long the receiver may wait for more data. If there is a partial frame without a deadline,
    /// sets its deadline.
    fn receive_timeout(&mut self) -> Result<Duration, TransportError> {
        if self.plain.is_empty() {
            return Ok(FRAME_TIMEOUT);
        }
        let now = Instant::now();
        match self.deadline.get_or_insert(now + FRAME_TIMEOUT).saturating_duration_since(now) {
            Duration::ZERO => Err(TransportError::Lost(format!(
                "the other end didn't finish sending a frame within {FRAME_TIMEOUT:?}"
            ))),
            left => Ok(left),
        }
    }
}

#[async_trait]
impl FrameReceiver for TlsReceiver {
    fn limit(&mut self, allowance: Allowance) {
        self.inner.limit(allowance.share());
        self.allowance = Some(allowance);
    }

    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        let before = frames.len();
        loop {
            let valid_for = self.session.time_left()?;
            if self.failed.is_none() {
                let decrypted = self.decrypt();
                self.failed = self.take_complete(frames).and(decrypted).err();
            }
            if frames.len() > before {
                return Ok(true);
            }
            if let Some(error) = &self.failed {
                return Err(error.clone());
            }
            if let Some(allowance) = &mut self.allowance {
                allowance.hold(self.plain.len())?;
            }
            let wait = self.receive_timeout()?.min(valid_for);
            if self.alarm.is_elapsed() {
                self.alarm.as_mut().reset(Instant::now() + wait);
            }
            tokio::select! {
                biased;
                open = self.inner.receive(&mut self.sealed) => match open? {
                    true => {}
                    false if self.plain.is_empty() => return Ok(false),
                    false => return Err(TransportError::Lost(
                        "the other end closed the connection in the middle of a message".into())),
                },
                () = &mut self.alarm => {}
            }
        }
    }
}
