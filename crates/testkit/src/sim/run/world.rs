//! The simulated world: time, scheduled events, and the state of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use atomix_protocol::Index;
use atomix_raft::Role;
use parking_lot::Mutex;

use crate::sim::checks::Check;
use crate::sim::checks::checkers::Checker;
use crate::sim::devices::clock::Clock;
use crate::sim::devices::network::{ConnectionId, Network, Node, Signal};
use crate::sim::faults::outsiders::{Console, Impostor};
use crate::sim::faults::{Class, Planned, Source, Swarm};
use crate::sim::history::session_model::Model;
use crate::sim::nodes::client::{Client, Shared};
use crate::sim::nodes::server::Server;
use crate::sim::run::coverage::Coverage;
use crate::sim::run::plan;
use crate::sim::run::plan::Options;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random, mix};
use crate::sim::run::settings::{DRIFT, SECOND, Settings, Time};
use crate::sim::trace::Trace;
use crate::sim::workload::guarded_file::Guarded;
use crate::sim::workload::programs::Meetings;
use crate::sim::workload::proposals::Proposals;

/// A scheduled event.
pub(crate) enum Event {
    /// An event of a connection.
    Network(ConnectionId, Signal),
    /// A link opens or closes, without whole servers.
    Link { at: Node, other: Node, up: bool },
    /// A server starts.
    Boot(Node),
    /// The next fault of a source.
    Fault(usize, Planned),
    /// Any other work, such as a timer, a message, a completed disk task, the end of a fault, or a step of a
    /// user or the operator.
    Call(Box<dyn Later>),
}

/// A fault of this class and node that lasts. The function ends the fault, or begins its next part.
pub(crate) struct Ending(pub(crate) Class, pub(crate) Node, pub(crate) Box<dyn Later>);

/// Work that is scheduled for later.
pub(crate) trait Later: FnOnce(&mut World) -> Check + 'static {}

impl<F: FnOnce(&mut World) -> Check + 'static> Later for F {}

/// The whole simulation.
pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) profile: Profile,
    pub(crate) settings: Settings,
    pub(crate) swarm: Swarm,
    pub(crate) now: Time,
    pub(crate) events: u64,
    pub(crate) hash: u64,
    /// Events by time, and in the order in which they were scheduled.
    pub(crate) queue: BTreeMap<(Time, u64), Event>,
    scheduled: u64,
    pub(crate) servers: Vec<Server>,
    pub(crate) clients: Vec<Client>,
    pub(crate) network: Network,
    pub(crate) checker: Checker,
    pub(crate) model: Model,
    pub(crate) completed: Index,
    pub(crate) meetings: Arc<Mutex<Meetings>>,
    pub(crate) guarded: Guarded,
    pub(crate) proposals: Proposals,
    pub(crate) console: Console,
    pub(crate) impostor: Impostor,
    pub(crate) coverage: Coverage,
    pub(crate) trace: Trace,
    pub(crate) sources: Vec<Source>,
    /// All faults so far.
    pub(crate) struck: Vec<Planned>,
    pub(crate) active: BTreeMap<u64, Ending>,
    /// Servers that stay stopped until all faults end.
    pub(crate) left_out: BTreeSet<Node>,
    /// Whether all servers stay stopped.
    pub(crate) stopped: bool,
    pub(crate) next_ending: u64,
    /// Servers that receive no messages, with the time, term and process at the beginning.
    pub(crate) deaf: BTreeMap<Node, (Time, u64, u32)>,
    pub(crate) faults_on: bool,
    /// Time at which all faults ended.
    pub(crate) healed_at: Option<Time>,
    /// Seed of the faults after a leader was lost during an expiry.
    pub(crate) lost_leader: Option<u64>,
    /// Whether there are no new proposals.
    pub(crate) quiet: bool,
    pub(crate) randoms: Randoms,
}

/// Random streams of the simulation itself.
#[derive(Debug)]
pub(crate) struct Randoms {
    pub(crate) storage: Random,
    pub(crate) message: Random,
    pub(crate) workload: Random,
    pub(crate) guarded: Random,
    pub(crate) side: Random,
    pub(crate) operator: Random,
    pub(crate) frames: Random,
    pub(crate) hostile: Random,
    pub(crate) lease: Random,
}

impl World {
    pub(crate) fn new(seed: u64, options: &Options) -> World {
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
        // Three additional clients check the cluster: after the faults, at the end, and while a majority
        // works alone.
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
            network: Network::new(seed, nodes, &settings, swarm.rate(Class::N1)),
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

    pub(crate) fn schedule(&mut self, time: Time, event: Event) {
        self.scheduled += 1;
        self.queue.insert((time.max(self.now), self.scheduled), event);
    }

    pub(crate) fn after(&mut self, wait: Time, event: Event) {
        self.schedule(self.now + wait, event);
    }

    /// Calls `step` after a time.
    pub(crate) fn call_after(&mut self, wait: Time, step: impl Later) {
        self.after(wait, Event::Call(Box::new(step)));
    }

    /// Calls `step` after a time, unless the server's present process has ended by then.
    pub(crate) fn server_after(&mut self, wait: Time, server: Node, step: impl Later) {
        let epoch = self.servers[server].epoch;
        let lives = move |world: &World| world.servers[server].lives(epoch);
        self.call_after(wait, move |world| if lives(world) { step(world) } else { Ok(()) });
    }

    /// Calls `step` after a time, unless the client has started or stopped by then.
    pub(crate) fn client_after(&mut self, wait: Time, client: usize, step: impl Later) {
        let epoch = self.clients[client].epoch;
        let is_same = move |world: &World| world.clients[client].epoch == epoch;
        self.call_after(wait, move |world| if is_same(world) { step(world) } else { Ok(()) });
    }

    /// Adds a value to the hash of the run.
    pub(crate) fn note(&mut self, what: u64) {
        self.hash = mix(self.hash ^ what, self.now);
    }

    /// Schedules the events of the network.
    pub(crate) fn settle_network(&mut self) {
        for (time, connection, signal) in std::mem::take(&mut self.network.later) {
            self.schedule(time, Event::Network(connection, signal));
        }
    }

    /// Returns the leader of the latest term.
    pub(crate) fn leader(&self) -> Option<Node> {
        let leads = |server: &&Server| server.raft().is_some_and(|raft| raft.role() == Role::Leader);
        let by_term = |server: &&Server| server.raft().map(atomix_raft::Raft::term);
        self.servers.iter().filter(leads).max_by_key(by_term).map(|server| server.number)
    }

    /// Returns a client, with its clock set, and the shared state for its users.
    pub(crate) fn client_and_shared(&mut self, client: usize) -> (&mut Client, Shared<'_>) {
        let World { clients, settings, model, coverage, meetings, completed, faults_on, now, .. } = self;
        let client = &mut clients[client];
        let now = client.clock.read(*now);
        client.shown.set(now);
        (client, Shared { settings, model, coverage, meetings, completed, faults_on: *faults_on, now })
    }
}
