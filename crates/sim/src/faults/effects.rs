//! Applying each fault to its machine, and undoing it when the fault ends.

use std::collections::BTreeSet;
use std::time::Duration;

use atomix::ServerId;
use atomix::admin::{ManageAction, manage_over};

use super::Fault;
use crate::disk::Change;
use crate::network::ALL;
use crate::shared::{MILLISECOND, NEVER, SECOND, State, Time, state};
use crate::{Source, World};

/// The maximum clock drift that guards tolerate, as a fraction of real time.
const CLOCK_DRIFT: f64 = 0.05;
/// How long a crash is delayed in the hope of interrupting a disk write. If no write happens in this time,
/// the machine crashes anyway.
const WRITE_TIMEOUT: Time = 300 * MILLISECOND;
/// The interval between checks for whether a session has expired.
const SESSION_POLL: Time = 50 * MILLISECOND;
/// The name of the machine from which the simulator requests leadership transfers.
const OPERATOR: &str = "sim-operator";

/// A fault to inject on a specific machine.
#[derive(Clone, Copy)]
pub(super) struct Injection {
    pub(super) fault: Fault,
    pub(super) machine: usize,
    pub(super) until: Time,
    /// Random bits that determine the fault's details, such as the direction of a partition.
    pub(super) detail: u64,
    /// The deadline for all random faults to end, or `None` if this fault isn't random but was injected
    /// explicitly by the test.
    pub(super) random_faults_end: Option<Time>,
}

/// A crash that is waiting to interrupt one of its machine's disk writes.
#[derive(Clone, Copy)]
pub(crate) struct PendingCrash {
    loses_power: bool,
    /// The time at which the machine restarts.
    until: Time,
}

/// A `PauseAtCall` fault that is waiting for a matching call.
pub(crate) struct PendingPause {
    /// The machine that must make or receive the call, or `None` to match any call.
    machine: Option<usize>,
    /// The number of matching calls to let through before pausing.
    calls_to_skip: u64,
    time: Time,
    /// The time by which the pause must be over.
    latest: Time,
}

fn seconds(time: Time) -> String {
    if time >= NEVER / 2 { "good".into() } else { format!("{:.3} s", time as f64 / SECOND as f64) }
}

impl World {
    pub(super) fn begin(&mut self, injection: Injection) {
        let Injection { fault, machine, until, detail, random_faults_end } = injection;
        state().journal.has_faults = true;
        let needs_process = matches!(
            fault,
            Fault::Pause | Fault::PauseVm | Fault::EndSession | Fault::StallTasks | Fault::StallMain
        );
        if needs_process && self.slots[machine].running.is_none() {
            return;
        }
        state().mark(&format!("fault: {fault:?}"));
        match fault {
            Fault::Pause => state().pause(machine, until, "is paused", ""),
            Fault::PauseVm => state().pause_vm(machine, until),
            Fault::StallTasks => {
                let mut state = state();
                state.announce(machine, "has its spawned tasks and timers stalled", until);
                let stalled_until = &mut state.machines[machine].stalls.tasks_until;
                *stalled_until = until.max(*stalled_until);
            }
            Fault::StallMain => {
                let mut state = state();
                state.announce(machine, "has its main future stalled", until);
                let stalled_until = &mut state.machines[machine].stalls.main_until;
                *stalled_until = until.max(*stalled_until);
            }
            Fault::PauseAtCall => {
                let mut state = state();
                let time = until - state.now;
                state.pending_pauses.push(match random_faults_end {
                    // Let a call from any machine trigger the pause. Typically only a lock's holder makes
                    // calls, and the randomly chosen machine may not be the holder.
                    Some(latest) => PendingPause { machine: None, calls_to_skip: detail % 4, time, latest },
                    None => PendingPause { machine: Some(machine), calls_to_skip: 0, time, latest: NEVER },
                });
            }
            Fault::Crash => self.crash(machine, false, until, random_faults_end.is_some() && detail & 1 == 0),
            Fault::PowerCut => self.crash(machine, true, until, true),
            Fault::Blackout => {
                let machines: BTreeSet<usize> = state().servers.iter().copied().chain([machine]).collect();
                for machine in machines {
                    self.crash(machine, true, until, true);
                }
            }
            Fault::Isolate | Fault::Partition => state().cut_off(injection),
            Fault::ResetConnections => {
                let mut state = state();
                state.say(Some(machine), Source::Fault, "its connections break".into());
                state.reset_connections(&[(machine, ALL)]);
            }
            Fault::Drift => state().drift(machine, detail & 1 == 0, until),
            Fault::SlowDisk => {
                let mut state = state();
                state.announce(machine, "its disk is slow", until);
                let slow_until = &mut state.machines[machine].slow_disk_until;
                *slow_until = until.max(*slow_until);
            }
            Fault::SlowResources => {
                let mut state = state();
                state.announce(machine, "its resources are slow", until);
                let slow_until = &mut state.machines[machine].slow_resources_until;
                *slow_until = until.max(*slow_until);
            }
            Fault::FullDisk => state().fill_disk(machine, (detail % 4096) as usize, until),
            Fault::EndSession => state().end_session(machine, until),
            Fault::ReplaceInstance
            | Fault::ScaleOut
            | Fault::Restart
            | Fault::LoseInstance
            | Fault::LoseDisk => self.change_instances(injection),
            Fault::ChangeLeader => self.hand_over(machine, random_faults_end.unwrap_or(NEVER)),
        }
    }

