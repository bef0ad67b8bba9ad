//! The state machine that routes each request to a client and determines its outcome. It performs no I/O.
//!
//! A request is redirected to a second client only if it was never sent to the first, or if the first
//! reported that no consumer saw it. A request is therefore handled at most once.
//!
//! This file manages connections. `routing` tracks the requests that this client sends, `shares` chooses
//! their consumers, `callers` handles connections from other clients, and `closing` delivers the last
//! one-way requests.

mod callers;
mod closing;
mod routing;
mod shares;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::Bytes;

use self::callers::Caller;
use self::closing::Closing;
use self::routing::Request;
use self::shares::{Peer, Service, Share};
use super::frame::{End, Frame, VERSION};
use crate::bus::error::BusError;
use crate::bus::op::Place;

/// A connection is closed if its handshake takes longer than this. A client that we were connecting to then
/// counts as unreachable.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// After we fail to connect to a client, we prefer other clients for this long.
const AVOID_DURATION: Duration = Duration::from_secs(5);
/// This client acknowledges replies with a `Read` frame each time it has read this many bytes of them.
const CONFIRMED_BYTES: usize = 1 << 20;
/// The caller ID for requests that this client sends to itself. Other callers are identified by their
/// connection IDs, which start at 1.
pub(super) const OWN: u64 = 0;

/// Identifies an incoming request and its sender, so that the response can be sent back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Asker {
    /// This client sent the request to itself. Contains the request number.
    Own(u64),
    /// Another client sent the request. Contains the connection ID and the request number.
    Link(u64, u64),
}

impl Asker {
    /// Returns the ID of the caller's connection, or [`OWN`] if this client sent the request.
    pub(super) fn caller(self) -> u64 {
        match self {
            Asker::Own(_) => OWN,
            Asker::Link(link, _) => link,
        }
    }
}

/// An action that [`Core`] asks its I/O driver to perform.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Open a connection with this ID to the given address.
    Dial(u64, String),
    /// Send a frame on the connection with this ID.
    Send(u64, Bytes),
    /// Close the connection with this ID.
    Close(u64),
    /// Deliver a request to one of this client's consumers.
    Handle {
        /// Identifies the request and the client that should receive the response.
        asker: Asker,
        /// The consumer name to which the request was sent.
        name: Arc<str>,
        /// The encoded message.
        message: Bytes,
    },
    /// Notify this client's consumers about a sender or one of its requests.
    Notify(Notice),
    /// Complete this client's request that has this number, with either a response or an error.
    Ended(u64, Result<Bytes, BusError>),
}

/// Tells this client's consumers that something happened to a sender or to one of its requests.
#[derive(Debug, PartialEq, Eq)]
pub enum Notice {
    /// A new sender connected.
    Connected,
    /// The sender doesn't want a response to this request, but the request should still be handled.
    OneWay(Asker),
    /// The sender stopped waiting for a response to this request.
    Abandoned(Asker),
    /// The sender wants to be told when the consumers have taken all of its requests for a name.
    Probe {
        /// The ID of the sender's connection.
        caller: u64,
        /// The consumer name that the sender is asking about.
        name: Arc<str>,
        /// The maximum number of queued requests that the sender wants back, so that it can redirect them to
        /// another consumer.
        recall: usize,
    },
    /// The sender fell behind in reading its responses, or caught up again.
    Behind {
        /// The ID of the sender's connection.
        caller: u64,
        /// Whether the sender is now behind.
        is_behind: bool,
    },
    /// A sender's connection closed.
    Gone {
        /// The ID of the sender's connection.
        caller: u64,
        /// Whether the sender marks its one-way requests. It does once it has accepted our offer.
        marks_one_way: bool,
    },
}

#[derive(Debug)]
enum Link {
    /// An outgoing connection whose handshake is in progress. The requests in `waiting` are sent once it
    /// completes.
    Greeting { place: u64, waiting: BTreeSet<u64> },
    /// An outgoing connection that completed its handshake.
    Open(Open),
    /// An incoming connection on which we haven't received `Hello` yet.
    AwaitingHello,
    /// An incoming connection that completed its handshake, and on which we receive requests.
    Caller(Caller),
}

