//! Starts each fault at its scheduled time, and ends it when its duration is over or when all faults stop.

use crate::sim::checks::Check;
use crate::sim::checks::term_stability::TermStability;
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::fault_state::ActiveFault;
use crate::sim::faults::server_state::PlannedCrash;
use crate::sim::faults::{Class, ClientFault, DiskFault, Fault, PlannedFault, Shape, Target};
use crate::sim::nodes::client::Client;
use crate::sim::nodes::storage_threads::{LANES, WriteKind};
use crate::sim::run::random::{Component, Random};
use crate::sim::run::scheduler::{Event, Later};
use crate::sim::run::settings::Time;
use crate::sim::run::world::World;
use crate::sim::trace::{Actor, fault_wording};

impl World {
    /// Schedules the next fault of a source.
    pub(crate) fn schedule_fault(&mut self, source: usize) {
        if let Some(planned) = self.faults.sources[source](&self.settings) {
            self.schedule(planned.at, Event::Fault(source, planned));
        }
    }

    pub(crate) fn on_fault(&mut self, source: usize, planned: PlannedFault) -> Check {
        if !self.faults.enabled {
            return Ok(());
        }
        self.schedule_fault(source);
        let PlannedFault { class, fault, seed, .. } = planned.clone();

        self.faults.injected.push(planned);
        self.inject(class, fault, &mut Random::of(seed))
    }

    pub(crate) fn victim(&self, target: Target) -> Node {
        // The plan may be for more servers.
        match target {
            Target::Server(server) => server % self.servers.len(),
            Target::Leader(otherwise) => self.leader().unwrap_or(otherwise % self.servers.len()),
        }
    }

    fn trace_fault(&mut self, class: Class, fault: &Fault) {
        self.trace_change(Actor::Cluster, |world| {
            let name = |target| {
                let server = world.victim(target);
                let role = if world.leader() == Some(server) { " (the leader)" } else { "" };
                format!("{}{role}", Actor::Server(server))
            };
            let mut fault = fault.clone();
            if let Fault::Client { client, .. } = &mut fault {
                // The plan may be for more clients.
                *client %= world.settings.clients.max(1);
            }
            format!("fault {class}: {}", fault_wording::fault(&fault, name))
        });
    }

    /// Begins a fault. It has no effect if its victim is down, or if the cluster could not recover.
    pub(crate) fn inject(&mut self, class: Class, fault: Fault, random: &mut Random) -> Check {
        self.trace_fault(class, &fault);
        match fault {
            Fault::Cut { shape, victim, with_clients, lasts } => {
                let victim = self.victim(victim);
                let pairs = self.partition(shape, victim, with_clients, random);
                if !pairs.is_empty() {
                    if shape == Shape::Moving {
                        self.move_cut_later(victim, &pairs, lasts, random);
                    }
                    self.block(class, pairs, lasts, random);
                }
            }
            Fault::Clog { victim, lasts } => self.clog(self.victim(victim), lasts, random),
            Fault::Reset { victim, half_open } => self.reset(self.victim(victim), half_open, random),
            Fault::Slow { victim, extra, lasts } => {
                let server = self.victim(victim);
                self.network.slow[server] = extra;
                self.end_after(lasts, class, server, move |world| {
                    world.network.slow[server] = 0;
                    Ok(())
                });
            }
            Fault::Crash { victim, .. } if self.servers[self.victim(victim)].process.is_none() => {}
            Fault::Crash { victim, loss, silent, armed: true, down } => {
                let server = self.victim(victim);
                let moment = WriteKind::Write;
                let seed = random.next();
                self.servers[server].armed = Some(PlannedCrash { class, moment, loss, silent, down, seed });
            }
            Fault::Crash { victim, loss, silent, armed: false, down } => {
                self.coverage.fault(class);
                self.crash_for(down, self.victim(victim), loss, silent, random);
            }
            Fault::CrashAll { loss, down, stagger } => {
                let up = self.servers.iter().any(|server| server.process.is_some());
                self.coverage.faults_of(class, u64::from(up));
                for server in 0..self.servers.len() {
                    self.crash(server, loss, loss == CrashKind::Power, random);
                    self.after(down + random.below(stagger + 1), Event::Boot(server));
                }
            }
            Fault::Pause { victim, machine, lasts } => self.pause(class, self.victim(victim), machine, lasts),
            Fault::Drift { victim, rate } => {
                let server = self.victim(victim);
                self.coverage.fault(class);
                self.servers[server].clock.drift(self.now, rate);
                self.set_server_timer(server);
            }
            Fault::Wipe { victim, down } => self.wipe(self.victim(victim), down, random),
            Fault::Exchange { victim, lasts, down } => self.exchange(victim, lasts, down, random)?,
            Fault::Restart { victim, how, down } => self.restart(class, victim, how, down, random)?,
            Fault::Disk { victim, how, lasts } => {
                let server = self.victim(victim);
                // A full disk counts when it refuses a write.
                let counts = self.servers[server].process.is_some() && class != Class::FullDisk;
                self.coverage.faults_of(class, u64::from(counts));
                self.hinder_disk(class, server, how, lasts);
            }
            Fault::AllDisks { how, lasts } => {
                self.coverage.fault(class);
                for server in 0..self.servers.len() {
                    self.hinder_disk(class, server, how, lasts);
                }
            }
            Fault::Calls { victim, how, lasts } => self.slow_down_calls(class, victim, how, lasts, random),
            Fault::Damage { victim, how, down } => self.damage(class, self.victim(victim), how, down, random),
            Fault::Client { client, how } => self.inject_into_client(class, client, how, random),
        }
        Ok(())
    }

