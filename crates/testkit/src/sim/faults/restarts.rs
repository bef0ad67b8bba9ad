//! Faults that make one server restart, such as a failing disk or a panic, or that change something while it
//! is down, such as its clock, term, version or snapshot frequency.
//!
//! This module also handles full disks. As in a real server, the storage threads reject or postpone a task
//! that runs out of space, and the task is retried later.

use atomix_engine::{Input as EngineInput, Output};
use atomix_protocol::{HardState, Term, WriteBatch};
use atomix_storage::{Storage, StorageError};

use crate::sim::checks::checkers::complete_write;
use crate::sim::checks::disk_recovery::check_recovery;
use crate::sim::checks::{Check, Failure, Invariant, Subject};
use crate::sim::devices::disk::DiskCall;
use crate::sim::devices::network::Node;
use crate::sim::devices::power_loss::CrashKind;
use crate::sim::faults::fault_state::ActiveFault;
use crate::sim::faults::server_state::PlannedCrash;
use crate::sim::faults::{Class, Restart, Target};
use crate::sim::nodes::server::{Input, id_of};
use crate::sim::nodes::storage_threads::{LOG, SNAPSHOTS, Task, WriteKind, recover};
use crate::sim::nodes::versions::Version;
use crate::sim::run::coverage::Situation;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::{Random, mix};
use crate::sim::run::settings::{SECOND, Time};
use crate::sim::run::world::World;
use crate::sim::trace::Actor;

impl PlannedCrash {
    /// Returns the call that fails in this task, if the fault is for this kind of task.
    fn failing_call(&self, task: &Task, leads: bool) -> Option<DiskCall> {
        let vote = |batch: &WriteBatch| batch.hard_state.is_some_and(|state| state.voted_for.is_some());
        match (self.class, task) {
            (Class::SyncFailure | Class::DirectoryLoss, task) if task.moment().is_some() => {
                Some(DiskCall::Sync)
            }
            // The leader has already sent these entries.
            (Class::LeaderWriteFailure, Task::Do(Output::Write(_, batch)))
                if leads && !batch.entries.is_empty() =>
            {
                Some(DiskCall::Write)
            }
            (Class::VoteWriteFailure, Task::Do(Output::Write(_, batch))) if vote(batch) => {
                Some(if self.seed.is_multiple_of(2) { DiskCall::Write } else { DiskCall::Sync })
            }
            // Probes and the scrub are frequent, and would take most of these faults away from the other reads.
            (Class::ReadFailure, Task::Do(Output::Probe | Output::Scrub(_) | Output::Checksums(_)))
                if !self.seed.is_multiple_of(4) =>
            {
                None
            }
            (Class::ReadFailure, task) if task.moment().is_none() => Some(DiskCall::Read),
            _ => None,
        }
    }
}

/// Pause between two attempts, and between two looks at the free room.
const AGAIN: Time = SECOND;
/// Pause between two attempts to write a snapshot.
pub(crate) const SNAPSHOT_AGAIN: Time = 5 * SECOND;

impl World {
    /// Ends a process, now or at a later occasion, and starts the next one after the time `down`.
    pub(crate) fn restart(
        &mut self,
        class: Class,
        victim: Target,
        how: Restart,
        down: Time,
        random: &mut Random,
    ) -> Check {
        let server = self.victim(victim);
        let seed = random.next();
        let crash = PlannedCrash {
            class,
            moment: WriteKind::Write,
            loss: CrashKind::Process,
            silent: false,
            down,
            seed,
        };
        let at = &mut self.servers[server];
        match how {
            Restart::CrashAt { moment, loss, silent } => {
                at.armed = Some(PlannedCrash { moment, loss, silent, ..crash })
            }
            Restart::Fail { loss } => at.faults.failing = Some(PlannedCrash { loss, ..crash }),
            Restart::Panic => at.faults.panics = at.raft().map(|raft| (raft.applied_index(), crash)),
            Restart::Snapshots { bytes } => {
                at.faults.snapshots = Some(bytes);
                self.crash_for(down, server, CrashKind::Process, false, random);
            }
            Restart::Reboot { shown } if at.process.is_some() => {
                at.clock.restart(self.now, shown);
                at.faults.rebooted = true;
                self.crash_for(down, server, CrashKind::Power, true, random);
            }
            Restart::Inflate { terms } if at.raft().is_some() && self.history.is_sound(server) => {
                self.coverage.fault(class);
                self.crash_for(down, server, CrashKind::Process, false, random);
                self.raise_term(server, terms)?;
            }
            Restart::Reboot { .. } | Restart::Inflate { .. } => {}
            Restart::Upgrade => self.set_version(server, Version::NEWEST, crash, random),
            Restart::Downgrade { map, lock } => {
                self.set_version(server, Version { map, lock }, crash, random)
            }
        }
        Ok(())
    }

