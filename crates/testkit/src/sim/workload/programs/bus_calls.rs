//! Sends message bus requests between clients, using the production code on simulated connections that can be
//! slow or break.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use atomix_messaging::bus::decisions::{Asker, Core, End, Output};
use atomix_messaging::bus::{Bus, BusError};
use atomix_resource::View;
use bytes::Bytes;
use parking_lot::Mutex;

use super::SharedResults;
use crate::sim::checks::{Check, Invariant};
use crate::sim::run::random::Random;

/// A connection: the client that has dialled, and the number of the dial.
type Wire = (u64, u64);

/// An event of a connection.
#[derive(Debug)]
enum Arrival {
    Accepted,
    Frame(Bytes),
    Closed,
}

/// The network between the clients, and the outcome of each request.
#[derive(Debug, Default)]
pub(super) struct Network {
    /// Events that have not reached each client yet, in order.
    arriving: BTreeMap<u64, Vec<(Wire, Arrival)>>,
    /// The accepting client of each connection.
    wires: BTreeMap<Wire, u64>,
    /// Requests that a service has received.
    handled: BTreeSet<u64>,
    /// Requests whose callers know that no service will receive them.
    not_done: BTreeSet<u64>,
}

impl Network {
    /// Sends an event to the other end of a connection.
    fn send(&mut self, from: u64, wire: Wire, arrival: Arrival) {
        if let Some(accepted_by) = self.wires.get(&wire) {
            let to = if from == wire.0 { *accepted_by } else { wire.0 };
            self.arriving.entry(to).or_default().push((wire, arrival));
        }
    }

    fn close(&mut self, from: u64, wire: Wire) {
        self.send(from, wire, Arrival::Closed);
        self.wires.remove(&wire);
    }
}

/// A client that sends and answers requests.
pub(super) struct Peer {
    results: Arc<Mutex<SharedResults>>,
    place: u64,
    core: Core,
    /// Connections by their local number.
    links: BTreeMap<u64, Wire>,
    /// Own requests with their messages and time limits.
    pub(super) asked: BTreeMap<u64, (u64, Duration)>,
    /// Requests that own services have received.
    taken: Vec<(Asker, Bytes)>,
    pub(super) names: BTreeSet<String>,
}

impl Peer {
    /// Registers a new client.
    pub(super) fn new(results: Arc<Mutex<SharedResults>>, place: u64) -> Self {
        results.lock().bus.arriving.insert(place, Vec::new());
        Peer {
            results,
            place,
            core: Core::new(place),
            links: BTreeMap::new(),
            asked: BTreeMap::new(),
            taken: Vec::new(),
            names: BTreeSet::new(),
        }
    }

    /// Sends a unique request.
    pub(super) fn ask(&mut self, now: Duration, random: &mut Random, name: &str) {
        let message = random.next();
        let within = Duration::from_millis(random.below(2_000));
        let body = Bytes::copy_from_slice(&message.to_be_bytes());
        let number = self.core.ask(now, name.into(), body, within);
        self.asked.insert(number, (message, now + within));
    }

    /// Handles arrived events and due deadlines.
    pub(super) fn step(&mut self, now: Duration, random: &mut Random, view: &View<Bus>) -> Check {
        self.core.set_places(view.last_known().values());
        let results = self.results.clone();
        let network = &mut results.lock().bus;
        if random.chance(0.01)
            && let Some(&wire) = self.links.values().nth(random.below(4) as usize)
        {
            // A connection breaks, and all its events are lost.
            network.arriving.values_mut().for_each(|arriving| arriving.retain(|(on, _)| *on != wire));
            network.arriving.entry(self.place).or_default().push((wire, Arrival::Closed));
            network.close(self.place, wire);
        }
        let arriving = network.arriving.entry(self.place).or_default();
        let arrived = random.below(arriving.len() as u64 + 1) as usize;
        for (wire, arrival) in arriving.drain(..arrived).collect::<Vec<_>>() {
            let link = self.links.iter().find(|(_, on)| **on == wire).map(|(link, _)| *link);
            match (arrival, link) {
                (Arrival::Accepted, _) => drop(self.links.insert(self.core.accepted(now), wire)),
                (Arrival::Frame(frame), Some(link)) => self.core.frame(now, link, &frame),
                (Arrival::Closed, Some(link)) => {
                    self.links.remove(&link);
                    self.core.closed(now, link);
                }
                (_, None) => {}
            }
        }
        for (asker, message) in mem::take(&mut self.taken) {
            match random.below(8) {
                0 => self.core.answer(now, asker, End::Unanswered),
                1..4 => self.core.answer(now, asker, End::Answered(message)),
                _ => self.taken.push((asker, message)),
            }
        }
        self.core.tick(now);
        while let outputs = self.core.take_outputs()
            && !outputs.is_empty()
        {
            outputs.into_iter().try_for_each(|output| self.carry_out(network, now, random, output))?;
        }
        let late = self.asked.values().find(|(_, until)| *until <= now);
        check!(Invariant::ResourceGuarantees, late.is_none(), "request {late:?} has no end at {now:?}")
    }

    fn carry_out(
        &mut self,
        network: &mut Network,
        now: Duration,
        random: &mut Random,
        output: Output,
    ) -> Check {
        match output {
            Output::Dial(link, address) => {
                let wire = (self.place, link);
                self.links.insert(link, wire);
                match address.parse().ok().filter(|to| network.arriving.contains_key(to)) {
                    Some(to) => {
                        network.wires.insert(wire, to);
                        network.send(self.place, wire, Arrival::Accepted);
                    }
                    None => network.arriving.entry(self.place).or_default().push((wire, Arrival::Closed)),
                }
            }
            Output::Send(link, _) | Output::Close(link) if !self.links.contains_key(&link) => {}
            Output::Send(link, frame) => network.send(self.place, self.links[&link], Arrival::Frame(frame)),
            Output::Close(link) => {
                network.close(self.place, self.links[&link]);
                self.links.remove(&link);
            }
            Output::Handle { asker, name, .. } if !self.names.contains(&*name) => {
                self.core.answer(now, asker, End::NoConsumer);
            }
            Output::Handle { asker, .. } if random.chance(0.1) => self.core.answer(now, asker, End::Busy),
            Output::Handle { asker, message, .. } => {
                let request = number(&message);
                let is_new = network.handled.insert(request) && !network.not_done.contains(&request);
                check!(
                    Invariant::ResourceGuarantees,
                    is_new,
                    "request {request} was handled twice, or after its end"
                )?;
                self.taken.push((asker, message));
            }
            Output::Notify(_) => {}
            Output::Ended(asked, end) => {
                let Some((request, _)) = self.asked.remove(&asked) else {
                    return fail!(Invariant::ResourceGuarantees, "a request ended twice");
                };
                let is_handled = network.handled.contains(&request);
                let is_right = match &end {
                    Ok(answer) => is_handled && number(answer) == request,
                    Err(error) if error.is_not_done() => network.not_done.insert(request) && !is_handled,
                    Err(BusError::Unanswered) => is_handled,
                    Err(_) => true,
                };
                check!(
                    Invariant::ResourceGuarantees,
                    is_right,
                    "request {request} ended with {end:?}; handled: {is_handled}"
                )?;
            }
        }
        Ok(())
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let network = &mut self.results.lock().bus;
        for wire in self.links.values() {
            network.close(self.place, *wire);
        }
        network.arriving.remove(&self.place);
    }
}

fn number(message: &Bytes) -> u64 {
    message.as_ref().try_into().map_or(0, u64::from_be_bytes)
}
