//! The phases of a run: faults, a majority alone, liveness without faults, a check of all data, a power cut
//! of all, and another check.

use std::fmt::Debug;

use atomix_collections::map::op::{Entries, Get, Len, Put};
use atomix_coordination::lock::op::Inspect;
use atomix_protocol::client::Consistency;
use atomix_raft::Raft;
use atomix_storage_file::Disk;

use crate::sim::checks::checkers::{id_of, name_of};
use crate::sim::checks::{Check, Subject};
use crate::sim::devices::power_loss::Loss;
use crate::sim::faults::Class;
use crate::sim::faults::restarts::SNAPSHOT_AGAIN;
use crate::sim::history::inspection;
use crate::sim::history::membership::is_joint;
use crate::sim::history::session_model::Model;
use crate::sim::nodes::client::Client;
use crate::sim::nodes::server::Server;
use crate::sim::run::coverage::Situation;
use crate::sim::run::plan::{Options, Plan};
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::settings::{MILLISECOND, SECOND, Settings, Time};
use crate::sim::run::world::{Event, World};
use crate::sim::workload::application::Application;
use crate::sim::workload::operation::{Call, Place, key_bytes};

/// Number of sessions that try a query of the check.
const SCAN_ATTEMPTS: usize = 5;
/// Time limit of a phase.
const LONGEST: Time = 600 * SECOND;

impl World {
    /// Runs all phases.
    pub(crate) fn run_phases(&mut self, options: &Options) -> Check {
        self.begin();
        if options.plan.is_none() {
            self.run(LONGEST, |world| world.events >= options.events / 4 * 3)?;
        }
        // A drawn run completes the events of this moment, so that its plan can name the time.
        self.run(options.plan.as_ref().map_or(self.now, |plan| plan.until), |_| false)?;
        self.healed_at = Some(self.now);
        self.heal()?;
        if self.end_without_recovery(options.events)? {
            return Ok(());
        }
        self.expect_majority_lives(self.settings.clients + 2)?;
        self.end_all()?;
        self.expect_leader("after healing")?;
        self.expect_levels()?;
        if !self.can_serve() {
            return self.end_without_service(options.events);
        }
        self.expect_progress(self.settings.clients)?;
        self.expect_cured()?;
        self.run(self.now + LONGEST, |world| world.events >= options.events)?;
        self.expect_quiet()?;
        self.expect_agreement()?;
        self.expect_events()?;
        self.expect_applications()?;
        self.expect_equal()?;
        self.scan(self.settings.clients)?;
        let mut random = Random::stream(self.seed, Component::End, 0);
        self.stop_everywhere(Loss::Power, &mut random)?;
        let copy = self.copy_disks();
        self.start_everywhere(&mut random);
        self.expect_leader("after the power cut")?;
        if self.profile == Profile::Full {
            self.expect_progress(self.settings.clients + 1)?;
            self.scan(self.settings.clients + 1)?;
            if let Some(copy) = copy {
                self.put_back(copy)?;
                self.expect_leader("after the restore")?;
                self.expect_progress(self.settings.clients + 1)?;
                self.scan(self.settings.clients + 1)?;
            }
            self.expect_sessions_gone()?;
            self.expect_nothing_left()?;
        }
        self.expect_equal()?;
        self.expect_cured()?;
        self.expect_no_watches()?;
        self.check_refusals()?;
        self.proposals.scan(&self.checker.ledger)
    }

    /// No resource can ever be created. So all checks are done that need no commands.
    fn end_without_service(&mut self, events: u64) -> Check {
        self.trace.change(self.now, || "nothing can ever be created: no service is owed".into());
        self.coverage.without_service += 1;
        self.run(self.now + LONGEST, |world| world.events >= events)?;
        self.expect_quiet()?;
        self.expect_equal()?;
        self.cut_power_everywhere()?;
        self.expect_leader("after the power cut")?;
        self.expect_equal()?;
        self.expect_cured()?;
        self.check_refusals()
    }

