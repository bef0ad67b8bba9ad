//! Drives the routing logic of one client in virtual time, while a test plays the part of its consumers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_resource::Bytes;

use crate::bus::BusError;
use crate::bus::handle::core::{Asker, Core, Notice, Output};
use crate::bus::handle::frame::{Body, End, Frame};
use crate::bus::handle::limits::MESSAGE_BYTES;
use crate::bus::op::Place;

pub(super) const NAME: &str = "greet";
pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// A timeout that no test reaches.
pub(super) const HOUR: Duration = Duration::from_secs(3_600);

/// The identity of the client under test. [`A`] and [`B`] are other clients.
pub(super) const ITSELF: u64 = 1;
pub(super) const A: u64 = 2;
pub(super) const B: u64 = 3;

/// How a client reacts to the connections of the client under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Peer {
    /// The client completes handshakes and responds to probes.
    Current,
    /// The client completes handshakes, but doesn't offer the newer frames.
    BeforeOffer,
    /// The client accepts connections, but responds to neither handshakes nor probes.
    Silent,
    /// The client refuses connections.
    Down,
}

/// Something that the client under test did. Where there is a client, its identity comes first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Dialed(u64),
    Closed(u64),
    Sent(u64, u64),
    MarkedOneWay(u64, u64),
    Abandoned(u64, u64),
    Probed { client: u64, recall: usize },
    Acknowledged { client: u64, bytes: usize },
    Ended(u64, Result<Bytes, BusError>),
}

pub(super) struct Sender {
    pub(super) core: Core,
    pub(super) now: Duration,
    pub(super) events: Vec<Event>,
    /// How each client behaves. Clients that aren't listed are [`Peer::Current`].
    pub(super) peers: BTreeMap<u64, Peer>,
    /// The client at the other end of each open connection.
    links: BTreeMap<u64, u64>,
    /// The connections whose handshakes haven't been answered.
    handshakes: BTreeSet<u64>,
    /// The client and connection that received each request that has had no reply yet.
    received: BTreeMap<u64, (u64, Option<u64>)>,
}

impl Sender {
    /// Creates a client that knows of a consumer in each of `clients`, but isn't connected to any yet.
    pub(super) fn new(clients: &[u64]) -> Self {
        let mut sender = Sender {
            core: Core::new(ITSELF),
            // Start late, so that a time that is mistaken for a duration has a visible effect.
            now: 100 * SECOND,
            events: Vec::new(),
            peers: BTreeMap::new(),
            links: BTreeMap::new(),
            handshakes: BTreeSet::new(),
            received: BTreeMap::new(),
        };
        sender.register(clients);
        sender
    }

    /// Replaces the list of clients that have a consumer.
    pub(super) fn register(&mut self, clients: &[u64]) {
        let place = |&identity: &u64| Place {
            address: identity.to_string(),
            identity,
            names: BTreeSet::from([NAME.into()]),
        };
        self.core.set_places(Vec::from_iter(clients.iter().map(place)).iter());
        self.settle();
    }

    /// Submits a small request, and returns its number.
    pub(super) fn ask(&mut self, timeout: Duration) -> u64 {
        self.submit(Bytes::new(), timeout)
    }

    /// Submits two requests that together use all the space that one client has in a consumer's queue.
    pub(super) fn fill_queue(&mut self, timeout: Duration) -> [u64; 2] {
        [(); 2].map(|()| self.submit(vec![0; MESSAGE_BYTES].into(), timeout))
    }

    fn submit(&mut self, message: Bytes, timeout: Duration) -> u64 {
        let number = self.core.ask(self.now, NAME.into(), message, timeout);
        self.settle();
        number
    }

    pub(super) fn detach(&mut self, number: u64) {
        self.core.detach(number);
        self.settle();
    }

    pub(super) fn abandon(&mut self, number: u64) {
        self.core.abandon(self.now, number);
        self.settle();
    }

    /// Closes the bus. Like the driver, this doesn't tick afterward.
    pub(super) fn close(&mut self) {
        self.core.end_all(self.now);
        self.carry_out_all();
    }

