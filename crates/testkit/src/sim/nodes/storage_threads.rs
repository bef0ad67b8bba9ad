//! Simulates a server's storage threads, which the code also calls *lanes*.
//!
//! Each thread runs a task on the simulated disk immediately, but reports the result to the server later.

use std::collections::VecDeque;
use std::io::{self, Write};

use atomix_engine::{Input, Output, Reading, SpaceTask};
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, EntryId, Index};
use atomix_raft::ChunkOutcome;
use atomix_session::SnapshotSource;
use atomix_storage::{Received, Recovered, SnapshotWriter, Storage, StorageError, StorageReader};
use atomix_storage_file::{FileOptions, FileStorage};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::sim::devices::disk::{Job, SimDisk};

/// The threads: for the log, for written snapshots, and for reads.
pub(crate) const LANES: usize = 3;
pub(crate) const LOG: usize = 0;
pub(crate) const SNAPSHOTS: usize = 1;
pub(crate) const READS: usize = 2;

/// A task of a storage thread.
#[expect(clippy::large_enum_variant, reason = "nearly every task is an output")]
pub(crate) enum Task {
    /// Carries out an output of the server.
    Do(Output),
    /// Looks whether there is room.
    Look,
}

/// Returns the thread for an output, unless the output is not for the storage.
pub(crate) fn lane_of(output: &Output) -> Option<usize> {
    match output {
        Output::Write(..) | Output::Probe | Output::Publish(_) | Output::Compact(_) => Some(LOG),
        Output::Space(_) | Output::BeginRepair | Output::FinishRepair | Output::AcknowledgeCopy => Some(LOG),
        Output::Measure(_) | Output::Checksums(_) | Output::EncodeBackup(..) | Output::Scrub(_) => {
            Some(READS)
        }
        Output::TakeSnapshot(..) | Output::WriteChunk { .. } => Some(SNAPSHOTS),
        Output::Fetch { .. } | Output::ReadChunk { .. } | Output::ReadBackup { .. } => Some(READS),
        Output::LoadSnapshot(_) | Output::Restore(..) | Output::Retire(_) => Some(READS),
        _ => None,
    }
}

impl Task {
    /// Number of syncs of the log's thread that a throttled disk delays.
    pub(crate) fn syncs(&self) -> u64 {
        match self {
            Task::Do(Output::Write(_, batch)) if batch.hard_state.is_some() => 2,
            Task::Do(Output::Space(SpaceTask::KeepFree(_))) => 0,
            Task::Do(output) => u64::from(lane_of(output) == Some(LOG)),
            Task::Look => 0,
        }
    }

    /// The kind of write, if the task writes.
    pub(crate) fn moment(&self) -> Option<WriteKind> {
        match self {
            Task::Do(Output::Write(..) | Output::BeginRepair) => Some(WriteKind::Write),
            Task::Do(Output::Publish(_)) => Some(WriteKind::Publish),
            Task::Do(Output::Compact(_) | Output::Space(SpaceTask::Reclaim) | Output::FinishRepair) => {
                Some(WriteKind::Compact)
            }
            Task::Do(Output::TakeSnapshot(..) | Output::WriteChunk { .. }) => Some(WriteKind::Snapshot),
            _ => None,
        }
    }
}

/// Complete content of a snapshot that was written or read.
#[derive(Debug)]
pub(crate) enum Content {
    Written(EntryId, Bytes),
    Read(EntryId, Bytes),
}

/// A kind of write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WriteKind {
    /// A batch.
    Write,
    /// A batch that begins a new segment.
    Roll,
    Compact,
    Publish,
    Snapshot,
}

/// A task that was carried out and not reported yet.
#[derive(Debug, Default)]
pub(crate) struct UnreportedTask {
    pub(crate) job: Job,
    pub(crate) reports: Vec<Input>,
    pub(crate) content: Option<Content>,
    moment: Option<WriteKind>,
}

#[derive(Default)]
struct Lane {
    queue: VecDeque<Task>,
    running: Option<UnreportedTask>,
}

/// The storage threads of one process.
pub(crate) struct Threads {
    disk: SimDisk,
    storage: FileStorage,
    writer: Box<dyn SnapshotWriter>,
    reader: Box<dyn StorageReader>,
    lanes: [Lane; LANES],
    pub(crate) shortage: Shortage,
    /// Whether the server learns of corruption and repairs it. Consensus alone can't, so its disk fails instead.
    pub(crate) reports_damage: bool,
}

