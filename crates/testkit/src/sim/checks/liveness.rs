//! Checks that the cluster makes progress once the faults have stopped.
//!
//! Each check keeps the simulation running until a goal is reached, and fails if its time limit expires
//! first.

use std::fmt::Debug;
use std::mem;

use atomix_protocol::client::Consistency;
use atomix_raft::Raft;

use crate::sim::checks::{Check, Invariant, Subject};
use crate::sim::history::inspection;
use crate::sim::history::membership::is_joint;
use crate::sim::history::session_model::Model;
use crate::sim::nodes::client::Client;
use crate::sim::nodes::server::{Server, id_of};
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;
use crate::sim::trace::Actor;
use crate::sim::trace::wording::list;
use crate::sim::workload::operation::SharedResource;

/// Number of sessions that try a query of the check.
const SCAN_ATTEMPTS: usize = 5;
/// Entries that a cluster must commit within a time limit, so that a waiting command gets the time again.
const BACKLOG_ENTRIES: u64 = 1_000;
/// Maximum number of times that it gets that time.
const BACKLOG_PERIODS: usize = 3;

impl World {
    /// Runs until a condition holds. The invariant is violated if that takes too long. `problem` describes
    /// it.
    pub(crate) fn expect(
        &mut self,
        invariant: Invariant,
        deadline: Time,
        problem: &str,
        condition: impl Fn(&World) -> bool,
    ) -> Check {
        check!(invariant, self.run(deadline, condition)?, "{problem}")
    }

    /// Runs until `find` finds nothing any more. If that takes too long, the violation names what it still
    /// finds.
    pub(crate) fn expect_none<T: Debug>(
        &mut self,
        invariant: Invariant,
        deadline: Time,
        problem: &str,
        find: impl Fn(&World) -> Option<T>,
    ) -> Check {
        self.run(deadline, |world| find(world).is_none())?;
        find(self).map_or(Ok(()), |left| fail!(invariant, "{problem}: {left:?}"))
    }

    /// There is a leader, and it has applied its no-op.
    pub(crate) fn expect_leader(&mut self, when: &str) -> Check {
        let is_led = |world: &World| world.leader().is_some_and(|at| world.servers[at].is_established());
        if self.run(self.leader_deadline(), is_led)? {
            return Ok(());
        }
        // Only a leader that was elected in time, and still reads its log after a start, gets more time.
        let unread = self.leader().and_then(|at| self.servers[at].raft()).map_or(0, unread_entries);
        let deadline = self.now + unread * self.settings.write_time(0);
        self.expect(Invariant::LeaderLiveness, deadline, &format!("no leader {when}"), is_led)
    }

    /// A new session can execute a command.
    pub(crate) fn expect_progress(&mut self, client: usize) -> Check {
        let deadline = self.progress_deadline();
        if self.profile == Profile::Core {
            let count = self.workload.proposals.count();
            let commits = |world: &World| world.workload.proposals.count() > count;
            return self.expect(Invariant::CommandLiveness, deadline, "no proposal is acknowledged", commits);
        }
        // If the cluster has too many sessions, others must end first.
        if self.settings.server_sessions <= self.settings.clients + 2 {
            for other in 0..self.clients.len() {
                self.stop_client(other);
            }
            self.expect_sessions_gone()?;
        }
        self.stop_client(client);
        self.start_client(client)?;
        self.expect_ready(client, deadline)?;
        let kinds = self.settings.kinds();
        let fresh = kinds.put(kinds.key(0), kinds.value("fresh".into()));
        self.with_client(client, |user, context| _ = user.call_map(&fresh, context))?;
        self.expect_answer(client, deadline)
    }

    /// Waits for a client's command. After a long fault, it may queue behind the full windows of other clients.
    fn expect_answer(&mut self, client: usize, mut deadline: Time) -> Check {
        for _ in 0..BACKLOG_PERIODS {
            let before = self.history.ledger.last();
            if self.run(deadline, is_idle(client))? {
                return Ok(());
            }
            if self.history.ledger.last().0 < before.0 + BACKLOG_ENTRIES {
                break;
            }
            deadline = self.progress_deadline();
        }
        fail!(Invariant::CommandLiveness, "a fresh command does not commit")
    }

    /// Waits until a client has opened all its resources.
    pub(crate) fn expect_ready(&mut self, client: usize, deadline: Time) -> Check {
        self.clients[client].active = true;
        let ready = self.run(deadline, |world| world.clients[client].is_ready(&world.settings))?;
        self.clients[client].active = false;
        check!(Invariant::CommandLiveness, ready, "opens no resources, although it is new").at_client(client)
    }

