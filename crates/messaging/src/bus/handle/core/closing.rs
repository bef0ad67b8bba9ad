//! Closes the bus, which first delivers the one-way requests that the application has sent.

use std::mem;
use std::time::Duration;

use super::routing::{Request, RequestStage};
use super::shares::Peer;
use super::{Asker, Core, Link, Notice, Output};
use crate::bus::error::BusError;
use crate::bus::handle::frame::Frame;

/// How long a closing bus waits for the reply to a one-way request that it has sent. A client that can't
/// queue the request says so immediately, and the request then goes elsewhere. Any later reply would only
/// tell us that the handler has finished.
const REJECTION_TIME: Duration = Duration::from_millis(500);

/// The state of a bus that is only delivering its last one-way requests.
#[derive(Debug)]
pub(super) struct Closing {
    since: Duration,
    /// The latest deadline among the one-way requests.
    until: Duration,
    /// Whether the requests that were left at the deadline have been sent regardless of capacity.
    is_flushed: bool,
}

impl Core {
    /// Fails all requests except for the one-way ones. This client's consumers accept no requests after the
    /// outputs of this call.
    pub fn begin_closing(&mut self, now: Duration) {
        self.dispatch_changed(now);
        let own = self.connections.own;
        let mut until = now;
        for number in self.requests.keys().copied().collect::<Vec<_>>() {
            let Some(request) = self.requests.get_mut(&number) else { continue };
            if !request.is_one_way {
                let error = closing_error(request);
                self.notify(number, Notice::Abandoned, Frame::Abandon { number });
                self.end(number, Err(error));
                continue;
            }
            until = until.max(request.until);
            let shares = self.names.get(&request.name).map_or(&[][..], |service| &service.shares);
            if request.stage == RequestStage::Waiting && matches!(shares, [only] if only.place == own) {
                let (name, message) = (request.name.clone(), request.message.clone());
                self.outputs.push(Output::Handle { asker: Asker::Own(number), name, message });
                self.outputs.push(Output::Notify(Notice::OneWay(Asker::Own(number))));
                self.end(number, Err(BusError::Disconnected));
            } else {
                request.tried.insert(own);
            }
        }
        self.closing = Some(Closing { since: now, until, is_flushed: false });
        if self.delivers_until(now).is_some() {
            self.dismiss_callers();
        }
    }

    /// Returns the connections for which [`Core::take_unconfirmed`] wouldn't return zero.
    pub fn unconfirmed_links(&self) -> Vec<u64> {
        self.unconfirmed.keys().copied().collect()
    }

    /// Returns the number of one-way requests that are lost unless this connection closed gracefully.
    pub fn take_unconfirmed(&mut self, link: u64) -> u64 {
        self.unconfirmed.remove(&link).unwrap_or(0)
    }

    pub(super) fn note_unconfirmed(&mut self, number: u64, link: u64) {
        if self.requests.get(&number).is_some_and(|request| request.is_one_way) {
            *self.unconfirmed.entry(link).or_default() += 1;
        }
    }

    /// Closes the connections from other clients, which would otherwise wait for replies that never come.
    fn dismiss_callers(&mut self) {
        let is_incoming = |_: &u64, state: &mut Link| matches!(state, Link::Caller(_) | Link::AwaitingHello);
        for (link, state) in self.connections.links.extract_if(.., is_incoming) {
            if let Link::Caller(mut caller) = state {
                caller.flush(link, &mut self.outputs);
            }
            self.outputs.push(Output::Close(link));
        }
    }

    /// Returns when to ask again if a closing bus is still delivering one-way requests, or `None` if it is
    /// time for [`Core::end_all`].
    pub fn delivers_until(&self, now: Duration) -> Option<Duration> {
        let closing = self.closing.as_ref()?;
        let until = |request: &Request| match request.stage {
            RequestStage::Sent { link: None, .. } => now,
            RequestStage::Sent { at, .. } => closing.until.min(at.max(closing.since) + REJECTION_TIME),
            RequestStage::Waiting | RequestStage::Dialling { .. } => closing.until,
        };
        // The newest requests are the most likely to be undelivered.
        self.requests.values().rev().map(until).find(|until| *until > now)
    }

    /// Returns how much longer the connections should keep sending, because the other clients may not have
    /// read all one-way requests yet.
    pub fn time_to_send(&self, now: Duration) -> Duration {
        let is_remote = |request: &Request| !matches!(request.stage, RequestStage::Sent { link: None, .. });
        let closing = self.closing.as_ref().filter(|_| self.requests.values().any(is_remote));
        closing.map_or(Duration::ZERO, |closing| closing.until.saturating_sub(now))
    }

    /// Finishes all outstanding requests because the bus is closing. Any responses and one-way requests that
    /// are still waiting are sent first.
    pub fn end_all(&mut self, now: Duration) {
        self.flush_one_way(now);
        for (link, state) in &mut self.connections.links {
            if let Link::Caller(caller) = state {
                caller.flush(*link, &mut self.outputs);
            }
        }
        for (number, request) in mem::take(&mut self.requests) {
            if let (true, RequestStage::Sent { link: Some(link), .. }) = (request.is_one_way, request.stage) {
                *self.unconfirmed.entry(link).or_default() += 1;
            }
            self.outputs.push(Output::Ended(number, Err(closing_error(&request))));
        }
    }

    /// Sends all unsent one-way requests to other clients that are already connected, ignoring their
    /// capacity. A closing bus does this only once, and then waits briefly to learn which ones were rejected.
    pub fn flush_one_way(&mut self, now: Duration) {
        self.dispatch_changed(now);
        if self.closing.as_mut().is_some_and(|closing| mem::replace(&mut closing.is_flushed, true)) {
            return;
        }
        let is_due = |request: &Request| request.is_one_way && !request.is_sent();
        let due = self.requests.iter().filter(|(_, request)| is_due(request));
        for (number, name) in due.map(|(number, request)| (*number, request.name.clone())).collect::<Vec<_>>()
        {
            let is_connected = |place: u64| {
                place != self.connections.own
                    && matches!(self.connections.peer(now, place), Peer::Current | Peer::BeforeOffer)
            };
            let place = self.names.get(&name).and_then(|service| service.healthiest(now, is_connected));
            if let Some(&link) = place.and_then(|place| self.connections.dialled.get(&place)) {
                self.send(now, number, link);
                if let Some(closing) = &mut self.closing {
                    closing.until = now + REJECTION_TIME;
                }
            }
        }
    }
}

fn closing_error(request: &Request) -> BusError {
    if request.is_sent() { BusError::Disconnected } else { BusError::NotOpen }
}
