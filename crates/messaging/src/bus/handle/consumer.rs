//! The receiving side of a bus: consumers and the requests that they handle.

use std::fmt;
use std::future::{pending, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use atomix_resource::Joinable;
use atomix_resource::encoding::decode_value;
use atomix_resource::stream::StreamEnd;
use futures_core::Stream;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::task::coop;

use super::core::Asker;
use super::driver::Instruction;
use super::frame::End;
use super::inbox::{Effect, Inbox};
use super::inner::BusInner;
use super::message::encode;
use crate::bus::error::BusError;

/// The inbox that the driver and the consumers share.
#[derive(Debug)]
pub(super) struct Consumers {
    inbox: Mutex<Inbox>,
    /// A weak sender, because the driver holds a reference to this struct and must not keep its own channel
    /// open.
    instructions: mpsc::WeakUnboundedSender<Instruction>,
}

/// Keeps `Request` unwind-safe, which is part of the released API. This is sound because no application code
/// runs while the inbox is locked.
impl std::panic::RefUnwindSafe for Consumers {}

impl Consumers {
    pub(super) fn new(instructions: mpsc::WeakUnboundedSender<Instruction>) -> Arc<Self> {
        Arc::new(Consumers { inbox: Mutex::default(), instructions })
    }

    /// Calls `change` with the inbox locked, and then carries out the resulting effects.
    pub(super) fn with<T>(&self, change: impl FnOnce(&mut Inbox) -> T) -> T {
        let mut inbox = self.inbox.lock();
        let result = change(&mut inbox);
        let mut wakers = Vec::new();
        // Send instructions while holding the lock, so that a rejection can't reach the driver after a
        // `Ready` that was produced later.
        for effect in inbox.take_effects() {
            match effect {
                Effect::Wake(waker) => wakers.push(waker),
                Effect::Refuse(asker, end) => self.instruct(Instruction::Answer(asker, end)),
                Effect::Ready(caller, name) => self.instruct(Instruction::Ready(caller, name)),
            }
        }
        drop(inbox);
        wakers.into_iter().for_each(std::task::Waker::wake);
        result
    }

    fn instruct(&self, instruction: Instruction) {
        // If the bus is closed, the caller has lost its connection, so there is nobody to notify.
        if let Some(instructions) = self.instructions.upgrade() {
            let _ = instructions.send(instruction);
        }
    }
}

/// Sends a request's outcome to the driver when dropped. Unless `end` was called, the caller gets
/// `BusError::Unanswered`.
struct Responder {
    consumers: Arc<Consumers>,
    /// A strong sender, which keeps the driver running until the response is sent.
    instructions: mpsc::UnboundedSender<Instruction>,
    asker: Asker,
    end: End,
}

impl Responder {
    fn end(mut self, end: End) {
        self.end = end;
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.consumers.with(|inbox| inbox.finish(self.asker));
        let end = std::mem::replace(&mut self.end, End::Unanswered);
        // If the bus is closed, the caller has lost its connection, so there is nobody to respond to.
        let _ = self.instructions.send(Instruction::Answer(self.asker, end));
    }
}

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The receiving side of a message bus. A consumer is registered under a name and receives requests that are
/// sent to that name. Each request contains a message of type `Q` and expects a response of type `A`.
///
/// Dropping the consumer unregisters it.
///
/// This type also implements [`Stream`]. If [`Consumer::next`] would fail, the stream yields that error once
/// and then closes.
#[must_use = "dropping it stops serving the name"]
pub struct Consumer<Q, A> {
    bus: Arc<BusInner>,
    name: Arc<str>,
    number: u64,
    /// Whether the stream already yielded its final error.
    is_over: bool,
    /// Resolves when a lost guard has blocked the client's recovery for too long. Created on first use.
    blocked: Mutex<Option<Task>>,
    types: PhantomData<fn(Q) -> A>,
}

impl<Q: DeserializeOwned, A: Serialize> Consumer<Q, A> {
    pub(super) fn new(bus: Arc<BusInner>, name: &str) -> Self {
        let name = name.into();
        let number = bus.consumers.with(|inbox| inbox.add(&name));
        Consumer { bus, name, number, is_over: false, blocked: Mutex::new(None), types: PhantomData }
    }

    /// Waits for the next request and returns it.
    ///
    /// A request whose message can't be decoded as a `Q` is skipped, and its sender gets
    /// [`BusError::Unreadable`].
    ///
    /// This method is cancel safe: if you drop the future before it completes, no request is lost.
    ///
    /// # Errors
    /// Fails with [`StreamEnd::Ended`] if the client has stopped or the bus was deleted, and with
    /// [`StreamEnd::RecoveryBlocked`] while a lost guard keeps the client from recovering.
    pub async fn next(&mut self) -> Result<Request<Q, A>, StreamEnd> {
        let mut waiting = WaitGuard(Some(self));
        let request = poll_fn(|cx| self.poll(cx)).await;
        waiting.0 = None;
        request
    }

    fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<Request<Q, A>, StreamEnd>> {
        loop {
            // Use tokio's cooperative budget, so that a consumer with a long queue doesn't starve the driver.
            let budget = ready!(coop::poll_proceed(cx));
            let consumers = &self.bus.consumers;
            let Poll::Ready(taken) = consumers.with(|inbox| inbox.take(&self.name, self.number, cx.waker()))
            else {
                ready!(self.poll_blocked(cx));
                consumers.with(|inbox| inbox.stop_waiting(&self.name, self.number));
                return Poll::Ready(Err(StreamEnd::RecoveryBlocked));
            };
            budget.made_progress();
            let (asker, message) = taken.ok_or(StreamEnd::Ended)?;
            let instructions = self.bus.instructions.clone();
            let answering =
                Responder { consumers: consumers.clone(), instructions, asker, end: End::Unanswered };
            match decode_value(&message) {
                Ok(message) => return Poll::Ready(Ok(Request { message, answering, answer: PhantomData })),
                Err(error) => answering.end(End::Unreadable(error.to_string())),
            }
        }
    }

    fn poll_blocked(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut blocked = self.blocked.lock();
        let wait = || {
            let handle = self.bus.handle.clone();
            Box::pin(async move { handle.recovery_blocked().await }) as Task
        };
        ready!(blocked.get_or_insert_with(wait).as_mut().poll(cx));
        *blocked = None;
        Poll::Ready(())
    }
}

/// Removes a consumer from the list of idle consumers if its call to [`Consumer::next`] is canceled.
struct WaitGuard<'a, Q, A>(Option<&'a Consumer<Q, A>>);

