//! Crashes server processes and starts them again.

use atomix_storage::StorageError;

use crate::sim::checks::version_safety::check_mark;
use crate::sim::checks::{Check, Invariant, Subject};
use crate::sim::devices::network::{Node, Reach};
use crate::sim::devices::power_loss::{CrashKind, PowerLossModel};
use crate::sim::faults::Class;
use crate::sim::faults::server_state::PlannedCrash;
use crate::sim::nodes::server::{Server, place_of};
use crate::sim::nodes::storage_threads::{LOG, Threads};
use crate::sim::run::coverage::Situation;
use crate::sim::run::random::{Component, Random, mix};
use crate::sim::run::scheduler::Event;
use crate::sim::run::settings::{MILLISECOND, SECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::{Actor, fault_wording, wording};

impl World {
    /// Ends the running process after a time, unless all faults end before.
    pub(crate) fn crash_after(&mut self, wait: Time, server: Node, armed: PlannedCrash) {
        self.server_after(wait, server, move |world| {
            if world.faults.enabled {
                world.crash_as_armed(server, armed);
            }
            Ok(())
        });
    }

    /// Carries out a planned crash.
    pub(crate) fn crash_as_armed(&mut self, server: Node, armed: PlannedCrash) {
        self.coverage.fault(armed.class);
        self.trace_change(Actor::Server(server), |_| format!("meets its planned fault {}", armed.class));
        // If too many servers would be without data, the operator restores the directory.
        let is_lost = armed.class == Class::DirectoryLoss && self.is_member(server) && self.may_lose(server);
        self.crash_for(armed.down, server, armed.loss, armed.silent, &mut Random::of(armed.seed));
        if is_lost {
            self.wipe_directory(server);
        }
    }

    /// Ends a process. `loss` decides whether the machine loses power too.
    pub(crate) fn crash(&mut self, server: Node, loss: CrashKind, silent: bool, random: &mut Random) {
        let wear = self.wear();
        let at = &mut self.servers[server];
        if at.process.is_none() {
            return;
        }
        let in_repair = loss == CrashKind::Power && self.history.is_repairing(server);
        self.coverage.count(Situation::CutInRepair, u64::from(in_repair));
        let damage = at.disk.lock().crash(loss, wear, random);
        at.faults.gone();
        at.rising = Some(Random::of(random.next()));
        at.stop(if silent { Reach::Silent } else { Reach::Refuses });
        self.checkers.on_stop(&mut self.history, server);
        self.trace_change(Actor::Server(server), |_| {
            format!("{}; on its disk: {damage}", fault_wording::crash(loss))
        });
        self.coverage.faults_of(Class::TornWrite, damage.torn);
        self.coverage.faults_of(Class::RecycledBlocks, damage.recycled);
        self.network.gone(self.now, server, silent);
        self.settle_network();
        if !silent {
            for other in self.other_servers(server) {
                self.report_link(other, server, false);
            }
        }
    }

    /// Ends a process, and starts the next one after a time.
    pub(crate) fn crash_for(
        &mut self,
        down: Time,
        server: Node,
        loss: CrashKind,
        silent: bool,
        r: &mut Random,
    ) {
        self.crash(server, loss, silent, r);
        self.after(down, Event::Boot(server));
    }

    fn wear(&self) -> PowerLossModel {
        PowerLossModel {
            tearing: self.faults.has(Class::TornWrite),
            recycling: self.faults.has(Class::RecycledBlocks),
        }
    }

    /// An operator empties a data directory, but only if a majority remains without it.
    pub(crate) fn wipe(&mut self, server: Node, down: Time, random: &mut Random) {
        if self.is_member(server) && self.may_lose(server) {
            self.coverage.fault(Class::DirectoryWipe);
            self.crash_for(down, server, CrashKind::Process, false, random);
            self.wipe_directory(server);
        } else {
            self.trace_skip(server);
        }
    }

    /// Moves a server to another address now and then. Each start gets the addresses of all servers.
    fn move_server(&mut self, server: Node) {
        let drawn = Random::of(mix(self.seed ^ u64::from(self.servers[server].epoch), server as u64)).unit();
        // A joining server dials the addresses that it got at its start.
        let asks = self.servers.iter().any(|other| other.process.is_some() && other.id.is_none());
        let members = self.history.membership.latest().map(|latest| &latest.members);
        let places = members.into_iter().flatten().filter_map(|member| place_of(&member.peer_address));
        let places: Vec<u32> = places.filter(|(of, _)| *of == server).map(|(_, moves)| moves).collect();
        let at = &mut self.servers[server];
        if at.id.is_none() {
            // A server with an empty directory replaces the member at its address.
            at.moves = places.first().copied().unwrap_or(at.moves);
        } else if self.faults.enabled
            && !asks
            && places.len() < 2
            && drawn < self.faults.swarm.rate(Class::AddressChange)
        {
            at.moves += 1;
            self.coverage.fault(Class::AddressChange);
        }
        self.servers[server].list = self.servers.iter().map(Server::address).collect();
    }

    /// Now and then, cuts the power of a server that recovers from a crash. Returns whether it did.
    fn interrupts_recovery(&mut self, server: Node) -> bool {
        if let Some(mut random) = self.servers[server].rising.take()
            && self.faults.enabled
            && random.chance(self.faults.swarm.rate(Class::KillDuringRecovery))
        {
            self.coverage.fault(Class::KillDuringRecovery);
            self.trace_change(Actor::Server(server), |_| "loses power during its recovery".into());
            self.servers[server].disk.lock().crash(CrashKind::Power, self.wear(), &mut random);
            self.after(random.range(1, 200) * MILLISECOND, Event::Boot(server));
            self.servers[server].rising = Some(random);
            return true;
        }
        false
    }

    /// Starts a server. The process may be killed during the start.
    pub(crate) fn boot(&mut self, server: Node) -> Check {
        if self.faults.all_stopped
            || self.servers[server].process.is_some()
            || self.faults.left_out.contains(&server)
        {
            return Ok(());
        }
        if self.is_foreign(server) {
            return self.boot_foreign(server);
        }

        let segment_bytes = self.settings.segment_bytes;
        let failed = |why: &dyn std::fmt::Display| format!("can't start: {why}");
        // An earlier release would find these, because only today's recovery puts a missing mark back.
        let files = self.servers[server].disk.lock().file_names();
        let (threads, found, job) = match Threads::open(&self.servers[server].disk, segment_bytes) {
            Ok(opened) => opened,
            Err(error) if self.forgets(server, &error) => return Ok(()),
            Err(StorageError::Full(_)) if self.history.owes_nothing(server) => {
                // The operator retries until the start succeeds.
                let mut random = Random::stream(
                    self.seed,
                    Component::Corruption,
                    mix(self.scheduler.events, server as u64),
                );
                self.servers[server].disk.lock().crash(
                    CrashKind::Process,
                    PowerLossModel::default(),
                    &mut random,
                );
                self.after(SECOND, Event::Boot(server));
                return Ok(());
            }
            Err(error @ StorageError::Full(_)) => {
                return fail!(Invariant::SelfRepair, "{}", failed(&error)).at_server(server);
            }
            Err(error) => return fail!(Invariant::DiskRecovery, "{}", failed(&error)).at_server(server),
        };
        self.coverage.count(Situation::TornTail, u64::from(self.servers[server].disk.lock().has_zeroed(job)));
        if self.interrupts_recovery(server) {
            return Ok(());
        }
        self.servers[server].disk.lock().complete(job);

        self.trace_change(Actor::Server(server), |_| wording::start(&found));
        self.checkers.on_start(&mut self.history, server, &found).at_server(server)?;
        // A disk can lose the truncation of an uncommitted mark after its sync. Only the start can notice that,
        // and must then create the file again.
        let files = if found.recovered.damage.is_empty() {
            files
        } else {
            self.servers[server].disk.lock().file_names()
        };
        check_mark(&files, &found).at_server(server)?;

        let damage = found.recovered.damage.clone();
        let version = self.servers[server].version;
        self.checkers.version_safety.runs(&self.history, server, version);
        self.move_server(server);
        let at = &mut self.servers[server];
        if let Err(why) = at.start(self.now, self.profile, &self.settings, threads, found) {
            return self.unreadable(server, Invariant::DiskRecovery, failed(&why));
        }
        self.record_stamps(server);
        self.after_start(server, &damage);
        let disk = &self.servers[server].disk;
        let full = disk.lock().take_refused() && disk.lock().is_limited();
        self.coverage.count(Situation::StartedFull, u64::from(full));
        // If disks can be full, the server looks for room regularly.
        if self.faults.has(Class::FullDisk) {
            self.server_after(0, server, move |world| world.on_room(server, LOG));
        }
        for other in self.other_servers(server) {
            if self.servers[other].process.is_some() {
                self.report_link(server, other, true);
                self.report_link(other, server, true);
            }
        }
        if self.servers[server].paused == 0 { self.step(server) } else { Ok(()) }
    }
}
