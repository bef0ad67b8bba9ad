//! The storage thread. It recovers the state, then writes batches, publishes snapshots and compacts the log, in the
//! order of its jobs. The thread of a dedicated runtime takes jobs from the same queue.
//!
//! A full disk is the only error that does not end it. Then a write that finds no room is returned to the engine, and
//! a snapshot waits to be published. The thread checks once a second whether there is room again.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use atomix_engine::{Input, Recovered};
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Index, WriteBatch};
use atomix_storage::{SnapshotWriter, Storage, StorageError, StorageReader, load};
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, unbounded};
use metrics::Histogram;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use tracing::debug;

use crate::ServerError;
use crate::dedicated::run_here;
use crate::worker::{Done, Worker, panic_message};

/// Interval between two checks for free space, and between two attempts of an operation that found none.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);
/// A disk is fast if its writes take less than this on average.
const FAST: Duration = Duration::from_millis(1);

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

/// The storage with its queue of jobs. `None` before recovery, and after the end or a failure.
type Shared = Arc<Mutex<Option<StorageLoop>>>;

/// The event loop's end of the storage thread.
pub(crate) struct StorageThread {
    jobs: Sender<Job>,
    shared: Shared,
    /// Each message lets the thread look for jobs.
    thread: Worker<()>,
}

impl StorageThread {
    /// Queues a job for the storage thread.
    pub(crate) fn give(&self, job: Job) {
        let _ = self.jobs.send(job);
        self.thread.give(());
    }

    /// Queues a job. This thread carries it out, if its runtime allows that and the disk is idle and fast.
    pub(crate) fn give_or_keep(&self, job: Job) {
        let is_ready = |state: &StorageLoop| state.room && state.usual_write < FAST && state.jobs.is_empty();
        let keeps = self.shared.try_lock().is_some_and(|state| state.as_ref().is_some_and(is_ready));
        let _ = self.jobs.send(job);
        let shared = self.shared.clone();
        if !(keeps && run_here(move || _ = work(&shared, StorageLoop::next_job))) {
            self.thread.give(());
        }
    }

    /// Waits until all jobs are done and the storage is closed. Blocks.
    pub(crate) fn join(self) {
        self.thread.join();
    }
}

/// Starts the storage thread, which first recovers the stored state.
pub(crate) fn start(
    mut storage: Box<dyn Storage>,
    done: UnboundedSender<Done>,
    opened: oneshot::Sender<Result<Opened, StorageError>>,
) -> Result<StorageThread, ServerError> {
    let ((jobs, queue), shared) = (unbounded(), Shared::default());
    let state = shared.clone();
    let thread = Worker::spawn("atomix-storage", done, move |woken, done| {
        let recovered = open(&mut *storage);
        let failed = recovered.is_err();
        if opened.send(recovered).is_err() || failed {
            return;
        }
        *state.lock() = Some(StorageLoop::new(storage, queue, done.clone()));
        // If the server starts on a full disk, the engine must know at once.
        work(&state, StorageLoop::check_room);
        while let Some(pause) = work(&state, StorageLoop::all_jobs)
            && woken.recv_timeout(pause) != Err(RecvTimeoutError::Disconnected)
        {}
        work(&state, StorageLoop::all_jobs);
        *state.lock() = None;
    })?;
    Ok(StorageThread { jobs, shared, thread })
}

/// Uses the storage, unless it is closed. An error or a panic is reported, and closes it.
fn work<T>(shared: &Shared, action: fn(&mut StorageLoop) -> Result<T, StorageError>) -> Option<T> {
    let mut guard = shared.lock();
    let state = guard.as_mut()?;
    let error = match catch_unwind(AssertUnwindSafe(|| action(state))) {
        Ok(Ok(result)) => return Some(result),
        Ok(Err(error)) => ServerError::Storage(error),
        Err(panic) => ServerError::Panicked(panic_message(&*panic)),
    };
    let _ = state.done.send(Err(error));
    *guard = None;
    None
}

/// The storage, and what remains to be done with it.
struct StorageLoop {
    storage: Box<dyn Storage>,
    jobs: Receiver<Job>,
    done: UnboundedSender<Done>,
    /// Moving average of the durations of writes.
    usual_write: Duration,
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

impl StorageLoop {
    fn new(storage: Box<dyn Storage>, jobs: Receiver<Job>, done: UnboundedSender<Done>) -> Self {
        let (waiting, last_check) = (VecDeque::new(), Instant::now());
        StorageLoop {
            storage,
            jobs,
            done,
            usual_write: Duration::ZERO,
            waiting,
            compactable: None,
            refused: false,
            room: true,
            last_check,
            syncs: Histogram::noop(),
        }
    }

    /// Carries out all queued jobs. Returns the time until the next check for room.
    fn all_jobs(&mut self) -> Result<Duration, StorageError> {
        while self.next_job()? {}
        Ok(self.until_next_check())
    }

    /// Carries out the oldest job, and checks for room if that is due. Returns whether there was a job.
    fn next_job(&mut self) -> Result<bool, StorageError> {
        let found = self.jobs.try_recv().ok().map(|job| self.carry_out(job)).transpose()?.is_some();
        // While there is room, check after every job: one second of writes could use up the reserve.
        if (found && self.room) || self.until_next_check().is_zero() {
            self.check_room()?;
        }
        Ok(found)
    }

    fn carry_out(&mut self, job: Job) -> Result<(), StorageError> {
        match job {
            Job::Write(token, batch) => {
                let (done, begun) = (&self.done, Instant::now());
                let written = self.storage.write_and_tell(&batch, &mut || {
                    self.syncs.record(begun.elapsed());
                    let _ = done.send(Ok(Input::Written(token)));
                });
                self.usual_write = (self.usual_write * 15 + begun.elapsed().min(FAST * 4)) / 16;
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
        abstention: found.abstention,
        damage: found.damage,
        may_be_a_copy: storage.may_be_a_copy(),
        snapshot,
        entries,
    };
    Ok(Opened { recovered, writer, reader })
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{ClusterTime, Configuration, Entry, EntryId, HardState, Term};
    use atomix_storage::MemoryStorage;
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
        worker: StorageThread,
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
    fn jobs_stay_in_order_when_two_threads_carry_them_out() {
        let mut run = run(0, Vec::new());
        let task = async move {
            for token in 0..300 {
                run.worker.give_or_keep(Job::Write(token, WriteBatch::default()));
                if token % 3 == 0 {
                    run.worker.give(Job::Compact(Index(1)));
                }
                assert!(matches!(run.reported.recv().await, Some(Ok(Input::Written(of))) if of == token));
            }
            run
        };
        let run = crate::dedicated::run_dedicated(async { tokio::spawn(task).await }).unwrap().unwrap();
        run.worker.join();
        assert_eq!(*run.done.lock(), ["write", "compact", "write", "write"].repeat(100));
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
