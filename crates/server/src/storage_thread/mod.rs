//! The storage thread. It recovers the state, then writes batches, publishes snapshots and compacts the log,
//! in the order of its jobs.
//!
//! A full disk is the only error that does not end it. Then a write that finds no space is returned to the
//! engine, and a snapshot waits to be published. The thread checks once a second whether there is space
//! again.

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

/// Interval between two checks for free space, and between two attempts of an operation that found none.
pub(crate) const SPACE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between two reports of the space while it is tight, and the thread has jobs.
const TIGHT_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between two looks for missing files.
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
    /// Looks for missing files now. The sender is dropped after the report.
    FindCorruption(oneshot::Sender<()>),
    /// Sets the data aside, and opens the empty storage.
    SetAside(Opening),
    /// Writes the [`SEAL`]. No other write may follow.
    Seal(oneshot::Sender<Result<(), StorageError>>),
    /// Tells a new engine whether there is space.
    ReportSpace,
    /// Sets the histogram of later writes. Its label is known only once the server listens.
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

/// State of the storage thread.
struct StorageLoop {
    host: Arc<dyn Host>,
    storage: Box<dyn Storage>,
    done: UnboundedSender<Done>,
    /// Snapshots that wait to be published, because there was no space.
    waiting: VecDeque<SnapshotMeta>,
    /// Index up to which the log may be compacted, if there was no space for the compaction.
    compactable: Option<Index>,
    /// Whether a write found no space since the last check. Then the disk counts as full, even if
    /// [`Storage::has_room`] returns true.
    refused: bool,
    /// Whether there was space, as last reported to the engine.
    room: bool,
    /// Time of the last check.
    last_check: LocalTime,
    /// Time at which the space is reported next.
    next_space: LocalTime,
    /// Time of the next look for missing files.
    next_corruption_check: LocalTime,
    /// Durations of writes, each until it is durable.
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

    /// Handles a job, if there is one. The first call has none: if the server starts on a full disk, the
    /// engine must know at once.
    fn work(&mut self, job: Option<Job>) -> Due {
        if let Some(job) = job {
            self.carry_out(job)?;
        }
        // The engine answers a full disk with a snapshot, and must know the space by then.
        if self.host.now() >= self.next_space {
            self.report_space();
        }
        if self.host.now() >= self.next_corruption_check {
            self.find_corruption();
        }
        // While there is space, check after every job: one second of writes could use up the reserve.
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

    // Implements D5 of protocol/disks.md.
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
                        // Lets the storage refill its reserve, if possible.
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
                // The compaction may have freed space for a snapshot that waits.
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

    /// Publishes waiting snapshots in order, as far as there is space.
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

    /// Repeats operations that found no space, checks for space, and reports a change. After a refused write
    /// it always reports, because the engine then repeats the write.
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
