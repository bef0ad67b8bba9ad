//! Faults that wait for a situation: an action of a client, the expiry of a session, or the transfer of a snapshot.
//!
//! If a leader is lost while it expires a session, the next leader must commit or undo the expiry. A flood of commands lets the log
//! outgrow a snapshot during its transfer, and be compacted right after it.

use atomix_protocol::session::SessionEntry;
use atomix_protocol::{Index, LinkId, WriteBatch};
use atomix_raft::Role;

use super::check::Check;
use super::coverage::Situation;
use super::faults::{Class, DiskFault, Fault, Shape, Target};
use super::loss::Loss;
use super::model::session_entry;
use super::network::Node;
use super::profile::Profile;
use super::random::{Random, mix};
use super::settings::{MILLISECOND, Time};
use super::world::{Ending, World};

/// Kinds of frames: commands and queries.
const COMMAND: u8 = 34;
const QUERY: u8 = 35;
/// Probability that a connection breaks after a frame.
const CUT: f64 = 0.01;
/// Probability of a fault before a user's next operation.
const CLIENT_FAULT: f64 = 0.02;
/// Number of watches that count as very many.
const MANY: usize = 48;

/// Number of commands at once, number of repetitions, and the pause between them.
const AT_ONCE: u64 = 6;
const TIMES: u32 = 100;
const BETWEEN: Time = MILLISECOND;
/// Number of checks whether the log was compacted after the transfer.
const LOOKS: u32 = 40;

/// A transfer whose snapshot is to be outgrown.
#[derive(Clone, Copy, Debug)]
struct Flood {
    sender: Node,
    receiver: Node,
    /// Last index of the sender's log at the beginning, and index up to which it could be compacted.
    last: Index,
    compactable: Index,
    /// Whether the log has grown during the transfer.
    grew: bool,
    times: u32,
    looks: u32,
}

impl World {
    /// A client has sent a frame. The connection may break before the next one, or the leader may be paused during a
    /// read.
    pub(super) fn after_client_frame(&mut self, client: usize, link: LinkId, kind: Option<u8>) {
        if kind == Some(COMMAND) && self.clients[client].outstanding() > 1 && self.side_fault(Class::S6, CUT)
        {
            self.reset_link(Class::S6, self.servers.len() + client, link);
        }
        if kind == Some(QUERY) && self.side_fault(Class::S15, CUT) {
            let (least, mean) = self.settings.latency;
            let wait = least + self.randoms.side.exponential(mean);
            self.operate_after(wait, |world| world.on_client_fault(Class::S15));
        }
    }

    /// Draws whether a fault of this class happens now.
    fn side_fault(&mut self, class: Class, probability: f64) -> bool {
        self.faults_on && self.swarm.has(class) && self.randoms.side.chance(probability)
    }

    /// Pauses the leader while it confirms a read. Other classes stop the leader, if there are open sessions.
    pub(super) fn on_client_fault(&mut self, class: Class) -> Check {
        let Some(leader) = self.leader() else { return Ok(()) };
        let (election, random) = (self.settings.longest_election(), &mut self.randoms.side);
        let fault = match class {
            Class::S15 => Fault::pause(leader, false, random.range(election / 2, 3 * election)),
            _ if self.model.open.is_empty() => return Ok(()),
            _ => Fault::kill(leader, Loss::Process, random.range(election, 4 * election)),
        };
        self.strike_from(class, fault)
    }

    /// A server has sent an event. The connection may break, so that another leader must send the event again.
    pub(super) fn after_event(&mut self, server: Node, link: LinkId, rare: bool) {
        let current = self.settings.demand.current;
        let usual = if current { 6.0 * CUT } else { CUT };
        if self.side_fault(Class::S11, if rare { 0.5 } else { usual }) {
            self.reset_link(Class::S11, server, link);
            if current && self.randoms.side.chance(if rare { 0.8 } else { 0.5 }) {
                self.operate_after(0, |world| world.on_client_fault(Class::S11));
            }
        }
    }

    fn reset_link(&mut self, class: Class, node: Node, link: LinkId) {
        self.coverage.fault(class);
        if let Some(connection) = self.network.connection_of(node, link) {
            self.network.reset(self.now, connection, false);
            self.settle_network();
        }
    }

    fn strike_from(&mut self, class: Class, fault: Fault) -> Check {
        let mut random = Random::of(self.randoms.side.next());
        self.strike(class, fault, &mut random)
    }

    /// A server has installed a snapshot. The sender may crash now.
    pub(super) fn installed(&mut self) {
        self.coverage.count(Situation::SnapshotInstalled, 1);
        if self.swarm.has(Class::S2) && self.randoms.side.chance(0.5) {
            let wait = self.randoms.side.exponential(20 * MILLISECOND);
            self.operate_after(wait, |world| world.on_client_fault(Class::S2));
        }
    }

