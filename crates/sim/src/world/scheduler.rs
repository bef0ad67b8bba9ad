//! Takes the next event, and runs the process that it concerns.
//!
//! Tokio does not tell when its next timer is due. So each process also runs once in each tick, and its
//! timers fire late by at most a tick. Ticks cost time. So they are long for servers, and under drawn faults,
//! where they stand for a busy machine.

use std::rc::Rc;
use std::time::Duration;

use atomix::host::{Blocking, Step};
use rand::RngExt;

use super::{Kind, World};
use crate::disk::{self, Change};
use crate::network::{Body, Packet};
use crate::runtime::Runtime;
use crate::shared::{Event, MILLISECOND, ProcessId, SECOND, Time, micros, state};
use crate::simulation::ending;
use crate::{Process, Result, Source, heap, os};

/// A process that has not ended.
pub(crate) struct LiveProcess {
    pid: ProcessId,
    runtime: Rc<Runtime>,
    next_tick: Time,
}

impl World {
    /// Handles the next event or tick. Returns `false` if there is none until `end`.
    pub(super) fn step(&mut self, end: Time) -> bool {
        let ticks = self.slots.iter().enumerate();
        let tick =
            ticks.filter_map(|(machine, slot)| Some((slot.running.as_ref()?.next_tick, machine))).min();
        let limit = tick.map_or(end, |(time, _)| time.min(end));
        let event = {
            let mut state = state();
            let first = state.events.first_entry().filter(|first| first.key().0 <= limit);
            let event = first.map(|first| first.remove_entry());
            state.now = event.as_ref().map_or(limit, |((time, _), _)| *time);
            state.steps += 1;
            os::set_clock(state.now + SECOND);
            event
        };
        match (event, tick) {
            (Some(((_, order), Event::Packet(packet))), _) => self.deliver(order, packet),
            (Some((_, Event::Thread(thread))), _) => self.step_thread(thread),
            (Some((_, Event::Wake(machine))), _) => self.run_process(machine),
            (Some((_, Event::World(act))), _) => act(self),
            (None, Some((time, machine))) if time <= end => self.run_process(machine),
            (None, _) => return false,
        }
        true
    }

    fn deliver(&mut self, order: u64, packet: Packet) {
        let Some(Packet { to, body, .. }) = state().pass(order, packet) else { return };
        match body {
            Body::Segment(socket, segment) => state().arrive(socket, segment),
            Body::ServiceMessage(call) => {
                let pid = state().pid(to);
                self.as_process(pid, |_| call());
            }
        }
        self.run_process(to);
    }

    /// Runs code as that of a process, and passes the reading of its clock.
    fn as_process<R>(&self, pid: ProcessId, run: impl FnOnce(Time) -> R) -> R {
        let (shown, wall_offset) = {
            let mut state = state();
            state.current = Some(pid);
            let machine = &state.machines[pid.machine];
            (machine.clock.read(state.now), self.wall_offset(&machine.name))
        };
        os::set_clock(shown);
        os::set_wall_offset(wall_offset);
        heap::set_owner(Some(pid.machine));
        // The test may have set a subscriber of its own.
        let result = tracing::dispatcher::with_default(&self.timeline, || run(shown));
        heap::set_owner(None);
        if !self.allows_threads {
            ending::fail_on_stray_thread();
        }
        let mut state = state();
        state.current = None;
        os::set_clock(state.now + SECOND);
        os::set_wall_offset(0);
        result
    }

    /// Starts the program of a machine, unless it runs.
    pub(super) fn start(&mut self, machine: usize) {
        let slot = &self.slots[machine];
        let Some(program) = slot.program.clone().filter(|_| slot.running.is_none()) else { return };
        let earlier_signal = std::mem::take(&mut state().machines[machine].stop);
        drop(earlier_signal);
        let (pid, seed, next_tick) = {
            let state = &mut *state();
            state.machines[machine].has_power = true;
            state.release();
            let pid = state.pid(machine);
            if pid.number > 0 && slot.kind != Kind::Visitor {
                state.say(Some(machine), Source::World, "starts again".into());
            }
            let devices = &mut state.machines[machine].devices;
            (pid, devices.random(), state.now + devices.random_range(0..MILLISECOND))
        };
        let main = program(Process { pid });
        let runtime = Rc::new(self.as_process(pid, |shown| Runtime::new(seed, shown, main)));
        self.slots[machine].running = Some(LiveProcess { pid, runtime, next_tick });
    }

    /// Starts a machine's program again, if its time has come. A further crash may have put it off.
    pub(crate) fn restart(&mut self, machine: usize) {
        let is_due = {
            let mut state = state();
            let now = state.now;
            state.machines[machine].restart.take_if(|due| *due <= now).is_some()
        };
        if is_due {
            // A crash may have ended a process that was asked to stop.
            if state().machines[machine].after_stop.is_some() {
                return self.follow_stop(machine);
            }
            self.start(machine);
        }
    }

