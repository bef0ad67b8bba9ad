//! Consumers, and the requests that they get.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use atomix_resource::Bytes;
use atomix_resource::encoding::decode_value;
use atomix_resource::stream::StreamEnd;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc::{self, error::TrySendError};

use super::core::Asker;
use super::driver::Order;
use super::error::BusError;
use super::frame::End;
use super::message::encode;
use super::opened::Opened;

/// Requests that wait for a consumer. With more, it is busy.
const QUEUE: usize = 1_024;

/// A request that a consumer has to answer.
#[derive(Debug)]
pub(super) struct Incoming {
    pub(super) message: Bytes,
    pub(super) answering: Answering,
}

/// Answers a request. If it is dropped without an answer, the caller gets an error.
#[derive(Debug)]
pub(super) struct Answering {
    pub(super) orders: mpsc::UnboundedSender<Order>,
    /// `None` once it was answered.
    pub(super) asker: Option<Asker>,
}

impl Answering {
    pub(super) fn end(mut self, end: End) {
        self.send(end);
    }

    fn send(&mut self, end: End) {
        if let Some(asker) = self.asker.take() {
            // If the bus is closed, the caller has lost its connection.
            let _ = self.orders.send(Order::Answer(asker, end));
        }
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.send(End::Unanswered);
    }
}

/// The queues of this client's consumers, by name.
#[derive(Debug, Default)]
pub(super) struct Consumers(Mutex<Queues>);

#[derive(Debug, Default)]
struct Queues {
    by_name: BTreeMap<String, Vec<(u64, mpsc::Sender<Incoming>)>>,
    last: u64,
    is_over: bool,
}

impl Consumers {
    fn add(&self, name: &str) -> (u64, mpsc::Receiver<Incoming>) {
        let (sender, receiver) = mpsc::channel(QUEUE);
        let mut queues = self.0.lock();
        queues.last += 1;
        let number = queues.last;
        if !queues.is_over {
            queues.by_name.entry(name.into()).or_default().push((number, sender));
        }
        (number, receiver)
    }

    /// Returns whether it was the last one of its name.
    fn remove(&self, name: &str, number: u64) -> bool {
        let mut queues = self.0.lock();
        let Some(of_name) = queues.by_name.get_mut(name) else { return false };
        of_name.retain(|(of, _)| *of != number);
        let was_last = of_name.is_empty();
        if was_last {
            queues.by_name.remove(name);
        }
        was_last
    }

    pub(super) fn names(&self) -> BTreeSet<String> {
        self.0.lock().by_name.keys().cloned().collect()
    }

    /// Gives a request to a consumer. They take turns.
    pub(super) fn deliver(&self, name: &str, mut incoming: Incoming) {
        let mut queues = self.0.lock();
        let Some(of_name) = queues.by_name.get_mut(name) else {
            return incoming.answering.end(End::NoConsumer);
        };
        for _ in 0..of_name.len() {
            of_name.rotate_left(1);
            let Some((_, queue)) = of_name.last() else { break };
            incoming = match queue.try_send(incoming) {
                Ok(()) => return,
                Err(TrySendError::Full(incoming) | TrySendError::Closed(incoming)) => incoming,
            };
        }
        incoming.answering.end(End::Busy);
    }

    /// No more requests come.
    pub(super) fn end(&self) {
        let mut queues = self.0.lock();
        queues.is_over = true;
        queues.by_name.clear();
    }
}

/// Takes the requests to a name: messages of the type `Q`, to be answered with an `A`. Dropping this withdraws the consumer.
pub struct Consumer<Q, A> {
    bus: Arc<Opened>,
    name: String,
    number: u64,
    requests: mpsc::Receiver<Incoming>,
    types: PhantomData<fn(Q) -> A>,
}

impl<Q: DeserializeOwned, A: Serialize> Consumer<Q, A> {
    pub(super) fn new(bus: Arc<Opened>, name: &str) -> Self {
        let (number, requests) = bus.consumers.add(name);
        Consumer { bus, name: name.into(), number, requests, types: PhantomData }
    }

    /// Waits for the next request. If the future is dropped, no request is lost. A message that does not
    /// decode as a `Q` is refused, and its caller gets [`BusError::Unreadable`].
    ///
    /// # Errors
    /// [`StreamEnd::Ended`] if the client has ended, or the bus was deleted.
    pub async fn next(&mut self) -> Result<Request<Q, A>, StreamEnd> {
        loop {
            let Incoming { message, answering } = self.requests.recv().await.ok_or(StreamEnd::Ended)?;
            match decode_value(&message) {
                Ok(message) => return Ok(Request { message, answering, answer: PhantomData }),
                Err(error) => answering.end(End::Unreadable(error.to_string())),
            }
        }
    }
}

impl<Q, A> Drop for Consumer<Q, A> {
    fn drop(&mut self) {
        if self.bus.consumers.remove(&self.name, self.number) {
            self.bus.show_detached();
        }
        // The program has not seen these.
        while let Ok(incoming) = self.requests.try_recv() {
            self.bus.consumers.deliver(&self.name, incoming);
        }
    }
}

impl<Q, A> fmt::Debug for Consumer<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A request of another client. If it is dropped without an answer, the caller gets [`BusError::Unanswered`].
pub struct Request<Q, A> {
    message: Q,
    answering: Answering,
    answer: PhantomData<fn(A)>,
}

impl<Q, A: Serialize> Request<Q, A> {
    /// The message.
    pub fn message(&self) -> &Q {
        &self.message
    }

    /// Answers the request.
    ///
    /// # Errors
    /// [`BusError::Unreadable`] or [`BusError::TooLarge`] if this can't be sent. The caller gets [`BusError::Unanswered`].
    pub fn reply(self, answer: &A) -> Result<(), BusError> {
        let answer = encode(answer)?;
        self.answering.end(End::Answered(answer));
        Ok(())
    }
}

impl<Q: fmt::Debug, A> fmt::Debug for Request<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request").field("message", &self.message).finish_non_exhaustive()
    }
}
