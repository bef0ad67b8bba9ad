//! Tracks each request that this client sends, from submission until it finishes (L10).

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::Bytes;
use atomix_resource::text::brief;

use super::shares::{Choice, Share};
use super::{Asker, Core, Limit, Link, Notice, OWN, Output};
use crate::bus::error::BusError;
use crate::bus::handle::frame::{Body, End, Frame};
use crate::bus::handle::limits::charge;

/// Longer request timeouts are reduced to this value.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The maximum time that a consumer can go without responding before it counts as stalled. A request that has
/// waited this long may also be sent to a consumer that is already at its limit of unanswered requests (its
/// window).
const OVERDUE_AFTER: Duration = Duration::from_millis(100);
/// If a one-way request still hasn't been sent when it times out, its deadline is extended by this much, as
/// often as necessary.
const EXTENSION: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Request {
    pub(super) name: Arc<str>,
    pub(super) message: Bytes,
    asked_at: Duration,
    pub(super) until: Duration,
    /// [`OVERDUE_AFTER`], or a quarter of the request's timeout if that is shorter.
    overdue_after: Duration,
    /// The clients to skip for this request, because they couldn't be reached or no longer had a consumer.
    pub(super) tried: BTreeSet<u64>,
    pub(super) is_one_way: bool,
    pub(super) stage: RequestStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestStage {
    /// The request is waiting for a consumer with capacity.
    Waiting,
    /// The request is waiting for a connection's handshake to complete.
    Dialling { place: u64, link: u64 },
    /// The request was sent, so a consumer may have received it. `link` is `None` if this client sent the
    /// request to itself.
    Sent { place: u64, link: Option<u64>, at: Duration },
}

impl Request {
    pub(super) fn is_sent(&self) -> bool {
        matches!(self.stage, RequestStage::Sent { .. })
    }
}

impl Core {
    /// Queues a request from the application and returns its request number. The next tick sends the request
    /// if a consumer has capacity for it.
    pub fn ask(&mut self, now: Duration, name: Arc<str>, message: Bytes, within: Duration) -> u64 {
        self.last_request += 1;
        let number = self.last_request;
        let until = now + within.min(MAX_TIMEOUT);
        self.limits.insert((until, Limit::Request(number)));
        let request = Request {
            name,
            message,
            asked_at: now,
            until,
            overdue_after: OVERDUE_AFTER.min(within / 4),
            tried: BTreeSet::new(),
            is_one_way: false,
            stage: RequestStage::Waiting,
        };
        self.requests.insert(number, request);
        self.enqueue(number);
        number
    }

    /// Marks a request as one-way. The request is still delivered, but the application doesn't want a
    /// response.
    pub fn detach(&mut self, number: u64) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        request.is_one_way = true;
        self.notify(number, Notice::OneWay, Frame::OneWay { number });
    }

    /// Abandons a request that the application is no longer waiting for. If the request was already sent, the
    /// consumer gives it a lower priority than other requests.
    pub fn abandon(&mut self, now: Duration, number: u64) {
        // Dispatch first, because a request that was submitted in the same batch of events hasn't had a
        // chance to be sent yet.
        self.dispatch_changed(now);
        self.give_up(number, |share| share.withdrawn(now));
    }

    /// Fails a request that reached its deadline. An unsent one-way request gets more time instead.
    pub(super) fn time_out(&mut self, now: Duration, number: u64) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        let stage = request.stage;
        if request.is_one_way && !request.is_sent() {
            request.until = now + EXTENSION;
            self.limits.insert((request.until, Limit::Request(number)));
            return;
        }
        let silent = match stage {
            RequestStage::Sent { link, at, .. } => {
                link.filter(|link| self.connections.open(*link).is_some_and(|open| open.heard <= at))
            }
            _ => None,
        };
        if let Some(link) = silent {
            self.note_unconfirmed(number, link);
        }
        self.give_up(number, |share| share.lost(now));
        // If nothing arrived since the request was sent, the connection may be dead. Use a new one for later
        // requests to find out.
        if let Some(link) = silent {
            self.retire(link);
        }
    }

    /// Fails a request without waiting any longer for its reply. If the request was assigned to a consumer,
    /// calls `judge` to update our record of that consumer's health.
    fn give_up(&mut self, number: u64, judge: impl FnOnce(&mut Share)) {
        let Some(request) = self.requests.get(&number) else { return };
        let name = request.name.clone();
        let stage = request.stage;
        let (place, error) = match stage {
            RequestStage::Waiting => (None, BusError::Busy),
            RequestStage::Dialling { place, .. } => (Some(place), BusError::Unreachable(brief(&name))),
            RequestStage::Sent { place, .. } => (Some(place), BusError::TimedOut),
        };
        if !request.is_one_way {
            self.notify(number, Notice::Abandoned, Frame::Abandon { number });
        }
        if let RequestStage::Sent { link, .. } = stage {
            let open = link.and_then(|link| self.connections.open(link));
            open.map_or(&mut self.own_unanswered_names, |open| &mut open.unanswered_names)
                .insert(name.clone());
        }
        self.end(number, Err(error));
        if let Some(place) = place {
            self.update(&name, place, judge);
        }
    }

    /// Sends a notification to the consumer that received request `number`. Uses `notice` if the consumer is
    /// in this client, and `frame` if it is in another client that supports that frame.
    pub(super) fn notify(&mut self, number: u64, notice: fn(Asker) -> Notice, frame: Frame<'_>) {
        match self.requests.get(&number).map(|request| request.stage) {
            Some(RequestStage::Sent { link: None, .. }) => {
                self.outputs.push(Output::Notify(notice(Asker::Own(number))))
            }
            Some(RequestStage::Sent { link: Some(link), .. })
                if self.connections.open(link).is_some_and(|open| open.is_current) =>
            {
                self.outputs.push(Output::Send(link, frame.encode()));
            }
            _ => {}
        }
    }

    /// Accepts another client's `Frame::OFFER`, which enables the frames for flow control.
    /// Also sends the `OneWay` frames that we couldn't send before, and allows the client to be probed again.
    pub(super) fn accept_offer(&mut self, link: u64, place: u64) {
        for number in self.sent_on(link) {
            if self.requests.get(&number).is_some_and(|request| request.is_one_way) {
                self.detach(number);
            }
        }
        self.outputs.push(Output::Send(link, Frame::Read { bytes: 0 }.encode()));
        self.update_all(place, Share::probe_again);
    }

    pub(super) fn sent_on(&self, link: u64) -> Vec<u64> {
        let is_on_link = |request: &Request| matches!(request.stage, RequestStage::Sent { link: on, .. } if on == Some(link));
        self.requests.iter().filter(|(_, request)| is_on_link(request)).map(|(number, _)| *number).collect()
    }

    pub(super) fn dispatch_changed(&mut self, now: Duration) {
        while let Some(name) = self.changed.pop_first() {
            self.dispatch(now, &name);
            if self.probe(now, &name) {
                self.dispatch(now, &name);
            }
            self.set_alarm(now, name);
        }
    }

    /// Assigns the waiting requests for `name` to consumers, oldest first, until a request has to keep
    /// waiting.
    fn dispatch(&mut self, now: Duration, name: &str) {
        while let Some(service) = self.names.get_mut(name)
            && let Some(&number) = service.waiting.first()
            && let Some(request) = self.requests.get(&number)
        {
            let is_overdue = request.asked_at + request.overdue_after <= now;
            match service.choose(now, &request.tried, is_overdue, |place| self.connections.peer(now, place)) {
                Choice::Share(at) => {
                    service.waiting.pop_first();
                    let share = &mut service.shares[at];
                    share.assign(now, number, charge(&request.message), request.overdue_after);
                    let place = share.place;
                    let address = share.address.clone();
                    self.forward(now, number, place, &address);
                }
                Choice::Later => return,
                Choice::None if request.tried.is_empty() => {
                    self.end(number, Err(BusError::NoConsumer(brief(name))))
                }
                Choice::None => self.end(number, Err(BusError::Unreachable(brief(name)))),
            }
        }
    }

    /// Probes the consumers of `name` that are stalled, or that have reached `SENT_BYTES` of our requests.
    /// Returns whether any requests were requeued immediately, which happens if they were still waiting for a
    /// handshake.
    fn probe(&mut self, now: Duration, name: &Arc<str>) -> bool {
        let Some(service) = self.names.get_mut(name) else { return false };
        let mut returned = Vec::new();
        for (place, recall) in service.probes(now, |place| self.connections.peer(now, place)) {
            let link = self.connections.dialled.get(&place).copied().unwrap_or(OWN);
            match self.connections.links.get(&link) {
                Some(Link::Open(open)) if open.is_current => {
                    // A closing bus might be gone before the recalled requests come back.
                    let recall = if self.closing.is_some() { 0 } else { recall };
                    self.outputs.push(Output::Send(link, Frame::Probe { name, recall }.encode()));
                }
                Some(Link::Greeting { waiting, .. }) if recall > 0 => {
                    let has_name =
                        |number: &&u64| self.requests.get(number).is_some_and(|asked| asked.name == *name);
                    returned.extend(waiting.iter().filter(has_name));
                }
                None if place == self.connections.own => {
                    self.outputs.push(Output::Notify(Notice::Probe {
                        caller: OWN,
                        name: name.clone(),
                        recall,
                    }));
                }
                _ => {}
            }
        }
        for number in &returned {
            self.take_back(*number, |share| share.refused(now));
        }
        !returned.is_empty()
    }

    /// Schedules the next time to dispatch the requests for `name`. Forgets the name if it has neither
    /// consumers nor requests.
    fn set_alarm(&mut self, now: Duration, name: Arc<str>) {
        let Some(service) = self.names.get_mut(&name) else { return };
        let first = service.waiting.first().and_then(|number| self.requests.get(number));
        let overdue = first.map(|request| request.asked_at + request.overdue_after).filter(|at| *at > now);
        let next = service.next_change(now).into_iter().chain(overdue).min();
        // Only move the alarm earlier. An occasional early alarm is cheaper than rescheduling for every
        // request.
        let is_earlier = next.is_some_and(|next| service.alarm.is_none_or(|alarm| next < alarm));
        if is_earlier || service.shares.is_empty() {
            if let Some(alarm) = mem::replace(&mut service.alarm, next) {
                self.limits.remove(&(alarm, Limit::Service(name.clone())));
            }
            match next {
                Some(next) => {
                    self.limits.insert((next, Limit::Service(name)));
                }
                None => {
                    self.names.remove(&name);
                }
            }
        }
    }

    /// Sends a request to the client whose identity is `place`, or queues it until the connection's handshake
    /// completes.
    fn forward(&mut self, now: Duration, number: u64, place: u64, address: &str) {
        let link = if place == self.connections.own { None } else { Some(self.link_to(now, place, address)) };
        let Some(request) = self.requests.get_mut(&number) else { return };
        let Some(link) = link else {
            request.stage = RequestStage::Sent { place, link: None, at: now };
            let name = request.name.clone();
            let message = request.message.clone();
            self.outputs.push(Output::Handle { asker: Asker::Own(number), name, message });
            if request.is_one_way {
                self.detach(number);
            }
            return;
        };
        if let Some(Link::Greeting { waiting, .. }) = self.connections.links.get_mut(&link) {
            request.stage = RequestStage::Dialling { place, link };
            waiting.insert(number);
        } else {
            self.send(now, number, link);
        }
    }

    /// Sends a request on an established connection. From this point on, a consumer may have received it.
    pub(super) fn send(&mut self, now: Duration, number: u64, link: u64) {
        let (Some(request), Some(open)) = (self.requests.get_mut(&number), self.connections.open(link))
        else {
            return;
        };
        open.sent += 1;
        request.stage = RequestStage::Sent { place: open.place, link: Some(link), at: now };
        let frame = Frame::Request { number, name: &request.name, message: Body(&request.message) };
        self.outputs.push(Output::Send(link, frame.encode()));
        if request.is_one_way {
            self.detach(number);
        }
    }

    /// Handles the reply to a request. `from` is the connection on which the reply arrived, or `None` if it
    /// came from this client.
    pub(super) fn replied(&mut self, now: Duration, number: u64, from: Option<u64>, end: End) {
        let request = self.requests.get(&number);
        let Some((request, RequestStage::Sent { place, .. })) = request
            .map(|request| (request, request.stage))
            .filter(|(_, stage)| matches!(stage, RequestStage::Sent { link, .. } if *link == from))
        else {
            if matches!(end, End::Answered(_)) {
                self.answered_late(now, from);
            }
            return;
        };
        let name = request.name.clone();
        // Dropping a one-way request doesn't count against the consumer, because nobody expects a response.
        let is_lost = end == End::Unanswered && !request.is_one_way;
        let result = match end {
            End::Answered(answer) => Ok(answer),
            End::Unanswered => Err(BusError::Unanswered),
            End::Unreadable(why) => Err(BusError::Unreadable(brief(why))),
            End::Busy => return self.take_back(number, |share| share.refused(now)),
            // The client's last consumer for this name is gone, so the request wasn't handled and can be
            // redirected.
            End::NoConsumer => return self.try_elsewhere(now, number),
        };
        self.end(number, result);
        let has_backlog = self.names.get(&name).is_some_and(|service| service.has_backlog(now, place));
        self.update(
            &name,
            place,
            |share| if is_lost { share.lost(now) } else { share.answered(now, has_backlog) },
        );
    }

    fn answered_late(&mut self, now: Duration, from: Option<u64>) {
        let (place, names) = match from.and_then(|link| self.connections.open(link)) {
            Some(open) => (open.place, mem::take(&mut open.unanswered_names)),
            None => (self.connections.own, mem::take(&mut self.own_unanswered_names)),
        };
        for name in names {
            self.update(&name, place, |share| share.answered(now, false));
        }
    }

    /// Requeues a request that no consumer has seen, so that it goes to a different client. The client that
    /// it was assigned to won't be tried again for this request.
    pub(super) fn try_elsewhere(&mut self, now: Duration, number: u64) {
        if let Some(request) = self.requests.get_mut(&number)
            && let RequestStage::Dialling { place, .. } | RequestStage::Sent { place, .. } = request.stage
        {
            request.tried.insert(place);
            self.take_back(number, |share| share.progressed(now));
        }
    }

    /// Requeues a request that no consumer has seen, ahead of newer requests. Calls `judge` to update our
    /// record of the consumer that the request was assigned to.
    fn take_back(&mut self, number: u64, judge: impl FnOnce(&mut Share)) {
        if let Some((name, place)) = self.release(number) {
            self.update(&name, place, judge);
        }
        self.enqueue(number);
    }

    fn enqueue(&mut self, number: u64) {
        let Some(request) = self.requests.get(&number) else { return };
        self.names.entry(request.name.clone()).or_default().waiting.insert(number);
        self.changed.insert(request.name.clone());
    }

    /// Removes a request from the queue, share or connection that is tracking it. If the request was assigned
    /// to a client, returns the consumer name and that client's identity.
    fn release(&mut self, number: u64) -> Option<(Arc<str>, u64)> {
        let request = self.requests.get_mut(&number)?;
        let name = request.name.clone();
        let place = match mem::replace(&mut request.stage, RequestStage::Waiting) {
            RequestStage::Waiting => {
                self.names.get_mut(&name)?.waiting.remove(&number);
                self.changed.insert(name);
                return None;
            }
            RequestStage::Dialling { place, link } => {
                if let Some(Link::Greeting { waiting, .. }) = self.connections.links.get_mut(&link) {
                    waiting.remove(&number);
                }
                place
            }
            RequestStage::Sent { place, link, .. } => {
                if let Some(link) = link {
                    self.leave(link);
                }
                place
            }
        };
        self.update(&name, place, |share| share.remove(number));
        Some((name, place))
    }

    pub(super) fn end(&mut self, number: u64, result: Result<Bytes, BusError>) {
        self.release(number);
        if let Some(request) = self.requests.remove(&number) {
            self.limits.remove(&(request.until, Limit::Request(number)));
            self.outputs.push(Output::Ended(number, result));
        }
    }
}
