//! What the scheduler shares with the simulated processes.
//!
//! A run has a process of the operating system to itself, so its state is one static. Code of a program never
//! runs under its lock.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use atomix::host::Blocking;
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;

use crate::World;
use crate::disk::SimDisk;
use crate::faults::{PendingCrash, PendingPause};
use crate::journal::Journal;
use crate::network::{Network, Packet};
use crate::runtime::Parts;
use crate::world::AfterStop;

pub(crate) type Random = Xoshiro256PlusPlus;
/// Microseconds since the run began.
pub(crate) type Time = u64;
/// Microseconds by which a wall clock is ahead. Negative if it is behind.
pub(crate) type Offset = i64;

pub(crate) const MILLISECOND: Time = 1_000;
pub(crate) const SECOND: Time = 1_000_000;
/// A time that no run reaches. Sums of a few such times don't overflow.
pub(crate) const NEVER: Time = Time::MAX / 16;

static STATE: LazyLock<Mutex<State>> = LazyLock::new(Mutex::default);

pub(crate) fn state() -> MutexGuard<'static, State> {
    STATE.lock()
}

/// Returns the state unless it stays locked. A thread that panics may hold the lock itself.
pub(crate) fn state_after_panic() -> Option<MutexGuard<'static, State>> {
    (0..100).find_map(|_| {
        let state = STATE.try_lock();
        if state.is_none() {
            std::thread::sleep(Duration::from_millis(10));
        }
        state
    })
}

pub(crate) fn micros(time: Duration) -> Time {
    Time::try_from(time.as_micros()).map_or(NEVER, |time| time.min(NEVER))
}

/// Returns the random stream with this name. Each has its own, so a shrunk or changed run keeps most of its
/// draws.
pub(crate) fn stream(seed: u64, name: &str) -> Random {
    let first: u64 = Random::seed_from_u64(seed).random();
    Random::seed_from_u64(first ^ u64::from(crc32c::crc32c(name.as_bytes())))
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) seed: u64,
    pub(crate) now: Time,
    /// Ordered by time, and then by the order in which they were planned.
    pub(crate) events: BTreeMap<(Time, u64), Event>,
    pub(crate) planned: u64,
    /// Number of events and ticks so far. It shows that the run makes progress.
    pub(crate) steps: u64,
    pub(crate) machines: Vec<Machine>,
    /// The process whose code runs.
    pub(crate) current: Option<ProcessId>,
    pub(crate) network: Network,
    pub(crate) threads: Vec<Thread>,
    /// The machines whose servers form the cluster.
    pub(crate) servers: Vec<usize>,
    /// The machines whose servers form a second cluster.
    pub(crate) neighbours: Vec<usize>,
    /// The neighbours that may dial every machine.
    pub(crate) clones: Vec<usize>,
    /// The machines that the seeds name beside `servers`.
    pub(crate) stale_seeds: Vec<usize>,
    /// The highest term that had a leader.
    pub(crate) term: u64,
    /// The machine that leads in `term`, until it ends or steps down.
    pub(crate) leader: Option<usize>,
    /// The process of each session that has not expired.
    pub(crate) sessions: BTreeMap<u64, ProcessId>,
    /// When an instance has last lost its data.
    pub(crate) last_loss: Time,
    pub(crate) pending_pauses: Vec<PendingPause>,
    pub(crate) journal: Journal,
}

pub(crate) enum Event {
    Packet(Packet),
    /// The next step of blocking work is due.
    Thread(usize),
    /// A task of this machine was woken.
    Wake(usize),
    World(Box<dyn FnOnce(&mut World) + Send>),
}

/// One process of a machine, from its start to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessId {
    pub(crate) machine: usize,
    pub(crate) number: u32,
}

pub(crate) struct Machine {
    pub(crate) name: String,
    /// Number of processes that have ended.
    pub(crate) process_number: u32,
    pub(crate) has_power: bool,
    pub(crate) paused_until: Option<Time>,
    pub(crate) stalls: Stalls,
    pub(crate) clock: Clock,
    /// Total time that the clock has missed.
    pub(crate) missed: watch::Sender<Duration>,
    pub(crate) disk: SimDisk,
    pub(crate) slow_disk_until: Time,
    pub(crate) slow_resources_until: Time,
    pub(crate) drift_until: Time,
    pub(crate) pending_crash: Option<PendingCrash>,
    /// Id of the machine's server in the cluster, once it has one.
    pub(crate) server: Option<u64>,
    /// The servers that its server has last taken for voters.
    pub(crate) voters: Vec<u64>,
    /// Whether the present process is asked to stop.
    pub(crate) stop: watch::Sender<bool>,
    /// Set from that request until the process has ended.
    pub(crate) after_stop: Option<AfterStop>,
    /// Time at which the program starts again, while it is down.
    pub(crate) restart: Option<Time>,
    /// Draws for the devices: delays, and what a power cut leaves.
    pub(crate) devices: Random,
    /// Draws for the library: ids and keys.
    pub(crate) host: Random,
    /// Draws for the program.
    pub(crate) program: Random,
}

/// The times until which a part of a process stands still.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stalls {
    pub(crate) tasks_until: Time,
    pub(crate) main_until: Time,
}

/// Blocking work of a process.
pub(crate) struct Thread {
    pub(crate) pid: ProcessId,
    /// Whether its steps take the time of the disk.
    pub(crate) uses_disk: bool,
    /// `None` during a step, and after the last one.
    pub(crate) work: Option<Box<dyn Blocking>>,
    pub(crate) due: Option<Time>,
}

