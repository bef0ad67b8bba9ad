//! The background task of an open bus. The driver feeds frames, instructions and timeouts to `Core`, and
//! carries out the actions that `Core` returns.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use atomix_resource::stream::StreamEnd;
use atomix_resource::{Bytes, Session, SessionEnd, View, ViewChanges};
use atomix_transport::{LinkEvent, Links};
use imbl::OrdMap;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::consumer::Consumers;
use super::core::{Asker, Core, Output};
use super::frame::End;
use super::inbox::Inbox;
use super::producer::BufferReservation;
use crate::bus::error::BusError;
use crate::bus::op::{Place, PlaceId};
use crate::bus::state::Bus;

/// The maximum number of events that the driver collects before it processes them and their outputs.
const EVENTS_PER_BATCH: usize = 256;
/// How long a woken consumer has to pick up a request before we wake the other consumers with the same name.
const PICKUP_TIMEOUT: Duration = Duration::from_millis(5);

/// A message to the driver from a producer or a consumer.
#[derive(Debug)]
pub(super) enum Instruction {
    /// Send a request with the timeout `within`. The driver stores the request's number in `number`, so that
    /// a later `Detach` or `Abandon` can refer to it.
    Ask { name: Arc<str>, message: Bytes, within: Duration, number: Arc<AtomicU64>, asking: PendingRequest },
    /// Make a request one-way, because the application dropped its future without polling it. The channel
    /// has the request's result if it has already finished.
    Detach(Arc<AtomicU64>, oneshot::Receiver<Result<Bytes, BusError>>),
    /// Abandon a request, because the application stopped waiting for it.
    Abandon(Arc<AtomicU64>),
    /// Report the outcome of an incoming request to its caller.
    Answer(Asker, End),
    /// Tell a caller that none of its requests for this name are still queued.
    Ready(u64, Arc<str>),
    /// Close the bus, because the cluster no longer lets this client register.
    Close,
}

/// An unfinished request that the application sent.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) reservation: BufferReservation,
    pub(super) answer: oneshot::Sender<Result<Bytes, BusError>>,
}

impl PendingRequest {
    fn end(self, result: Result<Bytes, BusError>) {
        // Free the reservation first, because the application may send another request as soon as it has the
        // result.
        drop(self.reservation);
        let _ = self.answer.send(result);
    }
}

pub(super) struct Driver {
    pub(super) links: Links,
    pub(super) core: Core,
    pub(super) consumers: Arc<Consumers>,
    pub(super) begin: Instant,
    /// The registrations that were last passed to the core.
    pub(super) places: OrdMap<PlaceId, Place>,
    pub(super) answers: BTreeMap<u64, PendingRequest>,
    /// The unfinished requests that are one-way.
    pub(super) one_way: BTreeSet<u64>,
    /// The number of one-way requests that weren't delivered.
    pub(super) lost: u64,
    /// For each connection that is closing, the number of additional ones.
    pub(super) lost_at_close: JoinSet<u64>,
    /// The time when we wake all consumers if some requests still haven't been picked up.
    pub(super) pickup_deadline: Option<Duration>,
    /// Whether the client has lost its permission to use the bus.
    pub(super) is_denied: bool,
}

enum Event {
    Link(LinkEvent),
    Instruction(Instruction),
}

impl Driver {
    /// Runs until the application drops the bus, the client stops or loses its permission, or the bus is
    /// deleted. The returned future then closes the bus, and closing the client waits for that.
    pub(super) fn run(
        mut self,
        session: Arc<dyn Session>,
        view: View<Bus>,
        mut instructions: mpsc::UnboundedReceiver<Instruction>,
    ) -> impl Future<Output = ()> + Send {
        let delay = session.locals().map(|locals| locals.delay_closing());
        async move {
            self.serve(&session, &view, &mut instructions).await;
            self.refresh_places(&view);
            let is_forbidden = self.is_denied
                || session.end() == Some(SessionEnd::Denied)
                || view.end().is_some_and(|end| end.is_denied());
            // Don't keep the session open, and with it the client's locks, just to deliver messages.
            drop((session, view));
            self.begin_closing(instructions);
            if let Some(delay) = &delay {
                delay.ask_for(self.core.time_to_send(self.begin.elapsed()));
            }
            let lost = self.close(!is_forbidden).await;
            if let Some(delay) = delay {
                delay.report_lost(lost);
            }
        }
    }

