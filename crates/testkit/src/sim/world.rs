//! The simulated world: time, scheduled events, and the state of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use atomix_protocol::{Configuration, Index};
use atomix_raft::Role;
use atomix_resource::fencing::FencingToken;
use parking_lot::Mutex;

use super::bare::Emitted;
use super::checker::{Broken, Check, Checker};
use super::client::{Client, Shared};
use super::clock::Clock;
use super::console::Console;
use super::coverage::Coverage;
use super::disk::Job;
use super::faults::{Class, Planned, Source, Swarm};
use super::frames::Parcel;
use super::guarded::Guarded;
use super::impostor::Impostor;
use super::inject::Ending;
use super::model::Model;
use super::network::{ConnectionId, Network, Node, Reach, Signal};
use super::operator::Step;
use super::proposals::Proposals;
use super::random::{Component, Random, mix};
use super::server::{Armed, Server};
use super::settings::{DRIFT, SECOND, Settings, Time};
use super::trace::Trace;
use super::workload::Meetings;
use super::{Options, Profile, plan};

/// Number of proposals in a burst.
const BURST: u64 = 6;

/// A scheduled event.
#[derive(Debug)]
pub(super) enum Event {
    /// An event of a connection.
    Network(ConnectionId, Signal),
    /// A message arrives, without whole servers.
    Message(Box<Parcel>),
    /// A new server gets its first configuration.
    Form(Node, Box<Configuration>),
    /// A fault that depends on what clients are doing.
    ClientFault(Class),
    /// A process with a false identity sends messages.
    Hostile,
    /// A step of the operator.
    Operate(Step),
    /// A link opens or closes, without whole servers.
    Link { at: Node, other: Node, up: bool },
    /// A deadline of a node.
    Timer { node: Node, epoch: u32 },
    /// A paused machine carries out the outputs of its last step.
    Resume { server: Node, epoch: u32, emitted: Vec<Emitted> },
    /// A server handles its inbox.
    Wake { server: Node, epoch: u32 },
    /// A storage thread has completed a task.
    Lane { server: Node, epoch: u32, lane: usize, job: Job },
    /// A user of a client begins an operation.
    Think { client: usize, epoch: u32 },
    /// Proposals without sessions.
    Propose,
    /// Many proposals for one server at once.
    Burst(Node),
    /// The next fault of a source.
    Fault(usize),
    /// A fault ends.
    End(u64),
    /// A server loses power in the middle of a write.
    PowerCut { server: Node, epoch: u32, armed: Armed },
    /// A server crashes because of its damaged disk.
    Relapse { server: Node, epoch: u32, seed: u64 },
    /// A storage thread repeats a task that found no room.
    Room { server: Node, epoch: u32, lane: usize },
    /// A server starts.
    Boot(Node),
    /// A client starts, unless it has changed since.
    StartClient { client: usize, epoch: u32 },
    /// A lock holder's write reaches the guarded file.
    Write(FencingToken),
    /// The leader is lost.
    LoseLeader(Node, u64),
}

/// The whole simulation.
pub(super) struct World {
    pub(super) seed: u64,
    pub(super) profile: Profile,
    pub(super) settings: Settings,
    pub(super) swarm: Swarm,
    pub(super) now: Time,
    pub(super) events: u64,
    pub(super) hash: u64,
    /// Events by time, and in the order in which they were scheduled.
    queue: BTreeMap<(Time, u64), Event>,
    scheduled: u64,
    pub(super) servers: Vec<Server>,
    pub(super) clients: Vec<Client>,
    pub(super) network: Network,
    pub(super) checker: Checker,
    pub(super) model: Model,
    pub(super) completed: Index,
    pub(super) meetings: Arc<Mutex<Meetings>>,
    pub(super) guarded: Guarded,
    pub(super) proposals: Proposals,
    pub(super) console: Console,
    pub(super) impostor: Impostor,
    pub(super) coverage: Coverage,
    pub(super) trace: Trace,
    pub(super) sources: Vec<Source>,
    /// The next fault of each source.
    pub(super) next_faults: Vec<Option<Planned>>,
    /// All faults so far.
    pub(super) struck: Vec<Planned>,
    pub(super) active: BTreeMap<u64, Ending>,
    /// Servers that stay stopped until all faults end.
    pub(super) left_out: BTreeSet<Node>,
    /// Whether all servers stay stopped.
    pub(super) stopped: bool,
    pub(super) next_ending: u64,
    /// Servers that receive no messages, with the time, term and process at the beginning.
    pub(super) deaf: BTreeMap<Node, (Time, u64, u32)>,
    pub(super) faults_on: bool,
    /// Time at which all faults ended.
    pub(super) healed_at: Option<Time>,
    /// Seed of the faults after a leader was lost during an expiry.
    pub(super) lost_leader: Option<u64>,
    /// Whether there are no new proposals.
    pub(super) quiet: bool,
    pub(super) randoms: Randoms,
}