/// A boot clock. It shows `shown` until `since`, and then runs at its rate.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    since: Time,
    shown: Time,
    pub(crate) rate: f64,
}

impl Clock {
    pub(crate) fn read(&self, now: Time) -> Time {
        self.shown + (now.saturating_sub(self.since) as f64 * self.rate) as Time
    }

    /// Lets the clock stand still from `now` until `since`, and then run at this rate.
    pub(crate) fn change(&mut self, now: Time, since: Time, rate: f64) {
        *self = Clock { since: self.since.max(since), shown: self.read(now), rate };
    }
}

impl State {
    pub(crate) fn add_machine(&mut self, name: &str) -> usize {
        let [mut devices, host, program] =
            ["devices", "host", "program"].map(|part| stream(self.seed, &format!("{part} of {name}")));
        let shown = self.now + SECOND + devices.random_range(0..100 * MILLISECOND);
        self.machines.push(Machine {
            name: name.into(),
            process_number: 0,
            has_power: true,
            paused_until: None,
            stalls: Stalls::default(),
            clock: Clock { since: self.now, shown, rate: 1.0 },
            missed: watch::Sender::default(),
            disk: SimDisk::default(),
            slow_disk_until: 0,
            slow_resources_until: 0,
            drift_until: 0,
            pending_crash: None,
            server: None,
            voters: Vec::new(),
            stop: watch::Sender::default(),
            after_stop: None,
            restart: None,
            devices,
            host,
            program,
        });
        self.machines.len() - 1
    }

    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        self.machines.iter().position(|machine| machine.name == name)
    }

    pub(crate) fn pid(&self, machine: usize) -> ProcessId {
        ProcessId { machine, number: self.machines[machine].process_number }
    }

    pub(crate) fn is_alive(&self, pid: ProcessId) -> bool {
        self.pid(pid.machine) == pid
    }

    /// Whether the running code belongs to a process that has ended. A real process runs no destructors then,
    /// so they must not count.
    pub(crate) fn runs_dead_code(&self) -> bool {
        self.current.is_some_and(|pid| !self.is_alive(pid))
    }

    pub(crate) fn plan(&mut self, at: Time, event: Event) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    /// Plans an action of the scheduler.
    pub(crate) fn at(&mut self, time: Time, act: impl FnOnce(&mut World) + Send + 'static) {
        self.plan(time, Event::World(Box::new(act)));
    }

    /// Plans that a machine's program starts again, unless a later time is planned.
    pub(crate) fn plan_restart(&mut self, machine: usize, at: Time) {
        let restart = &mut self.machines[machine].restart;
        *restart = Some(at).max(*restart);
        self.at(at, move |world| world.restart(machine));
    }

    /// Returns the time at which something that a machine's process sends now leaves. A pause at a call holds
    /// back all that follows.
    pub(crate) fn departure(&self, machine: usize) -> Time {
        self.machines[machine].paused_until.unwrap_or(self.now).max(self.now)
    }

    /// Returns the sessions that a machine's present process has opened, and that have not expired.
    pub(crate) fn sessions_of(&self, machine: usize) -> Vec<u64> {
        let pid = self.pid(machine);
        self.sessions.iter().filter(|(_, owner)| **owner == pid).map(|(session, _)| *session).collect()
    }

    pub(crate) fn has_expired_one_of(&self, sessions: &[u64]) -> bool {
        sessions.iter().any(|session| !self.sessions.contains_key(session))
    }

    /// Plans the next step of a thread, unless an earlier one is planned.
    pub(crate) fn plan_thread(&mut self, thread: usize, at: Time) {
        if self.threads[thread].due.is_none_or(|due| at < due) {
            self.threads[thread].due = Some(at);
            self.plan(at, Event::Thread(thread));
        }
    }

    /// Returns the parts of a machine's process that can run now.
    pub(crate) fn running_parts(&self, machine: usize) -> Parts {
        let Stalls { tasks_until, main_until } = self.machines[machine].stalls;
        Parts { tasks: tasks_until <= self.now, main: main_until <= self.now }
    }

    /// Plans the next step of a thread after the time that its disk needs.
    pub(crate) fn wake_thread(&mut self, thread: usize) {
        let pid = self.threads[thread].pid;
        if self.is_alive(pid) && !self.threads[thread].uses_disk {
            self.plan_thread(thread, self.now);
        } else if self.is_alive(pid) {
            let machine = &mut self.machines[pid.machine];
            let slow = machine.slow_disk_until.saturating_sub(self.now).min(SECOND);
            let due = self.now + machine.devices.random_range(100..3 * MILLISECOND + slow);
            self.plan_thread(thread, due);
        }
    }

    /// Ends a process for all others. Its code can then reach neither the network nor the disk, not even in
    /// destructors.
    pub(crate) fn end_process(&mut self, machine: usize, loses_power: bool) {
        let pid = self.pid(machine);
        let ended = &mut self.machines[machine];
        ended.process_number += 1;
        ended.has_power = !loses_power;
        ended.paused_until = None;
        ended.stalls = Stalls::default();
        ended.pending_crash = None;
        ended.disk = ended.disk.copy();
        if loses_power {
            ended.disk.lose_power(&mut ended.devices);
        }
        self.leader.take_if(|leader| *leader == machine);
        self.close_sockets(pid);
    }
}
