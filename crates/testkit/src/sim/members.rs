//! Membership of servers, and the state of their data directories. It decides which disks may be damaged.
//!
//! A data directory is *sound* if it has all that its server acknowledged. It is not sound after damage until the next
//! start, nor while the server is repairing its log. In every configuration that a server may use, a majority of voters
//! stays sound, so the cluster can always recover. Faults that would break this are skipped, and so are changes by operators.
//!
//! A few seeds ignore this rule. If such a run loses too much data, only safety is checked.

use std::mem;

use atomix_protocol::{Configuration, Member, MemberKind};

use super::check::{Broken, Check};
use super::checker::id_of;
use super::faults::Class;
use super::loss::Loss;
use super::majority::promoted;
use super::membership::{has_quorum, holds_log};
use super::network::Node;
use super::profile::Profile;
use super::random::Random;
use super::server::{Server, server_at};
use super::settings::Time;
use super::world::World;

impl World {
    /// Whether a server's data directory belongs to a member of the committed configuration.
    pub(super) fn is_member(&self, server: Node) -> bool {
        self.member(server).is_some()
    }

    fn member(&self, server: Node) -> Option<&Member> {
        let directory = self.checker.directory_of(server);
        let at = |member: &&Member| self.checker.membership.directory(member.incarnation) == directory;
        self.checker.membership.latest()?.members.iter().find(at)
    }

    /// Whether a server is a quorum by itself.
    pub(super) fn decides_alone(&self, server: Node) -> bool {
        let own = self.servers[server].id;
        self.servers[server].configuration().is_some_and(|c| has_quorum(c, |member| Some(member.id) == own))
    }

    /// Whether a server must finally have the same log as the others.
    pub(super) fn belongs(&self, server: Node) -> bool {
        self.member(server).is_some_and(holds_log)
    }

    /// The servers that must finally have the same log.
    pub(super) fn replicas(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| self.belongs(server.number))
    }

    /// Whether a member still has its data directory.
    pub(super) fn is_whole(&self, member: &Member) -> bool {
        let directory = self.checker.membership.directory(member.incarnation);
        let node = server_at(&member.peer_address);
        directory.is_some() && node.and_then(|node| self.checker.directory_of(node)) == directory
    }

    /// Whether a member will keep its vote. New members count.
    pub(super) fn is_lasting(&self, member: &Member) -> bool {
        self.checker.membership.directory(member.incarnation).is_none()
            || self.is_whole(member) && self.is_sound(member)
    }

    /// Whether a server may lose its data directory. A quorum must remain, and all members must have reported their
    /// operations.
    pub(super) fn may_lose(&self, server: Node) -> bool {
        self.has_levels() && !self.has_foreign() && self.may_do_without(server)
    }

    /// A configuration was committed. New members learn of it.
    pub(super) fn configured(&mut self) {
        let Some(configuration) = self.checker.membership.latest().cloned() else { return };
        self.trace.change(self.now, || format!("committed: {configuration:?}"));
        self.count_even(configuration.voters().count());
        if self.profile == Profile::Full {
            self.lose_newcomers(&configuration);
            return;
        }
        for member in &configuration.members {
            let Some(node) = server_at(&member.peer_address) else { continue };
            let server = &self.servers[node];
            if server.incarnation == member.incarnation && server.given.is_none() {
                let wait = self.network.delay() + self.draw_absence().unwrap_or(0);
                let given = configuration.clone();
                self.call_after(wait, move |world| world.on_form(node, given));
            }
        }
    }

    /// Draws whether a new member is absent at first, and for how long.
    fn draw_absence(&mut self) -> Option<Time> {
        let is_absent = self.faults_on && self.swarm.has(Class::M8) && self.randoms.operator.chance(0.3);
        self.coverage.faults_of(Class::M8, u64::from(is_absent));
        is_absent.then(|| self.randoms.operator.range(2, 8) * self.settings.longest_election())
    }

    /// A new member crashes before it catches up.
    fn lose_newcomers(&mut self, configuration: &Configuration) {
        let new = |member: &&Member| {
            member.kind == MemberKind::Learner && member.id.0 + 1 == configuration.next_server_id
        };
        let node = configuration.members.iter().find(new).and_then(|member| server_at(&member.peer_address));
        let Some(node) = node.filter(|node| self.servers[*node].id.is_none()) else { return };
        if let Some(down) = self.draw_absence() {
            let mut random = Random::of(self.randoms.operator.next());
            self.crash_for(down, node, Loss::Process, false, &mut random);
        }
    }

    /// A new server gets a configuration that contains it.
    pub(super) fn on_form(&mut self, server: Node, configuration: Configuration) -> Check {
        let at = &mut self.servers[server];
        let id = |c: &Configuration| c.member_by_incarnation(at.incarnation).map(|member| member.id);
        let place = id(&configuration);
        if at.given.is_some() || place.is_none() || self.checker.membership.latest().and_then(id) != place {
            return Ok(());
        }
        at.given = Some(configuration);
        self.boot(server)
    }

    /// Whether the member's directory has everything that the member acknowledged.
    pub(super) fn is_sound(&self, member: &Member) -> bool {
        server_at(&member.peer_address).is_none_or(|node| self.checker.is_sound(node))
    }

    /// Whether each configuration in use still has a quorum without this server.
    pub(super) fn may_do_without(&self, server: Node) -> bool {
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
    pub(super) fn may_harm(&self, server: Node) -> bool {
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

    /// Ends the run with checks of safety only, if too much data is lost to elect a leader. Returns whether it did.
    pub(super) fn end_without_recovery(&mut self, events: u64) -> Result<bool, Broken> {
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
    pub(super) fn expect_cured(&mut self) -> Check {
        let is_cured = |world: &World| world.servers.iter().all(|server| world.problem_of(server).is_none());
        let mut cured = self.run(self.progress_deadline(), is_cured)?;
        if !cured {
            // If the leader sends only one small message at a time, users may write as fast as it sends. The server
            // catches up when they pause.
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