    async fn serve(
        &mut self,
        session: &Arc<dyn Session>,
        view: &View<Bus>,
        instructions: &mut mpsc::UnboundedReceiver<Instruction>,
    ) {
        let mut denial = pin!(denied(session.clone()));
        let mut change = pin!(next(&**session, view.clone(), view.changes()));
        let mut alarm = pin!(sleep_until(self.begin));
        let mut events = Vec::new();
        while !self.is_denied {
            let limit = self.core.next_limit().into_iter().chain(self.pickup_deadline).min();
            let limit = limit.map(|at| self.begin + at);
            // Most deadlines are canceled before they are due, so never postpone a pending timer. An
            // occasional early wakeup is cheaper than resetting the timer for every request.
            if let Some(limit) = limit
                && (alarm.is_elapsed() || alarm.deadline() > limit)
            {
                alarm.as_mut().reset(limit);
            }
            tokio::select! {
                event = self.links.next() => events.push(Event::Link(event)),
                instruction = instructions.recv() => match instruction {
                    Some(instruction) => events.push(Event::Instruction(instruction)),
                    None => break,
                },
                changes = &mut change => {
                    let Ok(changes) = changes else { break };
                    change.set(next(&**session, view.clone(), changes));
                }
                () = &mut denial => {
                    self.is_denied = true;
                    break;
                }
                () = &mut alarm, if limit.is_some() => {}
            };
            while events.len() < EVENTS_PER_BATCH {
                let more = self.links.try_next().map(Event::Link);
                let Some(more) = more.or_else(|| instructions.try_recv().ok().map(Event::Instruction)) else {
                    break;
                };
                events.push(more);
            }
            self.refresh_places(view);
            let now = self.begin.elapsed();
            for event in events.drain(..) {
                self.take(now, event);
            }
            self.core.tick(now);
            self.process_outputs();
            self.check_pickup_deadline(now);
        }
    }

    fn begin_closing(&mut self, mut instructions: mpsc::UnboundedReceiver<Instruction>) {
        instructions.close();
        let now = self.begin.elapsed();
        // Process the remaining instructions, because the application may have sent a one-way request just
        // before it closed the client.
        while let Ok(instruction) = instructions.try_recv() {
            self.take(now, Event::Instruction(instruction));
        }
        self.core.begin_closing(now);
        self.process_outputs();
        self.consumers.with(Inbox::end);
    }

    /// Returns the number of one-way requests that the bus lost since it was opened.
    async fn close(mut self, delivers: bool) -> u64 {
        if delivers {
            // Free the address, which the application may want to open again.
            self.links.stop_listening();
            self.deliver_one_way().await;
            self.core.flush_one_way(self.begin.elapsed());
            self.deliver_one_way().await;
            self.links.extend_linger(self.core.time_to_send(self.begin.elapsed()));
        }
        self.core.end_all(self.begin.elapsed());
        self.process_outputs();
        for link in self.core.unconfirmed_links() {
            self.close_link(link);
        }
        self.links.close_all().await;
        self.lost + self.lost_at_close.join_all().await.iter().sum::<u64>()
    }

    fn close_link(&mut self, link: u64) {
        let (closing, unconfirmed) = (self.links.close_confirmed(link), self.core.take_unconfirmed(link));
        if let Some(closing) = closing.filter(|_| unconfirmed > 0) {
            self.lost_at_close
                .spawn(async move { if closing.await.unwrap_or(false) { 0 } else { unconfirmed } });
        }
        while let Some(lost) = self.lost_at_close.try_join_next() {
            self.lost += lost.unwrap_or(0);
        }
    }

    async fn deliver_one_way(&mut self) {
        loop {
            let now = self.begin.elapsed();
            self.core.tick(now);
            self.process_outputs();
            let Some(until) = self.core.delivers_until(now) else { return };
            let wake = self.core.next_limit().map_or(until, |limit| limit.min(until));
            if let Ok(event) = timeout_at(self.begin + wake, self.links.next()).await {
                self.take(self.begin.elapsed(), Event::Link(event));
            }
        }
    }

    fn check_pickup_deadline(&mut self, now: Duration) {
        if self.pickup_deadline.take_if(|end| *end <= now).is_some() {
            self.consumers.with(Inbox::wake_others);
        } else if self.pickup_deadline.is_none() && self.consumers.with(|inbox| inbox.has_woken_one()) {
            self.pickup_deadline = Some(now + PICKUP_TIMEOUT);
        }
    }

