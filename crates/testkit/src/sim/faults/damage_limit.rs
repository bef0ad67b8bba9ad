//! Limits which disks may be corrupted, so that the cluster is always able to recover.
//!
//! A data directory is *sound* if it contains everything that its server acknowledged. After corruption, it
//! doesn't count as sound until the server restarts or completes a scrub pass, nor while the server is
//! repairing its log.
//!
//! A majority of the voters must remain sound in every configuration that any server might use. The simulator
//! skips faults and operator requests that would break this rule.
//!
//! A few seeds ignore the rule when they corrupt disks. If such a run loses too much data to elect a leader,
//! the simulator checks only safety and not liveness.

use atomix_protocol::Member;

use crate::sim::checks::Failure;
use crate::sim::devices::network::Node;
use crate::sim::history::membership::holds_log;
use crate::sim::nodes::server::{Server, server_at};
use crate::sim::run::majority::promoted;
use crate::sim::run::world::World;
use crate::succession::has_quorum;

impl World {
    /// Whether the member's directory has everything that the member acknowledged.
    pub(crate) fn is_sound(&self, member: &Member) -> bool {
        server_at(&member.peer_address).is_none_or(|node| self.history.is_sound(node))
    }

    /// Whether each configuration in use still has a quorum without this server.
    pub(crate) fn may_do_without(&self, server: Node) -> bool {
        let membership = &self.history.membership;
        let Some(latest) = membership.latest().filter(|_| self.console.asking.is_none()) else {
            return false;
        };
        let directory = self.history.directory_of(server);
        let stays = |member: &Member| membership.directory(member.incarnation) != directory;
        let counts = |member: &Member| self.is_whole(member) && self.is_sound(member) && stays(member);
        // A learner that has lost data may be promoted before a start detects the loss.
        let loses = |member: &Member| self.is_whole(member) && !counts(member);
        let remains = |used| has_quorum(used, counts) && has_quorum(&promoted(used, loses), counts);
        // The log of a stopped server may have another configuration.
        let mut with_log = latest.members.iter().filter(|member| self.is_whole(member) && holds_log(member));
        let all_up = with_log.all(|member| self.node_of(member.id).is_some());
        let used = self.servers.iter().filter_map(Server::configuration).chain([latest]);
        let mut used = used.chain(membership.proposed_behind(self.history.ledger.last()));
        all_up && used.all(remains) && self.can_elect(&Vec::from_iter(self.other_servers(server)))
    }

    /// Whether the disk of a server may be corrupted now.
    pub(crate) fn may_harm(&self, server: Node) -> bool {
        let possible = self.belongs(server) && self.servers[server].foreign.is_none();
        possible && (self.settings.reckless || self.may_do_without(server))
    }

    /// Whether a leader can still be elected, in every configuration in use.
    fn is_recoverable(&self) -> bool {
        let enough = |used| has_quorum(used, |member| self.is_whole(member) && self.is_sound(member));
        let used = self.servers.iter().filter_map(Server::configuration);
        let all: Vec<Node> = (0..self.servers.len()).collect();
        used.chain(self.history.membership.latest()).all(enough) && self.can_elect(&all)
    }

    /// Ends the run with checks of safety only, if too much data is lost to elect a leader. Returns whether
    /// it did.
    pub(crate) fn end_without_recovery(&mut self, events: u64) -> Result<bool, Failure> {
        if !self.settings.reckless || self.is_recoverable() {
            return Ok(false);
        }
        self.trace
            .change(self.now, || "too much data is lost for an election, so only safety is checked".into());
        let spell = 20 * self.settings.longest_election();
        self.run(self.now + spell, |world| world.scheduler.events >= events)?;
        self.cut_power_everywhere()?;
        self.run(self.now + spell, |_| false)?;
        self.check_refusals()?;
        self.workload.proposals.scan(&self.history.ledger)?;
        Ok(true)
    }
}
