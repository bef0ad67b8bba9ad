//! Two processes with one identity: the first one must win while it is reachable. These checks watch the real member
//! while another process uses its identity.

use atomix_protocol::{LinkId, ServerId};

use super::check::Check;
use super::faults::Class;
use super::network::Node;
use super::outsiders::{Rival, Visit};
use super::world::World;

impl World {
    /// Returns the real member behind an identity, if that member is reachable.
    pub(super) fn rival_of(&self, server: Node, id: ServerId) -> Option<Rival> {
        let rival = self.rival_now(server, self.node_of(id).filter(|real| *real != server)?, id);
        // Damaged frames close connections. A machine may pause after a read by lease.
        let is_quiet = !self.swarm.has(Class::X2) && self.settings.promise.is_zero();
        (is_quiet && self.can_answer(server, &rival)).then_some(rival)
    }

    fn rival_now(&self, server: Node, real: Node, id: ServerId) -> Rival {
        let epochs = (self.servers[server].epoch, self.servers[real].epoch);
        let configuration = self.servers[server].configuration().map(|configuration| configuration.index);
        Rival { real, id, epochs, faults: (self.next_ending, self.network.resets), configuration }
    }

    /// Whether both servers run, reach each other, and have a working connection. Then the real member can answer
    /// within the second that it has, even if packets are lost.
    fn can_answer(&self, server: Node, rival: &Rival) -> bool {
        let real = rival.real;
        let runs = |node: Node| self.servers[node].is_running() && !self.servers[node].faults.broken;
        let sends = |from, to| runs(from) && !self.network.is_blocked(from, to);
        let reach = sends(server, real) && sends(real, server) && self.network.extra(server, real) == 0;
        let Some(own) = self.servers[server].id.filter(|_| reach) else { return false };
        let known = |link: &LinkId| {
            let other = self.network.stands(server, *link).filter(|(node, _)| *node == real);
            other.is_some_and(|(_, link)| self.links_with(real, own).contains(&link))
        };
        self.links_with(server, rival.id).iter().any(known)
    }

    pub(super) fn links_with(&self, server: Node, other: ServerId) -> Vec<LinkId> {
        self.servers[server].engine().map(|engine| engine.links_with(other)).unwrap_or_default()
    }

    /// Before a server steps: checks that the real member was reachable so far.
    pub(super) fn watch_rival(&mut self, server: Node) {
        let Some(visit) = self.impostor.at.filter(|visit| visit.server == server) else { return };
        let undisturbed = visit.rival.filter(|rival| *rival == self.rival_now(server, rival.real, rival.id));
        let rival = undisturbed.filter(|rival| self.can_answer(server, rival));
        self.impostor.at = Some(Visit { rival, ..visit });
    }

    /// A server accepts no other process instead of a reachable member.
    pub(super) fn check_rival(&mut self, server: Node) -> Check {
        let visit = self.impostor.at.filter(|visit| visit.server == server);
        let Some(Visit { link, rival: Some(rival), .. }) = visit else { return Ok(()) };
        let Some((_, link)) = self.network.stands(self.impostor_node(), link) else { return Ok(()) };
        let disturbed = rival != self.rival_now(server, rival.real, rival.id);
        let is_linked = self.links_with(server, rival.id).contains(&link);
        check!("I14", disturbed || !is_linked, "lets in another process as {}, which is reachable", rival.id)
    }
}
