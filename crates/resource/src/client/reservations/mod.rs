//! Reduces conflicts between concurrent read-modify-write updates of the same key.
//!
//! Within one client, updates of a key wait in a local [`queue`], and [`exchange`] combines them into batches.
//! Across clients, an update of a contended key asks the servers for a reservation.

mod batch;
pub(crate) mod exchange;
mod queue;
mod swap;

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Poll;
use std::time::Duration;

use atomix_protocol::client::Consistency;
use atomix_protocol::{Index, LocalTime, Sequence, codec};
use atomix_session::{Session, SessionState, Subscription};
use bytes::Bytes;
use tokio::sync::oneshot;

use self::batch::Offer;
use self::exchange::Terms;
use self::queue::{Queues, Ticket};
use crate::client::handle::Handle;
use crate::client::own_writes::{ClosureLog, SeenRead};
use crate::client::retry::pause_after_conflict;
use crate::error::ResourceError;
use crate::state::operation::{Answer, Apply, Operation};
use crate::state::reservations::MAX_HOLD_MS;
use crate::state::resource::Resource;
use crate::wire::reservations::{KeyHash, Reservation, ReservationRequest};

/// How long an update may keep other updates waiting, in milliseconds. For a reservation on the servers, the
/// requested time doubles after each failed write.
const HOLD_MS: u32 = 500;
/// How long the client can be disconnected before an update stops waiting for earlier ones. Without this
/// limit, the timeouts of all queued updates would add up during an outage.
const OUTAGE: Duration = Duration::from_secs(2);
/// The maximum number of times that a reservation's duration is doubled.
const MAX_DOUBLINGS: u32 = 7;

/// A resource whose clients can reserve a contended key before they update it. The resource keeps the
/// reservations in a [`Reservations`](crate::reservations::Reservations) value in its state.
pub trait Reservable: Resource + Apply<Self::Take> + Apply<Self::End> {
    /// The command that requests a reservation.
    type Take: Operation<Reply = Reservation> + From<ReservationRequest>;
    /// The command that ends a reservation, or cancels the request for one.
    type End: Operation + From<Sequence>;
}

/// Tracks one client's in-progress updates to a resource, so that updates to the same key run one at a time.
#[derive(Debug, Default)]
pub struct Updates {
    queues: Mutex<Queues>,
    /// Whether the servers have rejected the command of [`Updates::swap`] as unknown.
    lacks_swap: AtomicBool,
}

fn hold() -> Duration {
    Duration::from_millis(HOLD_MS.into())
}

impl Updates {
    /// Returns the `Updates` value that all of the client's handles to this resource share.
    #[must_use]
    pub fn of<R: Resource>(handle: &Handle<R>) -> Arc<Self> {
        Self::at(&**handle.session(), handle.path())
    }

    /// Like [`Updates::of`], but identifies the resource by its path.
    pub(crate) fn at(session: &dyn Session, path: &str) -> Arc<Self> {
        match session.locals() {
            Some(locals) => locals.get_or_create(&path.into(), |_| true, Arc::default),
            None => Arc::default(),
        }
    }

    /// Starts an update of the encoded `key`, after waiting for this client's earlier updates of the same
    /// key.
    pub async fn begin<'a>(&'a self, session: &'a Arc<dyn Session>, key: &[u8]) -> Update<'a> {
        let update = self.enqueue(&**session, key, None);
        // An update without terms gets no offers, so this only waits.
        update.next_offer().await;
        update
    }

