//! A simulated network, whose connections deliver frames in order like TCP.
//!
//! A fault can block the traffic from one node to another. Frames then wait, and arrive in a burst when the
//! block is removed. If they wait too long, the connection breaks and the frames are lost, possibly without
//! the receiver noticing.
//!
//! The `core` profile has no connections, but uses the same blocks. It sends individual messages, which can
//! be lost, duplicated and reordered.

use std::collections::{BTreeMap, VecDeque};

use atomix_protocol::{LinkId, ServerId};
use bytes::Bytes;

use crate::sim::run::random::{Component, Random};
use crate::sim::run::settings::{MILLISECOND, SECOND, Settings, Time};

/// Servers come first, then clients.
pub(crate) type Node = usize;
pub(crate) type ConnectionId = u64;

/// Limit of waiting frames. If it is exceeded, the connection breaks.
const BACKLOG: usize = 4_096;

/// A later event of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// The first packet of the dialling node arrives.
    Syn,
    /// The reply of the accepting node arrives.
    Ack,
    /// The next frame for this end arrives.
    Arrive(usize),
    /// The frames for this end have waited too long.
    Stalled(usize),
    /// This end notices that the connection is broken, or that its dial has failed.
    Broken(usize),
}

/// An event for a node.
#[derive(Clone, Debug)]
pub(crate) enum Delivery {
    Dialed(LinkId),
    Accepted(ConnectionId),
    Closed(LinkId),
    Frame(LinkId, Bytes),
}

/// Reachability of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) enum Reach {
    /// The process exists, even if it is paused.
    Up,
    /// The machine runs without the process and refuses connections.
    #[default]
    Refuses,
    /// The machine does not answer.
    Silent,
}

#[derive(Debug, Default)]
struct End {
    node: Node,
    link: Option<LinkId>,
    /// Whether the process still uses this end.
    open: bool,
    /// Frames for this end. `None` follows the last one if the other end has closed.
    queue: VecDeque<Option<Bytes>>,
    last_arrival: Time,
    stalled: bool,
    breaking: bool,
}

#[derive(Debug)]
struct Connection {
    ends: [End; 2],
    /// Whether the connection is broken.
    dead: bool,
}

/// The network.
#[derive(Debug)]
pub(crate) struct Network {
    pub(crate) nodes: usize,
    blocked: Vec<u32>,
    connections: BTreeMap<ConnectionId, Connection>,
    links: Vec<BTreeMap<LinkId, (ConnectionId, usize)>>,
    next: ConnectionId,
    random: Random,
    latency: (Time, Time),
    /// Probability that a packet is lost and sent again much later.
    loss: f64,
    /// Additional delay of slow nodes.
    pub(crate) slow: Vec<Time>,
    /// Events that are not scheduled yet.
    pub(crate) later: Vec<(Time, ConnectionId, Signal)>,
    pub(crate) delayed: u64,
    /// Number of broken connections.
    pub(crate) resets: u64,
}

impl Network {
    pub(crate) fn new(seed: u64, nodes: usize, settings: &Settings, loss: f64) -> Self {
        Network {
            nodes,
            blocked: vec![0; nodes * nodes],
            connections: BTreeMap::new(),
            links: vec![BTreeMap::new(); nodes],
            next: 0,
            random: Random::stream(seed, Component::Network, 0),
            latency: settings.latency,
            loss,
            slow: vec![0; nodes],
            later: Vec::new(),
            delayed: 0,
            resets: 0,
        }
    }

    pub(crate) fn is_blocked(&self, from: Node, to: Node) -> bool {
        self.blocked[from * self.nodes + to] > 0
    }

    pub(crate) fn block(&mut self, from: Node, to: Node) {
        self.blocked[from * self.nodes + to] += 1;
    }