/// A connection on which this client sends requests.
#[derive(Debug, Default)]
struct Open {
    place: u64,
    /// The number of unfinished requests that were sent on this connection.
    sent: usize,
    /// When we last received a frame on this connection.
    heard: Duration,
    /// Whether the other client sent [`Frame::OFFER`], which means that it supports frames such as `Read` and
    /// `Probe`.
    is_current: bool,
    /// The number of bytes of replies that we read but haven't acknowledged yet.
    unconfirmed: usize,
    /// The consumer names for which a request timed out or was abandoned. If a late response arrives, we
    /// assume that those consumers are working again.
    unanswered_names: BTreeSet<Arc<str>>,
}

/// What a deadline applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Limit {
    Request(u64),
    Greeting(u64),
    /// It is time to check whether the requests for this consumer name can be sent or should be redirected.
    Service(Arc<str>),
}

/// This client's incoming and outgoing connections.
#[derive(Debug, Default)]
struct Connections {
    /// The random number that identifies this client in its registration with the bus.
    own: u64,
    /// The connection to use for new requests to each client, keyed by that client's identity.
    dialled: BTreeMap<u64, u64>,
    /// The clients that we failed to connect to, each with the time until which we avoid it.
    avoided: BTreeMap<u64, Duration>,
    links: BTreeMap<u64, Link>,
    last_link: u64,
}

impl Connections {
    fn peer(&self, now: Duration, place: u64) -> Peer {
        match self.dialled.get(&place).and_then(|link| self.links.get(link)) {
            Some(Link::Open(Open { is_current: true, .. })) => Peer::Current,
            Some(Link::Open(_)) => Peer::BeforeOffer,
            _ if place == self.own => Peer::Current,
            _ if self.avoided.get(&place).is_some_and(|until| *until > now) => Peer::Unreachable,
            _ => Peer::Unknown,
        }
    }

    fn open(&mut self, link: u64) -> Option<&mut Open> {
        match self.links.get_mut(&link) {
            Some(Link::Open(open)) => Some(open),
            _ => None,
        }
    }

    fn forget(&mut self, place: u64, link: u64) {
        if self.dialled.get(&place) == Some(&link) {
            self.dialled.remove(&place);
        }
    }
}

/// The state machine that tracks one client's bus requests and connections. It performs no I/O, and instead
/// produces [`Output`]s for a driver to carry out.
#[derive(Debug, Default)]
pub struct Core {
    connections: Connections,
    names: BTreeMap<Arc<str>, Service>,
    /// The consumer names whose state changed. The next call to `tick` checks whether their requests can be
    /// sent or should be redirected.
    changed: BTreeSet<Arc<str>>,
    requests: BTreeMap<u64, Request>,
    last_request: u64,
    /// Like [`Open::unanswered_names`], but for requests that this client sent to its own consumers.
    own_unanswered_names: BTreeSet<Arc<str>>,
    limits: BTreeSet<(Duration, Limit)>,
    outputs: Vec<Output>,
    closing: Option<Closing>,
    /// For each connection, the number of one-way requests that ended while it was unknown whether they had
    /// arrived. The driver finds out when the connection closes.
    unconfirmed: BTreeMap<u64, u64>,
}

impl Core {
    /// Creates a state machine with no requests or connections. `own` is the random number that identifies
    /// this client in its registration with the bus.
    pub fn new(own: u64) -> Self {
        Core { connections: Connections { own, ..Connections::default() }, ..Core::default() }
    }

