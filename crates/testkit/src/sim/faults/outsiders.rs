//! Restricts some clients to a single server, which then has to relay their connections to the other servers.

use atomix_engine::LinkUse;
use atomix_protocol::LinkId;

use crate::sim::devices::network::Node;
use crate::sim::nodes::server::Server;
use crate::sim::run::world::World;

/// One in this many seeds has such clients.
const SEEDS: u64 = 4;

impl World {
    /// Whether a dial of this node gets no answer at all. Every second client is outside, until the faults end.
    pub(crate) fn is_beyond_reach(&self, node: Node, server: Node) -> bool {
        let Some(client) = node.checked_sub(self.servers.len()) else { return false };
        let is_outside = self.seed % SEEDS == SEEDS - 1 && client < self.settings.clients && client % 2 == 1;
        // Its server changes with each session, because servers leave the cluster.
        self.faults.enabled
            && is_outside
            && server != (client + self.clients[client].epoch as usize) % self.servers.len()
    }
}

impl Server {
    /// Whether this server only passes the frames of a link on.
    pub(crate) fn relays_on(&self, link: LinkId) -> bool {
        self.engine().is_some_and(|engine| engine.link_use(link) == LinkUse::Relaying)
    }
}
