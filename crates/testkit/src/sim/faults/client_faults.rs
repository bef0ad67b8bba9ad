//! Faults that are triggered by what a client is doing, such as breaking its connection between two pipelined
//! commands.

use atomix_protocol::LinkId;

use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::{Class, Fault, Shape, Target};
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::Random;
use crate::sim::run::settings::MILLISECOND;
use crate::sim::run::world::World;
use crate::sim::trace::{Actor, wording};

/// Kinds of frames: commands and queries.
const COMMAND: u8 = 34;
const QUERY: u8 = 35;
/// Probability that a connection breaks after a frame.
const CUT: f64 = 0.01;
/// Probability of a fault before a user's next operation.
const CLIENT_FAULT: f64 = 0.02;
/// Number of watches that count as very many.
const MANY: usize = 48;

impl World {
    /// A client has sent a frame. The connection may break before the next one, or the leader may be paused
    /// during a read.
    pub(crate) fn after_client_frame(&mut self, client: usize, link: LinkId, kind: Option<u8>) {
        if kind == Some(COMMAND)
            && self.clients[client].outstanding() > 1
            && self.side_fault(Class::PipelineCut, CUT)
        {
            self.reset_link(Class::PipelineCut, self.servers.len() + client, link);
        }
        if kind == Some(QUERY) && self.side_fault(Class::LeaderPausedDuringRead, CUT) {
            let (least, mean) = self.settings.latency;
            let wait = least + self.randoms.side.exponential(mean);
            self.operate_after(wait, |world| world.on_client_fault(Class::LeaderPausedDuringRead));
        }
    }

    /// Draws whether a fault of this class happens now.
    fn side_fault(&mut self, class: Class, probability: f64) -> bool {
        self.faults.allows(class) && self.randoms.side.chance(probability)
    }

    /// Pauses the leader while it confirms a read. Other classes stop the leader, if there are open sessions.
    pub(crate) fn on_client_fault(&mut self, class: Class) -> Check {
        let Some(leader) = self.leader() else { return Ok(()) };
        let election = self.settings.longest_election();
        let random = &mut self.randoms.side;
        let fault = match class {
            Class::LeaderPausedDuringRead => {
                Fault::pause(leader, false, random.range(election / 2, 3 * election))
            }
            _ if self.model.open.is_empty() => return Ok(()),
            _ => Fault::kill(leader, CrashKind::Process, random.range(election, 4 * election)),
        };
        self.inject_with_client(class, fault)
    }

    /// A server has sent an event. The connection may break, so that another leader must send the event
    /// again.
    pub(crate) fn after_event(&mut self, server: Node, link: LinkId, rare: bool) {
        let current = self.settings.demand.current;
        let usual = if current { 6.0 * CUT } else { CUT };
        if self.side_fault(Class::CutAfterEvent, if rare { 0.5 } else { usual }) {
            self.reset_link(Class::CutAfterEvent, server, link);
            if current && self.randoms.side.chance(if rare { 0.8 } else { 0.5 }) {
                self.operate_after(0, |world| world.on_client_fault(Class::CutAfterEvent));
            }
        }
    }

    fn reset_link(&mut self, class: Class, node: Node, link: LinkId) {
        self.coverage.fault(class);
        self.trace_change(self.actor(node), |world| {
            format!("loses its link to {} by the fault {class}", wording::peer(world, node, link))
        });
        if let Some(connection) = self.network.connection_of(node, link) {
            self.network.reset(self.now, connection, false);
            self.settle_network();
        }
    }

    fn inject_with_client(&mut self, class: Class, fault: Fault) -> Check {
        let mut random = Random::of(self.randoms.side.next());
        self.inject(class, fault, &mut random)
    }

    /// A server has installed a snapshot. The sender may crash now.
    pub(crate) fn installed(&mut self) {
        self.coverage.count(Situation::SnapshotInstalled, 1);
        if self.faults.has(Class::LeaderLostAfterSnapshot) && self.randoms.side.chance(0.5) {
            let wait = self.randoms.side.exponential(20 * MILLISECOND);
            self.operate_after(wait, |world| world.on_client_fault(Class::LeaderLostAfterSnapshot));
        }
    }

    /// A user begins an operation. Its client may fail now.
    pub(crate) fn may_fail_client(&mut self, number: usize) -> Check {
        if !self.faults.enabled || self.clients[number].is_idle || !self.randoms.side.chance(CLIENT_FAULT) {
            return Ok(());
        }
        let election = self.settings.longest_election();
        let down = self.randoms.side.range(MILLISECOND, 2 * election);
        let client = &self.clients[number];
        let swarm = &self.faults.swarm;
        let is_open = client.session.id.is_some();
        if client.watcher.watches.len() >= MANY && swarm.has(Class::LargeSessionEnd) {
            self.lose_client(Class::LargeSessionEnd, number, down);
        } else if client.contender.waits() && swarm.has(Class::WaitingClientLost) {
            self.lose_client(Class::WaitingClientLost, number, down);
        } else if is_open && !client.renames && swarm.has(Class::SessionTakeover) {
            self.lose_client(Class::SessionTakeover, number, down / 4);
        } else if let Some(server) =
            client.session.reads_from.filter(|_| is_open && swarm.has(Class::StaleReadServer))
        {
            let victim = Target::Server(server);
            let lasts = self.randoms.side.range(election / 4, 2 * election);
            let cut = Fault::Cut { shape: Shape::Deaf, victim, with_clients: false, lasts };
            self.inject_with_client(Class::StaleReadServer, cut)?;
        } else if swarm.has(Class::LargeSessionEnd) && client.outstanding() == 0 {
            self.with_client(number, |client, context| client.register_watches(MANY, context))?;
        }
        Ok(())
    }

    /// Kills a client and restarts it later.
    pub(crate) fn lose_client(&mut self, class: Class, number: usize, down: u64) {
        self.coverage.fault(class);
        self.trace_change(Actor::Client(number), |_| format!("is killed by the fault {class}"));
        self.stop_client(number);
        self.start_client_after(down, number);
    }
}
