//! Decides to which client each request goes, and how it ends. Does no I/O. A request that was sent to one
//! client never goes to another, so it is handled at most once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::Bytes;
use atomix_resource::text::brief;

use super::error::BusError;
use super::frame::{Body, End, Frame, VERSION};
use super::op::Place;

/// A client that does not complete the handshake in this time counts as unreachable.
const GREETING: Duration = Duration::from_secs(1);
/// A place that was not reached gets no requests for this time, if there are others.
const AVOIDED: Duration = Duration::from_secs(5);
/// No request takes longer.
const LONGEST: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Names a request at the client that handles it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asker {
    /// This client itself.
    Own(u64),
    /// The client at the other end of a connection.
    Link(u64, u64),
}

/// What the driver has to do.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Connect a link to an address.
    Dial(u64, String),
    /// Send a frame on a link.
    Send(u64, Bytes),
    /// Close a link.
    Close(u64),
    /// A consumer of this client gets a request.
    Handle {
        /// The client that gets the answer.
        asker: Asker,
        /// The name of the consumer.
        name: Arc<str>,
        /// The message.
        message: Bytes,
    },
    /// A request of this client has ended.
    Ended(u64, Result<Bytes, BusError>),
}

/// The places that serve a name. They take turns.
#[derive(Debug, Default)]
struct Served {
    places: Vec<(u64, Arc<str>)>,
    turn: usize,
}

impl Served {
    /// The next place that is right, with its address.
    fn next(&mut self, is_right: impl Fn(&u64) -> bool) -> Option<(u64, Arc<str>)> {
        let count = self.places.len();
        let mut places = (0..count).map(|step| (self.turn + step) % count);
        let chosen = places.find(|place| is_right(&self.places[*place].0))?;
        self.turn = chosen + 1;
        Some(self.places[chosen].clone())
    }
}

#[derive(Debug)]
enum Link {
    /// This client connects to a place. Its requests wait.
    Greeting { place: u64, waiting: Vec<u64> },
    /// The place has greeted. So many requests were sent to it, and have not ended. It has last sent something at `heard`.
    Open { place: u64, sent: usize, heard: Duration },
    /// Another client has connected, and has not greeted.
    Stranger,
    /// It sends requests.
    Caller,
}

#[derive(Debug, Default)]
struct Request {
    name: Arc<str>,
    message: Bytes,
    until: Duration,
    /// Places that could not be reached.
    tried: BTreeSet<u64>,
    /// It may have reached a consumer.
    is_sent: bool,
    /// The link on which it was sent.
    link: Option<u64>,
    /// When it was sent there.
    sent_at: Duration,
}

/// What has to be over at some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Limit {
    Request(u64),
    Greeting(u64),
}

/// The requests and connections of one client.
#[derive(Debug, Default)]
pub struct Core {
    /// The identity of this client's place.
    own: u64,
    names: BTreeMap<String, Served>,
    /// Connections to places, by their identity.
    dialled: BTreeMap<u64, u64>,
    /// Places that were not reached, and until when they are avoided.
    avoided: BTreeMap<u64, Duration>,
    links: BTreeMap<u64, Link>,
    last_link: u64,
    requests: BTreeMap<u64, Request>,
    last_request: u64,
    limits: BTreeSet<(Duration, Limit)>,
    outputs: Vec<Output>,
}

impl Core {
    /// Begins for a place, with neither requests nor connections.
    pub fn new(own: u64) -> Self {
        Core { own, ..Core::default() }
    }

    /// What is to be done now, in this order.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// When [`Core::tick`] is due.
    pub fn next_limit(&self) -> Option<Duration> {
        self.limits.first().map(|(at, _)| *at)
    }