/// What the threads know of a full disk, and the work that waits for room.
#[derive(Default)]
pub(crate) struct Shortage {
    /// Whether the disk was full at the last report.
    pub(crate) is_full: bool,
    /// Whether a write was refused since the last look.
    refused: bool,
    /// Snapshots that wait for room to be published.
    waiting: VecDeque<SnapshotMeta>,
    /// Chunks that found no room. Their answers are delayed, or the sender would begin again at once.
    held: Vec<EntryId>,
    /// Whether the snapshot thread has delayed a task since the last call.
    pub(crate) holds: bool,
    /// Whether the storage has given space back since the last call.
    pub(crate) has_reclaimed: bool,
}

/// Result of a start.
pub(crate) struct DiskContent {
    pub(crate) recovered: Recovered,
    pub(crate) entries: Vec<Entry>,
    pub(crate) snapshot: Option<Bytes>,
}

impl Threads {
    /// Opens the disk and recovers. The operations belong to a job until the disk completes the job, or a
    /// crash.
    pub(crate) fn open(disk: &SimDisk, segment_bytes: u64) -> Result<(Self, DiskContent, Job), StorageError> {
        let job = disk.lock().begin();
        let (mut storage, mut found) = recover(disk, segment_bytes)?;
        let writer = storage.snapshot_writer()?;
        let mut reader = storage.reader()?;
        if let Some(meta) = &found.recovered.snapshot {
            found.snapshot = Some(atomix_storage::load(reader.as_mut(), meta)?);
        }
        disk.lock().current = None;
        Ok((
            Threads {
                disk: disk.clone(),
                storage,
                writer,
                reader,
                lanes: Default::default(),
                shortage: Shortage::default(),
                reports_damage: false,
            },
            found,
            job,
        ))
    }

    /// Adds an output to the tasks of its thread.
    pub(crate) fn push(&mut self, lane: usize, output: Output) {
        let Lane { queue, running } = &mut self.lanes[lane];
        // A received snapshot replaces an own one that is being written.
        if let Output::WriteChunk { meta, .. } = &output {
            queue.retain(|task| !matches!(task, Task::Do(Output::TakeSnapshot(..))));
            if let Some(running) = running {
                running.reports.retain(|report| !matches!(report, Input::SnapshotTaken(_)));
            }
            if !self.shortage.held.is_empty() {
                return self.shortage.held.push(meta.last);
            }
        }
        queue.push_back(Task::Do(output));
    }

    /// Begins the next task if the thread is idle.
    pub(crate) fn start(&mut self, lane: usize) -> Result<Option<Job>, StorageError> {
        let Lane { queue, running: None } = &mut self.lanes[lane] else { return Ok(None) };
        let Some(task) = queue.pop_front() else { return Ok(None) };
        let mut running = UnreportedTask {
            job: self.disk.lock().begin(),
            moment: task.moment(),
            ..UnreportedTask::default()
        };
        self.carry_out(task, &mut running)?;
        self.disk.lock().current = None;
        Ok(Some(self.lanes[lane].running.insert(running).job))
    }

    /// The next task of an idle thread.
    pub(crate) fn next(&self, lane: usize) -> Option<&Task> {
        self.lanes[lane].queue.front().filter(|_| self.lanes[lane].running.is_none())
    }

    /// Whether a thread is writing something of this kind.
    pub(crate) fn is_at(&self, lane: usize, moment: WriteKind) -> bool {
        let Some(running) = &self.lanes[lane].running else { return false };
        match moment {
            WriteKind::Write => lane == LOG,
            WriteKind::Roll => lane == LOG && self.disk.lock().has_allocated(running.job),
            other => running.moment == Some(other),
        }
    }

    /// Whether the storage refuses all further writes.
    pub(crate) fn is_poisoned(&mut self) -> bool {
        self.storage.compact(Index::ZERO).is_err()
    }

    /// Threads with their current jobs.
    pub(crate) fn running(&self) -> Vec<(usize, Job)> {
        let job = |(lane, at): (usize, &Lane)| at.running.as_ref().map(|running| (lane, running.job));
        self.lanes.iter().enumerate().filter_map(job).collect()
    }

    /// Completes a job, if the thread still works on it.
    pub(crate) fn done(&mut self, lane: usize, job: Job) -> Option<UnreportedTask> {
        let running = self.lanes[lane].running.take_if(|running| running.job == job)?;
        self.disk.lock().complete(running.job);
        Some(running)
    }