    pub(super) fn run_process(&mut self, machine: usize) {
        let Some(running) = &mut self.slots[machine].running else { return };
        {
            let mut state = state();
            let now = state.now;
            let paused_until = &mut state.machines[machine].paused_until;
            if let Some(until) = paused_until.filter(|until| now < *until) {
                running.next_tick = until;
                return;
            }
            if paused_until.take().is_some() {
                state.say(Some(machine), Source::World, "resumes".into());
            }
        }
        self.slots[machine].has_run = true;
        let Some(running) = &self.slots[machine].running else { return };
        let parts = state().running_parts(machine);
        let returned = self.as_process(running.pid, |shown| {
            // Formatting and dropping an error run code of the program.
            running.runtime.run(shown, parts).map(|result| result.map_err(|error| error.to_string()))
        });
        match returned {
            Some(result) => self.exit(machine, result),
            None => self.plan_tick(machine),
        }
    }

    fn plan_tick(&mut self, machine: usize) {
        let slot = &mut self.slots[machine];
        let Some(running) = &mut slot.running else { return };
        let is_coarse = self.is_busy || self.has_coarse_timers || slot.kind == Kind::Server;
        let tick = if is_coarse { self.tick } else { MILLISECOND };
        let state = state();
        let time = running.runtime.rounded(tick) as f64 / state.machines[machine].clock.rate;
        running.next_tick = state.now + time.ceil() as Time;
    }

    /// Ends a process whose program has returned.
    fn exit(&mut self, machine: usize, result: Result<(), String>) {
        let mut locked = state();
        match result {
            Ok(()) if self.slots[machine].kind == Kind::Visitor => {}
            Ok(()) => locked.say(Some(machine), Source::World, "ends".into()),
            Err(error) if !locked.journal.has_faults => {
                locked.current = Some(locked.pid(machine));
                drop(locked);
                ending::fail(format!("the program returned an error before any fault was injected: {error}"));
            }
            Err(error) => {
                locked.say(Some(machine), Source::World, format!("ends: {error}"));
                locked.mark("program restarted after an error");
                let restart = locked.now + SECOND;
                locked.plan_restart(machine, restart);
            }
        }
        drop(locked);
        // Unlike a kill, a return runs the destructors. That of a client closes its session.
        self.drop_process(machine);
        state().end_process(machine, false);
        self.follow_stop(machine);
    }

    fn step_thread(&mut self, thread: usize) {
        let (pid, mut work) = {
            let mut state = state();
            let now = state.now;
            let pid = state.threads[thread].pid;
            if state.threads[thread].due.take_if(|due| *due == now).is_none() {
                return;
            }
            if let Some(until) = state.machines[pid.machine].paused_until.filter(|until| now < *until) {
                return state.plan_thread(thread, until);
            }
            let Some(work) = state.threads[thread].work.take() else { return };
            state.note(thread as u64, &[]);
            (pid, work)
        };
        let step = self.step_work(pid, &mut *work);
        if !state().is_alive(pid) {
            self.as_process(pid, |_| drop(work));
            return self.drop_process(pid.machine);
        }
        if step == Step::End {
            self.as_process(pid, |_| drop(work));
            return self.run_process(pid.machine);
        }
        let mut state = state();
        state.threads[thread].work = Some(work);
        match step {
            Step::Wait(None) => {}
            Step::Wait(Some(time)) => {
                let rate = state.machines[pid.machine].clock.rate;
                let due = state.now + micros(time.min(Duration::from_secs(1 << 30)).div_f64(rate)) + 1;
                state.plan_thread(thread, due);
            }
            Step::Again | Step::End => {
                state.wake_thread(thread);
                drop(state);
                self.run_process(pid.machine);
            }
        }
    }

    /// Does one step of blocking work. If the machine is about to crash, the crash can fall between two
    /// changes of the disk.
    fn step_work(&self, pid: ProcessId, work: &mut dyn Blocking) -> Step {
        let is_crash_pending = state().machines[pid.machine].pending_crash.is_some();
        let running = self.slots[pid.machine].running.as_ref().filter(|_| is_crash_pending);
        self.as_process(pid, |shown| {
            let Some(runtime) = running.map(|running| running.runtime.clone()) else { return work.step() };
            let interrupt = move |change: Change| {
                let odds = if change == Change::Sync { 2 } else { 8 };
                if state().is_alive(pid) && state().machines[pid.machine].devices.random_ratio(1, odds) {
                    // The tasks of a real process run beside its disk. So what the job has reported so far
                    // gets out.
                    let parts = state().running_parts(pid.machine);
                    drop(runtime.run(shown, parts));
                    state().carry_out_crash(pid.machine, Some(change));
                }
            };
            disk::observed(interrupt, || work.step())
        })
    }

    /// Drops the tasks and the threads of a process, if one runs.
    pub(crate) fn drop_process(&mut self, machine: usize) {
        let Some(running) = self.slots[machine].running.take() else { return };
        let pid = running.pid;
        let threads: Vec<_> = state()
            .threads
            .iter_mut()
            .filter(|thread| thread.pid == pid)
            .map(|thread| thread.work.take())
            .collect();
        self.as_process(pid, |_| drop((running, threads)));
    }
}