/// Random streams of the simulation itself.
#[derive(Debug)]
pub(super) struct Randoms {
    pub(super) storage: Random,
    pub(super) message: Random,
    pub(super) workload: Random,
    pub(super) guarded: Random,
    pub(super) side: Random,
    pub(super) operator: Random,
    pub(super) frames: Random,
    pub(super) hostile: Random,
    pub(super) lease: Random,
}

impl World {
    pub(super) fn new(seed: u64, options: &Options) -> World {
        let profile = options.profile;
        let (settings, swarm, sources) = plan::begin(seed, options);
        let mut clocks = Random::stream(seed, Component::Clock, 0);
        let mut clock = || {
            let rate = 1.0 - DRIFT + 2.0 * DRIFT * clocks.unit();
            let shown = clocks.below(1_000 * SECOND);
            Clock::new(shown, if swarm.has(Class::C2) { rate } else { 1.0 })
        };
        let all = settings.servers + settings.operator.spares;
        let servers = (0..all).map(|n| Server::new(seed, n, clock(), &settings)).collect();
        // Three additional clients check the cluster: after the faults, at the end, and while a majority works alone.
        let clients = if profile == Profile::Full { settings.clients + 3 } else { 0 };
        let clients: Vec<Client> = (0..clients).map(|n| Client::new(seed, n, clock(), &settings)).collect();
        // Plus the operator's console and the node with false identities.
        let nodes = all + clients.len() + 2;
        let stream = |component| Random::stream(seed, component, u64::MAX);
        World {
            seed,
            profile,
            now: 0,
            events: 0,
            hash: mix(seed, profile as u64),
            queue: BTreeMap::new(),
            scheduled: 0,
            servers,
            clients,
            network: Network::new(seed, nodes, &settings, swarm.loss),
            checker: Checker::new(all),
            model: Model::new(&settings),
            meetings: Arc::default(),
            completed: Index::ZERO,
            guarded: Guarded::new(seed),
            proposals: Proposals::new(seed),
            console: Console::default(),
            impostor: Impostor::default(),
            coverage: Coverage::default(),
            trace: Trace { verbosity: options.trace, lines: Vec::new() },
            next_faults: vec![None; sources.len()],
            sources,
            struck: Vec::new(),
            active: BTreeMap::new(),
            left_out: BTreeSet::new(),
            stopped: false,
            next_ending: 0,
            deaf: BTreeMap::new(),
            faults_on: true,
            healed_at: None,
            lost_leader: None,
            quiet: false,
            randoms: Randoms {
                storage: stream(Component::Storage),
                message: stream(Component::Network),
                workload: stream(Component::Workload),
                guarded: stream(Component::Guarded),
                side: stream(Component::Side),
                operator: stream(Component::Operator),
                frames: stream(Component::Frames),
                hostile: stream(Component::Hostile),
                lease: stream(Component::Lease),
            },
            settings,
            swarm,
        }
    }

    pub(super) fn schedule(&mut self, time: Time, event: Event) {
        self.scheduled += 1;
        self.queue.insert((time.max(self.now), self.scheduled), event);
    }

    pub(super) fn after(&mut self, wait: Time, event: Event) {
        self.schedule(self.now + wait, event);
    }

