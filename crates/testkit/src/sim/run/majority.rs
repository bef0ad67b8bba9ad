//! Checks that a randomly chosen majority of the servers keeps working while the others are stopped or
//! disconnected.

use std::collections::BTreeSet;

use atomix_engine::Engine;
use atomix_protocol::{Configuration, Member, MemberKind, ServerId};
use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::Class;
use crate::sim::history::membership::{holds_log, is_joint};
use crate::sim::nodes::server::{Server, id_of};
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::world::World;
use crate::sim::trace::wording::list;
use crate::sim::trace::{Actor, fault_wording};
use crate::succession::has_quorum;

impl World {
    /// The majority elects a leader, executes a command, and all its members catch up. The check is
    /// skipped if all servers are needed for a quorum.
    pub(crate) fn expect_majority_lives(&mut self, visitor: usize) -> Check {
        let mut random = Random::stream(self.seed, Component::Majority, 0);
        let Some(majority) = self.draw_majority(&mut random).filter(|_| self.has_levels()) else {
            self.coverage.without_majority += 1;
            return Ok(());
        };

        let names = list(majority.iter().map(|server| id_of(*server)));
        self.trace.change(self.now, || format!("end phase: the servers {names} must work alone"));
        self.coverage.count(Situation::MajorityAlone, 1);
        for server in (0..self.servers.len()).filter(|server| !majority.contains(server)) {
            self.leave_out(server, &mut random);
        }
        let led = |world: &World| majority.iter().any(|server| world.servers[*server].is_established());
        self.expect(
            Invariant::LeaderLiveness,
            self.leader_deadline(),
            &format!("the servers {names} elect no leader"),
            led,
        )?;
        self.expect_progress(visitor)?;
        let through = self.history.ledger.last();
        let has_all = |raft: &Raft| raft.applied_index() >= through && !is_joint(raft);
        let caught_up = |world: &World| {
            // Removed servers don't catch up.
            let mut members = world.replicas().filter(|server| majority.contains(&server.number));
            members.all(|server| server.raft().is_some_and(has_all))
        };
        let problem = format!("not all of the servers {names} apply index {through}");
        self.expect(Invariant::Convergence, self.progress_deadline(), &problem, caught_up)
    }

    /// Whether all members have reported their operations at some time, so that resources can be created.
    pub(crate) fn has_levels(&self) -> bool {
        let kinds = [self.settings.kinds().map(), self.settings.kinds().lock()];
        let has_all = |engine: &Engine| {
            !engine.is_lent() && kinds.into_iter().all(|kind| engine.table().levels().of(kind) > 0)
        };
        self.servers.iter().any(|server| server.process.is_some() && server.engine().is_none_or(has_all))
    }

    /// Whether clients can be served. Before the first resource, all members must report their operations. A
    /// member that has lost its data can't do so.
    pub(crate) fn can_serve(&self) -> bool {
        let Some(configuration) = self.history.membership.latest() else { return false };
        let mut members = configuration.members.iter().filter(|member| holds_log(member));
        self.has_levels() || members.all(|member| self.is_whole(member))
    }

    /// Selects some of the servers that have a quorum in each configuration in use.
    fn draw_majority(&self, random: &mut Random) -> Option<BTreeSet<Node>> {
        let mut order = self.servers_that(|server| server.raft().is_some());
        random.shuffle(&mut order);
        // A server that may have lost data does not count for the quorum, but may belong to the selection.
        order.sort_by_key(|server| !self.history.is_sound(*server));
        let more = usize::from(random.chance(0.3));
        let least = (1..order.len()).find(|count| self.decides(&order[..*count]))?;
        let count = (least + more).min(self.servers.len() - 1);
        order.get(..count).map(|kept| kept.iter().copied().collect())
    }