    /// All operations end.
    pub(crate) fn expect_quiet(&mut self) -> Check {
        self.clients.iter_mut().for_each(|client| client.active = false);
        let busy = |world: &World| {
            world.clients.iter().position(|client| client.outstanding() > 0).map(Actor::Client)
        };
        let deadline = self.progress_deadline() + self.session_end();
        self.expect_none(Invariant::OperationLiveness, deadline, "operations of a client do not end", busy)
    }

    /// All open sessions get all their events.
    pub(crate) fn expect_events(&mut self) -> Check {
        let missing = |world: &World| {
            world
                .clients
                .iter()
                .find_map(|client| Some((Actor::Client(client.number), client.missing(&world.model)?)))
        };
        self.expect_none(
            Invariant::EventDelivery,
            self.progress_deadline() + self.session_end(),
            "an event is missing",
            missing,
        )
    }

    /// Programs with real handles know the content of the map. When they drop their guards, no lock is left
    /// behind.
    pub(crate) fn expect_applications(&mut self) -> Check {
        let owes = |at: &Client, model: &Model| at.application.is_some() && at.served(model).is_some();
        for number in 0..self.clients.len() {
            if !owes(&self.clients[number], &self.model) {
                continue;
            }
            // A program that ended before may have written until now.
            self.expect_events()?;
            self.clients[number].check_copy(&mut self.model, self.settings.kinds()).at_client(number)?;
            self.with_client(number, |client, context| {
                if let Some(application) = &mut client.application {
                    application.leave();
                }
                client.note_submitted(context.model);
            })?;
            let problem = format!("{} can't release what it had", Actor::Client(number));
            self.expect(Invariant::OperationLiveness, self.progress_deadline(), &problem, is_idle(number))?;
            if owes(&self.clients[number], &self.model) {
                self.clients[number].check_left(&self.model).at_client(number)?;
                self.coverage.count(Situation::HandlesLeft, 1);
            }
        }
        Ok(())
    }

    /// All clients leave, some without closing their sessions. No lock request and no watch is left.
    pub(crate) fn expect_nothing_left(&mut self) -> Check {
        let in_order = self.randoms.side.chance(0.7);
        for client in 0..self.clients.len() {
            // A client between two sessions does not open the next.
            if in_order && self.clients[client].session.id.is_some() {
                self.with_client(client, |client, _| client.close())?;
            } else {
                self.stop_client(client);
            }
        }
        let deadline = self.now + self.session_end() + self.slack();
        self.expect_none(
            Invariant::SessionExpiry,
            deadline,
            "a clean-up or sessions outlast all clients",
            |world| {
                let open: Vec<_> = world.model.open.values().map(|open| open.session).collect();
                (!open.is_empty() || world.model.reference.table.is_cleaning()).then_some(open)
            },
        )?;
        let registry = &self.model.reference.registry;
        let (holders, waiters) = inspection::lock_requests(registry);
        let left = [holders, waiters, inspection::watches(registry)];
        check!(
            Invariant::ResourceGuarantees,
            left.iter().all(Vec::is_empty),
            "holders, waiters and watches are left: {left:?}"
        )?;
        let unused = inspection::unused(registry);
        check!(
            Invariant::ResourceGuarantees,
            unused.is_empty(),
            "all clients have gone, and {unused:?} are still there"
        )
    }

    /// No server has a watch left.
    pub(crate) fn expect_no_watches(&self) -> Check {
        self.replicas().try_for_each(|server| {
            let watches = server.engine().map_or(0, |engine| inspection::watches(engine.machine()).len());
            check!(
                Invariant::EventDelivery,
                watches == 0,
                "server {} has {watches} watches left",
                id_of(server.number)
            )
        })
    }

    /// Returns the number of entries that the slowest member lacks, or has yet to read after its start.
    pub(crate) fn backlog(&self) -> u64 {
        let rafts = || self.replicas().filter_map(Server::raft);
        let last = rafts().map(|raft| raft.last().index).max().unwrap_or_default();
        rafts().map(|raft| last.since(raft.durable_index()) + unread_entries(raft)).max().unwrap_or(0)
    }

    /// Returns the time in which the slowest member gets its backlog. The leader may send one entry at a
    /// time, and a network that reorders messages costs a further round trip for each.
    pub(crate) fn catch_up_time(&self) -> Time {
        self.backlog() * self.settings.write_time(4)
    }

    /// All members with a log are equal.
    pub(crate) fn expect_equal(&mut self) -> Check {
        self.workload.quiet = true;
        self.expect(
            Invariant::Convergence,
            self.progress_deadline() + self.slack() + self.catch_up_time(),
            "servers stay different",
            |world| {
                let is_settled = |raft: &&Raft| {
                    let last = raft.last().index;
                    !is_joint(raft) && raft.commit_index() == last && raft.applied_index() == last
                };
                let mut ends =
                    world.replicas().map(|server| server.raft().filter(is_settled).map(Raft::last));
                ends.next().is_some_and(|first| first.is_some() && ends.all(|end| end == first))
            },
        )?;
        for server in 0..self.servers.len() {
            let Some(raft) = self.servers[server].raft().filter(|_| self.belongs(server)) else { continue };
            self.compare_state(server, raft.applied_index()).at_server(server)?;
        }
        self.workload.quiet = false;
        Ok(())
    }