    /// A user begins an operation. Its client may fail now.
    pub(super) fn may_fail_client(&mut self, number: usize) -> Check {
        if !self.faults_on || !self.randoms.side.chance(CLIENT_FAULT) {
            return Ok(());
        }
        let election = self.settings.longest_election();
        let down = self.randoms.side.range(MILLISECOND, 2 * election);
        let (client, swarm) = (&self.clients[number], &self.swarm);
        let is_open = client.session.id.is_some();
        if client.watcher.watches.len() >= MANY && swarm.has(Class::S19) {
            self.lose_client(Class::S19, number, down);
        } else if client.contender.waits() && swarm.has(Class::S20) {
            self.lose_client(Class::S20, number, down);
        } else if is_open && !client.renames && swarm.has(Class::S10) {
            self.lose_client(Class::S10, number, down / 4);
        } else if let Some(server) = client.session.reads_from.filter(|_| is_open && swarm.has(Class::S16)) {
            let victim = Target::Server(server);
            let lasts = self.randoms.side.range(election / 4, 2 * election);
            let cut = Fault::Cut { shape: Shape::Deaf, victim, with_clients: false, lasts };
            self.strike_from(Class::S16, cut)?;
        } else if swarm.has(Class::S19) && client.outstanding() == 0 {
            self.with_client(number, |client, shared| client.register_watches(MANY, shared))?;
        }
        Ok(())
    }

    /// Kills a client and restarts it later.
    pub(super) fn lose_client(&mut self, class: Class, number: usize, down: u64) {
        self.coverage.fault(class);
        self.stop_client(number);
        self.start_client_after(down, number);
    }

    /// A server writes a batch. If it is a leader that expires a session, it may be lost now.
    pub(super) fn may_lose_leader(&mut self, server: Node, batch: &WriteBatch) {
        if !self.faults_on || !self.swarm.has(Class::S9) || self.leader() != Some(server) {
            return;
        }
        let expiry =
            |entry| if let SessionEntry::Expire(expire) = entry { Some(expire.session) } else { None };
        let Some(session) = batch.entries.iter().filter_map(session_entry).find_map(expiry) else { return };
        // Each expiry has its own random stream, so that one more does not change the others.
        let mut random = Random::of(mix(mix(self.seed, Class::S9.key()), session.0));
        if !random.chance(self.swarm.rate(Class::S9)) {
            return;
        }
        self.coverage.fault(Class::S9);
        self.lost_leader = Some(random.next());
        let wait = random.exponential(2 * (self.settings.latency.0 + self.settings.latency.1));
        let seed = random.next();
        self.operate_after(wait, move |world| world.remove_leader(server, seed));
        // If the client of that session is paused, it continues in the middle of this.
        let wait = random.below(2 * self.settings.longest_election());
        let owns = |node: &Node| self.clients[node - self.servers.len()].session.id == Some(session);
        let pauses = |id: &u64| matches!(&self.active[id], Ending(Class::S8, node, _) if owns(node));
        for pause in self.active.keys().copied().filter(pauses).collect::<Vec<_>>() {
            self.end_in(wait, pause);
        }
    }

    /// A server has become leader. After an interrupted expiry all disks hang, so for a while it can't commit its log.
    pub(super) fn after_lost_leader(&mut self) {
        let Some(seed) = self.lost_leader.take().filter(|_| self.faults_on) else { return };
        let lasts = Random::of(seed).range(0, 3 * self.settings.longest_election());
        for server in 0..self.servers.len() {
            self.hinder_disk(Class::S9, server, DiskFault::Hang, lasts);
        }
    }

    /// Stops the leader or cuts it off.
    pub(super) fn remove_leader(&mut self, server: Node, seed: u64) -> Check {
        let mut random = Random::of(seed);
        let lasts = random.range(self.settings.longest_election(), 4 * self.settings.longest_election());
        if random.chance(0.7) {
            return self.strike(Class::P1, Fault::kill(server, Loss::Process, lasts), &mut random);
        }
        self.strike(Class::N3, Fault::isolate(server, lasts), &mut random)
    }

    /// A server receives a snapshot from the leader. All clients write now.
    pub(super) fn begin_flood(&mut self, receiver: Node) {
        let Some(sender) = self.leader().filter(|leader| *leader != receiver) else { return };
        let Some((last, compactable)) = self.log_of(sender) else { return };
        let flood = Flood { sender, receiver, last, compactable, grew: false, times: TIMES, looks: LOOKS };
        self.operate_after(0, move |world| world.flood(flood));
    }

    /// Continues the flood during the transfer. The fault counts if the log grew and was compacted afterwards.
    fn flood(&mut self, mut flood: Flood) -> Check {
        let receives = self.is_installing(flood.receiver) && flood.times > 0;
        if flood.grew || receives {
            self.write_much(flood.sender)?;
        }
        let Some((last, compactable)) = self.log_of(flood.sender) else { return Ok(()) };
        flood.grew |= self.is_installing(flood.receiver) && last > flood.last;
        if flood.grew && compactable > flood.compactable {
            self.coverage.fault(Class::M11);
        } else if receives {
            flood.times -= 1;
            self.operate_after(BETWEEN, move |world| world.flood(flood));
        } else if flood.grew && flood.looks > 0 {
            flood.looks -= 1;
            self.operate_after(self.settings.longest_election() / 4, move |world| world.flood(flood));
        }
        Ok(())
    }

    /// Last index of a leader's log, and index up to which it can be compacted.
    fn log_of(&self, server: Node) -> Option<(Index, Index)> {
        let raft = self.servers[server].raft().filter(|raft| raft.role() == Role::Leader)?;
        Some((raft.last().index, raft.compactable_index()))
    }

    fn write_much(&mut self, leader: Node) -> Check {
        if self.profile == Profile::Core {
            return self.propose(leader, AT_ONCE);
        }
        for number in 0..self.settings.clients {
            if self.clients[number].paused == 0 {
                self.with_client(number, |client, shared| client.flood(AT_ONCE, shared))?;
            }
        }
        Ok(())
    }
}
