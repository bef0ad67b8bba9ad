//! The storage thread, which recovers the stored state and then writes log batches, publishes snapshots and
//! compacts the log. Jobs run in the order in which they were submitted.
//!
//! Any storage error stops the thread, except for a full disk (D5). When the disk is full, the thread returns
//! a failed write to the engine, and postpones publishing and compaction. It then checks for free space once
//! a second.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use atomix_engine::{Input, Reading, SpaceTask};
use atomix_host::Host;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Index, LocalTime, WriteBatch};
use atomix_storage::{SEAL, Storage, StorageError};
use metrics::Histogram;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use tracing::debug;

use crate::ServerError;
use crate::opening::Opening;
use crate::worker::{Done, Due, Worker};

/// How often to check a full disk for free space, and to retry the operations that failed for lack of space.
pub(crate) const SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a busy storage thread reports the disk usage while the disk is nearly full.
const TIGHT_INTERVAL: Duration = Duration::from_millis(50);
/// The minimum interval between periodic checks for missing or corrupt files.
const CORRUPTION_INTERVAL: Duration = Duration::from_millis(500);

/// A job for the storage thread.
pub(crate) enum Job {
    Write(u64, WriteBatch),
    Probe,
    Publish(SnapshotMeta),
    Compact(Index),
    Space(SpaceTask),
    BeginRepair,
    FinishRepair,
    AcknowledgeCopy,
    /// Checks for missing or corrupt files immediately. The sender is dropped once any finding has been
    /// reported.
    FindCorruption(oneshot::Sender<()>),
    /// Moves the stored data aside and reopens the now empty storage, so that the server can rejoin the
    /// cluster.
    SetAside(Opening),
    /// Writes the [`SEAL`]. No other write may follow.
    Seal(oneshot::Sender<Result<(), StorageError>>),
    /// Reports whether the disk has free space. A new engine needs this report after it replaces the previous
    /// engine.
    ReportSpace,
    /// Sets the histogram that records write latencies. The histogram can't be created earlier because its
    /// label contains the server's address, which is only known once the server is listening.
    Measure(Histogram),
}

/// Starts the storage thread, which first recovers the stored state.
pub(crate) fn start(
    host: &Arc<dyn Host>,
    storage: Box<dyn Storage>,
    done: UnboundedSender<Done>,
    opening: Opening,
) -> Result<Worker<Job>, ServerError> {
    let mut state = StorageLoop::new(host.clone(), storage, done.clone());
    let mut opening = Some(opening);
    Worker::spawn(host, "atomix-storage", done, move |job, _| {
        if opening.take().is_some_and(|opening| !opening.run(&mut *state.storage)) {
            return Ok(None);
        }
        state.work(job)
    })
}

struct StorageLoop {
    host: Arc<dyn Host>,
    storage: Box<dyn Storage>,
    done: UnboundedSender<Done>,
    /// Snapshots that couldn't be published yet because the disk was full.
    waiting: VecDeque<SnapshotMeta>,
    /// The last log index to discard in a compaction that was postponed because the disk was full, if there
    /// is one.
    compactable: Option<Index>,
    /// Whether a write failed for lack of space since the last check. If so, the next check reports a full
    /// disk even if [`Storage::has_room`] returns `true`.
    refused: bool,
    /// Whether the disk has free space, as last reported to the engine.
    room: bool,
    /// When the thread last checked for free space.
    last_check: LocalTime,
    /// When to report the disk usage next.
    next_space: LocalTime,
    /// When to check for missing or corrupt files next.
    next_corruption_check: LocalTime,
    /// Records how long each write takes to become durable.
    syncs: Histogram,
}

impl StorageLoop {
    fn new(host: Arc<dyn Host>, storage: Box<dyn Storage>, done: UnboundedSender<Done>) -> Self {
        let waiting = VecDeque::new();
        let last_check = host.now();
        StorageLoop {
            host,
            storage,
            done,
            waiting,
            compactable: None,
            refused: false,
            room: true,
            last_check,
            next_space: last_check,
            next_corruption_check: last_check,
            syncs: Histogram::noop(),
        }
    }

    /// Runs `job`, if there is one, and then any periodic checks that are due.
    ///
    /// The worker also calls this method without a job when it starts, so the engine learns immediately if
    /// the disk is already full.
    fn work(&mut self, job: Option<Job>) -> Due {
        if let Some(job) = job {
            self.carry_out(job)?;
        }
        // Report the disk usage before checking for a full disk. The engine reacts to a full disk by taking a
        // snapshot, and needs the current usage for that.
        if self.host.now() >= self.next_space {
            self.report_space();
        }
        if self.host.now() >= self.next_corruption_check {
            self.find_corruption();
        }
        // As long as the disk has free space, check it after every job. Checking only once per second isn't
        // enough, because one second of writes could use up the reserved space.
        if self.room || self.host.now() >= self.last_check + SPACE_INTERVAL {
            self.check_space()?;
        }
        Ok(Some(self.last_check + SPACE_INTERVAL))
    }