    /// Lets time pass. Like the driver, this ticks only at the times that the core asks for.
    pub(super) fn advance(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(at) = self.core.next_limit().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.settle();
        }
        self.now = end;
    }

    /// Returns the numbers of the requests that `client` received and hasn't replied to, oldest first.
    pub(super) fn held_by(&self, client: u64) -> Vec<u64> {
        self.received.iter().filter(|(_, (at, _))| *at == client).map(|(number, _)| *number).collect()
    }

    /// Replies to a request on behalf of the client that received it.
    pub(super) fn reply(&mut self, number: u64, end: End) {
        match self.received.remove(&number).expect("a client received the request") {
            (_, Some(link)) => self.receive(link, &Frame::Reply { number, end: end.map(|body| Body(body)) }),
            (_, None) => self.core.answer(self.now, Asker::Own(number), end),
        }
        self.settle();
    }

    pub(super) fn answer(&mut self, number: u64) {
        self.reply(number, End::Answered(Bytes::new()));
    }

    /// Answers the requests that `client` has, including those that arrive in the meantime.
    pub(super) fn answer_all(&mut self, client: u64) {
        while let Some(&number) = self.held_by(client).first() {
            self.answer(number);
        }
    }

    /// Reports that the consumer in `client` has taken all requests from its queue.
    pub(super) fn report_ready(&mut self, client: u64) {
        self.tell(client, &Frame::Ready { name: NAME });
    }

    /// Delivers a frame from `client` on each of its connections.
    pub(super) fn tell(&mut self, client: u64, frame: &Frame<'_>) {
        for link in self.links_to(client) {
            self.receive(link, frame);
        }
        self.settle();
    }

    /// Makes all clients work normally, and completes the handshakes that are in progress.
    pub(super) fn recover(&mut self) {
        self.peers.clear();
        for link in std::mem::take(&mut self.handshakes) {
            self.greet(link);
        }
        self.settle();
    }

    /// Breaks the connections to `client`.
    pub(super) fn disconnect(&mut self, client: u64) {
        for link in self.links_to(client) {
            self.forget(link);
            self.core.closed(self.now, link);
        }
        self.settle();
    }

    fn links_to(&self, client: u64) -> Vec<u64> {
        self.links.iter().filter(|(_, to)| **to == client).map(|(link, _)| *link).collect()
    }

    fn forget(&mut self, link: u64) {
        self.links.remove(&link);
        self.handshakes.remove(&link);
        self.received.retain(|_, (_, on)| *on != Some(link));
    }

    fn peer(&self, link: u64) -> Peer {
        self.peers.get(&self.links[&link]).copied().unwrap_or(Peer::Current)
    }

    fn receive(&mut self, link: u64, frame: &Frame<'_>) {
        self.core.frame(self.now, link, &frame.encode());
    }

    fn greet(&mut self, link: u64) {
        match self.peer(link) {
            Peer::Current => {
                self.receive(link, &Frame::Welcome);
                self.receive(link, &Frame::OFFER);
            }
            Peer::BeforeOffer => self.receive(link, &Frame::Welcome),
            Peer::Silent => _ = self.handshakes.insert(link),
            Peer::Down => {
                self.forget(link);
                self.core.closed(self.now, link);
            }
        }
    }

    fn settle(&mut self) {
        self.core.tick(self.now);
        while self.carry_out_all() {
            self.core.tick(self.now);
        }
    }

    /// Carries out the core's outputs, and returns whether there were any.
    fn carry_out_all(&mut self) -> bool {
        let outputs = self.core.take_outputs();
        let has_outputs = !outputs.is_empty();
        for output in outputs {
            let event = self.carry_out(output);
            self.events.extend(event);
        }
        has_outputs
    }

    fn carry_out(&mut self, output: Output) -> Option<Event> {
        Some(match output {
            Output::Dial(link, address) => {
                let client = address.parse().unwrap();
                self.links.insert(link, client);
                Event::Dialed(client)
            }
            Output::Close(link) => {
                let client = self.links[&link];
                self.forget(link);
                Event::Closed(client)
            }
            Output::Send(link, frame) => self.deliver(link, Frame::decode(&frame).unwrap())?,
            Output::Handle { asker: Asker::Own(number), .. } => {
                self.received.insert(number, (ITSELF, None));
                Event::Sent(ITSELF, number)
            }
            Output::Notify(Notice::OneWay(Asker::Own(number))) => Event::MarkedOneWay(ITSELF, number),
            Output::Notify(Notice::Abandoned(Asker::Own(number))) => Event::Abandoned(ITSELF, number),
            Output::Notify(Notice::Probe { recall, .. }) => Event::Probed { client: ITSELF, recall },
            Output::Ended(number, result) => Event::Ended(number, result),
            other => panic!("a client without callers produced {other:?}"),
        })
    }

    fn deliver(&mut self, link: u64, frame: Frame<'_>) -> Option<Event> {
        let client = *self.links.get(&link)?;
        match frame {
            Frame::Hello { .. } => {
                self.greet(link);
                None
            }
            Frame::Request { number, .. } => {
                self.received.insert(number, (client, Some(link)));
                Some(Event::Sent(client, number))
            }
            Frame::Probe { recall, .. } => {
                if self.peer(link) == Peer::Current {
                    self.receive(link, &Frame::Alive);
                }
                Some(Event::Probed { client, recall })
            }
            Frame::OneWay { number } => Some(Event::MarkedOneWay(client, number)),
            Frame::Abandon { number } => Some(Event::Abandoned(client, number)),
            Frame::Read { bytes: 0 } => None,
            Frame::Read { bytes } => Some(Event::Acknowledged { client, bytes }),
            other => panic!("a caller sent {other:?}"),
        }
    }
}
