//! Chooses the events of one turn. The disk and other servers come first, and clients get a limited share.

use std::time::Duration;

use atomix_engine::{Engine, Input, LinkUse};
use atomix_host::Host;
use atomix_protocol::{LinkId, LocalTime};
use atomix_transport::{LinkEvent, Links};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::worker::Done;

/// Maximum number of events of all kinds in one turn.
const EVENTS: usize = 512;
/// After this many frames of clients, a turn takes no further event of a client.
const CLIENT_FRAMES: usize = 2048;
/// The same limit as a time, counted from the turn's first event of a client.
const CLIENT_TIME: Duration = Duration::from_millis(2);

/// An event that wakes the loop.
pub(crate) enum Event {
    Link(LinkEvent),
    Done(Done),
    /// The input that begins a graceful stop.
    ShutDown(Input),
}

/// The events that one turn has taken so far.
#[derive(Default)]
pub(crate) struct TurnBudget {
    /// The event that woke the loop.
    first: Option<Event>,
    events: usize,
    client_frames: usize,
    clients_since: Option<LocalTime>,
    /// The link of the last event, unless it was taken as a preferred one. Its frames may have shown a
    /// member.
    candidate: Option<u64>,
    /// Whether the turn has reached a limit, so that events may be left.
    pub(crate) is_full: bool,
}

impl TurnBudget {
    pub(crate) fn new(first: Option<Event>) -> Self {
        TurnBudget { first, ..TurnBudget::default() }
    }

    /// Returns the next event of this turn. The engine must have handled the previous one.
    pub(crate) fn next(
        &mut self,
        host: &dyn Host,
        engine: &Engine,
        links: &mut Links,
        done: &mut UnboundedReceiver<Done>,
    ) -> Option<Event> {
        if let Some(link) = self.candidate.take() {
            match engine.link_use(LinkId(link)) {
                LinkUse::Member => links.prefer(link),
                // The clients of one relay must not share one limit of incomplete frames.
                LinkUse::Relayed => links.exempt(link),
                LinkUse::Relaying | LinkUse::Other => {}
            }
        }
        if self.events == EVENTS {
            self.is_full = true;
            return None;
        }
        self.events += 1;
        match self.first.take().or_else(|| done.try_recv().ok().map(Event::Done)) {
            Some(Event::Link(event)) => return Some(self.count(host, engine, event)),
            Some(event) => return Some(event),
            None => {}
        }
        if let Some(event) = links.try_next_preferred() {
            return Some(Event::Link(event));
        }
        self.is_full = self.client_frames >= CLIENT_FRAMES
            || self.clients_since.is_some_and(|since| host.now().since(since) >= CLIENT_TIME);
        if self.is_full {
            return None;
        }
        let event = links.try_next()?;
        Some(self.count(host, engine, event))
    }

    /// Counts an event for the share of clients, unless it carries frames of a member.
    fn count(&mut self, host: &dyn Host, engine: &Engine, event: LinkEvent) -> Event {
        if let LinkEvent::Frames(link, frames) = &event {
            self.candidate = Some(*link);
            if engine.is_member_link(LinkId(*link)) {
                return Event::Link(event);
            }
            self.client_frames += frames.len();
        }
        self.clients_since.get_or_insert_with(|| host.now());
        Event::Link(event)
    }
}

#[cfg(test)]
mod tests;
