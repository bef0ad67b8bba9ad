//! The event loop, which takes the next event and runs the process that the event affects.
//!
//! Tokio doesn't reveal when its next timer is due, so every process also runs at a regular interval, called
//! a *tick*. A timer therefore fires at most one tick late.
//!
//! Short ticks slow the simulation down, so standalone servers always use long ticks. So do all other
//! machines during random faults, where the delay simulates a busy machine.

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

/// A process that hasn't exited yet.
pub(crate) struct LiveProcess {
    pid: ProcessId,
    runtime: Rc<Runtime>,
    next_tick: Time,
}

impl World {
    /// Handles the next event or tick. Returns `false` if nothing is due by `end`.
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

    /// Calls `run` in the context of the given process, with that process's clocks and heap accounting. `run`
    /// receives the time on the machine's clock.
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
        // Set the timeline's subscriber explicitly, because the test may have installed its own.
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

    /// Starts a machine's program, unless it is already running.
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

    /// Restarts a machine's program if its restart is due. Another crash may have postponed the restart since
    /// it was scheduled.
    pub(crate) fn restart(&mut self, machine: usize) {
        let is_due = {
            let mut state = state();
            let now = state.now;
            state.machines[machine].restart.take_if(|due| *due <= now).is_some()
        };
        if is_due {
            // If the process was asked to stop before it crashed, treat the crash as its exit and let the
            // stop request decide what happens next.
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
            // Convert the error while still in the process's context, because formatting and dropping it run
            // the program's code.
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

    /// Cleans up after a process whose program returned, and schedules a restart if it failed after a fault.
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
        // Drop the process before marking it as exited, so that its destructors still have an effect. For
        // example, dropping a client closes its session. This wouldn't happen if the process had been killed.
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

    /// Runs one step of a thread's blocking work. If the machine has a pending crash, the crash can happen
    /// between two of the step's disk changes.
    fn step_work(&self, pid: ProcessId, work: &mut dyn Blocking) -> Step {
        let is_crash_pending = state().machines[pid.machine].pending_crash.is_some();
        let running = self.slots[pid.machine].running.as_ref().filter(|_| is_crash_pending);
        self.as_process(pid, |shown| {
            let Some(runtime) = running.map(|running| running.runtime.clone()) else { return work.step() };
            let interrupt = move |change: Change| {
                let odds = if change == Change::Sync { 2 } else { 8 };
                if state().is_alive(pid) && state().machines[pid.machine].devices.random_ratio(1, odds) {
                    // In a real process, tasks run concurrently with disk I/O. Run them before the crash, so
                    // that they can send out whatever the job has reported so far.
                    let parts = state().running_parts(pid.machine);
                    drop(runtime.run(shown, parts));
                    state().carry_out_crash(pid.machine, Some(change));
                }
            };
            disk::observed(interrupt, || work.step())
        })
    }

    /// Drops the tasks and threads of a machine's process, if it has one.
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