    /// Carries out a task, and records its results in `run`.
    fn carry_out(&mut self, task: Task, run: &mut UnreportedTask) -> Result<(), StorageError> {
        match task {
            Task::Do(Output::Write(token, batch)) => {
                if unless_full(self.storage.write(&batch))?.is_some() {
                    run.reports.push(Input::Written(token));
                    return Ok(());
                }
                self.storage.has_room()?;
                self.shortage.refused = true;
                run.reports.push(Input::NotWritten(token, batch));
                if !self.shortage.is_full {
                    self.shortage.is_full = true;
                    run.reports.push(Input::Room(false));
                }
            }
            Task::Do(Output::Publish(meta)) => {
                let waiting = &mut self.shortage.waiting;
                waiting.push_back(meta);
                if unless_full(self.storage.publish(&waiting[0]))?.is_some() {
                    run.reports.extend(waiting.pop_front().map(|meta| Input::Published(meta.last)));
                }
            }
            Task::Do(Output::Compact(through)) => {
                self.storage.compact(through)?;
                self.publish_again();
            }
            Task::Do(Output::Probe) => run.reports.push(Input::Probed(self.storage.probe()?)),
            Task::Do(Output::Space(SpaceTask::KeepFree(bytes))) => self.storage.keep_free(bytes),
            Task::Do(Output::Space(SpaceTask::PrepareReclaim)) => self.storage.prepare_reclaim()?,
            Task::Do(Output::Space(SpaceTask::Reclaim)) => {
                self.storage.reclaim()?;
                self.shortage.has_reclaimed = true;
            }
            Task::Do(Output::BeginRepair) => self.storage.begin_repair()?,
            Task::Do(Output::AcknowledgeCopy) => self.storage.acknowledge_copy(),
            Task::Do(Output::FinishRepair) => {
                run.reports.push(Input::RepairFinished(self.storage.finish_repair()?))
            }
            Task::Look => {
                run.reports.extend(self.storage.space().map(Input::Space));
                let damage = self.storage.find_damage().filter(|_| self.reports_damage);
                run.reports.extend(damage.map(|damage| Input::Corrupt(Reading::Nothing, damage)));
                // The server repeats a refused write when it gets any such input.
                let Shortage { is_full, refused, .. } = &mut self.shortage;
                let room = self.storage.has_room()? && !*refused;
                let has_changed = room == *is_full;
                if *refused || has_changed {
                    run.reports.push(Input::Room(room));
                }
                *is_full = !room;
                *refused = false;
            }
            Task::Do(output) => {
                let reading = output.reading().filter(|_| self.reports_damage);
                match (reading, self.answer(output, &mut run.content)) {
                    (Some(reading), Err(StorageError::Corrupt(damage) | StorageError::Failed(damage))) => {
                        run.reports.push(Input::Corrupt(reading, damage));
                    }
                    (_, answer) => run.reports.extend(answer?),
                }
            }
        }
        Ok(())
    }

    /// Writes a snapshot or reads. Returns the input for the server, and sets `content` to a whole snapshot.
    fn answer(&mut self, task: Output, content: &mut Option<Content>) -> Result<Option<Input>, StorageError> {
        let mut load = |meta: &SnapshotMeta| {
            let loaded = atomix_storage::load(self.reader.as_mut(), meta);
            loaded.inspect(|bytes| *content = Some(Content::Read(meta.last, bytes.clone())))
        };
        Ok(Some(match task {
            Output::LoadSnapshot(meta) => Input::SnapshotLoaded(meta.last, load(&meta)?),
            Output::Restore(meta, restoring) => {
                Input::Restored(meta.last, restoring.read(&mut &load(&meta)?[..], meta.size))
            }
            Output::Fetch { to, from, through, bytes } => {
                Input::Fetched { to, from, entries: self.reader.entries(from, through, bytes)? }
            }
            Output::ReadChunk { to, meta: SnapshotMeta { last, .. }, offset, bytes } => {
                Input::ChunkRead { to, last, offset, data: self.reader.snapshot(last, offset, bytes)? }
            }
            Output::ReadBackup { link, last, offset, bytes } => {
                Input::BackupRead { link, offset, data: self.reader.snapshot(last, offset, bytes)? }
            }
            Output::TakeSnapshot(mut meta, mut source) => {
                let Some(bytes) = unless_full(self.take(&mut meta, &mut *source))? else {
                    unless_full(self.writer.begin(meta.last))?;
                    return Ok(Some(Input::SnapshotDiskFull(meta.last)));
                };
                *content = Some(Content::Written(meta.last, bytes));
                Input::SnapshotTaken(meta)
            }
            Output::WriteChunk { meta, offset, data, done } => {
                let received = atomix_storage::receive(self.writer.as_mut(), &meta, offset, &data, done);
                let outcome = match unless_full(received)? {
                    Some(Received::Next(next)) => ChunkOutcome::Next(next),
                    Some(Received::Whole) => ChunkOutcome::Whole,
                    Some(Received::Bad) => ChunkOutcome::Bad,
                    None => return self.hold(meta.last),
                };
                Input::ChunkWritten { last: meta.last, outcome }
            }
            Output::Scrub(step) => {
                Input::Scrubbed(self.reader.scrub(step.bytes)?.expect("files have a scrub"))
            }
            Output::Measure(measurement) => Input::Measured(measurement.run()),
            Output::Checksums(work) => Input::Checksums(work()),
            Output::EncodeBackup(mut meta, mut source) => {
                let mut bytes = Vec::new();
                source.write_to(&mut bytes).map_err(|error| StorageError::Failed(error.to_string()))?;
                meta.size = bytes.len() as u64;
                meta.checksum = crc32c::crc32c(&bytes);
                Input::BackupEncoded(Some((meta, bytes.into())))
            }
            // A retired state is only dropped.
            _ => return Ok(None),
        }))
    }