    /// Crashes a machine's process. If `waits_for_write` is set and the machine runs a server, the crash is
    /// delayed so that it can interrupt a disk write.
    fn crash(&mut self, machine: usize, loses_power: bool, until: Time, waits_for_write: bool) {
        let mut locked = state();
        if self.slots[machine].running.is_none() && locked.machines[machine].restart.is_none() {
            // The program has exited permanently, so there is nothing to crash.
            return;
        }
        // If a crash is already pending, merge the two by keeping any power loss and the later restart time.
        let pending_crash =
            locked.machines[machine].pending_crash.get_or_insert(PendingCrash { loses_power, until });
        pending_crash.loses_power |= loses_power;
        pending_crash.until = pending_crash.until.max(until);
        let pid = locked.pid(machine);
        let crash = move |world: &mut World| {
            if state().is_alive(pid) {
                state().carry_out_crash(machine, None);
                world.drop_process(machine);
            }
        };
        if waits_for_write && self.slots[machine].running.is_some() && locked.servers.contains(&machine) {
            let latest = until.min(locked.now + WRITE_TIMEOUT);
            return locked.at(latest, crash);
        }
        drop(locked);
        crash(self);
    }

    fn hand_over(&mut self, machine: usize, latest: Time) {
        let limit = Duration::from_micros((latest - state().now).min(2 * SECOND));
        let successor = {
            let mut state = state();
            state.say(
                Some(machine),
                Source::Fault,
                "an operator asks the leader to transfer leadership".into(),
            );
            state.machines[machine].server.filter(|_| state.leader != Some(machine)).map(ServerId)
        };
        let host = format!("{}:", state().machines[machine].name);
        self.visit(OPERATOR, async move |process| {
            let action = ManageAction::Transfer(successor);
            // Try this machine first, because an unresponsive server could use up the whole timeout.
            let mut servers = process.servers();
            servers.sort_by_key(|address| !address.starts_with(&host));
            // Ignore failures. Other faults may make the leader unreachable, and a single server has no
            // successor.
            let _ = manage_over(process.transport(), servers, action, limit).await;
            Ok(())
        });
    }
}

impl State {
    fn announce(&mut self, machine: usize, what: &str, until: Time) {
        self.say(Some(machine), Source::Fault, format!("{what} for {}", seconds(until - self.now)));
    }

    /// Carries out the machine's pending crash, if any. `before` is the disk change that the crash
    /// interrupts.
    pub(crate) fn carry_out_crash(&mut self, machine: usize, before: Option<Change>) {
        let Some(PendingCrash { loses_power, until }) = self.machines[machine].pending_crash else { return };
        let what = if loses_power { "loses power" } else { "crashes" };
        let when = match before {
            Some(Change::Sync) => " between a write and its sync",
            Some(Change::Write) => " during a job of its disk",
            None => "",
        };
        if before == Some(Change::Sync) {
            self.mark("crash between write and sync");
        }
        self.announce(machine, &format!("{what}{when}, and is down"), until);
        self.end_process(machine, loses_power);
        self.plan_restart(machine, until);
    }

    fn pause(&mut self, machine: usize, until: Time, what: &str, when: &str) {
        let text = format!("{what} for {}{when}", seconds(until - self.now));
        self.say(Some(machine), Source::Fault, text);
        let paused_until = &mut self.machines[machine].paused_until;
        *paused_until = Some(until).max(*paused_until);
    }

    fn pause_vm(&mut self, machine: usize, until: Time) {
        self.pause(machine, until, "stands still with its clock", "");
        let now = self.now;
        let clock = &mut self.machines[machine].clock;
        clock.change(now, until, clock.rate);
        let missed = self.machines[machine].missed.clone();
        // The monotonic clock didn't advance during the pause. Report the missed time one second after the
        // machine resumes, as if its wall clock had just been corrected.
        self.at(until + SECOND, move |_| {
            missed.send_modify(|missed| *missed += Duration::from_micros(until - now))
        });
    }

    /// Pauses the caller if a pending `PauseAtCall` fault matches this call. Returns the time when the
    /// request leaves the caller's machine.
    ///
    /// The scheduler can't stop a task in the middle of a poll, so it delays the outgoing request instead. To
    /// the machine that receives the call, the two are indistinguishable.
    pub(crate) fn before_call(&mut self, caller: usize, called: usize) -> Time {
        let now = self.now;
        self.pending_pauses.retain(|pending| now < pending.latest);
        let concerns = |pending: &PendingPause| {
            pending.machine.is_none_or(|machine| machine == caller || machine == called)
        };
        if let Some(at) = self.pending_pauses.iter().position(concerns) {
            if self.pending_pauses[at].calls_to_skip > 0 {
                self.pending_pauses[at].calls_to_skip -= 1;
            } else {
                let pending = self.pending_pauses.remove(at);
                let when = format!(", just before its call of {} leaves", self.machines[called].name);
                self.mark("pause between check and effect");
                self.pause(caller, pending.latest.min(now + pending.time), "is paused", &when);
            }
        }
        self.departure(caller)
    }

