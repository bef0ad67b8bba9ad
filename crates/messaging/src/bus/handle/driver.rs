//! The task of an open bus: moves frames between the connections and the core, which decides.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use atomix_resource::stream::StreamEnd;
use atomix_resource::{Bytes, View, ViewChanges};
use atomix_transport::{LinkEvent, Links};
use imbl::OrdMap;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use super::consumer::Consumers;
use super::core::{Asker, Core, Output};
use super::frame::End;
use super::inbox::Inbox;
use super::producer::BufferReservation;
use crate::bus::error::BusError;
use crate::bus::op::{Place, PlaceId};
use crate::bus::state::Bus;

/// Maximum number of events that are taken before their outputs are carried out.
const EVENTS_PER_BATCH: usize = 256;
/// Time that a consumer has to take the request for which it was woken. Then the other consumers of its name
/// are woken.
const PICKUP_TIMEOUT: Duration = Duration::from_millis(5);

/// What the program wants.
#[derive(Debug)]
pub(super) enum Instruction {
    /// An answer to a message, in this time. The driver stores the number of the request for the next two
    /// orders.
    Ask { name: Arc<str>, message: Bytes, within: Duration, number: Arc<AtomicU64>, asking: PendingRequest },
    /// The request is one-way.
    Detach(Arc<AtomicU64>),
    /// The program has stopped waiting for the request.
    Abandon(Arc<AtomicU64>),
    /// A consumer is done with a request.
    Answer(Asker, End),
    /// The consumers of a name have taken all requests of this caller.
    Ready(u64, Arc<str>),
}

/// A request of the program that has not ended.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) reservation: BufferReservation,
    pub(super) answer: oneshot::Sender<Result<Bytes, BusError>>,
}

impl PendingRequest {
    fn end(self, result: Result<Bytes, BusError>) {
        // The program may use the buffer as soon as it has the result.
        drop(self.reservation);
        let _ = self.answer.send(result);
    }
}

pub(super) struct Driver {
    pub(super) links: Links,
    pub(super) core: Core,
    pub(super) view: View<Bus>,
    pub(super) consumers: Arc<Consumers>,
    pub(super) begin: Instant,
    /// The places that the core knows.
    pub(super) places: OrdMap<PlaceId, Place>,
    pub(super) answers: BTreeMap<u64, PendingRequest>,
    /// When all consumers are woken for requests that are still queued.
    pub(super) pickup_deadline: Option<Duration>,
}

enum Event {
    Link(LinkEvent),
    Instruction(Instruction),
}

impl Driver {
    /// Runs until the program has dropped the bus, or the client has ended.
    pub(super) async fn run(mut self, mut instructions: mpsc::UnboundedReceiver<Instruction>) {
        let mut change = pin!(next(self.view.clone(), self.view.changes()));
        let mut alarm = pin!(sleep_until(self.begin));
        let mut events = Vec::new();
        loop {
            let limit = self.core.next_limit().into_iter().chain(self.pickup_deadline).min();
            let limit = limit.map(|at| self.begin + at);
            // Most limits end before their time, so an alarm that is too early costs less than a new one for
            // each.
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
                    change.set(next(self.view.clone(), changes));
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
            self.refresh_places();
            let now = self.begin.elapsed();
            for event in events.drain(..) {
                self.take(now, event);
            }
            self.core.tick(now);
            self.process_outputs();
            self.check_pickup_deadline(now);
        }
        self.close(instructions).await;
    }

    async fn close(mut self, mut instructions: mpsc::UnboundedReceiver<Instruction>) {
        instructions.close();
        self.consumers.with(Inbox::end);
        let now = self.begin.elapsed();
        // A one-way request may have been sent just before the client was closed.
        while let Ok(instruction) = instructions.try_recv() {
            self.take(now, Event::Instruction(instruction));
        }
        self.core.end_all(now);
        self.process_outputs();
        self.links.close_all().await;
    }

    fn check_pickup_deadline(&mut self, now: Duration) {
        if self.pickup_deadline.take_if(|end| *end <= now).is_some() {
            self.consumers.with(Inbox::wake_others);
        } else if self.pickup_deadline.is_none() && self.consumers.with(|inbox| inbox.has_woken_one()) {
            self.pickup_deadline = Some(now + PICKUP_TIMEOUT);
        }
    }

    /// A client learns that its place is known after the views have it. So the driver finds the place for
    /// each later request, if it looks after it has received the request.
    fn refresh_places(&mut self) {
        let places = self.view.values();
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
            Event::Link(LinkEvent::Closed(link, _)) => self.core.closed(now, link),
            Event::Link(LinkEvent::Dialed(_)) => {}
            Event::Instruction(Instruction::Ask { name, message, within, number, asking }) => {
                let asked = self.core.ask(now, name, message, within);
                number.store(asked, Ordering::Relaxed);
                self.answers.insert(asked, asking);
            }
            Event::Instruction(Instruction::Detach(number)) => {
                self.core.detach(number.load(Ordering::Relaxed))
            }
            Event::Instruction(Instruction::Abandon(number)) => {
                self.core.abandon(now, number.load(Ordering::Relaxed))
            }
            Event::Instruction(Instruction::Ready(caller, name)) => self.core.ready(caller, &name),
            Event::Instruction(Instruction::Answer(asker, end)) => self.core.answer(now, asker, end),
        }
    }

    fn process_outputs(&mut self) {
        for output in self.core.take_outputs() {
            match output {
                Output::Dial(link, address) => self.links.dial(link, &address),
                Output::Send(link, frame) => self.links.send(link, frame),
                Output::Close(link) => self.links.close(link),
                Output::Handle { asker, name, message } => {
                    self.consumers.with(|inbox| inbox.deliver(name, asker, message));
                }
                Output::Notify(notice) => self.consumers.with(|inbox| inbox.notice(notice)),
                Output::Ended(number, result) => {
                    if let Some(asking) = self.answers.remove(&number) {
                        asking.end(result);
                    }
                }
            }
        }
        self.links.flush();
    }
}

/// Waits for the next change of the places.
async fn next(view: View<Bus>, mut changes: ViewChanges<Bus>) -> Result<ViewChanges<Bus>, StreamEnd> {
    match changes.next().await {
        Ok(_) => Ok(changes),
        Err(StreamEnd::Lagged) => Ok(view.changes()),
        Err(end) => Err(end),
    }
}