    /// Passes the latest registrations to the core.
    ///
    /// This must run after a batch of events is received and before it is processed. Registering a consumer
    /// completes only once every client's view contains it, so the core then knows about that consumer for
    /// any request that was sent afterward.
    fn refresh_places(&mut self, view: &View<Bus>) {
        let places = view.last_known();
        if !places.ptr_eq(&self.places) {
            self.core.set_places(places.values());
            self.places = places;
        }
    }

    fn take(&mut self, now: Duration, event: Event) {
        match event {
            Event::Link(LinkEvent::Accepted(connection)) => {
                let link = self.core.accepted(now);
                self.links.adopt(link, connection);
            }
            Event::Link(LinkEvent::Frames(link, frames)) => {
                for frame in frames.iter() {
                    self.core.frame(now, link, frame);
                }
            }
            Event::Link(LinkEvent::Closed(link, _)) => {
                self.core.closed(now, link);
                self.lost += self.core.take_unconfirmed(link);
            }
            Event::Link(LinkEvent::Dialed(_)) => {}
            Event::Instruction(Instruction::Ask { name, message, within, number, asking }) => {
                let asked = self.core.ask(now, name, message, within);
                number.store(asked, Ordering::Relaxed);
                self.answers.insert(asked, asking);
            }
            Event::Instruction(Instruction::Detach(number, mut answer)) => {
                let number = number.load(Ordering::Relaxed);
                self.core.detach(number);
                match answer.try_recv() {
                    Ok(result) => self.count_if_lost(&result),
                    Err(_) => _ = self.one_way.insert(number),
                }
            }
            Event::Instruction(Instruction::Abandon(number)) => {
                self.core.abandon(now, number.load(Ordering::Relaxed))
            }
            Event::Instruction(Instruction::Ready(caller, name)) => self.core.ready(caller, &name),
            Event::Instruction(Instruction::Answer(asker, end)) => self.core.answer(now, asker, end),
            Event::Instruction(Instruction::Close) => self.is_denied = true,
        }
    }

    fn count_if_lost(&mut self, one_way: &Result<Bytes, BusError>) {
        self.lost += u64::from(one_way.as_ref().is_err_and(BusError::is_not_done));
    }

    fn process_outputs(&mut self) {
        for output in self.core.take_outputs() {
            match output {
                Output::Dial(link, address) => self.links.dial(link, &address),
                Output::Send(link, frame) => self.links.send(link, frame),
                Output::Close(link) => self.close_link(link),
                Output::Handle { asker, name, message } => {
                    self.consumers.with(|inbox| inbox.deliver(name, asker, message));
                }
                Output::Notify(notice) => self.consumers.with(|inbox| inbox.notice(notice)),
                Output::Ended(number, result) => {
                    if self.one_way.remove(&number) {
                        self.count_if_lost(&result);
                    }
                    if let Some(asking) = self.answers.remove(&number) {
                        asking.end(result);
                    }
                }
            }
        }
        self.links.flush();
    }
}

/// Completes when one of the client's sessions ends with [`SessionEnd::Denied`] (A9).
///
/// The bus can't wait for the next session to find out which permission the client lost, because a guard can
/// delay that session indefinitely.
async fn denied(session: Arc<dyn Session>) {
    let client = session.client();
    loop {
        let current = client.as_ref().map_or_else(|| session.clone(), |client| client.current());
        _ = current.states().wait_for(|state| state.is_final()).await;
        if current.end() == Some(SessionEnd::Denied) {
            return;
        }
        match &client {
            Some(client) if client.recovered(|| !Arc::ptr_eq(&client.current(), &current)).await => {}
            _ => return pending().await,
        }
    }
}

/// Waits for the next change to the registrations. Lagging counts as a change.
async fn next(
    session: &dyn Session,
    view: View<Bus>,
    mut changes: ViewChanges<Bus>,
) -> Result<ViewChanges<Bus>, StreamEnd> {
    match changes.next().await {
        Ok(_) => Ok(changes),
        Err(StreamEnd::Lagged) => Ok(view.changes()),
        // The bus stays open, because the application may still drop its guard.
        Err(StreamEnd::RecoveryBlocked) if let Some(client) = session.client() => {
            let may_recover = client.recovered(|| client.stalled_by().is_none()).await;
            may_recover.then(|| view.changes()).ok_or(StreamEnd::Ended)
        }
        Err(end) => Err(end),
    }
}
