//! Determines which servers are members and still have their data, and handles newly added members.

use atomix_protocol::{Configuration, Member, MemberKind};

use crate::sim::checks::Check;
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::Class;
use crate::sim::history::membership::holds_log;
use crate::sim::nodes::server::{Server, server_at};
use crate::sim::run::profile::Profile;
use crate::sim::run::random::Random;
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;
use crate::sim::trace::wording;

impl World {
    /// Whether a server's data directory belongs to a member of the committed configuration.
    pub(crate) fn is_member(&self, server: Node) -> bool {
        self.member(server).is_some()
    }

    pub(crate) fn member(&self, server: Node) -> Option<&Member> {
        let directory = self.history.directory_of(server);
        let at = |member: &&Member| self.history.membership.directory(member.incarnation) == directory;
        self.history.membership.latest()?.members.iter().find(at)
    }

    /// Whether a server must finally have the same log as the others.
    pub(crate) fn belongs(&self, server: Node) -> bool {
        self.member(server).is_some_and(holds_log)
    }

    /// The servers that must finally have the same log.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| self.belongs(server.number))
    }

    /// Whether a member still has its data directory.
    pub(crate) fn is_whole(&self, member: &Member) -> bool {
        let directory = self.history.membership.directory(member.incarnation);
        let node = server_at(&member.peer_address);
        directory.is_some() && node.and_then(|node| self.history.directory_of(node)) == directory
    }

    /// Whether a member will keep its vote. New members count.
    pub(crate) fn is_lasting(&self, member: &Member) -> bool {
        self.history.membership.directory(member.incarnation).is_none()
            || self.is_whole(member) && self.is_sound(member)
    }

    /// Whether a server may lose its data directory. A quorum must remain, and all members must have reported
    /// their operations.
    pub(crate) fn may_lose(&self, server: Node) -> bool {
        self.has_levels() && !self.has_foreign() && self.may_do_without(server)
    }

    /// A configuration was committed. New members learn of it.
    pub(crate) fn configured(&mut self) {
        let Some(configuration) = self.history.membership.latest().cloned() else { return };
        self.trace.change(self.now, || format!("{} is committed", wording::members(&configuration)));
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
        let is_absent = self.faults.allows(Class::NewMemberDown) && self.randoms.operator.chance(0.3);
        if !is_absent {
            return None;
        }
        self.coverage.fault(Class::NewMemberDown);
        Some(self.randoms.operator.range(2, 8) * self.settings.longest_election())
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
            self.crash_for(down, node, CrashKind::Process, false, &mut random);
        }
    }

    /// A new server gets a configuration that contains it.
    pub(crate) fn on_form(&mut self, server: Node, configuration: Configuration) -> Check {
        let at = &mut self.servers[server];
        let id = |c: &Configuration| c.member_by_incarnation(at.incarnation).map(|member| member.id);
        let place = id(&configuration);
        if at.given.is_some() || place.is_none() || self.history.membership.latest().and_then(id) != place {
            return Ok(());
        }
        at.given = Some(configuration);
        self.boot(server)
    }
}