    /// Gives a stopped server a much higher term, as if it had campaigned alone for a long time.
    fn raise_term(&mut self, server: Node, terms: u64) -> Check {
        let (mut storage, found) = match recover(&self.servers[server].disk, self.settings.segment_bytes) {
            // The server restarts without a change.
            Err(StorageError::Full(_)) => return Ok(()),
            opened => opened.map_err(|error| storage_failed(server, error))?,
        };
        check_recovery(&mut self.history, server, &found.recovered, &found.entries).at_server(server)?;
        let raised = HardState { term: Term(found.recovered.hard_state.term.0 + terms), voted_for: None };
        let batch = WriteBatch { hard_state: Some(raised), ..WriteBatch::default() };
        self.checkers.on_write(&mut self.history, server, u64::MAX, &batch)?;
        match storage.write(&batch) {
            Ok(()) => complete_write(&mut self.history, server, u64::MAX),
            // The term may be durable anyway.
            Err(StorageError::Full(_)) => Ok(()),
            Err(error) => Err(storage_failed(server, error)),
        }
    }

    /// A storage thread begins a task. The disk may fail in it.
    pub(crate) fn begin_task(&mut self, server: Node, lane: usize) {
        let leads = self.leader() == Some(server);
        let at = &mut self.servers[server];
        let Some(task) = at.process.as_ref().and_then(|process| process.threads.next(lane)) else { return };
        let failing = at.faults.failing.filter(|_| self.faults.enabled);
        at.disk.lock().fail_next(failing.and_then(|failing| failing.failing_call(task, leads)));
        let is_slow = |fault: &ActiveFault| fault.class == Class::SlowFollower && fault.node != Some(server);
        match task.moment() {
            Some(WriteKind::Snapshot) if at.faults.snaps => self.coverage.fault(Class::FrequentSnapshots),
            Some(WriteKind::Compact) if self.faults.active.values().any(is_slow) => {
                self.coverage.fault(Class::SlowFollower)
            }
            _ => {}
        }
    }

    /// A storage task has returned without an error. A failed read in it does not end the process.
    pub(crate) fn look_for_failed_read(&mut self, server: Node) {
        let at = &mut self.servers[server];
        let has_failed =
            |planned: &mut PlannedCrash| planned.class == Class::ReadFailure && at.disk.lock().failed;
        if at.faults.failing.take_if(has_failed).is_some() {
            at.damage.ever = true;
            self.coverage.fault(Class::ReadFailure);
        }
    }

