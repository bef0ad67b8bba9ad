//! The simulated world: time, scheduled events, and the state of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use atomix_protocol::Index;
use atomix_raft::Role;
use parking_lot::Mutex;

use super::check::Check;
use super::checker::Checker;
use super::client::{Client, Shared};
use super::clock::Clock;
use super::coverage::Coverage;
use super::faults::{Class, Planned, Source, Swarm};
use super::guarded::Guarded;
use super::model::Model;
use super::network::{ConnectionId, Network, Node, Signal};
use super::outsiders::{Console, Impostor};
use super::plan;
use super::plan::Options;
use super::profile::Profile;
use super::proposals::Proposals;
use super::random::{Component, Random, mix};
use super::server::Server;
use super::settings::{DRIFT, SECOND, Settings, Time};
use super::trace::Trace;
use super::workload::Meetings;

/// A scheduled event.
pub(super) enum Event {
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
pub(super) struct Ending(pub(super) Class, pub(super) Node, pub(super) Box<dyn Later>);

/// Work that is scheduled for later.
pub(super) trait Later: FnOnce(&mut World) -> Check + 'static {}

impl<F: FnOnce(&mut World) -> Check + 'static> Later for F {}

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
    pub(super) queue: BTreeMap<(Time, u64), Event>,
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

    pub(super) fn schedule(&mut self, time: Time, event: Event) {
        self.scheduled += 1;
        self.queue.insert((time.max(self.now), self.scheduled), event);
    }

    pub(super) fn after(&mut self, wait: Time, event: Event) {
        self.schedule(self.now + wait, event);
    }

    /// Calls `step` after a time.
    pub(super) fn call_after(&mut self, wait: Time, step: impl Later) {
        self.after(wait, Event::Call(Box::new(step)));
    }

    /// Calls `step` after a time, unless the server's present process has ended by then.
    pub(super) fn server_after(&mut self, wait: Time, server: Node, step: impl Later) {
        let epoch = self.servers[server].epoch;
        let lives = move |world: &World| world.servers[server].lives(epoch);
        self.call_after(wait, move |world| if lives(world) { step(world) } else { Ok(()) });
    }

    /// Calls `step` after a time, unless the client has started or stopped by then.
    pub(super) fn client_after(&mut self, wait: Time, client: usize, step: impl Later) {
        let epoch = self.clients[client].epoch;
        let is_same = move |world: &World| world.clients[client].epoch == epoch;
        self.call_after(wait, move |world| if is_same(world) { step(world) } else { Ok(()) });
    }

    /// Adds a value to the hash of the run.
    pub(super) fn note(&mut self, what: u64) {
        self.hash = mix(self.hash ^ what, self.now);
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
        let now = client.clock.read(*now);
        client.shown.set(now);
        (client, Shared { settings, model, coverage, meetings, completed, faults_on: *faults_on, now })
    }
}