    /// The places have changed. Connections to places that are gone close when their requests have ended.
    pub fn set_places<'a>(&mut self, places: impl Iterator<Item = &'a Place>) {
        let mut names: BTreeMap<String, Served> = BTreeMap::new();
        let mut present = BTreeSet::new();
        for place in places {
            present.insert(place.identity);
            let address: Arc<str> = place.address.as_str().into();
            for name in &place.names {
                let served = names.entry(name.clone()).or_default();
                served.places.push((place.identity, address.clone()));
            }
        }
        for (name, served) in &mut names {
            served.turn = self.names.get(name).map_or(0, |before| before.turn);
        }
        self.names = names;
        let gone: Vec<u64> = self
            .dialled
            .iter()
            .filter(|(place, _)| !present.contains(place))
            .map(|(_, link)| *link)
            .collect();
        for link in gone {
            self.retire(link);
        }
        self.avoided.retain(|place, _| present.contains(place));
    }

    /// Sends a request of the program to a consumer of a name. Returns the number of the request.
    pub fn ask(&mut self, now: Duration, name: Arc<str>, message: Bytes, within: Duration) -> u64 {
        self.last_request += 1;
        let (number, until) = (self.last_request, now + within.min(LONGEST));
        self.limits.insert((until, Limit::Request(number)));
        self.requests.insert(number, Request { name, message, until, sent_at: now, ..Request::default() });
        self.route(now, number);
        number
    }

    /// A consumer of this client is done with a request.
    pub fn answer(&mut self, now: Duration, asker: Asker, end: End) {
        match asker {
            Asker::Own(number) => self.replied(now, number, self.own, end),
            Asker::Link(link, number) if self.links.contains_key(&link) => {
                let reply = Frame::Reply { number, end: end.map(|answer| Body(answer)) };
                self.outputs.push(Output::Send(link, reply.encode()));
            }
            Asker::Link(..) => {}
        }
    }

    /// Another client has connected. Returns the number of the link.
    pub fn accepted(&mut self, now: Duration) -> u64 {
        self.add_link(now, Link::Stranger)
    }

    /// A frame has arrived on a link.
    pub fn frame(&mut self, now: Duration, link: u64, frame: &Bytes) {
        match (self.links.get_mut(&link), Frame::decode(frame)) {
            (Some(state @ Link::Stranger), Some(Frame::Hello { version: VERSION, to })) if to == self.own => {
                *state = Link::Caller;
                self.outputs.push(Output::Send(link, Frame::Welcome.encode()));
            }
            (Some(state @ Link::Greeting { .. }), Some(Frame::Welcome)) => {
                let Link::Greeting { place, waiting } = std::mem::replace(state, Link::Caller) else {
                    return;
                };
                let mut sent = 0;
                for number in waiting {
                    if let Some(request) = self.requests.get_mut(&number) {
                        self.outputs.push(Output::Send(link, request.send(now, number, link)));
                        sent += 1;
                    }
                }
                *state = Link::Open { place, sent, heard: now };
                self.avoided.remove(&place);
            }
            (Some(Link::Caller), Some(Frame::Request { number, name, message })) => {
                let (name, message) = (name.into(), frame.slice_ref(message.0));
                self.outputs.push(Output::Handle { asker: Asker::Link(link, number), name, message });
            }
            (Some(Link::Open { place, heard, .. }), Some(Frame::Reply { number, end })) => {
                *heard = now;
                let place = *place;
                if self.requests.get(&number).is_some_and(|request| request.link == Some(link)) {
                    self.replied(now, number, place, end.map(|answer| frame.slice_ref(answer.0)));
                }
            }
            (None, _) => {}
            // It is another process, or speaks another version.
            (Some(_), _) => {
                self.outputs.push(Output::Close(link));
                self.closed(now, link);
            }
        }
    }

    /// A link could not be dialled, or is lost.
    pub fn closed(&mut self, now: Duration, link: u64) {
        match self.links.remove(&link) {
            Some(Link::Greeting { place, waiting }) => {
                self.dialled.remove(&place);
                self.avoided.insert(place, now + AVOIDED);
                for number in waiting {
                    if let Some(request) = self.requests.get_mut(&number) {
                        request.tried.insert(place);
                        self.route(now, number);
                    }
                }
            }
            Some(Link::Open { place, .. }) => {
                self.forget(place, link);
                let is_lost = |(_, request): &(&u64, &Request)| request.link == Some(link);
                let lost: Vec<u64> =
                    self.requests.iter().filter(is_lost).map(|(number, _)| *number).collect();
                lost.into_iter().for_each(|number| self.end(number, Err(BusError::Disconnected)));
            }
            Some(Link::Stranger | Link::Caller) | None => {}
        }
    }

    /// Ends what has taken too long.
    pub fn tick(&mut self, now: Duration) {
        while let Some((_, limit)) = self.limits.first().copied().filter(|(at, _)| *at <= now) {
            self.limits.pop_first();
            match limit {
                Limit::Request(number) => {
                    if let Some(request) = self.requests.get(&number) {
                        let unreachable = BusError::Unreachable(brief(&request.name));
                        let (link, sent_at) = (request.link, request.sent_at);
                        self.end(number, Err(if request.is_sent { BusError::TimedOut } else { unreachable }));
                        // The connection may be dead, and only a new one shows that.
                        if let Some(link) = link
                            && matches!(self.links.get(&link), Some(Link::Open { heard, .. }) if *heard <= sent_at)
                        {
                            self.retire(link);
                        }
                    }
                }
                Limit::Greeting(link) => {
                    if matches!(self.links.get(&link), Some(Link::Greeting { .. } | Link::Stranger)) {
                        self.outputs.push(Output::Close(link));
                        self.closed(now, link);
                    }
                }
            }
        }
    }

    /// The bus closes: all requests end.
    pub fn end_all(&mut self) {
        for (number, request) in std::mem::take(&mut self.requests) {
            let error = if request.is_sent { BusError::Disconnected } else { BusError::NotOpen };
            self.outputs.push(Output::Ended(number, Err(error)));
        }
    }

    /// Sends a request to the next place that serves its name, and was not tried.
    fn route(&mut self, now: Duration, number: u64) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        let served = self.names.get_mut(&*request.name);
        let (tried, avoided) = (&request.tried, &self.avoided);
        let is_good =
            |place: &u64| !tried.contains(place) && avoided.get(place).is_none_or(|until| *until <= now);
        let chosen = served
            .and_then(|served| served.next(is_good).or_else(|| served.next(|place| !tried.contains(place))));
        let Some((place, address)) = chosen else {
            let name = brief(&request.name);
            let is_served = !request.tried.is_empty();
            let error = if is_served { BusError::Unreachable(name) } else { BusError::NoConsumer(name) };
            return self.end(number, Err(error));
        };
        if place == self.own {
            request.is_sent = true;
            let (name, message) = (request.name.clone(), request.message.clone());
            return self.outputs.push(Output::Handle { asker: Asker::Own(number), name, message });
        }
        let link = match self.dialled.get(&place) {
            Some(link) => *link,
            None => {
                let link = self.add_link(now, Link::Greeting { place, waiting: Vec::new() });
                self.dialled.insert(place, link);
                self.outputs.push(Output::Dial(link, address.to_string()));
                self.outputs.push(Output::Send(link, Frame::Hello { version: VERSION, to: place }.encode()));
                link
            }
        };
        match (self.links.get_mut(&link), self.requests.get_mut(&number)) {
            (Some(Link::Greeting { waiting, .. }), _) => waiting.push(number),
            (Some(Link::Open { sent, .. }), Some(request)) => {
                *sent += 1;
                self.outputs.push(Output::Send(link, request.send(now, number, link)));
            }
            _ => {}
        }
    }

    /// What became of a request at a place.
    fn replied(&mut self, now: Duration, number: u64, place: u64, end: End) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        let result = match end {
            End::Answered(answer) => Ok(answer),
            End::Unanswered => Err(BusError::Unanswered),
            End::Busy => Err(BusError::Busy),
            End::Unreadable(why) => Err(BusError::Unreadable(brief(why))),
            // Its last consumer has gone meanwhile: it was not handled there.
            End::NoConsumer => {
                request.is_sent = false;
                request.tried.insert(place);
                let link = request.link.take();
                self.leave(link);
                return self.route(now, number);
            }
        };
        self.end(number, result);
    }

    fn end(&mut self, number: u64, result: Result<Bytes, BusError>) {
        if let Some(request) = self.requests.remove(&number) {
            self.leave(request.link);
            self.limits.remove(&(request.until, Limit::Request(number)));
            self.outputs.push(Output::Ended(number, result));
        }
    }

    /// A request that was sent on a link is over.
    fn leave(&mut self, link: Option<u64>) {
        let Some(link) = link else { return };
        if let Some(Link::Open { place, sent, .. }) = self.links.get_mut(&link) {
            *sent -= 1;
            if *sent == 0 && self.dialled.get(place) != Some(&link) {
                self.retire(link);
            }
        }
    }

    fn add_link(&mut self, now: Duration, link: Link) -> u64 {
        self.last_link += 1;
        self.links.insert(self.last_link, link);
        self.limits.insert((now + GREETING, Limit::Greeting(self.last_link)));
        self.last_link
    }

    /// Later requests to the place connect anew. The link closes when its requests have ended.
    fn retire(&mut self, link: u64) {
        let Some(Link::Open { place, sent, .. }) = self.links.get(&link) else { return };
        let (place, is_unused) = (*place, *sent == 0);
        self.forget(place, link);
        if is_unused {
            self.links.remove(&link);
            self.outputs.push(Output::Close(link));
        }
    }

    fn forget(&mut self, place: u64, link: u64) {
        if self.dialled.get(&place) == Some(&link) {
            self.dialled.remove(&place);
        }
    }
}

impl Request {
    /// The frame that carries it. From now on, a consumer may have it.
    fn send(&mut self, now: Duration, number: u64, link: u64) -> Bytes {
        (self.is_sent, self.link, self.sent_at) = (true, Some(link), now);
        Frame::Request { number, name: &self.name, message: Body(&self.message) }.encode()
    }
}
