//! Requests of the operator, drawn from the leader's configuration.

use atomix_protocol::MemberKind::{Learner, Reserve, Voter};
use atomix_protocol::change::{Change, NewMember};
use atomix_protocol::client::ManageAction;
use atomix_protocol::{Configuration, Member, ServerId};

use super::check::Check;
use super::faults::Class;
use super::loss::Loss;
use super::network::Node;
use super::profile::Profile;
use super::random::Random;
use super::world::World;

/// Limit of voters in a cluster.
const VOTERS: usize = 7;

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Add,
    Promote,
    Demote,
    Remove,
    RemoveLeader,
    Replace,
    Reserve,
    Priority,
    Transfer,
}

impl World {
    /// Draws a request and sends it to the leader.
    pub(super) fn ask(&mut self) -> Check {
        let leader = self.leader().filter(|leader| self.servers[*leader].is_running());
        let Some(leader) = leader else { return Ok(()) };
        let Some(configuration) = &self.servers[leader].configuration().cloned() else { return Ok(()) };
        let members = |condition: &dyn Fn(&Member) -> bool| -> Vec<ServerId> {
            configuration.members.iter().filter(|member| condition(member)).map(|member| member.id).collect()
        };
        let [voters, learners, reserves] = [Voter, Learner, Reserve].map(|kind| members(&|m| m.kind == kind));
        let own = self.servers[leader].id;
        let others: Vec<ServerId> = voters.iter().copied().filter(|id| Some(*id) != own).collect();
        let lost = members(&|member| !self.is_whole(member));
        let outsiders = self.outsiders(configuration);
        let mut kinds = Vec::new();
        let mut may = |kind: Kind, weight: usize, possible: bool| {
            kinds.extend(std::iter::repeat_n(kind, if possible { weight } else { 0 }));
        };
        let small = voters.len() < self.settings.servers;
        may(Kind::Add, 5, !outsiders.is_empty());
        may(Kind::Promote, if small { 10 } else { 4 }, !learners.is_empty() && voters.len() < VOTERS);
        may(Kind::Demote, 1, !others.is_empty());
        may(Kind::Remove, 2, !others.is_empty() || !learners.is_empty());
        may(Kind::RemoveLeader, 2, !others.is_empty() && self.swarm.has(Class::M4));
        may(Kind::Replace, 20, !lost.is_empty() && !learners.is_empty());
        may(Kind::Reserve, 1, !reserves.is_empty() || !learners.is_empty());
        may(Kind::Priority, 1, true);
        may(Kind::Transfer, 4, !others.is_empty());
        let random = &mut self.randoms.operator;
        let Some(kind) = random.pick(&kinds) else { return Ok(()) };
        let mut change = Change { expected: configuration.index, ..Change::default() };
        let learner = random.pick(&learners);
        match kind {
            Kind::Add => {
                let Some(node) = random.pick(&outsiders) else { return Ok(()) };
                return self.add_server(leader, node, change);
            }
            Kind::Promote => change.set_kind.extend(learner.map(|id| (id, Voter))),
            Kind::Demote => change.set_kind.extend(random.pick(&others).map(|id| (id, Learner))),
            Kind::Remove => change.remove.extend(random.pick(&[others, learners, reserves].concat())),
            Kind::RemoveLeader => change.remove.extend(own),
            Kind::Replace => {
                change.remove.extend(random.pick(&lost));
                let successor = learner.filter(|id| !change.remove.contains(id));
                change.set_kind.extend(successor.map(|id| (id, Voter)));
            }
            Kind::Reserve => {
                let wake = random.pick(&reserves).map(|id| (id, Learner));
                change.set_kind.extend(wake.or(learner.map(|id| (id, Reserve))));
            }
            Kind::Priority => {
                change.set_priority.extend(random.pick(&members(&|_| true)).zip(Some(random.below(3) as u8)));
            }
            Kind::Transfer => {
                let to = if random.chance(0.6) { random.pick(&others) } else { None };
                return self.request(leader, ManageAction::Transfer(to));
            }
        }
        self.request(leader, ManageAction::Change(change))
    }

    /// Servers that do not belong to this configuration. There are none while a change is in progress.
    fn outsiders(&self, configuration: &Configuration) -> Vec<Node> {
        let membership = &self.checker.membership;
        let settled = configuration.outgoing_voters.is_none() && membership.latest() == Some(configuration);
        let members = configuration.members.iter();
        let taken: Vec<_> = members.map(|member| membership.directory(member.incarnation)).collect();
        self.servers_that(|at| settled && !taken.contains(&self.checker.directory_of(at.number)))
    }

    /// Adds a server to the cluster. A former member gets an empty directory. A whole server joins by itself.
    fn add_server(&mut self, leader: Node, node: Node, mut change: Change) -> Check {
        if self.has_foreign() {
            return Ok(());
        }
        let (at, whole) = (&self.servers[node], self.profile == Profile::Full);
        let was_member = if whole { at.id.is_some() } else { at.given.is_some() };
        if was_member {
            let mut random = Random::of(self.randoms.operator.next());
            self.crash(node, Loss::Process, false, &mut random);
            self.wipe_directory(node);
        }
        if whole {
            return self.boot(node);
        }
        let (at, random) = (&self.servers[node], &mut self.randoms.operator);
        change.add.push(NewMember {
            incarnation: at.incarnation,
            peer_address: at.address(),
            client_address: at.address(),
            kind: if random.chance(0.15) { Reserve } else { Learner },
            priority: if random.chance(0.8) { 0 } else { random.below(3) as u8 },
        });
        self.request(leader, ManageAction::Change(change))
    }

    /// Empties a server's directory. From now on this is a new server.
    pub(super) fn wipe_directory(&mut self, server: Node) {
        self.servers[server].wipe();
        self.checker.wiped(server);
        if self.profile == Profile::Core {
            self.checker.inhabits(server, self.servers[server].incarnation);
        }
    }
}