    /// Removes and returns the pending actions, which the driver must perform in order.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        mem::take(&mut self.outputs)
    }

    /// Returns the time at which the driver must next call [`Core::tick`], if any. The driver must also call
    /// `tick` after every other input.
    pub fn next_limit(&self) -> Option<Duration> {
        self.limits.first().map(|(at, _)| *at)
    }

    /// Replaces the list of registered clients. A connection to a client that is no longer registered closes
    /// once its outstanding requests have finished.
    pub fn set_places<'a>(&mut self, places: impl Iterator<Item = &'a Place>) {
        let mut known: BTreeMap<(&str, u64), Share> = BTreeMap::new();
        let names: Vec<Arc<str>> = self.names.keys().cloned().collect();
        for (name, service) in names.iter().zip(self.names.values_mut()) {
            known.extend(service.shares.drain(..).map(|share| ((&**name, share.place), share)));
        }
        let mut present = BTreeSet::new();
        // Skip duplicates. While a client recovers, it can be registered under both its old and its new
        // session.
        for place in places.filter(|place| present.insert(place.identity)) {
            let address: Arc<str> = place.address.as_str().into();
            for name in &place.names {
                let share = known.remove(&(name, place.identity));
                let share = share.unwrap_or_else(|| Share::new(place.identity, address.clone()));
                self.names.entry(name.as_str().into()).or_default().shares.push(share);
            }
        }
        self.changed.extend(names.iter().cloned());
        let gone = self.connections.dialled.iter().filter(|(place, _)| !present.contains(place));
        for link in gone.map(|(_, link)| *link).collect::<Vec<_>>() {
            self.retire(link);
        }
        self.connections.avoided.retain(|place, _| present.contains(place));
    }

    /// Reports the outcome of a request that this client received, so that it can be passed to the sender.
    pub fn answer(&mut self, now: Duration, asker: Asker, end: End) {
        match asker {
            Asker::Own(number) => self.replied(now, number, None, end),
            Asker::Link(link, number) => {
                if let Some(Link::Caller(caller)) = self.connections.links.get_mut(&link) {
                    caller.reply(link, number, &end, &mut self.outputs);
                }
            }
        }
    }

    /// Responds to a sender's probe. The response tells the sender that the consumers of `name` have taken
    /// all of its requests.
    pub fn ready(&mut self, caller: u64, name: &str) {
        if caller == OWN {
            self.update(name, self.connections.own, Share::ready);
        } else if self.connections.links.contains_key(&caller) {
            self.outputs.push(Output::Send(caller, Frame::Ready { name }.encode()));
        }
    }

    /// Records an incoming connection from another client, and returns the new connection's ID.
    pub fn accepted(&mut self, now: Duration) -> u64 {
        self.add_link(now, Link::AwaitingHello)
    }

    /// Processes a frame that arrived on the connection `link`.
    pub fn frame(&mut self, now: Duration, link: u64, bytes: &Bytes) {
        let own = self.connections.own;
        let is_expected = match (self.connections.links.get_mut(&link), Frame::decode(bytes)) {
            (Some(state @ Link::AwaitingHello), Some(Frame::Hello { version: VERSION, to })) if to == own => {
                *state = Link::Caller(Caller::default());
                self.outputs.push(Output::Send(link, Frame::Welcome.encode()));
                self.outputs.push(Output::Send(link, Frame::OFFER.encode()));
                self.outputs.push(Output::Notify(Notice::Connected));
                true
            }
            (Some(Link::Greeting { place, waiting }), Some(Frame::Welcome)) => {
                let place = *place;
                let waiting = mem::take(waiting);
                self.connections
                    .links
                    .insert(link, Link::Open(Open { place, heard: now, ..Open::default() }));
                self.connections.avoided.remove(&place);
                for number in waiting {
                    self.send(now, number, link);
                }
                self.update_all(place, |share| share.progressed(now));
                true
            }
            (Some(Link::Caller(caller)), Some(frame)) => caller.frame(link, frame, bytes, &mut self.outputs),
            (Some(Link::Open(_)), Some(frame)) => self.consumer_frame(now, link, frame, bytes),
            (None, _) => true,
            (Some(_), _) => false,
        };
        // An unexpected frame usually means that the peer is trying to reach a different process, or speaks a
        // different protocol version.
        if !is_expected {
            self.outputs.push(Output::Close(link));
            self.closed(now, link);
        }
    }

    /// Handles a frame on an outgoing connection. Returns `false` if consumers never send this type of frame.
    fn consumer_frame(&mut self, now: Duration, link: u64, frame: Frame<'_>, bytes: &Bytes) -> bool {
        let Some(open) = self.connections.open(link) else { return false };
        open.heard = now;
        let place = open.place;
        match frame {
            offer if offer == Frame::OFFER => {
                open.is_current = true;
                self.accept_offer(link, place);
            }
            Frame::Reply { number, end } => {
                open.unconfirmed = open.unconfirmed.saturating_add(bytes.len());
                if open.is_current && open.unconfirmed >= CONFIRMED_BYTES {
                    let read = Frame::Read { bytes: mem::take(&mut open.unconfirmed) };
                    self.outputs.push(Output::Send(link, read.encode()));
                }
                self.replied(now, number, Some(link), end.map(|answer| bytes.slice_ref(answer.0)));
            }
            Frame::Ready { name } => self.update(name, place, Share::ready),
            Frame::Alive => {}
            _ => return false,
        }
        true
    }

    /// Records that the connection `link` was lost or couldn't be established.
    pub fn closed(&mut self, now: Duration, link: u64) {
        match self.connections.links.remove(&link) {
            Some(Link::Greeting { place, waiting }) => {
                self.connections.dialled.remove(&place);
                self.connections.avoided.insert(place, now + AVOID_DURATION);
                for number in waiting {
                    self.try_elsewhere(now, number);
                }
            }
            Some(Link::Open(Open { place, .. })) => {
                self.connections.forget(place, link);
                let lost = self.sent_on(link);
                for number in lost {
                    self.note_unconfirmed(number, link);
                    self.end(number, Err(BusError::Disconnected));
                }
                // A `Ready` frame in response to our probe would normally cut short the penalty for a
                // rejected request. That frame can't arrive once the connection is gone, so end the penalty
                // now.
                self.update_all(place, |share| share.progressed(now));
            }
            Some(Link::Caller(Caller { is_current, .. })) => {
                self.outputs.push(Output::Notify(Notice::Gone { caller: link, marks_one_way: is_current }));
            }
            Some(Link::AwaitingHello) | None => {}
        }
    }

    /// Sends any waiting requests that a consumer now has capacity for. This method also times out overdue
    /// requests and handshakes.
    pub fn tick(&mut self, now: Duration) {
        // Dispatch before checking the deadlines, so that even a request with a zero timeout is sent if a
        // consumer has capacity.
        self.dispatch_changed(now);
        while self.next_limit().is_some_and(|at| at <= now) {
            match self.limits.pop_first() {
                Some((_, Limit::Request(number))) => self.time_out(now, number),
                Some((_, Limit::Greeting(link))) => {
                    if matches!(
                        self.connections.links.get(&link),
                        Some(Link::Greeting { .. } | Link::AwaitingHello)
                    ) {
                        self.outputs.push(Output::Close(link));
                        self.closed(now, link);
                    }
                }
                Some((_, Limit::Service(name))) => {
                    self.names.entry(name.clone()).or_default().alarm = None;
                    self.changed.insert(name);
                }
                None => {}
            }
        }
        self.dispatch_changed(now);
    }

    /// Applies `change` to the `Share` (load and health record) for `name` of the client whose identity is
    /// `place`, if there is one. Also marks the name as changed.
    fn update(&mut self, name: &str, place: u64, change: impl FnOnce(&mut Share)) {
        let Some((name, _)) = self.names.get_key_value(name) else { return };
        let name = name.clone();
        if let Some(share) = self.names.get_mut(&name).and_then(|service| service.share(place)) {
            change(share);
        }
        self.changed.insert(name);
    }

    /// Applies `change` to every `Share` (per-name load and health) of the client whose identity is `place`,
    /// and marks the affected names as changed.
    fn update_all(&mut self, place: u64, change: impl Fn(&mut Share)) {
        for (name, service) in &mut self.names {
            if let Some(share) = service.share(place) {
                change(share);
                self.changed.insert(name.clone());
            }
        }
    }

    /// Returns the ID of the connection to the client whose identity is `place`. Starts connecting if there
    /// is no connection yet.
    fn link_to(&mut self, now: Duration, place: u64, address: &str) -> u64 {
        if let Some(link) = self.connections.dialled.get(&place) {
            return *link;
        }
        let link = self.add_link(now, Link::Greeting { place, waiting: BTreeSet::new() });
        self.connections.dialled.insert(place, link);
        self.outputs.push(Output::Dial(link, address.into()));
        self.outputs.push(Output::Send(link, Frame::Hello { version: VERSION, to: place }.encode()));
        link
    }

    fn add_link(&mut self, now: Duration, state: Link) -> u64 {
        self.connections.last_link += 1;
        let link = self.connections.last_link;
        self.connections.links.insert(link, state);
        self.limits.insert((now + HANDSHAKE_TIMEOUT, Limit::Greeting(link)));
        link
    }

    /// Records that one of the requests on `link` has finished. If it was the last one and the connection is
    /// no longer used for new requests, closes the connection.
    fn leave(&mut self, link: u64) {
        let Some(open) = self.connections.open(link) else { return };
        open.sent -= 1;
        let place = open.place;
        let is_unused = open.sent == 0;
        if is_unused && self.connections.dialled.get(&place) != Some(&link) {
            self.retire(link);
        }
    }

    /// Stops using a connection for new requests, so the next request opens a new connection. The old one
    /// closes once its outstanding requests have finished.
    fn retire(&mut self, link: u64) {
        let Some(&mut Open { place, sent, .. }) = self.connections.open(link) else { return };
        self.connections.forget(place, link);
        if sent == 0 {
            self.connections.links.remove(&link);
            self.outputs.push(Output::Close(link));
        }
    }
}
