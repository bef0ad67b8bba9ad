//! The phases of a run, which are:
//!
//! 1. Clients work while faults occur.
//! 2. A majority of the servers must keep working without the others.
//! 3. With no faults left, the cluster must make progress, and a scan checks all of its data.
//! 4. All servers lose power, and the data is checked again after they restart.
//! 5. Some runs restore a backup, and check the data a third time.
//! 6. The clients leave, and must leave nothing behind.
//!
//! The `core` profile has no clients, so it skips the last two phases.

use crate::sim::checks::Check;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::Class;
use crate::sim::run::plan::{Options, Plan};
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Component, Random};
use crate::sim::run::scheduler::Event;
use crate::sim::run::settings::{MILLISECOND, SECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::wording::{ENTRY_NOTATION, list};
use crate::sim::trace::{Actor, wording};

/// Time limit of a phase.
const LONGEST: Time = 600 * SECOND;

impl World {
    /// Runs all phases.
    pub(crate) fn run_phases(&mut self, options: &Options) -> Check {
        self.begin();
        if options.plan.is_none() {
            self.run(LONGEST, |world| world.has_had_faults(options.events / 4 * 3))?;
        }
        // A drawn run completes the events of this moment, so that its plan can name the time.
        self.run(options.plan.as_ref().map_or(self.now, |plan| plan.until), |_| false)?;
        self.faults.healed_at = Some(self.now);
        self.workload.results.lock().operators_rest = true;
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
        self.expect_repairs()?;
        self.expect_crowd_served()?;
        self.expect_progress_with_bad_disks(self.settings.clients)?;
        self.expect_progress_beside_hung_call(self.settings.clients)?;
        self.expect_lasting_validity()?;
        self.run(self.now + LONGEST, |world| world.scheduler.events >= options.events)?;
        self.expect_quiet()?;
        self.expect_revocations()?;
        self.expect_differences_reported()?;
        self.expect_events()?;
        self.expect_applications()?;
        self.expect_equal()?;
        self.scan(self.settings.clients)?;
        let mut random = Random::stream(self.seed, Component::End, 0);
        self.stop_everywhere(CrashKind::Power, &mut random)?;
        let copy = self.copy_disks();
        self.start_everywhere(&mut random);
        self.expect_leader("after the power cut")?;
        if self.profile == Profile::Full {
            self.expect_progress(self.settings.clients + 1)?;
            self.scan(self.settings.clients + 1)?;
            if let Some(copy) = copy {
                self.put_back(copy)?;
                self.expect_progress(self.settings.clients + 1)?;
                self.scan(self.settings.clients + 1)?;
            }
            self.expect_sessions_gone()?;
            self.expect_nothing_left()?;
        }
        self.expect_equal()?;
        self.expect_repairs()?;
        self.expect_no_watches()?;
        self.check_refusals()?;
        self.workload.proposals.scan(&self.history.ledger)
    }

    /// No resource can ever be created. So all checks are done that need no commands.
    fn end_without_service(&mut self, events: u64) -> Check {
        self.trace.change(self.now, || "no resource can ever be created, so clients are not checked".into());
        self.coverage.without_service += 1;
        self.run(self.now + LONGEST, |world| world.scheduler.events >= events)?;
        self.expect_quiet()?;
        self.expect_equal()?;
        self.cut_power_everywhere()?;
        self.expect_leader("after the power cut")?;
        self.expect_equal()?;
        self.expect_repairs()?;
        self.check_refusals()
    }

    fn begin(&mut self) {
        self.trace.change(0, || wording::settings(&self.settings));
        self.trace_detail(Actor::Cluster, |world| {
            format!("times without a unit are microseconds: {:?}", world.settings)
        });
        self.trace.change(0, || format!("classes of faults: {}", list(&self.faults.swarm.classes)));
        self.trace.change(0, || ENTRY_NOTATION.into());
        let late = self.faults.has(Class::LateStart);
        for server in 0..self.settings.servers {
            let latest = if late { 3 * SECOND } else { 20 * MILLISECOND };
            let wait = Random::stream(self.seed, Component::Begin, server as u64).below(latest);
            self.after(wait, Event::Boot(server));
            self.coverage.faults_of(Class::LateStart, u64::from(late));
        }
        for client in (0..self.settings.clients).chain(self.settings.crowd()) {
            let wait = Random::stream(self.seed, Component::Client, client as u64).below(SECOND);
            self.start_client_after(wait, client);
        }
        if self.profile == Profile::Core {
            self.call_after(100 * MILLISECOND, World::on_propose);
        }
        self.coverage.faults_of(
            Class::EqualElectionTimeouts,
            u64::from(self.faults.has(Class::EqualElectionTimeouts)),
        );
        for source in 0..self.faults.sources.len() {
            self.schedule_fault(source);
        }
        self.start_operator();
    }

    pub(crate) fn cut_power_everywhere(&mut self) -> Check {
        // This power cut ends every run, so it does not count as a fault.
        let mut random = Random::stream(self.seed, Component::End, 0);
        self.stop_everywhere(CrashKind::Power, &mut random)?;
        self.start_everywhere(&mut random);
        Ok(())
    }

    /// Stops all servers.
    pub(crate) fn stop_everywhere(&mut self, loss: CrashKind, random: &mut Random) -> Check {
        self.trace.change(self.now, || "end phase: all servers stop".into());
        self.faults.all_stopped = true;
        for server in 0..self.servers.len() {
            self.crash(server, loss, loss == CrashKind::Power, random);
        }
        self.run(self.now + 10 * MILLISECOND, |_| false).map(drop)
    }

    /// Starts all servers that have ever run.
    pub(crate) fn start_everywhere(&mut self, random: &mut Random) {
        self.faults.all_stopped = false;
        for server in 0..self.servers.len() {
            let wait = random.below(50 * MILLISECOND);
            if self.servers[server].has_begun() {
                self.after(wait, Event::Boot(server));
            }
        }
    }

    /// Returns the faults so far as a plan.
    pub(crate) fn plan(&self, events: u64) -> Plan {
        Plan {
            profile: self.profile,
            seed: self.seed,
            events,
            until: self.faults.healed_at.unwrap_or(self.now),
            settings: self.settings.numbers(),
            rates: self.faults.swarm.rates.clone(),
            faults: self.faults.injected.clone(),
        }
    }
}
