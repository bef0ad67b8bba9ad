//! The state that the scheduler shares with the simulated processes.
//!
//! Each run has its own operating system process, so the state is a single static. A program's code must
//! never run while the state is locked.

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
/// A time or duration in microseconds. Points in time are measured from the start of the run.
pub(crate) type Time = u64;
/// How far a wall clock is ahead, in microseconds. The value is negative if the clock is behind.
pub(crate) type Offset = i64;

pub(crate) const MILLISECOND: Time = 1_000;
pub(crate) const SECOND: Time = 1_000_000;
/// A time that no run reaches. It is small enough that adding a few such times can't overflow.
pub(crate) const NEVER: Time = Time::MAX / 16;

static STATE: LazyLock<Mutex<State>> = LazyLock::new(Mutex::default);

pub(crate) fn state() -> MutexGuard<'static, State> {
    STATE.lock()
}

/// Locks the state, or returns `None` if the lock isn't released after many attempts. A panicking thread may
/// be holding the lock itself, so blocking could deadlock.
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

/// Returns the random number generator for the given seed and name.
///
/// Each purpose has its own stream, so that shrinking a run or changing its program leaves most of the other
/// random choices unchanged.
pub(crate) fn stream(seed: u64, name: &str) -> Random {
    let first: u64 = Random::seed_from_u64(seed).random();
    Random::seed_from_u64(first ^ u64::from(crc32c::crc32c(name.as_bytes())))
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) seed: u64,
    pub(crate) now: Time,
    /// The pending events, ordered by time and then by the order in which they were scheduled.
    pub(crate) events: BTreeMap<(Time, u64), Event>,
    pub(crate) planned: u64,
    /// The number of scheduler steps so far, which `ending::watch` uses to detect a stalled run.
    pub(crate) steps: u64,
    pub(crate) machines: Vec<Machine>,
    /// The process whose code is currently running.
    pub(crate) current: Option<ProcessId>,
    pub(crate) network: Network,
    pub(crate) threads: Vec<Thread>,
    /// The machines whose servers form the cluster.
    pub(crate) servers: Vec<usize>,
    /// The *neighbors*, which are the machines whose servers form a second cluster.
    pub(crate) neighbours: Vec<usize>,
    /// The neighbors that `World::add_clone` created. Unlike other neighbors, they can connect to any
    /// machine.
    pub(crate) clones: Vec<usize>,
    /// Additional machines that the seed address resolves to besides `servers`, as if its DNS records were
    /// out of date.
    pub(crate) stale_seeds: Vec<usize>,
    /// The most recent Raft term in which a leader was elected.
    pub(crate) term: u64,
    /// The machine that is the leader of `term`, or `None` if that leader exited or stepped down.
    pub(crate) leader: Option<usize>,
    /// The process that opened each session, keyed by session ID. Sessions are removed when they expire.
    pub(crate) sessions: BTreeMap<u64, ProcessId>,
    /// The most recent time at which an instance lost its data.
    pub(crate) last_loss: Time,
    pub(crate) pending_pauses: Vec<PendingPause>,
    pub(crate) journal: Journal,
}

pub(crate) enum Event {
    Packet(Packet),
    /// The thread with this index is due to run its next step.
    Thread(usize),
    /// A task on the machine with this index was woken, so its process needs to run.
    Wake(usize),
    World(Box<dyn FnOnce(&mut World) + Send>),
}

/// Identifies one process on a machine. Each restart gets a new ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessId {
    pub(crate) machine: usize,
    pub(crate) number: u32,
}

