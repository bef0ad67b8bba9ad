//! The receiving half of a connection.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use atomix_transport::{Allowance, FrameReceiver, TransportError};
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::net::tcp::OwnedReadHalf;
use tokio::time::{Sleep, sleep};

use crate::frame::{Parsed, take};

/// The size of the scratch buffer, and the minimum free capacity for each additional read into a connection's
/// own buffer.
const READ_BYTES: usize = 128 << 10;
/// Roughly the most that one call reads from the socket, so that a fast sender can't exhaust the receiver's
/// memory.
const CALL_BYTES: usize = 1 << 20;
/// How long to wait for the rest of a partially received frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);
/// The frame timeout is divided into this many consecutive timers. If this process is paused, the pause then
/// uses up only one timer instead of the whole timeout.
const STEPS: u32 = 10;

thread_local! {
    /// The buffer for the first read after a socket becomes readable. All connections on the thread share it.
    ///
    /// Only the bytes that arrived are copied out of it. An idle connection therefore needs no buffer, and a
    /// small frame doesn't keep a large allocation alive.
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

pub(crate) struct TcpReceiver {
    socket: OwnedReadHalf,
    limit: usize,
    /// The timeout for receiving the rest of a partial frame. It is `None` until `FrameReceiver::limit` is
    /// called, because code that sets no memory limit may use a runtime without timers.
    frame_timeout: Option<Duration>,
    /// Bytes that were received but not returned yet. Between calls, the buffer never holds a complete, valid
    /// frame.
    buffer: BytesMut,
    /// The progress of the frame timeout: how many of its `STEPS` timers have elapsed, and the timer that is
    /// running. `None` until the receiver has to wait in the middle of a frame.
    step: Option<(u32, Pin<Box<Sleep>>)>,
    allowance: Option<Allowance>,
}

impl TcpReceiver {
    pub(crate) fn new(socket: OwnedReadHalf, limit: usize) -> Self {
        TcpReceiver {
            socket,
            limit,
            frame_timeout: None,
            buffer: BytesMut::new(),
            step: None,
            allowance: None,
        }
    }

    /// Moves all complete frames from the buffer to `frames`, and returns whether there were any. If an
    /// invalid frame follows valid ones, the next call reports it.
    fn take_complete(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        let before = frames.len();
        loop {
            match take(&mut self.buffer, self.limit) {
                Ok(Parsed::Frame(payload)) => frames.push(payload),
                _ if frames.len() > before => break,
                other => return other.map(|_| false),
            }
        }
        self.step = None;
        if self.buffer.len() < READ_BYTES {
            // Copy the remainder into a new buffer, so that the old allocation is freed as soon as the
            // returned frames are dropped.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Ok(true)
    }

    /// Appends the available data to the buffer. Returns `false` at the end of the stream.
    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let read = ready!(SCRATCH.with_borrow_mut(|scratch| {
            let mut scratch = ReadBuf::new(scratch);
            Pin::new(&mut self.socket).poll_read(context, &mut scratch).map_ok(|()| {
                self.buffer.extend_from_slice(scratch.filled());
                scratch.filled().len()
            })
        }))?;
        // Keep reading as long as each read fills the available buffer space. A shorter read means that the
        // socket is drained.
        let mut taken = read;
        let mut filled = read == READ_BYTES;
        while filled && taken < CALL_BYTES {
            // Don't preallocate based on the frame's length field, which is untrusted. The buffer grows only
            // as data actually arrives.
            self.buffer.reserve(READ_BYTES);
            // Leave an error or the end of the stream for the next call, so that the frames before it are
            // returned first.
            taken += self.socket.try_read_buf(&mut self.buffer).unwrap_or(0);
            filled = self.buffer.len() == self.buffer.capacity();
        }
        Poll::Ready(Ok(read > 0))
    }

    /// Resolves to an error when a partially received frame times out.
    fn poll_overdue(&mut self, context: &mut Context<'_>) -> Poll<TransportError> {
        let Some(limit) = self.frame_timeout.filter(|_| !self.buffer.is_empty()) else {
            return Poll::Pending;
        };
        let (step, timer) = self.step.get_or_insert_with(|| (0, Box::pin(sleep(limit / STEPS))));
        while *step < STEPS {
            ready!(timer.as_mut().poll(context));
            timer.set(sleep(limit / STEPS));
            *step += 1;
        }
        Poll::Ready(TransportError::Lost(format!(
            "the other end didn't finish sending a frame within {limit:?}; check the network"
        )))
    }
}

#[async_trait]
impl FrameReceiver for TcpReceiver {
    fn limit(&mut self, allowance: Allowance) {
        self.allowance = Some(allowance);
        self.frame_timeout = Some(FRAME_TIMEOUT);
    }

    async fn receive(&mut self, frames: &mut Vec<Bytes>) -> Result<bool, TransportError> {
        while !self.take_complete(frames)? {
            if let Some(allowance) = &mut self.allowance {
                allowance.hold(self.buffer.len())?;
            }
            let open = poll_fn(|context| match self.poll_read(context) {
                Poll::Pending => self.poll_overdue(context).map(Err),
                read => read.map_err(|error| TransportError::Lost(error.to_string())),
            });
            match open.await? {
                true => {}
                false if self.buffer.is_empty() => return Ok(false),
                false => {
                    return Err(TransportError::Lost(
                        "the other end closed the connection in the middle of a message".into(),
                    ));
                }
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::task::yield_now;
    use tokio::time::advance;

    use super::*;
    use crate::TcpOptions;
    use crate::frame::header;

    type Received = Poll<Result<bool, TransportError>>;

    async fn pair() -> (TcpStream, TcpReceiver) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        near.set_nodelay(true).unwrap();
        let far = listener.accept().await.unwrap().0;
        let options = TcpOptions::default();
        (
            near,
            TcpReceiver {
                frame_timeout: Some(FRAME_TIMEOUT),
                ..TcpReceiver::new(far.into_split().0, options.frame_bytes)
            },
        )
    }

    async fn poll(far: &mut TcpReceiver) -> Received {
        poll_fn(|context| Poll::Ready(far.receive(&mut Vec::new()).as_mut().poll(context))).await
    }

    /// Delivers a byte after some seconds. Never waits, because a wait would move the paused clock.
    async fn deliver((near, far): &mut (TcpStream, TcpReceiver), seconds: u64, byte: u8) -> Received {
        advance(Duration::from_secs(seconds)).await;
        let before = far.buffer.len();
        let mut received = poll(far).await;
        near.write_all(&[byte]).await.unwrap();
        while received.is_pending() && far.buffer.len() == before {
            yield_now().await;
            received = poll(far).await;
        }
        received
    }

    // Threat: A client sends or reads slowly.
    #[tokio::test(start_paused = true)]
    async fn a_trickled_frame_runs_out_of_time() {
        let mut pair = pair().await;
        let bytes = header(&[]);
        for byte in &bytes[..10] {
            assert_eq!(deliver(&mut pair, 3, *byte).await, Poll::Pending);
        }
        let late = deliver(&mut pair, 3, bytes[10]).await;
        assert!(
            matches!(&late, Poll::Ready(Err(error)) if error.to_string().contains("within 30s")),
            "{late:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn each_frame_has_its_own_time_and_a_freeze_does_not_use_it_up() {
        let mut pair = pair().await;
        for _ in 0..5 {
            for (at, byte) in header(&[]).into_iter().enumerate() {
                let received = deliver(&mut pair, if at == 5 { 3_600 } else { 1 }, byte).await;
                assert_eq!(received, if at == 11 { Poll::Ready(Ok(true)) } else { Poll::Pending });
            }
        }
    }

    #[tokio::test]
    async fn an_idle_connection_keeps_no_buffer_and_no_timer() {
        let (mut near, mut far) = pair().await;
        for payload in [vec![7; 10], vec![7; 1 << 20]] {
            let bytes = [&header(&payload), &payload[..]].concat();
            let mut frames = Vec::new();
            let (sent, received) = tokio::join!(near.write_all(&bytes), far.receive(&mut frames));
            assert!(sent.is_ok() && received == Ok(true) && frames == [payload]);
            assert_eq!(poll(&mut far).await, Poll::Pending);
            assert!(frames[0].is_unique() && far.buffer.capacity() == 0 && far.step.is_none());
        }
    }
}