    /// Handles events until the condition holds or the deadline has passed. Returns whether the condition holds.
    pub(super) fn run(&mut self, deadline: Time, done: impl Fn(&World) -> bool) -> Result<bool, Broken> {
        while !done(self) {
            let Some(next) = self.queue.first_entry().filter(|next| next.key().0 <= deadline) else {
                self.now = self.now.max(deadline);
                return Ok(done(self));
            };
            let ((time, _), event) = next.remove_entry();
            self.now = time;
            // An omitted fault is no event. So a plan without it has the same length.
            self.events += u64::from(!matches!(event, Event::Fault(_)));
            self.handle(event)?;
        }
        Ok(true)
    }

    /// Adds a value to the hash of the run.
    pub(super) fn note(&mut self, what: u64) {
        self.hash = mix(self.hash ^ what, self.now);
    }

    fn handle(&mut self, event: Event) -> Check {
        match event {
            Event::Network(connection, signal) => self.on_network(connection, signal),
            Event::Message(parcel) => self.on_message(*parcel),
            Event::Form(server, configuration) => self.on_form(server, *configuration),
            Event::Operate(step) => self.on_operate(step),
            Event::ClientFault(class) => self.on_client_fault(class),
            Event::Hostile => self.on_hostile(),
            Event::Link { at, other, up } => self.on_link(at, other, up),
            Event::Timer { node, epoch } if node < self.servers.len() => self.on_server_timer(node, epoch),
            Event::Timer { node, epoch } => self.on_client_timer(node - self.servers.len(), epoch),
            Event::Resume { server, epoch, emitted } => self.on_resume(server, epoch, emitted),
            Event::Wake { server, epoch } => self.on_wake(server, epoch),
            Event::Lane { server, epoch, lane, job } => self.on_lane(server, epoch, lane, job),
            Event::Think { client, epoch } => self.on_think(client, epoch),
            Event::Propose => self.on_propose(),
            Event::Burst(server) => self.propose(server, BURST),
            Event::Fault(source) => self.on_fault(source),
            Event::End(ending) => self.on_end(ending),
            Event::PowerCut { server, epoch, armed } => {
                self.on_power_cut(server, epoch, armed);
                Ok(())
            }
            Event::Relapse { server, epoch, seed } => {
                self.on_relapse(server, epoch, seed);
                Ok(())
            }
            Event::Room { server, epoch, lane } => self.on_room(server, epoch, lane),
            Event::Boot(server) => self.boot(server),
            Event::StartClient { client, epoch } if self.clients[client].epoch != epoch => Ok(()),
            Event::StartClient { client, .. } => self.start_client(client),
            Event::LoseLeader(server, seed) => self.remove_leader(server, seed),
            Event::Write(guard) => self.guarded.write(guard, &self.model, &mut self.coverage),
        }
    }

    fn on_network(&mut self, connection: ConnectionId, signal: Signal) -> Check {
        let servers = &self.servers;
        let reach = |node: Node| servers.get(node).map_or(Reach::Up, |server| server.reach);
        let told = self.network.signal(self.now, connection, signal, reach);
        self.settle_network();
        told.map_or(Ok(()), |(node, told)| self.deliver(node, told))
    }

    /// Schedules the events of the network.
    pub(super) fn settle_network(&mut self) {
        for (time, connection, signal) in std::mem::take(&mut self.network.later) {
            self.schedule(time, Event::Network(connection, signal));
        }
    }

    /// Returns the leader of the latest term.
    pub(super) fn leader(&self) -> Option<Node> {
        let leads = |server: &&Server| server.raft().is_some_and(|raft| raft.role() == Role::Leader);
        let by_term = |server: &&Server| server.raft().map(atomix_raft::Raft::term);
        self.servers.iter().filter(leads).max_by_key(by_term).map(|server| server.number)
    }

    /// Returns a client, with its clock set, and the shared state for its users.
    pub(super) fn client_and_shared(&mut self, client: usize) -> (&mut Client, Shared<'_>) {
        let World { clients, settings, model, coverage, meetings, completed, faults_on, now, .. } = self;
        let client = &mut clients[client];
        client.shown.set(client.clock.read(*now));
        (client, Shared { settings, model, coverage, meetings, completed, faults_on: *faults_on })
    }
}