    pub(crate) fn decides(&self, kept: &[Node]) -> bool {
        let ids: BTreeSet<ServerId> = self.sound_rafts(kept).map(Raft::server).collect();
        // A server that is left out may already have sent its last configuration.
        let decided = |used: &Configuration| has_quorum(used, |member| ids.contains(&member.id));
        // A learner may be promoted before the others notice that it is cut off.
        let promoted = |used: &Configuration| promoted(used, |member| !ids.contains(&member.id));
        let committed = self.history.ledger.last();
        let used = self.servers.iter().filter_map(Server::configuration);
        let left_behind = self.servers.iter().filter_map(|server| server.left_behind.as_ref());
        let late = self.late_change();
        let left_behind = left_behind.filter(|left| left.index > committed);
        let mut configurations = used.chain(left_behind).chain(&late);
        configurations.all(|used| decided(used) && decided(&promoted(used))) && self.can_elect(kept)
    }

    /// The configuration that results from a change which the leader has received but not handled.
    fn late_change(&self) -> Option<Configuration> {
        let change = self.console.late.as_ref()?;
        let leader = &self.servers[self.leader()?];
        let plan = leader.raft()?.plan(leader.clock.read(self.now), change);
        plan.refused.is_none().then_some(plan.configuration)
    }

    /// Whether these servers can elect one of them. A new configuration may need the vote of a server with a
    /// longer log, which is no voter in its own configuration. Then the loss of another voter prevents the
    /// election, although a majority is left.
    pub(crate) fn can_elect(&self, kept: &[Node]) -> bool {
        let rafts = || self.sound_rafts(kept);
        let counts = |raft: &Raft| {
            let votes = |configuration: &Configuration| {
                let outgoing = configuration.outgoing_voters.iter().flatten();
                configuration.voters().chain(outgoing.copied()).any(|id| id == raft.server())
            };
            votes(raft.configuration()) || (raft.is_change_pending() && votes(raft.committed_configuration()))
        };
        let grants = |candidate: &Raft, member: &Member| {
            rafts().any(|raft| raft.server() == member.id && raft.last() <= candidate.last())
        };
        rafts().any(|raft| counts(raft) && has_quorum(raft.configuration(), |member| grants(raft, member)))
    }

    /// Raft of those of these servers that run and have lost no data.
    fn sound_rafts(&self, servers: &[Node]) -> impl Iterator<Item = &Raft> {
        servers.iter().filter(|at| self.history.is_sound(**at)).filter_map(|at| self.servers[*at].raft())
    }

    /// Stops a server or cuts its links, in both directions or one.
    fn leave_out(&mut self, server: Node, random: &mut Random) {
        let (hears, speaks) = match random.below(4) {
            0 => {
                let loss = if random.chance(0.5) { CrashKind::Power } else { CrashKind::Process };
                self.crash(server, loss, random.chance(0.5), random);
                self.faults.left_out.insert(server);
                return;
            }
            1 => (true, false),
            2 => (false, true),
            _ => (false, false),
        };
        let mut pairs = Vec::new();
        // Without whole servers, there are no clients with links.
        let nodes = if self.profile == Profile::Core { self.servers.len() } else { self.network.nodes };
        for other in (0..nodes).filter(|other| *other != server) {
            if !hears {
                pairs.push((other, server));
            }
            if !speaks {
                pairs.push((server, other));
            }
        }
        self.trace_change(Actor::Cluster, |world| {
            format!("links are cut: {}", fault_wording::links(world, &pairs))
        });
        for (from, to) in &pairs {
            self.network.block(*from, *to);
        }
        self.checkers.term_stability.watch(&self.servers, &self.network, self.now);
        self.end_with_all(Class::SymmetricPartition, Some(server), move |world| world.unblock(&pairs));
    }
}

/// Returns the configuration with these learners as voters.
pub(crate) fn promoted(configuration: &Configuration, which: impl Fn(&Member) -> bool) -> Configuration {
    let mut next = configuration.clone();
    let learners =
        next.members.iter_mut().filter(|member| member.kind == MemberKind::Learner && which(member));
    for learner in learners {
        learner.kind = MemberKind::Voter;
    }
    next
}