    fn enqueue<'a>(&'a self, session: &'a dyn Session, key: &[u8], terms: Option<Terms>) -> Update<'a> {
        let now = session.now();
        Update {
            updates: self,
            session,
            ticket: self.queues().add(KeyHash::of(key), terms, now),
            attempts: 0,
            attempted_at: now,
            reservation: None,
            closure: Arc::default(),
        }
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An in-progress update of one key. Dropping it lets the client's next update of that key run.
#[must_use = "dropping it lets the next update run"]
pub struct Update<'a> {
    updates: &'a Updates,
    session: &'a dyn Session,
    ticket: Ticket,
    /// The number of attempts started so far. If another attempt is needed, the writes of all these attempts
    /// failed.
    attempts: u32,
    /// When the latest attempt started.
    attempted_at: LocalTime,
    /// Dropping this ends the reservation, or cancels the request for one.
    reservation: Option<Subscription>,
    /// The log of what the application's closure read and wrote.
    closure: Arc<ClosureLog>,
}

impl Update<'_> {
    /// Waits in the queue. Returns an offer to join the batch of an earlier update, or `None` once this update
    /// may run.
    async fn next_offer(&self) -> Option<Offer> {
        let mut connected_at = self.session.now();
        loop {
            let mut timeout = None;
            let waited = poll_fn(|cx| {
                if let Poll::Ready(offer) = self.updates.queues().poll_offer(self.ticket, cx) {
                    return Poll::Ready(Some(offer));
                }
                let start = || self.session.sleep_until(self.session.now() + hold());
                timeout.get_or_insert_with(start).as_mut().poll(cx).map(|()| None)
            });
            match waited.await {
                // The offer's leader has stopped waiting for a reply.
                Some(Some(offer)) if offer.reply.is_closed() => continue,
                Some(offer) => return offer,
                None => {}
            }
            let now = self.session.now();
            if self.session.state() == SessionState::Connected {
                connected_at = now;
            } else if connected_at + OUTAGE <= now {
                self.updates.queues().isolate(self.ticket);
                return None;
            }
            self.updates.queues().overtake(self.ticket.key, now);
        }
    }

    /// Reads the key at the start of an attempt. If the key is contended, this method first waits for a
    /// reservation.
    ///
    /// `get` is the query that reads the key. `probe` must return the same response as `get`, along with
    /// whether any caller holds a reservation for the key.
    ///
    /// The read is linearizable, because it alone determines the update's result if the update writes
    /// nothing.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Update::read_unreserved`].
    pub async fn read<R, G, P>(
        &mut self,
        handle: &Handle<R>,
        get: &G,
        probe: &P,
    ) -> Result<G::Reply, ResourceError>
    where
        R: Reservable + Answer<G> + Answer<P>,
        G: Operation,
        P: Operation<Reply = (G::Reply, bool)>,
    {
        self.note(handle.read_of_update(get))?;
        if self.attempts == 0
            && let (_, (held, false)) = handle.query(probe, Consistency::Linearizable).await?
        {
            self.begin_attempt();
            return Ok(held);
        }
        if self.take_reservation(handle.present()).await {
            self.begin_attempt();
            return Ok(handle.query(get, Consistency::Linearizable).await?.1);
        }
        self.read_after_pause(handle, get).await
    }

    /// Reads the key at the start of an attempt. Use this method instead of [`Update::read`] if the resource
    /// doesn't support reservations.
    ///
    /// If the previous attempt's write failed, this method pauses before it reads.
    ///
    /// # Errors
    /// Returns [`ResourceError::PartlyDone`] if the previous attempt failed because the application's closure
    /// wrote to the key itself.
    ///
    /// The call also fails if the cluster can't respond, for example because the session ended. You can
    /// safely retry in that case.
    pub async fn read_unreserved<R, G>(
        &mut self,
        handle: &Handle<R>,
        get: &G,
    ) -> Result<G::Reply, ResourceError>
    where
        R: Resource + Answer<G>,
        G: Operation,
    {
        self.note(handle.read_of_update(get))?;
        self.read_after_pause(handle, get).await
    }

    /// Runs `call`, which should invoke the application's update closure with the result of the latest read.
    ///
    /// Writes that the closure makes are recorded, so that the update can detect a conflict that the closure
    /// caused itself.
    pub fn decide<T>(&self, call: impl FnOnce() -> T) -> T {
        self.closure.enter(call)
    }