    /// Writes an own snapshot. Returns its content.
    fn take(&mut self, meta: &mut SnapshotMeta, of: &mut dyn SnapshotSource) -> Result<Bytes, StorageError> {
        self.writer.begin(meta.last)?;
        let mut sink = Sink { writer: self.writer.as_mut(), result: Ok(()), copy: Vec::new() };
        let written = of.write_to(&mut sink).map_err(|error| StorageError::Failed(error.to_string()));
        sink.result.and(written)?;
        (meta.size, meta.checksum) = sink.writer.written();
        sink.writer.finish(meta)?;
        Ok(sink.copy.into())
    }

    /// Delays the answers to the chunks of a snapshot that found no room, and removes its incomplete file.
    fn hold(&mut self, last: EntryId) -> Result<Option<Input>, StorageError> {
        unless_full(self.writer.begin(last))?;
        self.shortage.held.push(last);
        for task in self.lanes[SNAPSHOTS].queue.drain(..) {
            let Task::Do(Output::WriteChunk { meta, .. }) = task else { continue };
            self.shortage.held.push(meta.last);
        }
        self.shortage.holds = true;
        Ok(None)
    }

    /// Tries to publish the next waiting snapshot.
    fn publish_again(&mut self) {
        if let Some(meta) = self.shortage.waiting.pop_front() {
            self.lanes[LOG].queue.push_front(Task::Do(Output::Publish(meta)));
        }
    }

    /// Tries delayed tasks again. Returns the inputs for the server.
    pub(crate) fn try_again(&mut self, lane: usize) -> Vec<Input> {
        let queue = &mut self.lanes[lane].queue;
        if lane == LOG {
            if queue.is_empty() {
                queue.push_back(Task::Look);
            }
            self.publish_again();
            return Vec::new();
        }
        let bad = |last| Input::ChunkWritten { last, outcome: ChunkOutcome::Bad };
        self.shortage.held.drain(..).map(bad).collect()
    }
}

/// Opens a disk and reads its log. Does not read the content of the snapshot.
pub(crate) fn recover(
    disk: &SimDisk,
    segment_bytes: u64,
) -> Result<(FileStorage, DiskContent), StorageError> {
    // A start refuses a directory with an unreadable sector, so the operator has had them remapped.
    disk.lock().corruption.unreadable.clear();
    let mut storage = FileStorage::open(Box::new(disk.clone()), FileOptions { segment_bytes })?;
    let mut entries = Vec::new();
    let recovered = storage.recover(&mut |entry| entries.push(entry))?;
    Ok((storage, DiskContent { recovered, entries, snapshot: None }))
}

/// Turns the error of a full disk into `None`.
fn unless_full<T>(result: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    if matches!(result, Err(StorageError::Full(_))) { Ok(None) } else { result.map(Some) }
}

/// Passes a snapshot on to the storage until the first error, and keeps a copy.
struct Sink<'a> {
    writer: &'a mut dyn SnapshotWriter,
    result: Result<(), StorageError>,
    copy: Vec<u8>,
}

impl Write for Sink<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.result = self.result.clone().and_then(|()| self.writer.write(data));
        self.result.clone().map_err(io::Error::other)?;
        self.copy.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
