//! Kills or isolates the leader while it is expiring a session. The next leader must either commit the expiry
//! or discard it.

use atomix_protocol::WriteBatch;
use atomix_protocol::session::SessionEntry;

use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::fault_state::ActiveFault;
use crate::sim::faults::{Class, DiskFault, Fault};
use crate::sim::history::session_model::session_entry;
use crate::sim::run::random::{Random, mix};
use crate::sim::run::world::World;

impl World {
    /// A server writes a batch. If it is a leader that expires a session, it may be lost now.
    pub(crate) fn may_lose_leader(&mut self, server: Node, batch: &WriteBatch) {
        if !self.faults.allows(Class::LeaderLostDuringExpiry) || self.leader() != Some(server) {
            return;
        }
        let expiry =
            |entry| if let SessionEntry::Expire(expire) = entry { Some(expire.session) } else { None };
        let Some(session) = batch.entries.iter().filter_map(session_entry).find_map(expiry) else { return };
        // Each expiry has its own random stream, so that one more does not change the others.
        let mut random = Random::of(mix(mix(self.seed, Class::LeaderLostDuringExpiry.key()), session.0));
        if !random.chance(self.faults.swarm.rate(Class::LeaderLostDuringExpiry)) {
            return;
        }
        self.coverage.fault(Class::LeaderLostDuringExpiry);
        self.faults.lost_leader = Some(random.next());
        let wait = random.exponential(2 * (self.settings.latency.0 + self.settings.latency.1));
        let seed = random.next();
        self.operate_after(wait, move |world| world.remove_leader(server, seed));
        // If the client of that session is paused, it continues in the middle of this.
        let wait = random.below(2 * self.settings.longest_election());
        let owns = |node: &Node| self.clients[node - self.servers.len()].session.id == Some(session);
        let pauses = |id: &u64| matches!(&self.faults.active[id], ActiveFault { class: Class::ClientPause, node: Some(node), .. } if owns(node));
        for pause in self.faults.active.keys().copied().filter(pauses).collect::<Vec<_>>() {
            self.end_in(wait, pause);
        }
    }

    /// A server has become leader. After an interrupted expiry all disks hang, so for a while it can't commit
    /// its log.
    pub(crate) fn after_lost_leader(&mut self) {
        let Some(seed) = self.faults.lost_leader.take().filter(|_| self.faults.enabled) else { return };
        let lasts = Random::of(seed).range(0, 3 * self.settings.longest_election());
        for server in 0..self.servers.len() {
            self.hinder_disk(Class::LeaderLostDuringExpiry, server, DiskFault::Hang, lasts);
        }
    }

    /// Stops the leader or cuts it off.
    pub(crate) fn remove_leader(&mut self, server: Node, seed: u64) -> Check {
        let mut random = Random::of(seed);
        let lasts = random.range(self.settings.longest_election(), 4 * self.settings.longest_election());
        if random.chance(0.7) {
            return self.inject(
                Class::ProcessKill,
                Fault::kill(server, CrashKind::Process, lasts),
                &mut random,
            );
        }
        self.inject(Class::SymmetricPartition, Fault::isolate(server, lasts), &mut random)
    }
}
