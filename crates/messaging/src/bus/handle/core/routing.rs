//! The requests of this client, from the call to their end (L10).

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::Bytes;
use atomix_resource::text::brief;

use super::shares::{Choice, Peer, Share};
use super::{Asker, Core, Limit, Link, Notice, OWN, Output};
use crate::bus::error::BusError;
use crate::bus::handle::frame::{Body, End, Frame};
use crate::bus::handle::limits::charge;

/// No request takes longer.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Maximum time without an answer before a consumer counts as stalled. It is also the maximum wait for a
/// window.
const OVERDUE_AFTER: Duration = Duration::from_millis(100);
/// A one-way request that still waits for room at its timeout gets this much more time, again and again.
const EXTENSION: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Request {
    name: Arc<str>,
    message: Bytes,
    asked_at: Duration,
    until: Duration,
    /// [`OVERDUE_AFTER`], or less if the timeout is short.
    overdue_after: Duration,
    /// Places that could not be reached, or that have no consumer any more.
    tried: BTreeSet<u64>,
    is_one_way: bool,
    stage: RequestStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestStage {
    /// It waits for a consumer with room.
    Waiting,
    /// It waits for the handshake of a link.
    Dialling { place: u64, link: u64 },
    /// A consumer may have it. It has no link if the place is this client's.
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

    /// Abandons a request that the application is no longer waiting for. If the request was already sent, its
    /// consumer handles other requests first.
    pub fn abandon(&mut self, now: Duration, number: u64) {
        // A request that was asked in this turn has had no chance yet.
        self.dispatch_changed(now);
        self.give_up(number, |share| share.withdrawn(now));
    }

    /// Ends a request whose time is up.
    pub(super) fn time_out(&mut self, now: Duration, number: u64) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        let stage = request.stage;
        if request.is_one_way && !request.is_sent() {
            request.until = now + EXTENSION;
            self.limits.insert((request.until, Limit::Request(number)));
            return;
        }
        self.give_up(number, |share| share.lost(now));
        // The connection may be dead, and only a new one shows that.
        if let RequestStage::Sent { link: Some(link), at, .. } = stage
            && self.connections.open(link).is_some_and(|open| open.heard <= at)
        {
            self.retire(link);
        }
    }

    /// Ends a request without a reply. `judge` gets the share of its consumer.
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

    /// Informs the consumer that may have a request: with `notice` in this client, and with `frame` in
    /// another.
    fn notify(&mut self, number: u64, notice: fn(Asker) -> Notice, frame: Frame<'_>) {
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

    /// Accepts the offer of a place, and sends the frames that it could not get before.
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

    /// Gives the waiting requests of a name to consumers, oldest first, until one has to wait.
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

    /// Probes the consumers of a name that have stalled or are full. Returns whether requests have come back
    /// at once.
    fn probe(&mut self, now: Duration, name: &Arc<str>) -> bool {
        let Some(service) = self.names.get_mut(name) else { return false };
        let mut returned = Vec::new();
        for (place, recall) in service.probes(now, |place| self.connections.peer(now, place)) {
            let link = self.connections.dialled.get(&place).copied().unwrap_or(OWN);
            match self.connections.links.get(&link) {
                Some(Link::Open(open)) if open.is_current => {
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

    /// Plans the next look at a name. Forgets a name that has neither consumers nor requests.
    fn set_alarm(&mut self, now: Duration, name: Arc<str>) {
        let Some(service) = self.names.get_mut(&name) else { return };
        let first = service.waiting.first().and_then(|number| self.requests.get(number));
        let overdue = first.map(|request| request.asked_at + request.overdue_after).filter(|at| *at > now);
        let next = service.next_change(now).into_iter().chain(overdue).min();
        // An alarm that is too early costs less than a new one for each request.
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

    /// Sends a request to a place, or lets it wait for the connection.
    fn forward(&mut self, now: Duration, number: u64, place: u64, address: &str) {
        let link = if place == self.connections.own { None } else { Some(self.link_to(now, place, address)) };
        let Some(request) = self.requests.get_mut(&number) else { return };
        let Some(link) = link else {
            request.stage = RequestStage::Sent { place, link: None, at: now };
            let name = request.name.clone();
            let message = request.message.clone();
            return self.outputs.push(Output::Handle { asker: Asker::Own(number), name, message });
        };
        if let Some(Link::Greeting { waiting, .. }) = self.connections.links.get_mut(&link) {
            request.stage = RequestStage::Dialling { place, link };
            waiting.insert(number);
        } else {
            self.send(now, number, link);
        }
    }

    /// Sends a request on an open link. From now on, a consumer may have it.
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

    /// Sends the one-way requests that still wait to consumers that are connected, whatever room these have.
    pub(super) fn flush_one_way(&mut self, now: Duration) {
        let is_due = |request: &Request| request.is_one_way && !request.is_sent();
        let due = self.requests.iter().filter(|(_, request)| is_due(request));
        for (number, name) in due.map(|(number, request)| (*number, request.name.clone())).collect::<Vec<_>>()
        {
            let is_connected = |place: u64| {
                place != self.connections.own
                    && matches!(self.connections.peer(now, place), Peer::Current | Peer::Legacy)
            };
            let place = self.names.get(&name).and_then(|service| service.healthiest(now, is_connected));
            if let Some(&link) = place.and_then(|place| self.connections.dialled.get(&place)) {
                self.send(now, number, link);
            }
        }
    }

    /// Handles the reply to a request, which has come over `from`.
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
        // The consumer of a one-way request has no reason to answer.
        let is_lost = end == End::Unanswered && !request.is_one_way;
        let result = match end {
            End::Answered(answer) => Ok(answer),
            End::Unanswered => Err(BusError::Unanswered),
            End::Unreadable(why) => Err(BusError::Unreadable(brief(why))),
            End::Busy => return self.take_back(number, |share| share.refused(now)),
            // Its last consumer has gone meanwhile: it was not handled there.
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

    /// Lets a request that no consumer has seen wait for any place but its last one.
    pub(super) fn try_elsewhere(&mut self, now: Duration, number: u64) {
        if let Some(request) = self.requests.get_mut(&number)
            && let RequestStage::Dialling { place, .. } | RequestStage::Sent { place, .. } = request.stage
        {
            request.tried.insert(place);
            self.take_back(number, |share| share.progressed(now));
        }
    }

    /// Lets a request that no consumer has seen wait again, ahead of later ones. `judge` gets the share that
    /// has had it.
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

    /// Takes a request out of its queue, share and link. Returns its name and place, if it had a place.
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
