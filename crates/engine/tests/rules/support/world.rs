//! Simulates a few servers and clients on one thread, in virtual time.
//!
//! Connections are queues with a delay. A disk write becomes durable some time after it is requested, and a
//! crash loses any write that isn't durable yet. The same seed always produces the same run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_engine::{
    AutopilotOptions, Engine, Input, Notice, Options, Origin, Output, Recovered, Returned, StateLoader,
    StopReason,
};
use atomix_protocol::GroupId;
use atomix_protocol::access::AccessToken;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::Hello;
use atomix_protocol::status::Status;
use atomix_protocol::{Address, BootNonce, ClientId, ClusterId, Incarnation, LinkId, LocalTime, SessionKey};
use atomix_session::core::{Core, Input as ClientInput, Options as ClientOptions, Output as ClientOutput};
use atomix_session::{Outcome, SessionError, StateMachine};
use bytes::Bytes;

use crate::support::disk::Disk;
use crate::support::iterations::finish_iteration_until_slow;
use crate::support::journal::Journal;
pub(crate) use crate::support::users::words;

const LATENCY: Duration = Duration::from_micros(500);
const WRITE: Duration = Duration::from_micros(300);
/// Interval between two looks at a disk or a call that hangs.
const HUNG: Duration = Duration::from_millis(100);

pub(crate) type Ending = Result<Outcome, SessionError>;

/// A server's or a client's end of a link: the node, the number of its start, and the link.
type End = (usize, u64, LinkId);

enum Event {
    Dial { from: End, to: Address },
    Frame(End, Bytes),
    Closed(End),
    Wrote { server: usize, start: u64, output: Output },
    Returned { server: usize, start: u64, returned: Returned },
}

pub(crate) struct Server {
    pub(crate) address: Address,
    /// Another address at which it is reached.
    pub(crate) alias: Option<Address>,
    /// Addresses that it can't dial, as if their names didn't resolve. Open connections are unaffected.
    pub(crate) unresolved: BTreeSet<Address>,
    /// Set if it announces the feature level of an older version in its handshakes.
    pub(crate) feature_level: Option<u32>,
    pub(crate) list: Vec<Address>,
    /// The servers of the cluster to join, instead of a list.
    pub(crate) join: Vec<Address>,
    /// Set if it starts from seeds, which are in `join`.
    pub(crate) autopilot: Option<AutopilotOptions>,
    pub(crate) disk: Disk,
    /// Additional time of one sync. Term and vote need two.
    pub(crate) sync: Duration,
    /// Whether the disk completes nothing.
    pub(crate) hangs: bool,
    /// Whether no call of the state machine returns.
    pub(crate) calls_hang: bool,
    pub(crate) engine: Option<Engine>,
    pub(crate) notices: Vec<Notice>,
    pub(crate) stopped: Option<StopReason>,
    /// The levels of its program (M3).
    pub(crate) kinds: &'static [(&'static str, u16)],
    /// The number of iterations that its engines have run.
    pub(crate) iterations: u64,
    starts: u64,
    /// The engine's next deadline, as of its last iteration. Asking all engines before each event is slow.
    deadline: Option<LocalTime>,
}

impl Server {
    fn as_its_version(&self, frame: Bytes) -> Bytes {
        match self.feature_level.map(|level| (level, Frame::decode(&frame))) {
            Some((feature_level, Ok(Frame::Hello(hello)))) => {
                Frame::Hello(Hello { feature_level, ..hello }).encode(GroupId::DEFAULT)
            }
            _ => frame,
        }
    }

    fn next_deadline(&self) -> Option<LocalTime> {
        self.engine.as_ref().and(self.deadline)
    }
}

pub(crate) struct Client {
    pub(crate) core: Core,
    pub(crate) endings: BTreeMap<u64, Ending>,
    pub(crate) answers: BTreeMap<u64, Ending>,
    /// Index and text of each event, in order.
    pub(crate) events: Vec<(u64, String)>,
    /// All that the core has told its caller, in order.
    pub(crate) reports: Vec<ClientOutput>,
}

