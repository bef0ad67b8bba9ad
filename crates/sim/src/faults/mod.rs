//! The types of faults, and how the seed chooses random faults.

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

/// The maximum time between the starts of two random faults.
const GAP: u64 = 5 * SECOND;
/// The possible upper bounds for a random fault's duration. Each fault uses one of them, chosen at random.
/// The longest is more than twice the default session timeout.
const MAX_DURATIONS: [u64; 4] = [100 * MILLISECOND, 2 * SECOND, 12 * SECOND, 12 * SECOND];
/// How long a random `EndSession` fault waits for a session to expire.
const EXPIRY: u64 = 12 * SECOND;

/// A failure or disruption that the simulator can inject on a machine.
///
/// Use [`World::inject`] to inject a specific fault, or [`World::run_with_faults`] to let the seed choose
/// faults at random. Most faults last for a duration, after which the machine recovers or restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// Pauses the process while its clock keeps running, as `SIGSTOP` does.
    Pause,
    /// Pauses the process just before a side effect, for example after it checked that it holds a lock but
    /// before it writes to a database.
    ///
    /// A side effect is a call to a [`Service`](crate::Service), or a write to a [`Stream`](crate::Stream)
    /// that the process opened. If you inject this fault on the machine that receives the calls, it pauses
    /// the next caller.
    PauseAtCall,
    /// Pauses both the process and its clock, as when a virtual machine is paused.
    ///
    /// A guard can't protect against this fault, because the process doesn't see that time has passed.
    /// Fencing tokens do protect against it.
    PauseVm,
    /// Kills the process. The machine keeps running, so it closes the process's connections and keeps
    /// everything that the process wrote to disk.
    Crash,
    /// Cuts the power to the machine, during a disk write if possible.
    ///
    /// Writes that weren't synced are lost or torn. The other machines aren't notified.
    PowerCut,
    /// Cuts the power to the machine and to all servers within 300 ms, each during a disk write if possible.
    Blackout,
    /// Cuts the machine off from all other machines.
    ///
    /// Packets are normally delayed until the fault ends. When the seed chooses this fault, there is a 50%
    /// chance that the connections break instead.
    Isolate,
    /// Cuts the machine off from some of the other machines, possibly in one direction only.
    ///
    /// As with [`Fault::Isolate`], packets are normally delayed, but the connections may break instead when
    /// the seed chooses this fault.
    Partition,
    /// Breaks all of the machine's connections simultaneously. Bytes in flight are lost.
    ResetConnections,
    /// Makes the machine's clock run 5% too fast or too slow, which is the most that guards tolerate.
    Drift,
    /// Makes each operation on a server's disk take up to a second.
    SlowDisk,
    /// Fills a server's disk, so that there is no space for new files.
    FullDisk,
    /// Cuts the machine off from the servers until one of its sessions expires or the fault's duration is
    /// over. The machine can still reach all other machines.
    EndSession,
    /// Requests a leadership transfer, as an operator would.
    ///
    /// If the machine runs a server that isn't the leader, that server is asked to take over. Otherwise, any
    /// other server may take over.
    ChangeLeader,
    /// Stalls the process's spawned tasks and all of its tokio timers, while its main future keeps running.
    ///
    /// This happens under `#[tokio::main]` when tasks block all of the worker threads. The client sends no
    /// keep-alives during the stall. Services, streams and
    /// [`Process::blocking_job`](crate::Process::blocking_job) can still wake the main future.
    StallTasks,
    /// Stalls the program's main future, as if it were blocking its thread, while spawned tasks keep running.
    ///
    /// The client therefore keeps its session, along with any locks and permits that it holds.
    StallMain,
    /// Makes some resource commands, queries and timers take up to three seconds on a server. The server
    /// continues to handle heartbeats and keep-alives.
    SlowResources,
    /// Replaces an [instance](World::instances), like one step of a rolling deployment.
    ///
    /// A new instance starts immediately. After the fault's duration, the named instance is asked to stop
    /// permanently.
    ReplaceInstance,
    /// Starts up to three additional instances. After the fault's duration, all of the new instances are
    /// simultaneously asked to stop permanently.
    ScaleOut,
    /// Asks an instance to stop, and starts it again after the fault's duration.
    Restart,
    /// Destroys an instance permanently, and starts a new instance after the fault's duration.
    LoseInstance,
    /// Crashes an instance, and restarts it with an empty disk after the fault's duration.
    LoseDisk,
}

impl Fault {
    /// The standard set of faults. These faults don't break the guarantees of a guard, and you can inject
    /// them in a world that has no [instances](World::instances).
    ///
    /// This list contains every fault except [`Fault::PauseVm`] and those in [`Fault::OF_INSTANCES`].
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

    /// The faults that add, stop and destroy [instances](World::instances).
    ///
    /// When the seed chooses one of these faults, it destroys an instance's data only if the cluster can
    /// survive the loss.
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
    /// Runs the simulation for the given `time` while injecting random faults.
    ///
    /// The seed chooses a fault every 2.5 seconds on average. It chooses from [`Fault::USUAL`], and also from
    /// [`Fault::OF_INSTANCES`] if the world has instances. All of these faults are over when this method
    /// returns, but the cluster may still need time to recover.
    ///
    /// During the call, every machine behaves as if it were busy: its timers fire up to one
    /// [tick](crate::Simulation::tick) late.
    ///
    /// # Panics
    /// Panics if the world has no machine that a fault could apply to.
    #[track_caller]
    pub fn run_with_faults(&mut self, time: Duration) {
        self.run_with(&[Fault::USUAL, Fault::OF_INSTANCES].concat(), time);
    }

    /// Runs the simulation for the given `time` while injecting faults that are chosen randomly from `kinds`.
    ///
    /// To make a fault more likely, list it more than once. In all other respects, this method behaves like
    /// [`World::run_with_faults`].
    ///
    /// # Panics
    /// Panics if none of the listed faults applies to any machine.
    #[track_caller]
    pub fn run_with(&mut self, kinds: &[Fault], time: Duration) {
        let end = state().now + micros(time);
        let possible: Vec<Fault> =
            kinds.iter().copied().filter(|fault| !self.victims(*fault).is_empty()).collect();
        assert!(
            !possible.is_empty(),
            "none of the faults {kinds:?} applies to any machine; start the cluster and the programs first"
        );
        // Use only a random subset of the fault types. A run with just a few types can reach states that a
        // run with all of them is unlikely to reach.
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

    /// Chooses a random fault that is over by `end`.
    ///
    /// This method draws each random value even if it turns out not to need it, for example when there is no
    /// leader to prefer. Omitting a fault during shrinking therefore doesn't change the later faults, as long
    /// as their possible victims remain the same.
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
        // `EndSession` normally lasts until a session expires, but it needs a time limit too. If isolating
        // the machine leaves the cluster without a quorum, no session can expire.
        let until = end.min(now + if fault == Fault::EndSession { EXPIRY } else { time });
        Some(Injection { fault, machine, until, detail: random.random(), random_faults_end: Some(end) })
    }

    /// Returns the machines that a random fault of this type can target.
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