    fn pause(&mut self, class: Class, server: Node, machine: bool, lasts: Time) {
        let at = &mut self.servers[server];
        // A stopped server starts paused. That does not count as a fault.
        self.coverage.faults_of(class, u64::from(at.is_running()));
        at.paused += 1;
        at.hung += u32::from(machine);
        at.asleep.get_or_insert((at.clock.read(self.now), self.now));
        self.end_after(lasts, class, server, move |world| {
            world.servers[server].paused -= 1;
            world.servers[server].hung -= u32::from(machine);
            world.release_disk(server);
            world.wake_server(server)
        });
    }

    /// Lets a disk work badly for a while.
    pub(crate) fn hinder_disk(&mut self, class: Class, server: Node, how: DiskFault, lasts: Time) {
        let at = &mut self.servers[server];
        match how {
            DiskFault::Hang => at.hung += 1,
            DiskFault::Slow { slower } => at.slower = slower,
            DiskFault::Throttle { sync } => at.faults.sync = sync,
            DiskFault::Lane { lane, slower } => at.faults.lanes[lane % LANES] = Some(slower),
            DiskFault::Shortage => at.faults.shortages += 1,
            DiskFault::Fill { more } => at.disk.lock().limit(Some(more)),
        }
        let fills = matches!(how, DiskFault::Fill { .. });
        at.damage.filled |= fills;
        self.end_after(lasts, class, server, move |world| {
            let at = &mut world.servers[server];
            match how {
                DiskFault::Hang => at.hung -= 1,
                DiskFault::Slow { .. } => at.slower = 1,
                DiskFault::Throttle { .. } => at.faults.sync = 0,
                DiskFault::Lane { lane, .. } => at.faults.lanes[lane % LANES] = None,
                DiskFault::Shortage => at.faults.shortages -= 1,
                DiskFault::Fill { .. } => at.disk.lock().limit(None),
            }
            if !fills {
                world.release_disk(server);
            }
            Ok(())
        });
    }

    fn inject_into_client(&mut self, class: Class, client: usize, how: ClientFault, random: &mut Random) {
        let client = client % self.settings.clients.max(1);
        match how {
            ClientFault::Cut => self.reset_node(class, self.servers.len() + client, false, || true),
            ClientFault::Kill { .. } if self.clients[client].core.is_none() => {}
            ClientFault::Kill { down } => self.lose_client(class, client, down),
            ClientFault::Pause { lasts } => {
                let holds = |one: &&Client| one.paused == 0 && one.contender.guards().next().is_some();
                let holders: Vec<usize> = self.clients.iter().filter(holds).map(|one| one.number).collect();
                let client =
                    if random.chance(0.5) { random.pick(&holders).unwrap_or(client) } else { client };
                self.coverage.faults_of(class, u64::from(self.clients[client].core.is_some()));
                self.pause_client(client, lasts);
            }
            ClientFault::NearExpiry { after, lasts } => {
                self.pause_client(client, lasts);
                let seed = random.next();
                self.end_after(after, class, self.servers.len() + client, move |world| {
                    let Some(leader) = world.leader().filter(|_| world.faults.enabled) else { return Ok(()) };
                    world.coverage.fault(class);
                    world.remove_leader(leader, seed)
                });
            }
        }
    }