impl<Q, A> Drop for WaitGuard<'_, Q, A> {
    fn drop(&mut self) {
        if let Some(Consumer { bus, name, number, .. }) = self.0 {
            bus.consumers.with(|inbox| inbox.stop_waiting(name, *number));
        }
    }
}

impl<Q: DeserializeOwned, A: Serialize> Stream for Consumer<Q, A> {
    type Item = Result<Request<Q, A>, StreamEnd>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let request = ready!(Consumer::poll(&self, cx));
        self.is_over = request.is_err();
        Poll::Ready(Some(request))
    }
}

impl<Q, A> Drop for Consumer<Q, A> {
    fn drop(&mut self) {
        if self.bus.consumers.with(|inbox| inbox.remove(&self.name, self.number)) {
            self.bus.show_detached();
        }
    }
}

impl<Q, A> fmt::Debug for Consumer<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A request that a [`Consumer`] received from the message bus.
///
/// Call [`reply`](Self::reply) to respond. If you drop the request without responding, its sender gets
/// [`BusError::Unanswered`].
#[must_use = "dropping it leaves the request unanswered"]
pub struct Request<Q, A> {
    message: Q,
    answering: Responder,
    answer: PhantomData<fn(A)>,
}

impl<Q, A: Serialize> Request<Q, A> {
    /// Returns the message that the producer sent.
    pub fn message(&self) -> &Q {
        &self.message
    }

    /// Returns `true` if the sender is no longer waiting for a response, because it dropped its future, timed
    /// out or went away.
    ///
    /// A [one-way request](crate::bus#cancellation) is never abandoned.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.answering.consumers.with(|inbox| inbox.is_abandoned(self.answering.asker))
    }

    /// Waits until the request [is abandoned](Request::is_abandoned) by its sender. Your handler can use this
    /// to stop working on a response that nobody is waiting for.
    ///
    /// ```
    /// # async fn render(page: &str) -> String { page.into() }
    /// async fn handle(request: atomix_messaging::Request<String, String>) {
    ///     let page = request.message().clone();
    ///     tokio::select! {
    ///         html = render(&page) => drop(request.reply(&html)),
    ///         () = request.abandoned() => {}
    ///     }
    /// }
    /// ```
    pub fn abandoned(&self) -> Joinable<impl Future<Output = ()> + Send + use<Q, A>> {
        let watch = self.answering.consumers.with(|inbox| inbox.watch(self.answering.asker));
        Joinable::new(async move {
            if let Some(mut watch) = watch
                && watch.wait_for(|is_abandoned| *is_abandoned).await.is_err()
            {
                // The request finished without being abandoned, so this future never completes.
                pending().await
            }
        })
    }

    /// Sends `answer` to the producer as the response to this request.
    ///
    /// # Errors
    /// Fails with [`BusError::Unreadable`] if the response can't be encoded, or with [`BusError::TooLarge`]
    /// if it is too large. In both cases, the request's sender gets [`BusError::Unanswered`].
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