    /// Removes one block. Waiting frames arrive soon.
    pub(crate) fn unblock(&mut self, now: Time, from: Node, to: Node) {
        let count = &mut self.blocked[from * self.nodes + to];
        *count = count.saturating_sub(1);
        if *count > 0 {
            return;
        }
        let Network { connections, later, random, .. } = self;
        for (id, connection) in connections.iter_mut() {
            for end in 0..2 {
                let from_node = connection.ends[1 - end].node;
                let at = &mut connection.ends[end];
                if at.stalled && at.node == to && from_node == from {
                    at.stalled = false;
                    // The sender repeats the frames after a pause.
                    let first = now + random.exponential(50 * MILLISECOND);
                    let last = first + at.queue.len() as Time;
                    later.extend((first + 1..=last).map(|time| (time, *id, Signal::Arrive(end))));
                    at.last_arrival = at.last_arrival.max(last);
                }
            }
        }
    }

    /// Removes all blocks.
    pub(crate) fn heal(&mut self, now: Time) {
        for pair in 0..self.blocked.len() {
            while self.blocked[pair] > 0 {
                self.unblock(now, pair / self.nodes, pair % self.nodes);
            }
        }
        self.loss = 0.0;
    }

    /// Draws the delay of one packet, including repetitions.
    pub(crate) fn delay(&mut self) -> Time {
        let delay = self.latency.0 + self.random.exponential(self.latency.1);
        if self.loss > 0.0 && self.random.chance(self.loss) {
            self.delayed += 1;
            return delay + self.random.range(20 * MILLISECOND, 400 * MILLISECOND);
        }
        delay
    }

    /// Additional delay between two nodes.
    pub(crate) fn extra(&self, from: Node, to: Node) -> Time {
        self.slow[from].max(self.slow[to])
    }

    pub(crate) fn dial(&mut self, now: Time, node: Node, link: LinkId, to: Node) {
        let id = self.connect(now, node, link, to);
        let delay = self.delay();
        self.later.push((now + delay, id, Signal::Syn));
    }

    /// Dials an address at which no process listens.
    pub(crate) fn dial_in_vain(&mut self, now: Time, node: Node, link: LinkId) {
        let id = self.connect(now, node, link, node);
        self.dial_fails(now, id, true);
    }

    fn connect(&mut self, now: Time, node: Node, link: LinkId, to: Node) -> ConnectionId {
        let id = self.next;
        self.next += 1;
        let end = |node, link| End { node, link, open: true, last_arrival: now, ..End::default() };
        self.connections.insert(id, Connection { ends: [end(node, Some(link)), end(to, None)], dead: false });
        self.links[node].insert(link, (id, 0));
        id
    }

    pub(crate) fn send(&mut self, now: Time, node: Node, link: LinkId, frame: Bytes, peer: Reach) {
        let Some((id, end)) = self.links[node].get(&link).copied() else { return };
        self.push(now, id, 1 - end, Some(frame), peer);
    }

    fn push(&mut self, now: Time, id: ConnectionId, end: usize, item: Option<Bytes>, peer: Reach) {
        let Some((from, to)) = self.nodes_of(id) else { return };
        let delay = self.delay() + self.extra(from, to);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.dead || !connection.ends[end].open {
            return self.bounce(now, id, 1 - end, peer);
        }
        let at = &mut connection.ends[end];
        at.queue.push_back(item);
        if at.queue.len() > BACKLOG {
            return self.reset(now, id, false);
        }
        at.last_arrival = at.last_arrival.max(now + delay) + 1;
        if !at.stalled {
            self.later.push((at.last_arrival, id, Signal::Arrive(end)));
        }
    }

    /// A frame reached no process. The sender soon notices, or late if the machine does not answer.
    fn bounce(&mut self, now: Time, id: ConnectionId, end: usize, peer: Reach) {
        let soon = self.delay();
        let late = self.random.range(SECOND / 2, 3 * SECOND);
        let Some((a, b)) = self.nodes_of(id) else { return };
        let answers = !self.is_blocked(a, b) && !self.is_blocked(b, a) && peer != Reach::Silent;
        self.notice_break(now + if answers { soon } else { late }, id, end);
    }

    /// Lets an open end notice at this time that its connection is broken, unless that is scheduled already.
    fn notice_break(&mut self, time: Time, id: ConnectionId, end: usize) {
        let Some(Connection { ends, .. }) = self.connections.get_mut(&id) else { return };
        if ends[end].open && !std::mem::replace(&mut ends[end].breaking, true) {
            self.later.push((time, id, Signal::Broken(end)));
        }
    }

