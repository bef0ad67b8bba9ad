//! The checks for runs that have a [crowd](crate::sim::workload::crowd), including
//! [`Invariant::SpareConnections`].
//!
//! The checks have tight time limits, so they run after the faults have stopped, and while the ordinary
//! clients are idle.

use atomix_protocol::{LocalTime, MemberKind, Term};
use atomix_raft::Raft;
use atomix_session::core::Core;

use crate::sim::checks::postponed_expiry::Cause;
use crate::sim::checks::{Check, Invariant};
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::settings::{SECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::Actor;
use crate::sim::workload::crowd::TIMEOUT;

/// The longest time that a client waits before it opens its spare connections: five seconds, plus 5 ms for each
/// session.
const SPARE_DELAY: Time = 7 * SECOND;

impl World {
    /// Checks failover and expiry with the crowd, if the run has one. The crowd then leaves.
    pub(crate) fn expect_crowd_served(&mut self) -> Check {
        if self.settings.crowd().is_empty() {
            return Ok(());
        }
        let mut random = Random::stream(self.seed, Component::Crowd, 1);
        let active: Vec<bool> = self.clients.iter().map(|client| client.active).collect();
        self.expect_quiet()?;
        self.expect_crowd_connected()?;
        self.expect_failover_on_spares(&mut random)?;
        for cause in [Cause::Election, Cause::LostConnections] {
            self.expect_crowd_connected()?;
            self.expect_postponed_expiry(cause, &mut random)?;
        }
        self.expect_crowd_gone()?;
        self.clients.iter_mut().zip(active).for_each(|(client, active)| client.active = active);
        self.expect_leader("after the crowd left")?;
        self.expect_progress(self.settings.clients)
    }

    /// Waits until the servers have caught up, and every client of the crowd has a valid session.
    fn expect_crowd_connected(&mut self) -> Check {
        self.expect_equal()?;
        let deadline = self.progress_deadline() + 10 * TIMEOUT;
        self.expect_none(Invariant::OperationLiveness, deadline, "a client has no valid session", |world| {
            let is_valid = |client: usize| {
                let at = &world.clients[client];
                !at.is_over() && world.validity(client) > at.clock.read(world.now)
            };
            world.settings.crowd().find(|client| !is_valid(*client)).map(Actor::Client)
        })
    }

    /// Clients open their spare connections. When the leader fails, they switch to its successor immediately.
    fn expect_failover_on_spares(&mut self, random: &mut Random) -> Check {
        self.trace.change(self.now, || "end phase: the crowd must fail over on spare connections".into());
        // The faults may have left clients with a relay, a broken spare connection or minutes of backoff.
        for client in self.settings.crowd() {
            self.stop_client(client);
            self.start_client(client)?;
        }
        self.expect_crowd_connected()?;
        let clients: Vec<usize> = self.settings.crowd().collect();
        let deadline = self.progress_deadline() + TIMEOUT / 3 + SPARE_DELAY;
        self.expect_none(Invariant::SpareConnections, deadline, "a spare connection is missing", |world| {
            let voters = world.running_voters();
            clients.iter().find_map(|client| {
                let voter = voters.iter().find(|voter| !world.is_connected(*client, **voter))?;
                Some((Actor::Client(*client), Actor::Server(*voter)))
            })
        })?;
        // Let the last handshakes finish.
        self.run(self.now + self.renewal_time(), |_| false)?;

        let Some(leader) = self.leader().filter(|leader| self.others_decide(&[*leader])) else {
            return Ok(());
        };
        let voters = self.running_voters();
        self.crash(leader, CrashKind::Process, random.chance(0.5), random);
        self.expect_leader("after the crowd's leader failed")?;
        let term = self.latest_term();
        // If the election takes longer than a client waits, the client searches for the leader. It must keep
        // its spare connections meanwhile, so that the winner can still announce itself.
        let had_spares = self.leader().is_some_and(|winner| winner != leader && voters.contains(&winner));
        let reached = clients.into_iter().filter(|_| had_spares);
        let before: Vec<_> = reached.map(|client| (client, self.validity(client))).collect();
        let late = |world: &World| {
            let (client, _) = before.iter().find(|(client, until)| world.validity(*client) <= *until)?;
            (world.latest_term() == term).then_some(Actor::Client(*client))
        };
        let problem = "a client with spare connections is slow to reach the new leader";
        self.expect_none(Invariant::SpareConnections, self.now + self.renewal_time(), problem, late)?;
        let was_checked = !before.is_empty() && self.latest_term() == term;
        self.coverage.count(Situation::CrowdFailedOver, u64::from(was_checked));
        self.end_all()
    }

    /// Kills the crowd's clients, and waits until their sessions have expired.
    fn expect_crowd_gone(&mut self) -> Check {
        let crowd = self.settings.crowd();
        let sessions: Vec<_> = crowd.clone().filter_map(|client| self.clients[client].session.id).collect();
        crowd.for_each(|client| self.stop_client(client));
        let deadline = self.progress_deadline() + TIMEOUT;
        self.expect_none(Invariant::SessionExpiry, deadline, "a session of the crowd stays open", |world| {
            sessions.iter().copied().find(|session| world.model.sessions[session].ended.is_none())
        })
    }

    /// Returns a generous limit for a few round trips and the heartbeat that confirms a keep-alive.
    pub(super) fn renewal_time(&self) -> Time {
        3 * self.settings.heartbeat.as_micros() as Time + 10 * self.settings.write_time(4)
    }

    /// Returns the time until which a client may rely on its session. Each confirmed keep-alive advances it.
    pub(super) fn validity(&self, client: usize) -> LocalTime {
        self.clients[client].ask_core(Core::valid_until).unwrap_or(LocalTime::ZERO)
    }

    /// Returns the highest term among the members. Even without faults, a leader may transfer leadership to a
    /// voter with a higher priority, and the time limits then no longer apply.
    pub(super) fn latest_term(&self) -> Option<Term> {
        self.replicas().filter_map(|server| server.raft()).map(Raft::term).max()
    }

    fn running_voters(&self) -> Vec<Node> {
        let is_voter = |server| self.member(server).is_some_and(|member| member.kind == MemberKind::Voter);
        self.servers_that(|server| server.raft().is_some() && is_voter(server.number))
    }

    fn is_connected(&self, client: usize, server: Node) -> bool {
        self.network.connects(self.servers.len() + client, server)
    }
}