    /// A storage task has failed. If that was planned, the server stops, and its next process recovers.
    pub(crate) fn task_fails(&mut self, server: Node, lane: usize, error: &StorageError) -> Check {
        let epoch = self.servers[server].epoch;
        let at = &mut self.servers[server];
        let is_damage = matches!(error, StorageError::Corrupt(_) | StorageError::BadSnapshot(_));
        if let Some(armed) = at.faults.failing.filter(|_| at.disk.lock().failed) {
            // After a failed write or sync, the storage must refuse all further writes.
            let refuses =
                lane != LOG || at.process.as_mut().is_none_or(|process| process.threads.is_poisoned());
            check!(
                Invariant::StorageContract,
                refuses,
                "server {} goes on writing after {error}",
                id_of(server)
            )?;
            let wait = Random::of(armed.seed).exponential(self.settings.disk_latency.1);
            self.crash_after(wait, server, armed);
        } else if is_damage && self.profile == Profile::Core && self.history.disk(server).harmed {
            self.trace.change(self.now, || format!("server {} stops: {error}", id_of(server)));
            self.coverage.count(Situation::ReadRefused, 1);
            self.relapse_after(self.settings.longest_election(), server, mix(epoch.into(), server as u64));
        } else {
            return Err(storage_failed(server, error));
        }
        self.trace_change(Actor::Server(server), |_| format!("has a failed disk: {error}"));
        // The server hands over leadership and no longer uses the disk.
        let at = &mut self.servers[server];
        at.disk.lock().break_off();
        at.faults.broken = true;
        at.inbox.push_back(Input::Common(EngineInput::DiskFailed(error.to_string())));
        self.wake_after(1, server);
        Ok(())
    }

    /// Whether the state machine panics in this step. Then no output of the step leaves the process.
    pub(crate) fn panics(&mut self, server: Node) -> bool {
        let at = &self.servers[server];
        let is_due =
            |after| self.faults.enabled && at.raft().is_some_and(|raft| raft.applied_index() > after);
        let Some((_, crash)) = at.faults.panics.filter(|(after, _)| is_due(*after)) else { return false };
        self.crash_as_armed(server, crash);
        true
    }

    /// Tries delayed tasks again.
    pub(crate) fn on_room(&mut self, server: Node, lane: usize) -> Check {
        let hung = self.servers[server].hung > 0;
        if lane == LOG || hung {
            self.server_after(AGAIN, server, move |world| world.on_room(server, lane));
        }
        let Some(process) = self.servers[server].process.as_mut().filter(|_| !hung) else { return Ok(()) };
        let told = process.threads.try_again(lane);
        self.start_lane(server, lane)?;
        told.into_iter().try_for_each(|input| self.give(server, Input::Common(input)))
    }

    /// A thread has begun a task. Counts the fault if the disk was full.
    pub(crate) fn look_for_room(&mut self, server: Node) {
        let at = &mut self.servers[server];
        if at.disk.lock().take_refused() && std::mem::take(&mut at.damage.filled) {
            self.coverage.fault(Class::FullDisk);
        }
        if at
            .process
            .as_mut()
            .is_some_and(|process| std::mem::take(&mut process.threads.shortage.has_reclaimed))
        {
            self.coverage.count(Situation::SpaceReclaimed, 1);
        }
        if at.process.as_mut().is_some_and(|process| std::mem::take(&mut process.threads.shortage.holds)) {
            self.server_after(SNAPSHOT_AGAIN, server, move |world| world.on_room(server, SNAPSHOTS));
        }
    }

    /// Counts situations of full disks.
    pub(crate) fn count_room(&mut self, server: Node, input: &EngineInput) {
        self.coverage.count(Situation::WriteRefused, u64::from(matches!(input, EngineInput::NotWritten(..))));
        let is_tight = matches!(input, EngineInput::Space(space) if space.is_tight);
        self.coverage.count(Situation::TightVolume, u64::from(is_tight));
        if let EngineInput::Room(room) = input {
            let state = if *room { "has room on its disk again" } else { "has a full disk" };
            self.trace_change(Actor::Server(server), |_| state.into());
            self.coverage.count(if *room { Situation::RoomAgain } else { Situation::DiskFull }, 1);
        }
    }
}

/// The violation if a storage fails without a fault.
pub(crate) fn storage_failed(server: Node, error: impl std::fmt::Display) -> Failure {
    Failure {
        invariant: Invariant::StorageContract,
        detail: format!("server {}: {error}", id_of(server)),
        subject: Some(Actor::Server(server)),
    }
}