    /// Reads all keys and locks, and checks the answers.
    pub(crate) fn scan(&mut self, client: usize) -> Check {
        if self.profile == Profile::Core {
            return self.workload.proposals.scan(&self.history.ledger);
        }
        let deadline = self.progress_deadline();
        let kinds = self.settings.kinds();
        let keys = (0..self.settings.keys).map(|key| kinds.get(kinds.key(key)));
        let map = keys.chain([kinds.size(), kinds.entries()]);
        let map = map.map(|query| (SharedResource::Map, query));
        let locks = (0..self.settings.demand.locks).map(|lock| (SharedResource::Lock(lock), kinds.inspect()));
        'queries: for (place, query) in map.chain(locks) {
            // A short session can end with its leader. Then the client retries with a new one.
            for _ in 0..SCAN_ATTEMPTS {
                // A resource may have been deleted late.
                self.expect_ready(client, deadline)?;
                let read = self.coverage.reads;
                let (user, mut context) = self.client_and_context(client);
                let taken = user.ask(place, &query, Consistency::Linearizable, None, &mut context);
                // The session may have ended just now.
                check!(Invariant::CommandLiveness, taken.is_some() || user.is_over(), "the scan can't ask")?;
                self.drain_client(client)?;
                self.run(deadline, is_idle(client))?;
                if self.coverage.reads > read {
                    continue 'queries;
                }
                if !self.clients[client].is_over() {
                    break;
                }
                self.start_client(client)?;
            }
            return fail!(Invariant::CommandLiveness, "gets no answer in its scan of all data")
                .at_client(client);
        }
        Ok(())
    }

    /// The sessions of stopped clients expire.
    pub(crate) fn expect_sessions_gone(&mut self) -> Check {
        let deadline = self.now + self.session_end() + self.slack();
        self.expect_none(
            Invariant::SessionExpiry,
            deadline,
            "a session whose client is gone stays open",
            |world| {
                let alive = |session| world.clients.iter().any(|client| client.session.id == Some(session));
                world.model.open.values().map(|open| open.session).find(|session| !alive(*session))
            },
        )
    }

    /// Each server that lost its data or its disk space, or was slow, recovers by itself.
    pub(crate) fn expect_repairs(&mut self) -> Check {
        let is_cured = |world: &World| world.servers.iter().all(|server| world.problem_of(server).is_none());
        let mut cured = self.run(self.progress_deadline(), is_cured)?;
        if !cured {
            // If the leader sends only one small message at a time, users may write as fast as it sends. The
            // server catches up when they pause.
            let active: Vec<bool> =
                self.clients.iter_mut().map(|client| mem::take(&mut client.active)).collect();
            // The leader may send one entry at a time.
            let catch_up = self.history.ledger.last().0 * self.settings.write_time(2);
            cured = self.run(self.progress_deadline() + catch_up, is_cured)?;
            self.clients.iter_mut().zip(active).for_each(|(client, active)| client.active = active);
        }
        let problem =
            |server: &Server| Some(format!("{} {}", Actor::Server(server.number), self.problem_of(server)?));
        let all: Vec<_> = self.servers.iter().filter_map(problem).collect();
        check!(Invariant::SelfRepair, cured, "{}", list(all))
    }

    /// Returns the reason why a server has not recovered.
    fn problem_of(&self, server: &Server) -> Option<&'static str> {
        if self.belongs(server.number) && self.history.is_repairing(server.number) {
            return Some("is repairing");
        }
        if let Some(problem) = self.unrepaired_damage(server) {
            return Some(problem);
        }
        if server.process.as_ref()?.threads.shortage.is_full {
            return Some("has no room");
        }
        let joins_again = self.profile == Profile::Full && server.wiped && server.id.is_none();
        (joins_again && !self.is_member(server.number)).then_some("has no place in the cluster")
    }
}

/// The condition that all operations of a client have ended.
fn is_idle(client: usize) -> impl Fn(&World) -> bool {
    move |world| world.clients[client].outstanding() == 0
}

/// Returns how many committed entries a server still replays from its disk. With the smallest settings, each
/// entry takes a read of its own.
fn unread_entries(raft: &Raft) -> u64 {
    if raft.is_replaying() { raft.commit_index().since(raft.applied_index()) } else { 0 }
}