pub(crate) struct World {
    pub(crate) now: LocalTime,
    pub(crate) servers: Vec<Server>,
    pub(crate) clients: Vec<Client>,
    pub(crate) options: fn(&mut Options),
    /// The state machine of all servers, if it is not a journal.
    pub(crate) machine: Option<fn() -> Box<dyn StateMachine>>,
    /// The name that the transport reports of a node, and the token that a node shows.
    pub(crate) certificates: BTreeMap<usize, String>,
    pub(crate) tokens: BTreeMap<usize, AccessToken>,
    events: BTreeMap<(LocalTime, u64), Event>,
    sequence: u64,
    /// Both ends of every open link.
    links: BTreeMap<End, End>,
    /// The last link that each node has dialled to each server, as that server knows it.
    pub(crate) accepted: BTreeMap<(usize, usize), LinkId>,
    /// Pairs of servers that do not reach each other.
    cut: BTreeSet<(usize, usize)>,
    /// Until when the links between two nodes deliver nothing.
    stalls: BTreeMap<(usize, usize), LocalTime>,
    drawn: u128,
    /// Frames on links whose other end is the test itself: server, link, frame.
    pub(crate) heard: Vec<(usize, LinkId, Bytes)>,
}

pub(crate) const CLIENTS: usize = 100;

impl World {
    /// `count` servers with empty directories, each with a list of all. None runs yet.
    pub(crate) fn new(count: usize) -> Self {
        let list: Vec<Address> = (1..=count).map(|number| Address::new(format!("server-{number}"))).collect();
        let servers = list.iter().map(|address| Server {
            address: address.clone(),
            alias: None,
            unresolved: BTreeSet::new(),
            feature_level: None,
            list: list.clone(),
            join: Vec::new(),
            autopilot: None,
            disk: Disk::default(),
            sync: Duration::ZERO,
            hangs: false,
            calls_hang: false,
            engine: None,
            notices: Vec::new(),
            stopped: None,
            kinds: &[],
            iterations: 0,
            starts: 0,
            deadline: None,
        });
        World {
            now: LocalTime::from_millis(1),
            servers: servers.collect(),
            clients: Vec::new(),
            options: |_| (),
            machine: None,
            certificates: BTreeMap::new(),
            tokens: BTreeMap::new(),
            events: BTreeMap::new(),
            sequence: 0,
            links: BTreeMap::new(),
            accepted: BTreeMap::new(),
            cut: BTreeSet::new(),
            stalls: BTreeMap::new(),
            drawn: 0,
            heard: Vec::new(),
        }
    }

    /// Another run of the same.
    pub(crate) fn seeded(mut self, seed: u64) -> Self {
        self.drawn = u128::from(seed) << 32;
        self
    }

    /// A cluster of `count` servers with a leader.
    pub(crate) fn formed(count: usize) -> Self {
        let mut world = World::new(count);
        world.start_all();
        world.until("a leader", |world| world.leader().is_some());
        world
    }

    pub(crate) fn draw(&mut self) -> u128 {
        self.drawn += 1;
        self.drawn << 64 | self.drawn
    }

    pub(crate) fn start_all(&mut self) {
        for index in 0..self.servers.len() {
            self.start(index);
        }
    }

    pub(crate) fn start(&mut self, index: usize) {
        let (incarnation, cluster, nonce) = (self.draw(), self.draw(), self.draw());
        let server = &mut self.servers[index];
        server.starts += 1;
        server.stopped = None;
        let mut options = Options::new(server.address.clone(), server.list.clone());
        options.join.clone_from(&server.join);
        options.autopilot.clone_from(&server.autopilot);
        options.fresh_incarnation = Incarnation(incarnation);
        options.fresh_cluster = ClusterId(cluster);
        options.boot_nonce = BootNonce(nonce as u64);
        options.seed = nonce as u64;
        options.clock_number = super::single_server::STOPPED_CLOCK;
        (self.options)(&mut options);
        let recovered: Recovered = server.disk.recover();
        let machine =
            self.machine.map_or_else(|| Box::new(Journal::of_kinds(server.kinds)) as _, |new| new());
        let state = match &server.disk.snapshot {
            Some((meta, bytes)) => StateLoader::new(machine).read(&mut &bytes[..], meta.size),
            None => StateLoader::new(machine).empty(),
        };
        let engine = Engine::new(options, recovered, state, self.now).expect("a sound snapshot");
        server.engine = Some(engine);
        self.drain(index);
    }

    /// Ends the process. What was not durable is lost, and its links close.
    pub(crate) fn crash(&mut self, index: usize) {
        self.servers[index].engine = None;
        for end in self.ends_of(index) {
            self.hang_up(end);
        }
    }

    fn start_of(&self, node: usize) -> u64 {
        self.servers.get(node).map_or(0, |server| server.starts)
    }

    /// Ends the process together with its machine. The other ends of its links do not notice.
    pub(crate) fn vanish(&mut self, index: usize) {
        self.servers[index].engine = None;
    }

    pub(crate) fn wipe(&mut self, index: usize) {
        self.servers[index].disk = Disk::default();
    }

