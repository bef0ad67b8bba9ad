//! The sending side of a bus: producers and the futures that wait for their responses.

use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use atomix_resource::Bytes;
use atomix_resource::encoding::decode_value;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};

use super::DistributedMessageBus;
use super::driver::{Instruction, PendingRequest};
use super::limits::{UNFINISHED_BYTES, charge};
use super::message::encode;
use crate::bus::error::BusError;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The sending side of a message bus, returned by [`DistributedMessageBus::producer`]. A producer sends its
/// requests to the consumers that are registered under one name.
#[derive(Clone, Debug)]
pub struct Producer {
    bus: DistributedMessageBus,
    name: Arc<str>,
    timeout: Duration,
    buffer: usize,
}

/// # Sending
impl Producer {
    /// Sends `message` to one of the consumers, and returns a future that resolves to its response.
    ///
    /// The request is submitted as soon as you call this method. To send a one-way message, drop the future
    /// without polling it. If you drop the future after polling it, the request is
    /// [abandoned](crate::bus#cancellation), and is only handled if no other request is waiting.
    ///
    /// # Errors
    /// See [`BusError`] for the ways in which a request can fail. If [`BusError::is_not_done`] returns
    /// `true`, the request definitely wasn't handled, so you can safely retry it.
    pub fn send<Q, A>(&self, message: &Q) -> impl Future<Output = Result<A, BusError>> + Send + use<Q, A>
    where
        Q: Serialize + ?Sized,
        A: DeserializeOwned,
    {
        let answer = self.ask(message);
        async move { decode_value(&answer?.await?).map_err(BusError::UnreadableAnswer) }
    }
}

/// # Settings
impl Producer {
    /// Sets the timeout for this producer's requests. The default is 10 seconds.
    ///
    /// The timeout includes any time that a request spends waiting because the consumers are busy.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Limits the total size of unfinished requests, in bytes. Once the limit is reached, this producer's
    /// calls fail with [`BusError::Busy`]. The default is 256 MiB.
    ///
    /// The unfinished requests of all producers that share this open bus count toward the limit.
    ///
    /// ```
    /// # fn thumbnails(bus: &atomix_messaging::DistributedMessageBus) -> atomix_messaging::Producer {
    /// bus.producer("thumbnails").with_buffer(32 << 20)
    /// # }
    /// ```
    #[must_use]
    pub fn with_buffer(mut self, bytes: usize) -> Self {
        self.buffer = bytes;
        self
    }
}

impl Producer {
    pub(super) fn new(bus: DistributedMessageBus, name: &str) -> Self {
        Producer { bus, name: name.into(), timeout: DEFAULT_TIMEOUT, buffer: UNFINISHED_BYTES }
    }

    fn ask(&self, message: &(impl Serialize + ?Sized)) -> Result<Answer, BusError> {
        let opened = self.bus.inner()?;
        let (answer, receiver) = oneshot::channel();
        let number = Arc::new(AtomicU64::new(0));
        let admitted = encode(message).and_then(|message| {
            let reservation = BufferReservation::reserve(&opened.unfinished, charge(&message), self.buffer);
            Ok((message, reservation.ok_or(BusError::Busy)?))
        });
        match admitted {
            Ok((message, reservation)) => {
                let instruction = Instruction::Ask {
                    name: self.name.clone(),
                    message,
                    within: self.timeout,
                    number: number.clone(),
                    asking: PendingRequest { reservation, answer },
                };
                opened.instructions.send(instruction).map_err(|_| BusError::NotOpen)?;
            }
            // Report the error as the answer, so that the driver counts the request if it becomes one-way.
            Err(error) => _ = answer.send(Err(error)),
        }
        Ok(Answer { receiver, instructions: opened.instructions.downgrade(), number, stage: Stage::Unpolled })
    }
}

/// The buffer space that one unfinished request uses. Dropping the reservation frees the space.
#[derive(Debug)]
pub(super) struct BufferReservation {
    used: Arc<AtomicUsize>,
    bytes: usize,
}

impl BufferReservation {
    /// Reserves `bytes`, or returns `None` if the total would exceed `max`. A request of any size is allowed
    /// if it is the only unfinished one.
    fn reserve(used: &Arc<AtomicUsize>, bytes: usize, max: usize) -> Option<Self> {
        let before = used.fetch_add(bytes, Ordering::Relaxed);
        let reservation = BufferReservation { used: used.clone(), bytes };
        (before == 0 || before + bytes <= max).then_some(reservation)
    }
}

impl Drop for BufferReservation {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// A future that resolves to a request's response. Dropping it early makes the request one-way if the future
/// was never polled, and abandons the request otherwise.
struct Answer {
    receiver: oneshot::Receiver<Result<Bytes, BusError>>,
    /// A weak sender, so that a pending request doesn't keep the bus open.
    instructions: mpsc::WeakUnboundedSender<Instruction>,
    number: Arc<AtomicU64>,
    stage: Stage,
}

enum Stage {
    Unpolled,
    Awaited,
    Finished,
}

impl Future for Answer {
    type Output = Result<Bytes, BusError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.stage = Stage::Awaited;
        let answer = ready!(Pin::new(&mut self.receiver).poll(cx));
        self.stage = Stage::Finished;
        Poll::Ready(answer.unwrap_or(Err(BusError::Disconnected)))
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        let instruction = match self.stage {
            Stage::Unpolled => Instruction::Detach(
                self.number.clone(),
                mem::replace(&mut self.receiver, oneshot::channel().1),
            ),
            Stage::Awaited => Instruction::Abandon(self.number.clone()),
            Stage::Finished => return,
        };
        if let Some(instructions) = self.instructions.upgrade() {
            // If the bus is closed, the request has already finished.
            let _ = instructions.send(instruction);
        }
    }
}