    fn begin(&mut self) {
        self.trace.change(0, || format!("{:?}", self.settings));
        self.trace.change(0, || format!("{:?}", self.swarm));
        let late = self.swarm.has(Class::Late);
        for server in 0..self.settings.servers {
            let latest = if late { 3 * SECOND } else { 20 * MILLISECOND };
            let wait = Random::stream(self.seed, Component::Begin, server as u64).below(latest);
            self.after(wait, Event::Boot(server));
            self.coverage.faults_of(Class::Late, u64::from(late));
        }
        for client in 0..self.settings.clients {
            let wait = Random::stream(self.seed, Component::Client, client as u64).below(SECOND);
            self.start_client_after(wait, client);
        }
        if self.profile == Profile::Core {
            self.call_after(100 * MILLISECOND, World::on_propose);
        }
        self.coverage.faults_of(Class::C6, u64::from(self.swarm.has(Class::C6)));
        (0..self.sources.len()).for_each(|source| self.schedule_fault(source));
        self.start_operator();
    }

    /// Time for handshakes, connections and snapshots, in addition to elections.
    fn slack(&self) -> Time {
        let handshake = self.settings.handshake_timeout.as_micros() as Time;
        let steps = 200 * (self.settings.latency.1 + self.settings.disk_latency.1);
        10 * SECOND + 3 * handshake + steps + self.longest_transfer()
    }

    /// Time for the transfer of the largest snapshot. A majority may need the snapshot to commit an entry.
    fn longest_transfer(&self) -> Time {
        let Settings { latency, disk_latency, padding, snapshot_chunk_bytes, .. } = &self.settings;
        let files = self.servers.iter().filter_map(|server| server.disk.clone().list().ok()).flatten();
        let snapshots = files.filter(|(name, _)| name.ends_with(".snap")).map(|(_, length)| length);
        let largest = snapshots.max().unwrap_or(0).max(*padding as u64);
        let chunks = largest / *snapshot_chunk_bytes as u64 + 1;
        2 * chunks * (latency.0 + latency.1 + disk_latency.0 + disk_latency.1)
    }

    /// Time to send a leader's uncommitted entries one by one. Only then can it commit an entry of its own.
    fn longest_backlog(&self) -> Time {
        let committed = self.checker.ledger.last();
        let last = self.servers.iter().filter_map(Server::raft).map(|raft| raft.last().index).max();
        let entries = last.map_or(0, |last| last.0.saturating_sub(committed.0));
        2 * entries * (self.settings.latency.1 + self.settings.disk_latency.1)
    }

    /// Time limit for an election.
    pub(crate) fn leader_deadline(&self) -> Time {
        // A follower with a full disk pauses before it takes another snapshot.
        let put_off = if self.swarm.has(Class::D12) { SNAPSHOT_AGAIN } else { 0 };
        // Servers notice broken connections late. Without whole servers, there are none.
        let slack = match self.profile {
            Profile::Full => self.slack(),
            Profile::Core => SECOND + self.longest_transfer() + put_off,
        };
        self.now + 10 * self.settings.longest_election() + slack + self.longest_backlog()
    }

    /// Time limit for a new command.
    pub(crate) fn progress_deadline(&self) -> Time {
        self.now + 20 * self.settings.longest_election() + self.slack()
    }

    /// Runs until a condition holds. The invariant is violated if that takes too long. `problem` describes
    /// it.
    pub(crate) fn expect(
        &mut self,
        invariant: &'static str,
        deadline: Time,
        problem: &str,
        condition: impl Fn(&World) -> bool,
    ) -> Check {
        check!(invariant, self.run(deadline, condition)?, "{problem}; {}", self.describe())
    }

    /// Runs until `find` finds nothing any more. If that takes too long, the violation names what it still
    /// finds.
    pub(crate) fn expect_none<T: Debug>(
        &mut self,
        invariant: &'static str,
        deadline: Time,
        problem: &str,
        find: impl Fn(&World) -> Option<T>,
    ) -> Check {
        self.run(deadline, |world| find(world).is_none())?;
        find(self).map_or(Ok(()), |left| fail!(invariant, "{problem}: {left:?}; {}", self.describe()))
    }

    /// There is a leader.
    fn expect_leader(&mut self, when: &str) -> Check {
        let is_led = |world: &World| world.leader().is_some_and(|at| world.servers[at].is_established());
        self.expect("L1", self.leader_deadline(), &format!("no leader {when}"), is_led)
    }

