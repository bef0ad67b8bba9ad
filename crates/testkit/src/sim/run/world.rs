//! The `World`, which holds the entire state of a simulation, including the time, the scheduled events and
//! all nodes.

use atomix_raft::Role;

use crate::sim::checks::checkers::Checkers;
use crate::sim::devices::clock::Clock;
use crate::sim::devices::network::{Network, Node};
use crate::sim::faults::Class;
use crate::sim::faults::fault_state::FaultState;
use crate::sim::history::History;
use crate::sim::history::session_model::Model;
use crate::sim::nodes::client::{Client, ClientContext};
use crate::sim::nodes::server::Server;
use crate::sim::operator::console_state::Console;
use crate::sim::run::coverage::Coverage;
use crate::sim::run::plan;
use crate::sim::run::plan::Options;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random, mix};
use crate::sim::run::scheduler::{Event, Later, Scheduler};
use crate::sim::run::settings::{DRIFT, SECOND, Settings, Time};
use crate::sim::trace::Trace;
use crate::sim::workload::Workload;

/// The whole simulation.
pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) profile: Profile,
    pub(crate) settings: Settings,
    pub(crate) randoms: Randoms,
    pub(crate) now: Time,
    pub(crate) scheduler: Scheduler,

    // The nodes, and the network between them.
    pub(crate) servers: Vec<Server>,
    pub(crate) clients: Vec<Client>,
    pub(crate) network: Network,

    // What acts on them.
    pub(crate) workload: Workload,
    pub(crate) console: Console,
    pub(crate) faults: FaultState,

    // What observes them.
    pub(crate) history: History,
    pub(crate) model: Model,
    pub(crate) checkers: Checkers,
    pub(crate) coverage: Coverage,
    pub(crate) trace: Trace,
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
            Clock::new(shown, if swarm.has(Class::ClockDrift) { rate } else { 1.0 })
        };
        let all = settings.servers + settings.operator.spares;
        let servers = (0..all).map(|n| Server::new(seed, n, clock(), &settings)).collect();
        // Three additional clients check the cluster: after the faults, at the end, and while a majority
        // works alone. The crowd comes last.
        let clients = if profile == Profile::Full { settings.crowd().end } else { 0 };
        let clients: Vec<Client> = (0..clients).map(|n| Client::new(seed, n, clock(), &settings)).collect();
        // Plus the operator's console and the node with false identities.
        let nodes = all + clients.len() + 2;
        let stream = |component| Random::stream(seed, component, u64::MAX);
        World {
            seed,
            profile,
            now: 0,
            scheduler: Scheduler::default(),
            servers,
            clients,
            network: Network::new(seed, nodes, &settings, swarm.rate(Class::MessageLoss)),
            workload: Workload::new(seed),
            console: Console::default(),
            faults: FaultState::new(swarm, sources),
            history: History::new(all),
            model: Model::new(&settings),
            checkers: Checkers::default(),
            coverage: Coverage::default(),
            trace: Trace::new(options.trace, mix(seed, profile as u64)),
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
        }
    }

    pub(crate) fn schedule(&mut self, time: Time, event: Event) {
        self.scheduler.push(time.max(self.now), event);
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
    pub(crate) fn add_to_hash(&mut self, what: u64) {
        self.trace.hash = mix(self.trace.hash ^ what, self.now);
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
    pub(crate) fn client_and_context(&mut self, client: usize) -> (&mut Client, ClientContext<'_>) {
        let World { clients, settings, model, coverage, workload, faults, now, .. } = self;
        let client = &mut clients[client];
        workload.results.lock().now = *now;
        let now = client.clock.read(*now);
        client.shown.set(now);
        let Workload { results, completed, .. } = workload;
        (
            client,
            ClientContext { settings, model, coverage, results, completed, faults_on: faults.enabled, now },
        )
    }
}
