//! The storage thread. It recovers the state, then writes batches, publishes snapshots and compacts the log, in the
//! order of its jobs.
//!
//! A full disk is the only error that does not end it. Then a write that finds no room is returned to the engine, and
//! a snapshot waits to be published. The thread checks once a second whether there is room again.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use atomix_engine::{Input, Recovered};
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Index, WriteBatch};
use atomix_storage::{SnapshotWriter, Storage, StorageError, StorageReader, load};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use metrics::Histogram;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use tracing::debug;

use crate::ServerError;

/// Interval between two checks for free space, and between two attempts of an operation that found none.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);

/// Message from a disk thread to the event loop: the engine's next input, or the error that ended the thread. The
/// channel needs no limit, because the engine requests only one write at a time, and one chunk per follower.
pub(crate) type Done = Result<Input, ServerError>;

/// A job for the storage thread.
pub(crate) enum Job {
    Write(u64, WriteBatch),
    Publish(SnapshotMeta),
    Compact(Index),
    /// Sets the histogram of later writes. Its label is known only once the server listens.
    Measure(Histogram),
}

/// The recovered state, with the objects that write snapshots and read.
pub(crate) struct Opened {
    pub(crate) recovered: Recovered,
    pub(crate) writer: Box<dyn SnapshotWriter>,
    pub(crate) reader: Box<dyn StorageReader>,
}

/// A thread that handles jobs until their sender is dropped. Only [`Worker::join`] waits for its end.
pub(crate) struct Worker<J> {
    jobs: Sender<J>,
    thread: JoinHandle<()>,
}

impl<J: Send + 'static> Worker<J> {
    /// Runs `work` on a new thread. A panic is reported like an error.
    pub(crate) fn spawn(
        name: &str,
        done: UnboundedSender<Done>,
        work: impl FnOnce(&Receiver<J>, &UnboundedSender<Done>) + Send + 'static,
    ) -> Result<Self, ServerError> {
        let (jobs, receiver) = unbounded();
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| work(&receiver, &done))) {
                let _ = done.send(Err(ServerError::Panicked(panic_message(&*panic))));
            }
        });
        let thread = thread.map_err(|error| ServerError::System(format!("can't start a thread: {error}")))?;
        Ok(Worker { jobs, thread })
    }

    /// Queues a job. If the thread has ended, the job is dropped; the thread has already reported why it ended.
    pub(crate) fn give(&self, job: J) {
        let _ = self.jobs.send(job);
    }

    /// Waits until the thread has finished all its jobs. Blocks.
    pub(crate) fn join(self) {
        drop(self.jobs);
        let _ = self.thread.join();
    }
}

/// Starts the storage thread, which first recovers the stored state.
pub(crate) fn start(
    storage: Box<dyn Storage>,
    done: UnboundedSender<Done>,
    opened: oneshot::Sender<Result<Opened, StorageError>>,
) -> Result<Worker<Job>, ServerError> {
    Worker::spawn("atomix-storage", done, move |jobs, done| {
        let mut storage = storage;
        let recovered = open(&mut *storage);
        let failed = recovered.is_err();
        if opened.send(recovered).is_err() || failed {
            return;
        }
        if let Err(error) = StorageLoop::new(&mut *storage, jobs, done).work() {
            let _ = done.send(Err(ServerError::Storage(error)));
        }
    })
}

/// State of the storage thread.
struct StorageLoop<'a> {
    storage: &'a mut dyn Storage,
    jobs: &'a Receiver<Job>,
    done: &'a UnboundedSender<Done>,
    /// Snapshots that wait to be published, because there was no room.
    waiting: VecDeque<SnapshotMeta>,
    /// Index up to which the log may be compacted, if there was no room for the compaction.
    compactable: Option<Index>,
    /// Whether a write found no room since the last check. Then the disk counts as full, even if
    /// [`Storage::has_room`] returns true.
    refused: bool,
    /// Whether there was room, as last reported to the engine.
    room: bool,
    /// Time of the last check.
    last_check: Instant,
    /// Durations of writes, each until it is durable.
    syncs: Histogram,
}

impl<'a> StorageLoop<'a> {
    fn new(storage: &'a mut dyn Storage, jobs: &'a Receiver<Job>, done: &'a UnboundedSender<Done>) -> Self {
        let (waiting, last_check) = (VecDeque::new(), Instant::now());
        StorageLoop {
            storage,
            jobs,
            done,
            waiting,
            compactable: None,
            refused: false,
            room: true,
            last_check,
            syncs: Histogram::noop(),
        }
    }

