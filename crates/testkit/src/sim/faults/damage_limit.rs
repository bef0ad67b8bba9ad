//! Decides which disks may be damaged, so that the cluster can always recover.
//!
//! A data directory is *sound* if it has all that its server acknowledged. It is not sound after damage until
//! the next start, nor while the server is repairing its log. In every configuration that a server may use, a
//! majority of voters stays sound. Faults that would break this are skipped, and so are changes by operators.
//!
//! A few seeds ignore this rule. If such a run loses too much data, only safety is checked.

use std::mem;

use atomix_protocol::Member;

use crate::sim::checks::checkers::id_of;
use crate::sim::checks::{Broken, Check};
use crate::sim::devices::network::Node;
use crate::sim::history::membership::{has_quorum, holds_log};
use crate::sim::nodes::server::{Server, server_at};
use crate::sim::run::majority::promoted;
use crate::sim::run::profile::Profile;
use crate::sim::run::world::World;

impl World {
    /// Whether the member's directory has everything that the member acknowledged.
    pub(crate) fn is_sound(&self, member: &Member) -> bool {
        server_at(&member.peer_address).is_none_or(|node| self.checker.is_sound(node))
    }

    /// Whether each configuration in use still has a quorum without this server.
    pub(crate) fn may_do_without(&self, server: Node) -> bool {
        let membership = &self.checker.membership;
        let Some(latest) = membership.latest().filter(|_| self.console.asking.is_none()) else {
            return false;
        };
        let directory = self.checker.directory_of(server);
        let stays = |member: &Member| membership.directory(member.incarnation) != directory;
        let counts = |member: &Member| self.is_whole(member) && self.is_sound(member) && stays(member);
        // A learner that has lost data may be promoted before a start detects the loss.
        let loses = |member: &Member| self.is_whole(member) && !counts(member);
        let remains = |used| has_quorum(used, counts) && has_quorum(&promoted(used, loses), counts);
        // The log of a stopped server may have another configuration.
        let mut with_log = latest.members.iter().filter(|member| self.is_whole(member) && holds_log(member));
        let all_up = with_log.all(|member| self.node_of(member.id).is_some());
        let used = self.servers.iter().filter_map(Server::configuration).chain([latest]);
        let mut used = used.chain(membership.proposed_behind(self.checker.ledger.last()));
        all_up && used.all(remains) && self.can_elect(&Vec::from_iter(self.other_servers(server)))
    }

    /// Whether the disk of a server may be damaged now.
    pub(crate) fn may_harm(&self, server: Node) -> bool {
        let possible = self.belongs(server) && self.servers[server].foreign.is_none();
        possible && (self.settings.reckless || self.may_do_without(server))
    }

    /// Whether a leader can still be elected, in every configuration in use.
    fn is_recoverable(&self) -> bool {
        let enough = |used| has_quorum(used, |member| self.is_whole(member) && self.is_sound(member));
        let used = self.servers.iter().filter_map(Server::configuration);
        let all: Vec<Node> = (0..self.servers.len()).collect();
        used.chain(self.checker.membership.latest()).all(enough) && self.can_elect(&all)
    }

    /// Ends the run with checks of safety only, if too much data is lost to elect a leader. Returns whether
    /// it did.
    pub(crate) fn end_without_recovery(&mut self, events: u64) -> Result<bool, Broken> {
        if !self.settings.reckless || self.is_recoverable() {
            return Ok(false);
        }
        self.trace.change(self.now, || "too much is lost: nothing is owed but safety".into());
        let spell = 20 * self.settings.longest_election();
        self.run(self.now + spell, |world| world.events >= events)?;
        self.cut_power_everywhere()?;
        self.run(self.now + spell, |_| false)?;
        self.check_refusals()?;
        self.proposals.scan(&self.checker.ledger)?;
        Ok(true)
    }

    /// Each server that lost its data or its disk space, or was slow, recovers by itself.
    pub(crate) fn expect_cured(&mut self) -> Check {
        let is_cured = |world: &World| world.servers.iter().all(|server| world.problem_of(server).is_none());
        let mut cured = self.run(self.progress_deadline(), is_cured)?;
        if !cured {
            // If the leader sends only one small message at a time, users may write as fast as it sends. The
            // server catches up when they pause.
            let active: Vec<bool> =
                self.clients.iter_mut().map(|client| mem::take(&mut client.active)).collect();
            // The leader may send one entry at a time.
            let catch_up = self.checker.ledger.last().0 * self.settings.write_time(2);
            cured = self.run(self.progress_deadline() + catch_up, is_cured)?;
            self.clients.iter_mut().zip(active).for_each(|(client, active)| client.active = active);
        }
        let problem = |server: &Server| Some((id_of(server.number), self.problem_of(server)?));
        let all: Vec<_> = self.servers.iter().filter_map(problem).collect();
        check!("L5", cured, "servers are not in order again: {all:?}; {}", self.describe())
    }

    /// Returns the reason why a server has not recovered.
    fn problem_of(&self, server: &Server) -> Option<&'static str> {
        if self.belongs(server.number) && self.checker.is_repairing(server.number) {
            return Some("is repairing");
        }
        if server.process.as_ref()?.threads.shortage.is_full {
            return Some("has no room");
        }
        let joins_again = self.profile == Profile::Full && server.wiped && server.id.is_none();
        (joins_again && !self.is_member(server.number)).then_some("has no place in the cluster")
    }
}