    fn pause_client(&mut self, client: usize, lasts: Time) {
        self.trace_change(Actor::Client(client), |_| "is paused".into());
        self.clients[client].paused += 1;
        self.end_after(lasts, Class::ClientPause, self.servers.len() + client, move |world| {
            world.clients[client].paused -= 1;
            if world.clients[client].paused == 0 { world.wake_client(client) } else { Ok(()) }
        });
    }

    /// Calls `end` when all faults end.
    pub(crate) fn end_with_all(&mut self, class: Class, node: Option<Node>, end: impl Later) {
        self.faults.activate(ActiveFault { class, node, since: self.now, end: Box::new(end) });
    }

    /// Calls `end` after a time, or earlier if all faults end.
    pub(crate) fn end_after(&mut self, lasts: Time, class: Class, node: Node, end: impl Later) {
        self.end_with_all(class, Some(node), end);
        self.end_in(lasts, self.faults.last_number);
    }

    /// Ends a fault after a time, unless it has ended by then.
    pub(crate) fn end_in(&mut self, wait: Time, fault: u64) {
        self.call_after(wait, move |world| {
            world.faults.active.remove(&fault).map_or(Ok(()), |end| world.end(end))
        });
    }

    fn end(&mut self, fault: ActiveFault) -> Check {
        self.trace_change(Actor::Cluster, |world| {
            format!("fault ends: {}", fault_wording::active(world, &fault))
        });
        (fault.end)(self)
    }

    pub(crate) fn wake_server(&mut self, server: Node) -> Check {
        self.checkers.term_stability.forget(server);
        if self.servers[server].is_running() { self.step(server) } else { Ok(()) }
    }

    /// Completes the tasks that a slow or hanging disk has delayed.
    fn release_disk(&mut self, server: Node) {
        let at = &self.servers[server];
        let is_sound = at.hung == 0 && at.slower == 1 && at.faults.sync == 0;
        let Some(process) = at.process.as_ref().filter(|_| is_sound) else { return };
        let wait = self.settings.disk_latency.0;
        for (lane, job) in process.threads.running() {
            if self.servers[server].faults.lanes[lane].is_none() {
                self.server_after(wait, server, move |world| world.on_lane(server, lane, job));
            }
        }
    }

    /// Ends all faults for good.
    pub(crate) fn heal(&mut self) -> Check {
        self.checkers.term_stability.check(&self.servers, self.now, &self.settings)?;
        self.faults.enabled = false;
        self.upgrade_all();
        for server in 0..self.servers.len() {
            self.servers[server].armed = None;
            if self.servers[server].faults.broken {
                let mut random = Random::stream(self.seed, Component::End, server as u64 + 1);
                self.crash(server, CrashKind::Process, false, &mut random);
            }
        }
        self.end_all()
    }

    /// Ends the active faults and starts all stopped servers.
    pub(crate) fn end_all(&mut self) -> Check {
        self.trace.change(self.now, || "end phase: all faults end, and all servers start".into());
        for (_, ending) in std::mem::take(&mut self.faults.active) {
            self.end(ending)?;
        }
        self.faults.left_out.clear();
        self.end_console();
        self.end_impostor();
        self.network.heal(self.now);
        self.settle_network();
        self.checkers.term_stability = TermStability::default();
        for server in 0..self.servers.len() {
            if self.servers[server].has_begun() {
                self.boot(server)?;
            }
        }
        for client in 0..self.settings.clients {
            if self.clients[client].core.is_none() {
                self.start_client(client)?;
            }
        }
        Ok(())
    }
}