    fn find_corruption(&mut self) {
        self.next_corruption_check = self.host.now() + CORRUPTION_INTERVAL;
        if let Some(damage) = self.storage.find_damage() {
            self.report(Input::Corrupt(Reading::Nothing, damage));
        }
    }

    // Implements D5 of protocol/disks.md: a full disk is tolerated, but any other storage error is fatal.
    fn carry_out(&mut self, job: Job) -> Result<(), StorageError> {
        match job {
            Job::Write(token, batch) => {
                let done = &self.done;
                let begun = self.host.now();
                let written = self.storage.write_and_tell(&batch, &mut || {
                    self.syncs.record(self.host.now().since(begun));
                    let _ = done.send(Ok(Input::Written(token)));
                });
                match written {
                    Ok(()) => {}
                    Err(StorageError::Full(detail)) => {
                        debug!(detail, "no space left for a write");
                        self.refused = true;
                        self.report(Input::NotWritten(token, batch));
                        // Call `has_room` only for its side effect, which lets the storage refill its
                        // reserved space.
                        self.storage.has_room()?;
                        self.report_disk_space(false);
                    }
                    Err(error) => return Err(error),
                }
            }
            Job::Probe => {
                let has_written = self.storage.probe()?;
                self.report(Input::Probed(has_written));
            }
            Job::Space(SpaceTask::KeepFree(bytes)) => self.storage.keep_free(bytes),
            Job::Space(SpaceTask::PrepareReclaim) => self.storage.prepare_reclaim()?,
            Job::Space(SpaceTask::Reclaim) => {
                self.storage.reclaim()?;
                self.report_space();
                self.check_space()?;
            }
            Job::BeginRepair => self.storage.begin_repair()?,
            Job::FinishRepair => {
                let is_complete = self.storage.finish_repair()?;
                self.report(Input::RepairFinished(is_complete));
            }
            Job::AcknowledgeCopy => self.storage.acknowledge_copy(),
            Job::FindCorruption(_waiter) => self.find_corruption(),
            Job::Measure(syncs) => self.syncs = syncs,
            Job::SetAside(opening) => {
                self.waiting.clear();
                self.compactable = None;
                if let Err(error) = self.storage.set_aside() {
                    opening.fail(error.clone());
                    return Err(error);
                }
                if !opening.run(&mut *self.storage) {
                    return Err(StorageError::Failed(
                        "the storage couldn't be reopened after its data was moved aside".into(),
                    ));
                }
            }
            Job::Seal(result) => self.seal(result)?,
            Job::ReportSpace => self.report(Input::Room(self.room)),
            Job::Publish(meta) => {
                self.waiting.push_back(meta);
                self.publish()?;
            }
            Job::Compact(through) => {
                self.compactable = Some(through);
                self.compact()?;
                // The compaction may have freed enough space to publish a postponed snapshot.
                self.publish()?;
            }
        }
        Ok(())
    }

    fn seal(&mut self, result: oneshot::Sender<Result<(), StorageError>>) -> Result<(), StorageError> {
        let written = self.storage.write(&WriteBatch { hard_state: Some(SEAL), ..WriteBatch::default() });
        _ = result.send(written.clone());
        if matches!(written, Err(StorageError::Full(_))) { Ok(()) } else { written }
    }

    fn compact(&mut self) -> Result<(), StorageError> {
        let Some(through) = self.compactable else { return Ok(()) };
        match self.storage.compact(through) {
            Ok(()) => self.compactable = None,
            Err(StorageError::Full(detail)) => debug!(detail, "no space left to compact the log"),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Publishes the waiting snapshots in order, and stops at the first one that doesn't fit.
    fn publish(&mut self) -> Result<(), StorageError> {
        while let Some(meta) = self.waiting.front() {
            match self.storage.publish(meta) {
                Ok(()) => self.report(Input::Published(meta.last)),
                Err(StorageError::Full(detail)) => {
                    debug!(detail, "no space left to publish a snapshot; retrying in a second");
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
            self.waiting.pop_front();
        }
        Ok(())
    }

    /// Retries postponed operations, checks for free space, and tells the engine if the result changed.
    ///
    /// After a write failed for lack of space, this method reports a full disk even if that isn't a change,
    /// because the report prompts the engine to retry the write.
    fn check_space(&mut self) -> Result<(), StorageError> {
        self.compact()?;
        self.publish()?;
        let room = self.storage.has_room()?;
        self.last_check = self.host.now();
        if std::mem::take(&mut self.refused) {
            self.room = false;
            self.report(Input::Room(false));
        } else {
            self.report_disk_space(room);
        }
        Ok(())
    }

    fn report_space(&mut self) {
        let space = self.storage.space();
        let is_tight = space.is_some_and(|space| space.is_tight);
        self.next_space = self.host.now() + if is_tight { TIGHT_INTERVAL } else { SPACE_INTERVAL / 2 };
        if let Some(space) = space {
            self.report(Input::Space(space));
        }
    }

    fn report_disk_space(&mut self, room: bool) {
        if self.room != room {
            self.room = room;
            self.report(Input::Room(room));
        }
    }

    fn report(&self, input: Input) {
        let _ = self.done.send(Ok(input));
    }
}

#[cfg(test)]
pub(crate) mod tests;
