//! Chooses the operator's actions: adding, promoting, demoting, removing and replacing servers, transferring
//! leadership, and performing rolling restarts.
//!
//! Each request is chosen randomly based on the leader's current configuration, and the leader may reject it.
//!
//! This module also injects the faults that are tied to those actions. For example, the leader can fail
//! during a change, the target of a transfer can be down, or so many voters can stop that a quorum would need
//! the learners.

use atomix_protocol::MemberKind::{Learner, Reserve, Voter};
use atomix_protocol::change::{Change, NewMember};
use atomix_protocol::client::ManageAction;
use atomix_protocol::{Configuration, Member, ServerId};

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::{Class, Fault};
use crate::sim::history::membership::holds_log;
use crate::sim::nodes::server::{Input, Machine, Server, configuration};
use crate::sim::operator::console::applied;
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::Random;
use crate::sim::run::scheduler::Later;
use crate::sim::run::settings::{MILLISECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::{Actor, wording};
use crate::succession::has_quorum;

/// Limit of voters in a cluster.
const VOTERS: usize = 7;

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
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
    pub(crate) fn start_operator(&mut self) {
        // Without whole servers, the members are known from the beginning.
        if self.profile == Profile::Core {
            self.history.membership.committed.push(configuration(self.settings.servers));
            for server in &self.servers {
                self.history.inhabits(server.number, server.incarnation);
            }
        }
        if self.settings.operator.mean > 0 {
            self.operate_after(self.settings.operator.mean, World::operate);
        }
        self.count_even(self.settings.servers);
        self.start_hostile();
    }

    pub(crate) fn count_even(&mut self, voters: usize) {
        self.coverage.faults_of(
            Class::EvenVoterCount,
            u64::from(voters.is_multiple_of(2) && self.faults.has(Class::EvenVoterCount)),
        );
    }

    /// Schedules a step. The step is left out if all faults end before.
    pub(crate) fn operate_after(&mut self, wait: Time, step: impl Later) {
        self.call_after(wait, |world| if world.faults.enabled { step(world) } else { Ok(()) });
    }

    /// Takes the operator's regular step.
    fn operate(&mut self) -> Check {
        let wait = self.randoms.operator.exponential(self.settings.operator.mean) + MILLISECOND;
        self.operate_after(wait, World::operate);
        if self.occurs(Class::VotersLostWithLearners, 0.1) {
            self.stop_most_voters()?;
        }
        match self.randoms.operator.below(24) {
            0 if self.faults.has(Class::RollingRestart) => {
                let members = self.history.membership.latest().into_iter().flat_map(|latest| &latest.members);
                self.roll(members.filter(|m| holds_log(m)).filter_map(|m| self.node_of(m.id)).collect())
            }
            1 | 2 if self.faults.has(Class::RemovedServerRestart) => self.restart_removed(),
            _ => self.ask(),
        }
    }

    /// True with this probability, if the run has the class.
    pub(crate) fn occurs(&mut self, class: Class, probability: f64) -> bool {
        self.faults.has(class) && self.randoms.operator.chance(probability)
    }

    /// Draws a time between two multiples of the election timeout.
    fn elections(&mut self, least: f64, most: u64) -> Time {
        let election = self.settings.longest_election();
        self.randoms.operator.range((least * election as f64) as Time, most * election)
    }

    /// A server has become leader. The operator may send a request at once.
    pub(crate) fn ask_early(&mut self, server: Node) {
        if self.settings.operator.mean > 0
            && self.faults.enabled
            && self.occurs(Class::ChangeAfterElection, 0.3)
        {
            let wait = self.randoms.operator.below(2 * MILLISECOND);
            let ask =
                move |world: &mut World| if world.leader() == Some(server) { world.ask() } else { Ok(()) };
            self.operate_after(wait, ask);
        }
    }

    /// Sends a request to the leader, unless a quorum would then depend on a lost data directory.
    pub(crate) fn request(&mut self, leader: Node, action: ManageAction) -> Check {
        let local = self.servers[leader].clock.read(self.now);
        if let (ManageAction::Change(change), Some(raft)) = (&action, self.servers[leader].raft())
            && !has_quorum(&raft.plan(local, change).configuration, |member| self.is_lasting(member))
        {
            return Ok(());
        }
        self.trace_change(Actor::Console, |_| {
            format!("asks {} {}", Actor::Server(leader), wording::request(&action))
        });
        match (self.servers[leader].process.as_mut().map(|process| &mut process.machine), action) {
            (Some(Machine::Core(host)), ManageAction::Change(change)) => {
                let early = !host.raft.is_established() && self.faults.has(Class::ChangeAfterElection);
                let plan = host.raft.plan(local, &change);
                let answer = host.raft.change(local, &change);
                self.trace.change(self.now, || format!("the operator gets the answer {answer:?}"));
                let agree = plan.refused.as_ref() == answer.as_ref().err();
                check!(
                    Invariant::MembershipSafety,
                    agree,
                    "{change:?} is planned as {plan:?}, and answered {answer:?}"
                )?;
                self.coverage.faults_of(Class::ChangeAfterElection, u64::from(early));
                self.coverage.count(Situation::ChangeRefused, u64::from(answer.is_err()));
                if answer.is_ok() {
                    self.history.membership.check_planned(&change, &plan.configuration)?;
                    self.change_begins(leader, &change)?;
                }
            }
            (Some(Machine::Core(host)), ManageAction::Transfer(to)) => {
                let answer = host.raft.transfer(local, to);
                self.trace.change(self.now, || format!("the operator gets the answer {answer:?}"));
                if let Ok(target) = answer {
                    self.fail_target(leader, target)?;
                }
            }
            (_, action) => self.ask_console(leader, action),
        }
        if self.profile == Profile::Core { self.step(leader) } else { Ok(()) }
    }

    /// Counts a change that a leader has accepted.
    pub(crate) fn count_change(&mut self, leader: Node, change: &Change) {
        let leaves = self.servers[leader].id.is_some_and(|id| change.remove.contains(&id));
        self.coverage
            .faults_of(Class::LeaderRemoval, u64::from(leaves && self.faults.has(Class::LeaderRemoval)));
        self.coverage.count(Situation::ChangeBegun, 1);
    }

    /// A leader has begun a change. It may be cut off before its first message, or lost later.
    fn change_begins(&mut self, leader: Node, change: &Change) -> Check {
        self.count_change(leader, change);
        let draw = self.randoms.operator.unit();
        if self.faults.has(Class::ChangeRollback) && draw < 0.15 {
            let lasts = self.elections(1.0, 5);
            self.inject_with_request(Class::ChangeRollback, Fault::isolate(leader, lasts))?;
        } else if self.faults.has(Class::LeaderLostDuringChange) && draw > 0.7 {
            self.interrupt_change(leader, self.settings.write_time(2));
        }
        Ok(())
    }

    /// After a random time with this mean, the leader is lost if it is in the middle of a change.
    pub(crate) fn interrupt_change(&mut self, leader: Node, mean: Time) {
        let wait = self.randoms.operator.exponential(mean);
        self.operate_after(wait, move |world| {
            let joint = world.servers[leader].configuration().is_some_and(|c| c.outgoing_voters.is_some());
            if world.leader() != Some(leader) || !joint {
                return Ok(());
            }
            match (world.elections(1.0, 4), world.randoms.operator.chance(0.5)) {
                (down, true) => world.kill(Class::LeaderLostDuringChange, leader, down),
                (lasts, false) => {
                    world.inject_with_request(Class::LeaderLostDuringChange, Fault::isolate(leader, lasts))
                }
            }
        });
    }

    /// Applies a fault that belongs to a request.
    fn inject_with_request(&mut self, class: Class, fault: Fault) -> Check {
        let mut random = Random::of(self.randoms.operator.next());
        self.inject(class, fault, &mut random)
    }

    fn kill(&mut self, class: Class, server: Node, down: Time) -> Check {
        let loss = if self.randoms.operator.chance(0.5) { CrashKind::Power } else { CrashKind::Process };
        self.inject_with_request(class, Fault::kill(server, loss, down))
    }

    /// The target of a transfer may be lost, cut off or paused.
    pub(crate) fn fail_target(&mut self, leader: Node, target: ServerId) -> Check {
        let Some(node) = self.node_of(target).filter(|node| *node != leader) else { return Ok(()) };
        if !self.faults.has(Class::TransferTargetLost) || self.randoms.operator.chance(0.4) {
            return Ok(());
        }
        let lasts = self.elections(0.25, 3);
        match self.randoms.operator.below(3) {
            0 => self.kill(Class::TransferTargetLost, node, lasts),
            1 => self.inject_with_request(Class::TransferTargetLost, Fault::isolate(node, lasts)),
            _ => self.inject_with_request(Class::TransferTargetLost, Fault::pause(node, false, lasts)),
        }
    }

    /// A voter that the change keeps may be lost right before the leader gets the request.
    pub(crate) fn fail_voter(&mut self, leader: Node, change: &Change) -> Check {
        if !self.occurs(Class::VoterLostBeforeChange, 0.5) {
            return Ok(());
        }
        let Some(before) = self.servers[leader].configuration() else { return Ok(()) };
        let after = applied(before, change);
        let voters = after.voters().filter_map(|id| self.node_of(id));
        let others: Vec<Node> = voters.filter(|node| *node != leader).collect();
        let Some(victim) = self.randoms.operator.pick(&others) else { return Ok(()) };
        let down = self.elections(1.0, 4);
        self.kill(Class::VoterLostBeforeChange, victim, down)
    }

    /// Stops so many voters that only the learners could replace them.
    fn stop_most_voters(&mut self) -> Check {
        let Some(latest) = self.history.membership.latest() else { return Ok(()) };
        if !latest.members.iter().any(|member| member.kind == Learner) {
            return Ok(());
        }
        let mut voters: Vec<Option<Node>> = latest.voters().map(|id| self.node_of(id)).collect();
        self.randoms.operator.shuffle(&mut voters);
        voters.truncate(voters.len().div_ceil(2));
        let down = self.elections(1.0, 4);
        voters.into_iter().flatten().try_for_each(|node| self.kill(Class::VotersLostWithLearners, node, down))
    }

    /// Restarts a removed server, which may not know of its removal.
    fn restart_removed(&mut self) -> Check {
        let is_removed = |at: &Server| at.process.is_some() && at.id.is_some() && !self.is_member(at.number);
        let removed = self.servers_that(is_removed);
        let Some(server) = self.randoms.operator.pick(&removed) else { return Ok(()) };
        let down = self.randoms.operator.range(1, 4 * self.settings.longest_election());
        self.kill(Class::RemovedServerRestart, server, down)
    }

    /// Restarts these servers one by one. A leader first hands over.
    fn roll(&mut self, mut servers: Vec<Node>) -> Check {
        let Some(next) = servers.pop() else { return Ok(()) };
        if self.leader() == Some(next) && self.servers[next].is_running() {
            let at = &mut self.servers[next];
            if let Some(Machine::Core(host)) = at.process.as_mut().map(|process| &mut process.machine) {
                let _refused = host.raft.transfer(at.clock.read(self.now), None);
                self.step(next)?;
            } else {
                self.give(next, Input::Common(atomix_engine::Input::HandOver))?;
            }
        }
        self.go_down(next, self.now + self.settings.longest_election(), servers)
    }

    /// Stops a server after its hand-over, or at this time at the latest.
    fn go_down(&mut self, server: Node, until: Time, rest: Vec<Node>) -> Check {
        if self.leader() == Some(server) && self.now < until {
            self.operate_after(20 * MILLISECOND, move |world| world.go_down(server, until, rest));
        } else {
            let down = self.randoms.operator.range(10, 200) * MILLISECOND;
            self.inject_with_request(Class::RollingRestart, Fault::kill(server, CrashKind::Process, down))?;
            self.operate_after(down + self.settings.longest_election(), |world| world.roll(rest));
        }
        Ok(())
    }

    /// A server begins to receive a snapshot.
    pub(crate) fn receiving(&mut self, server: Node) {
        if self.faults.allows(Class::LogOutgrowsSnapshot) {
            self.begin_flood(server);
        }
        let classes: Vec<_> = [Class::SnapshotTransferCut, Class::FaultDuringInstall]
            .into_iter()
            .filter(|c| self.faults.has(*c))
            .collect();
        if self.faults.enabled && !classes.is_empty() && self.randoms.operator.chance(0.5) {
            let wait = self.randoms.operator.exponential(4 * self.settings.write_time(1));
            self.operate_after(wait, move |world| world.fail_receiver(server, &classes));
        }
    }

    pub(crate) fn is_installing(&self, server: Node) -> bool {
        self.servers[server].raft().is_some_and(atomix_raft::Raft::is_installing)
    }

    fn fail_receiver(&mut self, server: Node, classes: &[Class]) -> Check {
        if !self.is_installing(server) {
            return Ok(());
        }
        let Some(class) = self.randoms.operator.pick(classes) else { return Ok(()) };
        let lasts = self.elections(0.25, 3);
        let leader = self.leader().filter(|leader| *leader != server);
        match (class, self.randoms.operator.below(3)) {
            (Class::SnapshotTransferCut, 0) => {
                self.inject_with_request(class, Fault::isolate(server, lasts))?
            }
            // The connections soon return, and the same leader continues the transfer.
            (Class::SnapshotTransferCut, 1) if self.profile == Profile::Full => {
                self.reset_node(class, server, false, || true)
            }
            (Class::SnapshotTransferCut, _) => {
                leader.map_or(Ok(()), |leader| self.kill(class, leader, lasts))?
            }
            (_, 0) => self.inject_with_request(class, Fault::pause(server, true, lasts))?,
            _ => self.kill(class, server, lasts)?,
        }
        Ok(())
    }

    /// Draws a request and sends it to the leader.
    pub(crate) fn ask(&mut self) -> Check {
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
        let mut may = |kind: RequestKind, weight: usize, possible: bool| {
            if possible {
                kinds.extend(std::iter::repeat_n(kind, weight));
            }
        };
        let small = voters.len() < self.settings.servers;
        may(RequestKind::Add, 5, !outsiders.is_empty());
        may(RequestKind::Promote, if small { 10 } else { 4 }, !learners.is_empty() && voters.len() < VOTERS);
        may(RequestKind::Demote, 1, !others.is_empty());
        may(RequestKind::Remove, 2, !others.is_empty() || !learners.is_empty());
        may(RequestKind::RemoveLeader, 2, !others.is_empty() && self.faults.has(Class::LeaderRemoval));
        may(RequestKind::Replace, 20, !lost.is_empty() && !learners.is_empty());
        may(RequestKind::Reserve, 1, !reserves.is_empty() || !learners.is_empty());
        may(RequestKind::Priority, 1, true);
        may(RequestKind::Transfer, 4, !others.is_empty());
        let random = &mut self.randoms.operator;
        let Some(kind) = random.pick(&kinds) else { return Ok(()) };
        let mut change = Change { expected: configuration.index, ..Change::default() };
        let learner = random.pick(&learners);
        match kind {
            RequestKind::Add => {
                let Some(node) = random.pick(&outsiders) else { return Ok(()) };
                return self.add_server(leader, node, change);
            }
            RequestKind::Promote => change.set_kind.extend(learner.map(|id| (id, Voter))),
            RequestKind::Demote => change.set_kind.extend(random.pick(&others).map(|id| (id, Learner))),
            RequestKind::Remove => change.remove.extend(random.pick(&[others, learners, reserves].concat())),
            RequestKind::RemoveLeader => change.remove.extend(own),
            RequestKind::Replace => {
                change.remove.extend(random.pick(&lost));
                let successor = learner.filter(|id| !change.remove.contains(id));
                change.set_kind.extend(successor.map(|id| (id, Voter)));
            }
            RequestKind::Reserve => {
                let wake = random.pick(&reserves).map(|id| (id, Learner));
                change.set_kind.extend(wake.or(learner.map(|id| (id, Reserve))));
            }
            RequestKind::Priority => {
                change.set_priority.extend(random.pick(&members(&|_| true)).zip(Some(random.below(3) as u8)));
            }
            RequestKind::Transfer => {
                let to = if random.chance(0.6) { random.pick(&others) } else { None };
                return self.request(leader, ManageAction::Transfer(to));
            }
        }
        self.request(leader, ManageAction::Change(change))
    }

    /// Servers that do not belong to this configuration. There are none while a change is in progress.
    fn outsiders(&self, configuration: &Configuration) -> Vec<Node> {
        let membership = &self.history.membership;
        let settled = configuration.outgoing_voters.is_none() && membership.latest() == Some(configuration);
        let members = configuration.members.iter();
        let taken: Vec<_> = members.map(|member| membership.directory(member.incarnation)).collect();
        self.servers_that(|at| settled && !taken.contains(&self.history.directory_of(at.number)))
    }

    /// Adds a server to the cluster. A former member gets an empty directory. A whole server joins by itself.
    fn add_server(&mut self, leader: Node, node: Node, mut change: Change) -> Check {
        if self.has_foreign() {
            return Ok(());
        }
        let at = &self.servers[node];
        let whole = self.profile == Profile::Full;
        let was_member = if whole { at.id.is_some() } else { at.given.is_some() };
        if was_member {
            let mut random = Random::of(self.randoms.operator.next());
            self.crash(node, CrashKind::Process, false, &mut random);
            self.wipe_directory(node);
        }
        if whole {
            return self.boot(node);
        }
        let at = &self.servers[node];
        let random = &mut self.randoms.operator;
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
    pub(crate) fn wipe_directory(&mut self, server: Node) {
        self.trace_change(Actor::Server(server), |_| {
            "gets an empty directory, and is a new server from now on".into()
        });
        self.servers[server].wipe();
        self.history.wiped(server);
        if self.profile == Profile::Core {
            self.history.inhabits(server, self.servers[server].incarnation);
        }
    }
}