    /// A new session can execute a command.
    pub(crate) fn expect_progress(&mut self, client: usize) -> Check {
        let deadline = self.progress_deadline();
        if self.profile == Profile::Core {
            let count = self.proposals.count();
            let commits = |world: &World| world.proposals.count() > count;
            return self.expect("L2", deadline, "no proposal is acknowledged", commits);
        }
        // If the cluster has too many sessions, others must end first.
        if self.settings.server_sessions <= self.settings.clients + 2 {
            (0..self.clients.len()).for_each(|other| self.stop_client(other));
            self.expect_sessions_gone()?;
        }
        self.stop_client(client);
        self.start_client(client)?;
        self.expect_ready(client, deadline)?;
        let fresh = Put { key: key_bytes(0), value: "fresh".into() };
        self.with_client(client, |user, shared| _ = user.call_map(&fresh, shared))?;
        self.expect("L2", deadline, "a fresh command does not commit", is_idle(client))
    }

    /// Waits until a client has opened all its resources.
    fn expect_ready(&mut self, client: usize, deadline: Time) -> Check {
        self.clients[client].active = true;
        let ready = self.run(deadline, |world| world.clients[client].is_ready(&world.settings))?;
        self.clients[client].active = false;
        check!("L2", ready, "the fresh client {client} opens no resources; {}", self.describe())
    }

    /// All operations end.
    pub(crate) fn expect_quiet(&mut self) -> Check {
        self.clients.iter_mut().for_each(|client| client.active = false);
        let busy = |world: &World| world.clients.iter().position(|client| client.outstanding() > 0);
        let deadline = self.progress_deadline() + self.session_end();
        self.expect_none("L4", deadline, "operations of a client do not end", busy)
    }

    /// All open sessions get all their events.
    fn expect_events(&mut self) -> Check {
        let missing = |world: &World| world.clients.iter().find_map(|client| client.missing(&world.model));
        self.expect_none("I11", self.progress_deadline() + self.session_end(), "an event is missing", missing)
    }

    /// Programs with real handles know the content of the map. When they drop their guards, no lock is left
    /// behind.
    fn expect_applications(&mut self) -> Check {
        let owes = |at: &Client, model: &Model| at.application.is_some() && at.served(model).is_some();
        for number in 0..self.clients.len() {
            if !owes(&self.clients[number], &self.model) {
                continue;
            }
            // A program that ended before may have written until now.
            self.expect_events()?;
            self.clients[number].check_copy(&mut self.model)?;
            self.with_client(number, |client, shared| {
                client.application.iter_mut().for_each(Application::leave);
                client.note_submitted(shared.model);
            })?;
            let problem = format!("client {number} can't release what it had");
            self.expect("L4", self.progress_deadline(), &problem, is_idle(number))?;
            if owes(&self.clients[number], &self.model) {
                self.clients[number].check_left(&self.model)?;
                self.coverage.count(Situation::HandlesLeft, 1);
            }
        }
        Ok(())
    }

    /// All clients leave, some without closing their sessions. No lock request and no watch is left.
    fn expect_nothing_left(&mut self) -> Check {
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
        self.expect_none("S7", deadline, "a clean-up or sessions outlast all clients", |world| {
            let open: Vec<_> = world.model.open.values().map(|open| open.session).collect();
            (!open.is_empty() || world.model.reference.table.is_cleaning()).then_some(open)
        })?;
        let registry = &self.model.reference.registry;
        let left =
            [inspection::holders(registry), inspection::waiters(registry), inspection::watches(registry)];
        check!("I12", left.iter().all(Vec::is_empty), "holders, waiters and watches are left: {left:?}")?;
        let unused = inspection::unused(registry);
        check!("I12", unused.is_empty(), "all clients have gone, and {unused:?} are still there")
    }

    /// No server has a watch left.
    fn expect_no_watches(&self) -> Check {
        self.replicas().try_for_each(|server| {
            let watches = server.engine().map_or(0, |engine| inspection::watches(engine.machine()).len());
            check!("I11", watches == 0, "server {} has {watches} watches left", id_of(server.number))
        })
    }

    fn session_end(&self) -> Time {
        self.settings.session_timeout.1.max(200 * MILLISECOND) * 11 / 10
            + 2 * self.settings.longest_election()
    }

    /// All members with a log are equal.
    fn expect_equal(&mut self) -> Check {
        self.quiet = true;
        self.expect("L3", self.progress_deadline() + self.slack(), "servers stay different", |world| {
            let is_settled = |raft: &&Raft| {
                let last = raft.last().index;
                !is_joint(raft) && raft.commit_index() == last && raft.applied_index() == last
            };
            let mut ends = world.replicas().map(|server| server.raft().filter(is_settled).map(Raft::last));
            ends.next().is_some_and(|first| first.is_some() && ends.all(|end| end == first))
        })?;
        for server in 0..self.servers.len() {
            let Some(raft) = self.servers[server].raft().filter(|_| self.belongs(server)) else { continue };
            self.force_compare(server, raft.applied_index()).context(|| name_of(server))?;
        }
        self.quiet = false;
        Ok(())
    }

