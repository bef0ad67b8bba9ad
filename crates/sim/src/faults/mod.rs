//! The kinds of faults, and their choice by the seed.

mod effects;
mod instances;
mod scripted;

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use self::effects::Injection;
pub(crate) use self::effects::{PendingCrash, PendingPause};
use crate::World;
use crate::shared::{MILLISECOND, SECOND, micros, state};
use crate::world::Kind;

/// Maximum time between two drawn faults.
const GAP: u64 = 5 * SECOND;
/// Limits of the duration of a drawn fault. The longest is more than two default session timeouts.
const MAX_DURATIONS: [u64; 4] = [100 * MILLISECOND, 2 * SECOND, 12 * SECOND, 12 * SECOND];
/// Maximum time for which a drawn fault waits for the end of a session.
const EXPIRY: u64 = 12 * SECOND;

/// What can happen to a machine, for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The process stands still and its clock goes on, as after `SIGSTOP`.
    Pause,
    /// The process is paused between a check and its effect. An effect is a call of a
    /// [`Service`](crate::Service), or a write to a [`Stream`](crate::Stream) that it has dialled. If the
    /// fault names the machine that is called, it hits the next caller.
    PauseAtCall,
    /// The process and its clock stand still, as in a paused virtual machine. Guards don't protect against
    /// this; fencing does.
    PauseVm,
    /// The process is killed. Its machine closes its connections and keeps its writes.
    Crash,
    /// The machine loses power, if possible during a write. Writes that were not synced are lost or torn.
    /// Other machines learn nothing.
    PowerCut,
    /// The machine and all servers lose power within 300 ms, each during a write if possible.
    Blackout,
    /// The machine is cut off from all others. Its packets wait. After half of the drawn partitions, the
    /// connections break instead.
    Isolate,
    /// The machine is cut off from some others, perhaps in one direction only.
    Partition,
    /// All connections of the machine break at once. Bytes on their way are lost.
    ResetConnections,
    /// The clock runs 5 % fast or slow, which is the maximum that guards allow.
    Drift,
    /// Each job of a server's disk takes up to a second.
    SlowDisk,
    /// A server's disk has no space for new files.
    FullDisk,
    /// The machine is cut off from the servers until one of its sessions has expired. It still reaches all
    /// other machines.
    EndSession,
    /// An operator asks the leader to hand over: to the server on this machine, or else to any other.
    ChangeLeader,
    /// The spawned tasks of the process and all its tokio timers stand still, and the program's main future
    /// goes on. So it is under `#[tokio::main]` while other tasks block all worker threads. The client sends
    /// no keep-alives meanwhile. Services, streams and
    /// [`Process::blocking_job`](crate::Process::blocking_job) still wake the main future.
    StallTasks,
    /// The program's main future stands still, as if it blocked its thread, and the spawned tasks go on. So
    /// the client keeps its session and its grants.
    StallMain,
    /// Some commands, queries and timers of resources take up to three seconds at a server. Its heartbeats and
    /// keep-alives go on.
    SlowResources,
    /// One more [instance](World::instances) starts. After the time, the instance that the fault names is asked to
    /// stop for good. That is one step of a deployment.
    ReplaceInstance,
    /// Up to three more instances start. After the time, all of them are asked to stop for good at once.
    ScaleOut,
    /// An instance is asked to stop, and starts again after the time.
    Restart,
    /// An instance dies for good, and a new one starts after the time.
    LoseInstance,
    /// An instance crashes, and starts again with an empty disk.
    LoseDisk,
}

impl Fault {
    /// All faults under which guards keep their promises, and which need no [instances](World::instances): all but
    /// [`Fault::PauseVm`] and [`Fault::OF_INSTANCES`].
    pub const USUAL: &[Fault] = &[
        Fault::Pause,
        Fault::PauseAtCall,
        Fault::Crash,
        Fault::PowerCut,
        Fault::Blackout,
        Fault::Isolate,
        Fault::Partition,
        Fault::ResetConnections,
        Fault::Drift,
        Fault::SlowDisk,
        Fault::FullDisk,
        Fault::EndSession,
        Fault::ChangeLeader,
        Fault::StallTasks,
        Fault::StallMain,
        Fault::SlowResources,
    ];

