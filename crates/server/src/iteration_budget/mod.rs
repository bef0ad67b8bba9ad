//! Chooses which events one event loop iteration handles.
//!
//! Results from the disk and frames from other servers come first. Clients get a limited share of each
//! iteration, so that a flood of requests can't delay consensus.

use std::time::Duration;

use atomix_engine::{Engine, Input, LinkUse};
use atomix_host::Host;
use atomix_protocol::{LinkId, LocalTime};
use atomix_transport::{LinkEvent, Links};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::worker::Done;

/// The maximum number of events in one iteration, from all sources together.
const EVENTS: usize = 512;
/// An iteration accepts no more client events once it has handled this many frames from clients.
const CLIENT_FRAMES: usize = 2048;
/// The maximum time that one event loop iteration keeps accepting client events, measured from the first such
/// event.
const CLIENT_TIME: Duration = Duration::from_millis(2);

/// An event for the event loop to handle.
pub(crate) enum Event {
    Link(LinkEvent),
    Done(Done),
    /// Starts a graceful shutdown with the given engine input.
    ShutDown(Input),
}

/// Tracks how much of its budget the current iteration has used.
#[derive(Default)]
pub(crate) struct IterationBudget {
    /// The event that woke the loop, until `next` returns it.
    first: Option<Event>,
    events: usize,
    client_frames: usize,
    /// When this iteration took its first client event.
    clients_since: Option<LocalTime>,
    /// The connection whose frames `next` just returned, unless it took them from `try_next_preferred`. Those
    /// frames may have completed a handshake, so the following call to `next` first checks whether the
    /// connection belongs to a cluster member or a relay.
    candidate: Option<u64>,
    /// Whether the iteration reached a limit, in which case more events may be waiting.
    pub(crate) is_full: bool,
}

impl IterationBudget {
    pub(crate) fn new(first: Option<Event>) -> Self {
        IterationBudget { first, ..IterationBudget::default() }
    }

    /// Returns the iteration's next event, or `None` if none is ready or the budget is used up. The engine
    /// must already have handled the previous event.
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
                // The relaying server already limits the partially received frames of each of its clients. If
                // we applied the limit to this connection too, all of those clients would have to share a
                // single client's limit.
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

    /// Counts an event against this iteration's budget for clients, unless the event contains frames from a
    /// cluster member.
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