    /// Reads all keys and locks, and checks the answers.
    fn scan(&mut self, client: usize) -> Check {
        if self.profile == Profile::Core {
            return self.proposals.scan(&self.checker.ledger);
        }
        let deadline = self.progress_deadline();
        let keys = (0..self.settings.keys).map(|key| Call::new(&Get { key: key_bytes(key) }));
        let map = keys.chain([Call::new(&Len), Call::new(&Entries { after: None })]);
        let map = map.map(|query| (Place::Map, query));
        let locks = (0..self.settings.demand.locks).map(|lock| (Place::Lock(lock), Call::new(&Inspect)));
        'queries: for (place, query) in map.chain(locks) {
            // A short session can end with its leader. Then the client tries again with a new one.
            for _ in 0..SCAN_ATTEMPTS {
                // A resource may have been deleted late.
                self.expect_ready(client, deadline)?;
                let read = self.coverage.reads;
                let (user, mut shared) = self.client_and_shared(client);
                let taken = user.ask(place, &query, Consistency::Linearizable, None, &mut shared);
                // The session may have ended just now.
                check!("L2", taken.is_some() || user.is_over(), "the scan can't ask")?;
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
            return fail!("L2", "the scan is not answered: {}", self.describe());
        }
        Ok(())
    }

    pub(crate) fn cut_power_everywhere(&mut self) -> Check {
        // This power cut ends every run, so it does not count as a fault.
        let mut random = Random::stream(self.seed, Component::End, 0);
        self.stop_everywhere(Loss::Power, &mut random)?;
        self.start_everywhere(&mut random);
        Ok(())
    }

    /// Stops all servers.
    pub(crate) fn stop_everywhere(&mut self, loss: Loss, random: &mut Random) -> Check {
        self.stopped = true;
        for server in 0..self.servers.len() {
            self.crash(server, loss, loss == Loss::Power, random);
        }
        self.run(self.now + 10 * MILLISECOND, |_| false).map(drop)
    }

    /// Starts all servers that have ever run.
    pub(crate) fn start_everywhere(&mut self, random: &mut Random) {
        self.stopped = false;
        for server in 0..self.servers.len() {
            let wait = random.below(50 * MILLISECOND);
            if self.servers[server].has_begun() {
                self.after(wait, Event::Boot(server));
            }
        }
    }

    /// The sessions of stopped clients expire.
    fn expect_sessions_gone(&mut self) -> Check {
        let deadline = self.now + self.session_end() + self.slack();
        self.expect_none("S7", deadline, "a session whose client is gone stays open", |world| {
            let alive = |session| world.clients.iter().any(|client| client.session.id == Some(session));
            world.model.open.values().map(|open| open.session).find(|session| !alive(*session))
        })
    }

    /// Describes all servers for error messages.
    pub(crate) fn describe(&self) -> String {
        let one = |server: &Server| {
            let id = id_of(server.number);
            let Some(raft) = server.raft() else { return format!("[{id}: no consensus]") };
            let role = raft.role().as_str();
            let term = raft.term();
            let leader = raft.leader();
            let last = raft.last();
            let commit = raft.commit_index();
            let applied = raft.applied_index();
            format!(
                "[{id}: {role} of {term} under {leader:?}, last {last}, commit {commit}, applied {applied}]"
            )
        };
        let servers: Vec<String> = self.servers.iter().map(one).collect();
        format!("committed {}; {}", self.checker.ledger.last(), servers.join(" "))
    }

    /// Returns the faults so far as a plan.
    pub(crate) fn plan(&self, events: u64) -> Plan {
        Plan {
            profile: self.profile,
            seed: self.seed,
            events,
            until: self.healed_at.unwrap_or(self.now),
            settings: self.settings.numbers(),
            rates: self.swarm.rates.clone(),
            faults: self.struck.clone(),
        }
    }
}

/// The condition that all operations of a client have ended.
fn is_idle(client: usize) -> impl Fn(&World) -> bool {
    move |world| world.clients[client].outstanding() == 0
}