    /// The faults that add, stop and destroy [instances](World::instances). A drawn fault destroys the data of an
    /// instance only if the cluster can survive that.
    pub const OF_INSTANCES: &[Fault] =
        &[Fault::ReplaceInstance, Fault::ScaleOut, Fault::Restart, Fault::LoseInstance, Fault::LoseDisk];

    fn needs_instances(self) -> bool {
        Fault::OF_INSTANCES.contains(&self)
    }

    fn needs_server(self) -> bool {
        self.hits_server() || matches!(self, Fault::Blackout | Fault::ChangeLeader)
    }

    fn hits_server(self) -> bool {
        self.needs_instances() || matches!(self, Fault::SlowDisk | Fault::FullDisk | Fault::SlowResources)
    }
}

impl World {
    /// Lets this much time pass under the [usual faults](Fault::USUAL), and [those of
    /// instances](Fault::OF_INSTANCES) if there are any. The seed draws one every 2.5 seconds on average. Afterwards
    /// all faults are over, but the cluster may still need time to recover.
    ///
    /// Meanwhile all machines are busy: their timers fire up to a [tick](crate::Simulation::tick) late.
    #[track_caller]
    pub fn run_with_faults(&mut self, time: Duration) {
        self.run_with(&[Fault::USUAL, Fault::OF_INSTANCES].concat(), time);
    }

    /// As [`World::run_with_faults`], with these kinds of faults. A kind that is listed twice is drawn more
    /// often.
    ///
    /// # Panics
    /// If none of them can hit a machine.
    #[track_caller]
    pub fn run_with(&mut self, kinds: &[Fault], time: Duration) {
        let end = state().now + micros(time);
        let possible: Vec<Fault> =
            kinds.iter().copied().filter(|fault| !self.victims(*fault).is_empty()).collect();
        assert!(
            !possible.is_empty(),
            "none of the faults {kinds:?} can hit a machine: start the cluster and the programs first"
        );
        // A run with few kinds reaches states that a mix of all kinds would hide.
        let share = self.faults.random_range(0.15..0.7);
        let some: Vec<Fault> = possible.iter().copied().filter(|_| self.faults.random_bool(share)).collect();
        let kinds = if some.is_empty() { possible } else { some };
        self.is_busy = true;
        loop {
            let now = state().now;
            let begin = now + self.faults.random_range(0..GAP);
            self.run_for(Duration::from_micros(begin.min(end) - now));
            if begin >= end {
                self.is_busy = false;
                return;
            }
            let Some(injection) = self.draw(&kinds, end) else { continue };
            let number = {
                let drawn = &mut state().journal.drawn;
                *drawn += 1;
                *drawn
            };
            if self.case.keeps(number) {
                self.begin(injection);
            }
        }
    }

    /// Draws a fault that ends until `end`. The number of draws does not depend on the state, so shrinking
    /// keeps the later faults.
    fn draw(&mut self, kinds: &[Fault], end: u64) -> Option<Injection> {
        let fault = *kinds.choose(&mut self.faults)?;
        let victims = self.victims(fault);
        let random = &mut self.faults;
        let victim = *victims.choose(random)?;
        let prefers_leader = random.random_ratio(1, 5);
        let (now, leader) = {
            let state = state();
            (state.now, state.leader)
        };
        let machine = leader.filter(|leader| prefers_leader && victims.contains(leader)).unwrap_or(victim);
        let longest = *MAX_DURATIONS.choose(random)?;
        let time = random.random_range(longest / 10..longest);
        // A session may never expire, if the cut takes the majority away.
        let until = end.min(now + if fault == Fault::EndSession { EXPIRY } else { time });
        Some(Injection { fault, machine, until, detail: random.random(), drawn_until: Some(end) })
    }

    /// Returns the machines that a drawn fault can hit.
    fn victims(&self, fault: Fault) -> Vec<usize> {
        let servers = state().servers.clone();
        let can_hit = |machine: &usize| match (self.slots[*machine].kind, fault) {
            (Kind::Visitor | Kind::Service, _) => false,
            _ if self.slots[*machine].program.is_none() => false,
            _ if fault.needs_instances() && self.service.is_none() => false,
            (Kind::Server, Fault::PauseAtCall | Fault::EndSession | Fault::StallTasks | Fault::StallMain) => {
                false
            }
            (_, Fault::EndSession) => !servers.is_empty(),
            _ => !fault.needs_server() || servers.contains(machine),
        };
        (0..self.slots.len()).filter(can_hit).collect()
    }
}