pub(crate) struct Machine {
    pub(crate) name: String,
    /// The number of processes that have exited on this machine, which is also the number of the current
    /// process.
    pub(crate) process_number: u32,
    pub(crate) has_power: bool,
    pub(crate) paused_until: Option<Time>,
    pub(crate) stalls: Stalls,
    pub(crate) clock: Clock,
    /// The total time for which this virtual machine has been paused. Its monotonic clock didn't count that
    /// time.
    pub(crate) missed: watch::Sender<Duration>,
    pub(crate) disk: SimDisk,
    pub(crate) slow_disk_until: Time,
    pub(crate) slow_resources_until: Time,
    pub(crate) drift_until: Time,
    pub(crate) pending_crash: Option<PendingCrash>,
    /// The ID of the machine's server in the cluster, once it has one.
    pub(crate) server: Option<u64>,
    /// The IDs of the voters, as last reported by this machine's server.
    pub(crate) voters: Vec<u64>,
    /// Whether the current process has been asked to stop.
    pub(crate) stop: watch::Sender<bool>,
    /// What to do once the process exits. This is set only while a request to stop is pending.
    pub(crate) after_stop: Option<AfterStop>,
    /// The time at which the program will restart, if it is down and a restart is scheduled.
    pub(crate) restart: Option<Time>,
    /// The random stream for simulated hardware, such as latencies and which writes survive a power cut.
    pub(crate) devices: Random,
    /// The random stream for Atomix itself, such as IDs and keys.
    pub(crate) host: Random,
    /// The random stream for `Process::random`.
    pub(crate) program: Random,
}

/// The times when a process's stalled tasks and its stalled main future can run again.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stalls {
    pub(crate) tasks_until: Time,
    pub(crate) main_until: Time,
}

/// A simulated thread, whose blocking work the scheduler runs one step at a time.
pub(crate) struct Thread {
    pub(crate) pid: ProcessId,
    /// Whether each step is delayed by the disk's latency.
    pub(crate) uses_disk: bool,
    /// The thread's work, or `None` while a step is running and after the last step.
    pub(crate) work: Option<Box<dyn Blocking>>,
    pub(crate) due: Option<Time>,
}

/// A machine's monotonic clock. It is stopped at the value `shown` until virtual time reaches `since`. From
/// then on, it advances at `rate`.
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

    /// Stops the clock from `now` until `since`, after which it runs at `rate`.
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

    /// Returns `true` if the running code belongs to a process that was already killed.
    ///
    /// The simulator has to run such a process's destructors. A real killed process wouldn't run them, so
    /// their effects must be ignored.
    pub(crate) fn runs_dead_code(&self) -> bool {
        self.current.is_some_and(|pid| !self.is_alive(pid))
    }

    pub(crate) fn plan(&mut self, at: Time, event: Event) {
        self.planned += 1;
        self.events.insert((at, self.planned), event);
    }

    /// Schedules `act` to run with access to the `World` at the given time.
    pub(crate) fn at(&mut self, time: Time, act: impl FnOnce(&mut World) + Send + 'static) {
        self.plan(time, Event::World(Box::new(act)));
    }

    /// Schedules a restart of a machine's program. If a later restart is already scheduled, that one takes
    /// precedence.
    pub(crate) fn plan_restart(&mut self, machine: usize, at: Time) {
        let restart = &mut self.machines[machine].restart;
        *restart = Some(at).max(*restart);
        self.at(at, move |world| world.restart(machine));
    }

    /// Returns the earliest time when data can leave a machine. This is normally now, but if a `PauseAtCall`
    /// fault just paused the process, everything that it sends is delayed until the pause ends.
    pub(crate) fn departure(&self, machine: usize) -> Time {
        self.machines[machine].paused_until.unwrap_or(self.now).max(self.now)
    }

    /// Returns the unexpired sessions that a machine's current process opened.
    pub(crate) fn sessions_of(&self, machine: usize) -> Vec<u64> {
        let pid = self.pid(machine);
        self.sessions.iter().filter(|(_, owner)| **owner == pid).map(|(session, _)| *session).collect()
    }

    pub(crate) fn has_expired_one_of(&self, sessions: &[u64]) -> bool {
        sessions.iter().any(|session| !self.sessions.contains_key(session))
    }

    /// Schedules a thread's next step, unless an earlier step is already scheduled.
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

    /// Schedules a thread's next step. If the thread uses the disk, the step is delayed by a random disk
    /// latency.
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

    /// Marks a machine's process as exited, and closes its sockets.
    ///
    /// From then on, the process's code can't affect the network or the machine's disk, even from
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