    /// Handles jobs until their sender is dropped.
    fn work(mut self) -> Result<(), StorageError> {
        // If the server starts on a full disk, the engine must know at once.
        self.check_room()?;
        loop {
            match self.jobs.recv_timeout(self.until_next_check()) {
                Ok(job) => self.carry_out(job)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            // While there is room, check after every job: one second of writes could use up the reserve.
            if self.room || self.until_next_check().is_zero() {
                self.check_room()?;
            }
        }
    }

    fn carry_out(&mut self, job: Job) -> Result<(), StorageError> {
        match job {
            Job::Write(token, batch) => {
                let (done, begun) = (self.done, Instant::now());
                let written = self.storage.write_and_tell(&batch, &mut || {
                    self.syncs.record(begun.elapsed());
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
                        self.report_room(false);
                    }
                    Err(error) => return Err(error),
                }
            }
            Job::Measure(syncs) => self.syncs = syncs,
            Job::Publish(meta) => {
                self.waiting.push_back(meta);
                self.publish()?;
            }
            Job::Compact(through) => {
                self.compactable = Some(through);
                self.compact()?;
                self.publish()?;
            }
        }
        Ok(())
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

    /// Publishes waiting snapshots in order, as far as there is room.
    fn publish(&mut self) -> Result<(), StorageError> {
        while let Some(meta) = self.waiting.front() {
            match self.storage.publish(meta) {
                Ok(()) => self.report(Input::Published(meta.last)),
                Err(StorageError::Full(detail)) => {
                    debug!(detail, "no space left to publish a snapshot; trying again in a second");
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
            self.waiting.pop_front();
        }
        Ok(())
    }

    fn until_next_check(&self) -> Duration {
        ROOM_INTERVAL.saturating_sub(self.last_check.elapsed())
    }

    /// Repeats operations that found no room, checks for room, and reports a change. After a refused write it always
    /// reports, because the engine then repeats the write.
    fn check_room(&mut self) -> Result<(), StorageError> {
        self.compact()?;
        self.publish()?;
        let room = self.storage.has_room()?;
        self.last_check = Instant::now();
        if std::mem::take(&mut self.refused) {
            self.room = false;
            self.report(Input::Room(false));
        } else {
            self.report_room(room);
        }
        Ok(())
    }

    fn report_room(&mut self, room: bool) {
        if std::mem::replace(&mut self.room, room) != room {
            self.report(Input::Room(room));
        }
    }

    fn report(&self, input: Input) {
        let _ = self.done.send(Ok(input));
    }
}

fn open(storage: &mut dyn Storage) -> Result<Opened, StorageError> {
    let mut entries = Vec::new();
    let found = storage.recover(&mut |entry| entries.push(entry))?;
    let writer = storage.snapshot_writer()?;
    let mut reader = storage.reader()?;
    let read = |meta| load(&mut *reader, &meta).map(|bytes| (meta, bytes));
    let snapshot = found.snapshot.map(read).transpose()?;
    let recovered = Recovered {
        identity: found.identity,
        hard_state: found.hard_state,
        configuration: found.configuration,
        repair_until: found.abstention,
        damage: found.damage,
        may_be_a_copy: storage.may_be_a_copy(),
        snapshot,
        entries,
    };
    Ok(Opened { recovered, writer, reader })
}

/// Returns the message of a panic.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "panic without a message".into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use atomix_protocol::{ClusterTime, Configuration, Entry, EntryId, HardState, Term};
    use atomix_storage::MemoryStorage;
    use parking_lot::Mutex;
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    use super::*;

    /// A storage in memory that has room only after `until` checks, or after a compaction.
    struct Full {
        storage: MemoryStorage,
        looks: u32,
        until: u32,
        /// Whether publishing a snapshot needs room too.
        snapshots: bool,
        done: Arc<Mutex<Vec<&'static str>>>,
    }

    impl Full {
        fn is_roomy(&self) -> bool {
            self.looks >= self.until || self.done.lock().contains(&"compact")
        }
    }

    impl Storage for Full {
        fn recover(
            &mut self,
            entry: &mut dyn FnMut(Entry),
        ) -> Result<atomix_storage::Recovered, StorageError> {
            self.storage.recover(entry)
        }

        fn write(&mut self, _: &WriteBatch) -> Result<(), StorageError> {
            let room = self.is_roomy();
            self.done.lock().push(if room { "write" } else { "full" });
            if room { Ok(()) } else { Err(StorageError::Full("of a test".into())) }
        }

        fn publish(&mut self, _: &SnapshotMeta) -> Result<(), StorageError> {
            let room = !self.snapshots || self.is_roomy();
            self.done.lock().push(if room { "publish" } else { "no publish" });
            if room { Ok(()) } else { Err(StorageError::Full("of a test".into())) }
        }

        fn compact(&mut self, _: Index) -> Result<(), StorageError> {
            self.done.lock().push("compact");
            Ok(())
        }

        fn has_room(&mut self) -> Result<bool, StorageError> {
            self.looks += 1;
            Ok(self.is_roomy())
        }

        fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
            self.storage.snapshot_writer()
        }

        fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
            self.storage.reader()
        }
    }

    /// A storage thread with its reports and the operations that it has carried out.
    struct Run {
        worker: Worker<Job>,
        reported: UnboundedReceiver<Done>,
        done: Arc<Mutex<Vec<&'static str>>>,
    }

    fn run(until: u32, jobs: Vec<Job>) -> Run {
        run_with(false, until, jobs)
    }

    fn run_with(snapshots: bool, until: u32, jobs: Vec<Job>) -> Run {
        let done = Arc::<Mutex<Vec<_>>>::default();
        let storage = Full { storage: MemoryStorage::new(), looks: 0, until, snapshots, done: done.clone() };
        let ((report, reported), (opened, opening)) = (unbounded_channel(), oneshot::channel());
        let worker = start(Box::new(storage), report, opened).expect("a thread");
        opening.blocking_recv().expect("it runs").expect("memory");
        jobs.into_iter().for_each(|job| worker.give(job));
        Run { worker, reported, done }
    }

    fn publish() -> Job {
        Job::Publish(SnapshotMeta {
            last: EntryId::new(Term(1), Index(1)),
            time: ClusterTime::ZERO,
            configuration: Configuration::default(),
            size: 0,
            checksum: 0,
        })
    }

    #[test]
    fn a_write_without_room_is_given_back_and_asked_for_again() {
        let written = WriteBatch { hard_state: Some(HardState::default()), ..WriteBatch::default() };
        let mut run = run(3, vec![Job::Write(7, written.clone())]);
        let mut next = || run.reported.blocking_recv().expect("it runs").expect("not final");
        assert!(matches!(next(), Input::Room(false)), "the first check comes at the start");
        assert!(matches!(next(), Input::NotWritten(7, batch) if batch == written));
        // After a refused write, each check is reported, so that the engine can repeat the write.
        assert!(matches!(next(), Input::Room(false)));
        run.worker.give(Job::Write(8, written));
        assert!(matches!(next(), Input::Written(8)));
        assert!(matches!(next(), Input::Room(true)));
        let done = run.done.lock().clone();
        assert_eq!(done, ["full", "write"]);
        run.worker.join();
    }

    #[test]
    fn what_comes_behind_a_write_without_room_does_not_wait_for_it() {
        let jobs = vec![Job::Write(1, WriteBatch::default()), publish(), Job::Compact(Index(1)), publish()];
        let mut run = run(u32::MAX, jobs);
        let mut published = 0;
        while published < 2 {
            let reported = run.reported.blocking_recv().expect("it runs").expect("not final");
            published += u32::from(matches!(reported, Input::Published(_)));
        }
        run.worker.join();
        assert_eq!(*run.done.lock(), ["full", "publish", "compact", "publish"]);
    }

    #[test]
    fn a_snapshot_without_room_is_published_when_compaction_has_made_some() {
        let mut run = run_with(true, u32::MAX, vec![publish(), Job::Compact(Index(1))]);
        let mut next = || run.reported.blocking_recv().expect("it runs").expect("not final");
        assert!(matches!(next(), Input::Room(false)));
        assert!(matches!(next(), Input::Published(_)));
        run.worker.join();
        assert_eq!(*run.done.lock(), ["no publish", "compact", "publish"]);
    }

    #[test]
    fn a_thread_without_room_ends_when_its_sender_is_dropped() {
        let mut run = run(u32::MAX, vec![Job::Write(1, WriteBatch::default())]);
        let mut next = || run.reported.blocking_recv().expect("it runs").expect("not final");
        assert!(matches!(next(), Input::Room(false)));
        assert!(matches!(next(), Input::NotWritten(1, _)));
        run.worker.join();
        while let Some(reported) = run.reported.blocking_recv() {
            assert!(
                matches!(reported, Ok(Input::Room(false))),
                "reported something else than the full disk: {reported:?}"
            );
        }
    }
}