    /// Separates two servers, and closes the links between them.
    pub(crate) fn cut(&mut self, a: usize, b: usize) {
        self.cut.insert((a.min(b), a.max(b)));
        let links: Vec<(End, End)> = self.links.iter().map(|(a, b)| (*a, *b)).collect();
        for (near, far) in links {
            if self.is_cut(near.0, far.0) {
                self.hang_up(near);
            }
        }
    }

    pub(crate) fn isolate(&mut self, index: usize) {
        for other in (0..self.servers.len()).chain(CLIENTS..CLIENTS + self.clients.len()) {
            if other != index {
                self.cut(index, other);
            }
        }
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    /// Holds back the frames between two nodes. They arrive afterwards, in their order.
    pub(crate) fn stall(&mut self, a: usize, b: usize, time: Duration) {
        let end = self.now + time;
        let until = self.stalls.entry((a.min(b), a.max(b))).or_insert(end);
        *until = end.max(*until);
    }

    fn stalled_until(&self, event: &Event) -> Option<LocalTime> {
        let (Event::Frame(near, _) | Event::Closed(near)) = event else { return None };
        let far = self.links.get(near)?;
        self.stalls.get(&(near.0.min(far.0), near.0.max(far.0))).copied().filter(|until| *until > self.now)
    }

    /// Closes the links of a client, which loses the frames in flight. The client can connect again.
    pub(crate) fn reset_links(&mut self, client: usize) {
        for end in self.ends_of(CLIENTS + client) {
            self.hang_up(end);
        }
    }

    fn is_cut(&self, a: usize, b: usize) -> bool {
        self.cut.contains(&(a.min(b), a.max(b)))
    }

    fn ends_of(&self, node: usize) -> Vec<End> {
        self.links.keys().filter(|end| end.0 == node).copied().collect()
    }

    pub(crate) fn links_between(&self, a: usize, b: usize) -> usize {
        self.links.iter().filter(|(near, far)| near.0 == a && far.0 == b).count()
    }

    /// Closes a link at both ends.
    fn hang_up(&mut self, near: End) {
        if let Some(far) = self.links.remove(&near) {
            self.links.remove(&far);
            self.schedule(LATENCY, Event::Closed(near));
            self.schedule(LATENCY, Event::Closed(far));
        }
    }

    pub(crate) fn client(&mut self, read_from: Option<usize>) -> usize {
        let client = ClientId(self.draw());
        self.client_with(|world, options| {
            options.client = client;
            options.read_from = read_from.map(|index| world.servers[index].address.clone());
        })
    }

    pub(crate) fn client_with(&mut self, change: impl FnOnce(&World, &mut ClientOptions)) -> usize {
        let key = SessionKey(self.draw());
        let attempt = self.draw() as u64;
        let servers = self.servers.iter().map(|server| server.address.clone()).collect();
        let mut options = ClientOptions {
            client: ClientId(attempt.into()),
            key,
            attempt,
            servers,
            session_timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(1),
            handshake_timeout: Duration::from_secs(1),
            window: 1_024,
            reserve: 64,
            command_bytes: 1 << 20,
            clock_drift: 0.05,
            read_from: None,
            cluster: None,
        };
        change(self, &mut options);
        let core = Core::new(options, attempt, self.now);
        let (endings, answers) = (BTreeMap::new(), BTreeMap::new());
        self.clients.push(Client { core, endings, answers, events: Vec::new(), reports: Vec::new() });
        let index = self.clients.len() - 1;
        self.drain(CLIENTS + index);
        index
    }

    /// Cuts the client off from all servers. It seems to be gone, unless the cut heals.
    pub(crate) fn cut_off(&mut self, client: usize) {
        for server in 0..self.servers.len() {
            self.cut(server, CLIENTS + client);
        }
    }

    pub(crate) fn engine(&self, index: usize) -> &Engine {
        self.servers[index].engine.as_ref().expect("a server that runs")
    }

    pub(crate) fn status(&self, index: usize) -> Status {
        self.engine(index).status(self.now)
    }

    pub(crate) fn lines(&self, index: usize) -> String {
        Journal::lines_of(self.engine(index).machine())
    }

    /// The leader of the latest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leads = |index: &usize| {
            let raft = self.servers[*index].engine.as_ref().and_then(Engine::raft);
            raft.is_some_and(atomix_raft::Raft::is_established)
        };
        let leaders = (0..self.servers.len()).filter(leads);
        leaders.max_by_key(|index| self.engine(*index).raft().map(atomix_raft::Raft::term))
    }

    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(at) = self.next_time().filter(|at| *at <= end) {
            self.iterate(at);
        }
        self.now = end;
    }

    /// Runs until a condition holds. The limit is far beyond the time that any test needs.
    pub(crate) fn until(&mut self, what: &str, done: impl Fn(&World) -> bool) {
        let limit = self.now + Duration::from_secs(60);
        while !done(self) {
            let Some(at) = self.next_time().filter(|_| self.now < limit) else {
                panic!("no {what} in time:\n{}", self.describe());
            };
            self.iterate(at);
        }
    }

    pub(crate) fn describe(&self) -> String {
        let describe = |server: &Server| match &server.engine {
            Some(engine) => format!("{} {:?}\n", server.address, engine.status(self.now)),
            None => format!("{} down {:?}\n", server.address, server.stopped),
        };
        self.servers.iter().map(describe).collect()
    }

    fn next_time(&self) -> Option<LocalTime> {
        let event = self.events.keys().next().map(|(at, _)| *at);
        let servers = self.servers.iter().filter_map(Server::next_deadline);
        let clients = self.clients.iter().filter_map(|client| client.core.next_deadline());
        servers.chain(clients).chain(event).min()
    }

    fn iterate(&mut self, at: LocalTime) {
        self.now = self.now.max(at);
        let due = |deadline: Option<LocalTime>| deadline.is_some_and(|at| at <= self.now);
        if due(self.events.keys().next().map(|(at, _)| *at)) {
            let ((_, sequence), event) = self.events.pop_first().expect("just seen");
            match self.stalled_until(&event) {
                Some(until) => _ = self.events.insert((until, sequence), event),
                None => self.happen(event),
            }
            return;
        }
        let servers = self.servers.iter().enumerate();
        let ticks = servers.filter(|(_, server)| due(server.next_deadline()));
        let ticks: Vec<usize> = ticks.map(|(index, _)| index).collect();
        let clients = self.clients.iter().enumerate();
        let clients = clients.filter(|(_, client)| due(client.core.next_deadline()));
        let clients: Vec<usize> = clients.map(|(index, _)| CLIENTS + index).collect();
        for node in ticks.into_iter().chain(clients) {
            self.tick(node);
        }
    }

    fn tick(&mut self, node: usize) {
        if node >= CLIENTS {
            self.clients[node - CLIENTS].core.step(self.now, ClientInput::Tick);
            self.drain(node);
        } else {
            self.step(node, Input::Tick);
        }
    }

    pub(crate) fn step(&mut self, server: usize, input: Input) {
        if let Some(engine) = &mut self.servers[server].engine {
            engine.step(self.now, input);
            self.drain(server);
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Dial { from, to } => self.dial(from, &to),
            Event::Frame(end, frame) if self.links.contains_key(&end) => self.deliver(end, frame),
            Event::Frame(..) => {}
            Event::Closed(end) => self.closed(end),
            Event::Returned { server, .. } if self.servers[server].calls_hang => self.schedule(HUNG, event),
            Event::Returned { server, start, returned } => {
                let Server { engine, starts, .. } = &mut self.servers[server];
                if let Some(engine) = engine.as_mut().filter(|_| *starts == start) {
                    engine.finish_call(&|| self.now, returned);
                    self.drain(server);
                }
            }
            Event::Wrote { server, .. } if self.servers[server].hangs => self.schedule(HUNG, event),
            Event::Wrote { server, start, output } => {
                if self.servers[server].starts == start && self.servers[server].engine.is_some() {
                    let answers = self.servers[server].disk.carry_out(output);
                    for answer in answers {
                        self.step(server, answer);
                    }
                }
            }
        }
    }

    fn closed(&mut self, end: End) {
        self.links.remove(&end);
        let (node, start, link) = end;
        if node >= CLIENTS {
            self.clients[node - CLIENTS].core.step(self.now, ClientInput::Closed(link));
            self.drain(node);
        } else if start == self.start_of(node) {
            self.step(node, Input::Closed(link));
        }
    }

    fn deliver(&mut self, (node, start, link): End, frame: Bytes) {
        if start != self.start_of(node) {
            return;
        }
        if node >= CLIENTS {
            self.clients[node - CLIENTS].core.step(self.now, ClientInput::Frame(link, frame));
            self.drain(node);
        } else {
            self.step(node, Input::Frames(link, vec![frame]));
        }
    }

    fn dial(&mut self, from: End, to: &Address) {
        if from.1 != self.start_of(from.0) {
            return;
        }
        let is_at = |server: &Server| server.address == *to || server.alias.as_ref() == Some(to);
        let found = self.servers.iter().position(|server| is_at(server) && server.engine.is_some());
        let resolves = self.servers.get(from.0).is_none_or(|dialer| !dialer.unresolved.contains(to));
        let Some(server) = found.filter(|server| resolves && !self.is_cut(from.0, *server)) else {
            self.happen(Event::Closed(from));
            return;
        };
        let link = self.servers[server].engine.as_mut().expect("just seen").accept();
        let to = (server, self.start_of(server), link);
        self.links.insert(from, to);
        self.links.insert(to, from);
        self.accepted.insert((from.0, server), link);
        self.step(server, Input::Accepted(link));
        self.identify(to, from.0);
        if let Some(token) = self.tokens.get(&from.0) {
            self.send(from, Frame::Token(token.clone()).encode(GroupId::DEFAULT));
        }
        if from.0 >= CLIENTS {
            self.clients[from.0 - CLIENTS].core.step(self.now, ClientInput::Dialed(from.2));
            self.drain(from.0);
        } else {
            self.step(from.0, Input::Dialed(from.2));
            self.identify(from, server);
        }
    }

    /// Reports the node at the other end of a server's link. All nodes have one host.
    fn identify(&mut self, (server, _, link): End, node: usize) {
        let origin = Origin::new(self.certificates.get(&node).map(String::as_str), "host:1");
        self.step(server, Input::Identified(link, origin));
    }

    fn schedule(&mut self, after: Duration, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + after, self.sequence), event);
    }

    pub(crate) fn drain(&mut self, node: usize) {
        if node >= CLIENTS {
            for output in self.clients[node - CLIENTS].core.drain(self.now) {
                self.carry_out_client(node, output);
            }
        } else if let Server { engine: Some(engine), calls_hang, iterations, deadline, .. } =
            &mut self.servers[node]
        {
            *iterations += 1;
            let (outputs, slow) = finish_iteration_until_slow(engine, self.now, *calls_hang);
            *deadline = engine.next_deadline();
            if let Some((time, returned)) = slow {
                self.schedule(time, Event::Returned { server: node, start: self.start_of(node), returned });
            }
            for output in outputs {
                self.carry_out(node, output);
            }
        }
    }

    fn carry_out(&mut self, server: usize, output: Output) {
        let start = self.start_of(server);
        match output {
            Output::Dial(link, to) => self.schedule(LATENCY, Event::Dial { from: (server, start, link), to }),
            Output::Send(link, frame) => {
                let frame = self.servers[server].as_its_version(frame);
                self.send((server, start, link), frame)
            }
            Output::Close(link) => self.close((server, start, link)),
            Output::Notice(notice) => self.servers[server].notices.push(notice),
            Output::Stop(reason) => {
                self.crash(server);
                self.servers[server].stopped = Some(reason);
            }
            output => {
                let votes = matches!(&output, Output::Write(_, batch) if batch.hard_state.is_some());
                let syncs = self.servers[server].sync * if votes { 2 } else { 1 };
                self.schedule(WRITE + syncs, Event::Wrote { server, start, output });
            }
        }
    }

    fn carry_out_client(&mut self, node: usize, output: ClientOutput) {
        let client = &mut self.clients[node - CLIENTS];
        if !matches!(output, ClientOutput::Dial(..) | ClientOutput::Send(..) | ClientOutput::Close(_)) {
            client.reports.push(output.clone());
        }
        match output {
            ClientOutput::Dial(link, to) => self.schedule(LATENCY, Event::Dial { from: (node, 0, link), to }),
            ClientOutput::Send(link, frame) => self.send((node, 0, link), frame),
            ClientOutput::Close(link) => self.close((node, 0, link)),
            ClientOutput::Completed(sequence, ending) => {
                let before = client.endings.insert(sequence.0, ending);
                assert!(before.is_none(), "command {sequence} ended twice");
            }
            ClientOutput::Answered(number, ending) => {
                let before = client.answers.insert(number, ending);
                assert!(before.is_none(), "query {number} ended twice");
            }
            ClientOutput::Event { index, body, .. } => {
                client.events.push((index.0, String::from_utf8_lossy(&body).into_owned()));
            }
            _ => {}
        }
    }

    fn send(&mut self, from: End, frame: Bytes) {
        if let Some(to) = self.links.get(&from).copied() {
            self.schedule(LATENCY, Event::Frame(to, frame));
        } else if from.0 < CLIENTS {
            self.heard.push((from.0, from.2, frame));
        }
    }

    /// The other end receives what was sent before, then the end of the link.
    fn close(&mut self, from: End) {
        if let Some(to) = self.links.remove(&from) {
            // Frames in flight still find their link, which goes with this event.
            self.schedule(LATENCY, Event::Closed(to));
        }
    }
}