    fn drift(&mut self, machine: usize, is_fast: bool, until: Time) {
        self.announce(machine, if is_fast { "its clock runs fast" } else { "its clock runs slow" }, until);
        let rate = if is_fast { 1.0 + CLOCK_DRIFT } else { 1.0 - CLOCK_DRIFT };
        self.machines[machine].clock.change(self.now, self.now, rate);
        self.machines[machine].drift_until = until;
        self.at(until, move |_| {
            let drifting = &mut state().machines[machine];
            if drifting.drift_until == until {
                drifting.clock.change(until, until, 1.0);
            }
        });
    }

    fn fill_disk(&mut self, machine: usize, room: usize, until: Time) {
        self.announce(machine, "its disk is full", until);
        let quota = self.machines[machine].disk.fill(room);
        self.at(until, move |_| state().machines[machine].disk.remove_quota(quota));
    }

    /// Injects an `Isolate` or `Partition` fault. For a partition, `detail` determines which machines and
    /// which directions are cut.
    fn cut_off(&mut self, Injection { fault, machine, until, detail, random_faults_end }: Injection) {
        // For half of the random faults, also reset the connections, as if they had timed out. If a partition
        // only delayed packets, every log entry would eventually arrive, so the partition wouldn't test
        // catching up from a snapshot.
        let breaks = random_faults_end.is_some() && detail >> 63 == 1;
        if fault == Fault::Isolate {
            return self.separate(machine, &[ALL], (true, true), until, breaks);
        }
        let is_other = |other: &usize| *other != machine && self.machines[*other].name != OPERATOR;
        let all: Vec<usize> = (0..self.machines.len()).filter(is_other).collect();
        let is_chosen = |other: &usize| detail.rotate_right(*other as u32 + 2) & 1 == 1;
        let some: Vec<usize> = all.iter().copied().filter(is_chosen).collect();
        let directions = [(true, true), (true, true), (true, false), (false, true)][(detail & 3) as usize];
        self.separate(machine, if some.is_empty() { &all } else { &some }, directions, until, breaks);
    }

    /// Blocks packets from `machine` to `others` (`out`), from `others` to `machine` (`into`), or both. If
    /// `breaks` is set, the affected connections are reset when the partition ends.
    pub(super) fn separate(
        &mut self,
        machine: usize,
        others: &[usize],
        (out, into): (bool, bool),
        until: Time,
        breaks: bool,
    ) {
        let name = |other: &usize| self.machines.get(*other).map_or("all machines", |other| &other.name);
        let names = Vec::from_iter(others.iter().map(name)).join(", ");
        let what = match (out, into) {
            (true, true) => "is cut off from",
            (true, false) => "can't send to",
            (false, _) => "hears nothing from",
        };
        self.announce(machine, &format!("{what} {names}"), until);
        if out != into {
            self.mark("partition in one direction");
        }
        let ways_out = others.iter().filter(|_| out).map(|other| (machine, *other));
        let ways: Vec<_> =
            ways_out.chain(others.iter().filter(|_| into).map(|other| (*other, machine))).collect();
        self.cut(&ways);
        self.at(until, move |_| {
            let mut state = state();
            if breaks {
                state.say(Some(machine), Source::World, "its connections across the partition break".into());
                state.reset_connections(&ways);
            }
            state.reconnect(machine, &ways);
        });
    }

    fn reconnect(&mut self, machine: usize, ways: &[(usize, usize)]) {
        self.say(Some(machine), Source::World, "its partition ends".into());
        self.heal(ways);
    }

    /// Cuts a machine off from the servers until one of its sessions expires or `until` is reached.
    ///
    /// We have to wait for the session to time out, because ending it any sooner without the client's consent
    /// would break the guarantees of its guards.
    fn end_session(&mut self, machine: usize, until: Time) {
        self.say(
            Some(machine),
            Source::Fault,
            "is disconnected from the servers until its session expires".into(),
        );
        let ways: Vec<_> =
            self.servers.iter().flat_map(|server| [(machine, *server), (*server, machine)]).collect();
        self.cut(&ways);
        self.reconnect_after_expiry(machine, self.sessions_of(machine), ways, until);
    }

    fn reconnect_after_expiry(
        &mut self,
        machine: usize,
        sessions: Vec<u64>,
        ways: Vec<(usize, usize)>,
        until: Time,
    ) {
        if self.now >= until || self.has_expired_one_of(&sessions) {
            return self.reconnect(machine, &ways);
        }
        self.at(until.min(self.now + SESSION_POLL), move |_| {
            state().reconnect_after_expiry(machine, sessions, ways, until)
        });
    }
}