    /// The process closes the connection. The other end notices after all earlier frames.
    pub(crate) fn close(&mut self, now: Time, node: Node, link: LinkId) {
        let Some((id, end)) = self.links[node].remove(&link) else { return };
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.ends[end].open = false;
        }
        self.push(now, id, 1 - end, None, Reach::Up);
        self.forget(id);
    }

    /// Breaks a connection, and all frames are lost. If `half`, only one end notices by itself.
    pub(crate) fn reset(&mut self, now: Time, id: ConnectionId, half: bool) {
        let waits = [self.random.exponential(5 * MILLISECOND), self.random.exponential(5 * MILLISECOND)];
        let spared = half.then(|| self.random.below(2) as usize);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.dead = true;
        connection.ends.iter_mut().for_each(|end| end.queue.clear());
        self.resets += 1;
        for end in (0..2).filter(|end| Some(*end) != spared) {
            self.notice_break(now + waits[end], id, end);
        }
    }

    /// Returns the node at the other end.
    pub(crate) fn other_end(&self, node: Node, link: LinkId) -> Option<Node> {
        let (id, end) = self.links[node].get(&link)?;
        Some(self.connections.get(id)?.ends[1 - end].node)
    }

    /// Returns the other end of a working connection. Both ends are open, and no frame is lost or delayed for
    /// long.
    pub(crate) fn stands(&self, node: Node, link: LinkId) -> Option<(Node, LinkId)> {
        let (id, end) = self.links[node].get(&link)?;
        let connection = self.connections.get(id)?;
        let whole = |end: &End| end.open && !end.stalled && !end.breaking;
        let other = &connection.ends[1 - end];
        (!connection.dead && connection.ends.iter().all(whole)).then_some((other.node, other.link?))
    }

    /// Returns whether two nodes have a working connection.
    pub(crate) fn connects(&self, node: Node, to: Node) -> bool {
        self.links[node].keys().any(|link| self.stands(node, *link).is_some_and(|(other, _)| other == to))
    }

    /// The connection that a link is one end of.
    pub(crate) fn connection_of(&self, node: Node, link: LinkId) -> Option<ConnectionId> {
        self.links[node].get(&link).map(|(id, _)| *id)
    }

    /// All connections of a node.
    pub(crate) fn connections_of(&self, node: Node) -> Vec<ConnectionId> {
        self.links[node].values().map(|(id, _)| *id).collect()
    }

    /// A process has ended. Unless the machine is off, the other ends notice.
    pub(crate) fn gone(&mut self, now: Time, node: Node, silent: bool) {
        for (id, end) in std::mem::take(&mut self.links[node]).into_values() {
            let delay = self.delay();
            let Some(connection) = self.connections.get_mut(&id) else { continue };
            connection.dead = true;
            connection.ends[end].open = false;
            connection.ends[1 - end].queue.clear();
            let other = connection.ends[1 - end].node;
            if !silent && !self.is_blocked(node, other) {
                self.notice_break(now + delay, id, 1 - end);
            }
            self.forget(id);
        }
    }

    fn forget(&mut self, id: ConnectionId) {
        let is_over = |end: &End| !end.open && end.queue.is_empty();
        if self.connections.get(&id).is_some_and(|connection| connection.ends.iter().all(is_over)) {
            self.connections.remove(&id);
        }
    }

    /// The accepting process has named the connection.
    pub(crate) fn accepted(&mut self, id: ConnectionId, link: LinkId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.ends[1].link = Some(link);
        self.links[connection.ends[1].node].insert(link, (id, 1));
    }

    /// Handles an event of a connection. Returns what the node learns.
    pub(crate) fn signal(
        &mut self,
        now: Time,
        id: ConnectionId,
        signal: Signal,
        reach: impl Fn(Node) -> Reach,
    ) -> Option<(Node, Delivery)> {
        match signal {
            Signal::Syn => self.syn(now, id, reach),
            Signal::Ack => self.ack(now, id),
            Signal::Arrive(end) => self.arrive(now, id, end),
            Signal::Stalled(end) => {
                self.connections.get(&id).filter(|at| at.ends[end].stalled && !at.dead)?;
                // The sender gives up. The receiver may never notice.
                self.reset(now, id, true);
                None
            }
            Signal::Broken(end) => self.broken(id, end),
        }
    }

    fn nodes_of(&self, id: ConnectionId) -> Option<(Node, Node)> {
        let connection = self.connections.get(&id)?;
        Some((connection.ends[0].node, connection.ends[1].node))
    }

    fn dial_fails(&mut self, now: Time, id: ConnectionId, refused: bool) {
        let wait = if refused { self.delay() } else { self.random.range(SECOND / 4, 2 * SECOND) };
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.dead = true;
            connection.ends[1].open = false;
            connection.ends[0].breaking = true;
            self.later.push((now + wait, id, Signal::Broken(0)));
        }
    }

    fn syn(
        &mut self,
        now: Time,
        id: ConnectionId,
        reach: impl Fn(Node) -> Reach,
    ) -> Option<(Node, Delivery)> {
        let (from, to) = self.nodes_of(id)?;
        if !self.connections[&id].ends[0].open {
            self.connections.remove(&id);
            return None;
        }
        let lost = self.is_blocked(from, to) || self.is_blocked(to, from) || reach(to) == Reach::Silent;
        if lost || reach(to) == Reach::Refuses {
            self.dial_fails(now, id, !lost);
            return None;
        }
        let delay = self.delay();
        self.later.push((now + delay, id, Signal::Ack));
        Some((to, Delivery::Accepted(id)))
    }

    fn ack(&mut self, now: Time, id: ConnectionId) -> Option<(Node, Delivery)> {
        let connection = self.connections.get(&id)?;
        let end = &connection.ends[0];
        let link = end.link.filter(|_| end.open && !end.breaking)?;
        if connection.dead {
            self.dial_fails(now, id, false);
            return None;
        }
        Some((end.node, Delivery::Dialed(link)))
    }

    fn arrive(&mut self, now: Time, id: ConnectionId, end: usize) -> Option<(Node, Delivery)> {
        let (a, b) = self.nodes_of(id)?;
        let (from, to) = if end == 1 { (a, b) } else { (b, a) };
        let blocked = self.is_blocked(from, to);
        let patience = self.random.range(SECOND / 4, 3 * SECOND);
        let connection = self.connections.get_mut(&id)?;
        let at = &mut connection.ends[end];
        if connection.dead || at.stalled {
            return None;
        }
        if blocked {
            at.stalled = true;
            self.later.push((now + patience, id, Signal::Stalled(end)));
            return None;
        }
        let told = match (at.queue.pop_front()?, at.link) {
            (Some(frame), Some(link)) if at.open => Some((to, Delivery::Frame(link, frame))),
            (None, Some(_)) if at.open => self.broken(id, end),
            _ => None,
        };
        self.forget(id);
        told
    }

    fn broken(&mut self, id: ConnectionId, end: usize) -> Option<(Node, Delivery)> {
        let connection = self.connections.get_mut(&id)?;
        connection.dead = true;
        let at = &mut connection.ends[end];
        let was_open = std::mem::take(&mut at.open);
        let node = at.node;
        let link = at.link.filter(|_| was_open)?;
        self.links[node].remove(&link);
        self.forget(id);
        Some((node, Delivery::Closed(link)))
    }
}

/// A message between Raft state machines.
#[derive(Clone, Debug)]
pub(crate) struct RaftMessage {
    pub(crate) from: Node,
    /// Ids of sender and receiver when the message was sent.
    pub(crate) sender: ServerId,
    pub(crate) to: Node,
    pub(crate) receiver: ServerId,
    pub(crate) bytes: Bytes,
    /// Process of the receiver when the message was sent.
    pub(crate) epoch: u32,
    /// Whether the message is so late that cuts no longer matter.
    pub(crate) late: bool,
}