    /// Records the read for the next attempt. Returns an error if the previous attempt may have failed
    /// because of a write that the closure itself made.
    fn note(&self, read: SeenRead) -> Result<(), ResourceError> {
        self.closure.allow_retry(None)?;
        self.closure.begin_attempt(read.asked_at);
        self.closure.add_read(read);
        Ok(())
    }

    async fn read_after_pause<R, G>(&mut self, handle: &Handle<R>, get: &G) -> Result<G::Reply, ResourceError>
    where
        R: Resource + Answer<G>,
        G: Operation,
    {
        if self.attempts > 0 {
            let attempt = self.session.now().since(self.attempted_at);
            pause_after_conflict(self.session, attempt, self.attempts, self.ticket.number).await;
        }
        self.begin_attempt();
        Ok(handle.query(get, Consistency::Linearizable).await?.1)
    }

    /// Ends the reservation, if this update has one.
    ///
    /// You should call this method right after you submit the write, so that the next reservation can start
    /// without an extra round trip.
    pub fn end_reservation(&mut self) {
        self.closure.end_attempt();
        self.reservation = None;
    }

    fn begin_attempt(&mut self) {
        self.attempts = self.attempts.saturating_add(1);
        self.attempted_at = self.session.now();
    }

    /// Requests a reservation and waits for it to start. Returns `false` if the update has to continue
    /// without one.
    ///
    /// Errors aren't returned here, because the read or write that follows will report them.
    async fn take_reservation<R: Reservable>(&mut self, handle: Handle<R>) -> bool {
        let sequence = Arc::new(OnceLock::new());
        let (sender, begun) = oneshot::channel();
        let own = sequence.clone();
        let mut sender = Some(sender);
        let sink = move |_: Index, event: &Bytes| {
            let is_own = codec::from_bytes::<Sequence>(event).is_ok_and(|event| own.get() == Some(&event));
            if let Some(sender) = sender.take_if(|_| is_own) {
                // The receiver is gone if the update was dropped.
                let _ = sender.send(());
            }
        };
        let _events = handle.session().events(self.ticket.key.address(handle.instance()), Box::new(sink));
        let hold_ms = (HOLD_MS << self.attempts.min(MAX_DOUBLINGS)).min(MAX_HOLD_MS);
        let take = handle.command_numbered(
            &R::Take::from(ReservationRequest { key: self.ticket.key, hold_ms }),
            |number| {
                sequence.get_or_init(|| number);
            },
        );
        self.reservation = Some(Subscription::new(move || {
            if let Some(sequence) = sequence.get() {
                handle.command_detached(&R::End::from(*sequence));
            }
        }));
        match take.await {
            Ok((_, Reservation::Now)) => true,
            Ok((_, Reservation::Later)) => await_reservation(self.session, begun).await,
            Ok((_, Reservation::Refused)) | Err(_) => false,
        }
    }
}

/// Waits for the event that starts a reservation. Returns `false` if the session ends, or if the client stays
/// disconnected for `OUTAGE`.
async fn await_reservation(session: &dyn Session, mut begun: oneshot::Receiver<()>) -> bool {
    let mut connected_at = session.now();
    while session.now() < connected_at + OUTAGE {
        let mut pause = session.sleep_until(session.now() + OUTAGE / 4);
        let told = poll_fn(|cx| match Pin::new(&mut begun).poll(cx) {
            Poll::Ready(told) => Poll::Ready(Some(told.is_ok())),
            Poll::Pending => pause.as_mut().poll(cx).map(|()| None),
        });
        if let Some(has_begun) = told.await {
            return has_begun;
        }
        if session.state() == SessionState::Connected {
            connected_at = session.now();
        }
    }
    false
}

impl Drop for Update<'_> {
    fn drop(&mut self) {
        // End the reservation first, so that the next update doesn't find the key still reserved.
        self.end_reservation();
        let now = self.session.now();
        self.updates.queues().remove(self.ticket, now);
    }
}

impl std::fmt::Debug for Update<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Update")
            .field("key", &self.ticket.key)
            .field("attempts", &self.attempts)
            .finish_non_exhaustive()
    }
}
