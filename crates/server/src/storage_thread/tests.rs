use atomix_protocol::{ClusterTime, Configuration, Entry, EntryId, HardState, SessionId, Term};
use atomix_session::{
    Context, KindLevel, QueryContext, RestoreError, Slice, SnapshotSource, StateMachine, TimerId,
};
use atomix_storage::{MemoryStorage, SnapshotWriter, StorageReader};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::*;

/// A state machine without state.
pub(crate) struct Nothing;

impl StateMachine for Nothing {
    fn apply(&mut self, _: &mut Context<'_>, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn query(&self, _: &QueryContext<'_>, _: &Bytes) -> Bytes {
        Bytes::new()
    }

    fn session_ended(&mut self, _: &mut Context<'_>, _: SessionId) -> Slice {
        Slice::Done
    }

    fn timer_fired(&mut self, _: &mut Context<'_>, _: TimerId) {}

    fn kinds(&self) -> Vec<KindLevel> {
        Vec::new()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Bytes::new())
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }
}

/// A storage in memory that has space only after `until` checks, or after a compaction.
struct Full {
    storage: MemoryStorage,
    looks: u32,
    until: u32,
    /// Whether publishing a snapshot needs space too.
    snapshots: bool,
    done: Arc<Mutex<Vec<&'static str>>>,
}

impl Full {
    fn has_space(&self) -> bool {
        self.looks >= self.until || self.done.lock().contains(&"compact")
    }
}

impl Storage for Full {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<atomix_storage::Recovered, StorageError> {
        self.storage.recover(entry)
    }

    fn write(&mut self, _: &WriteBatch) -> Result<(), StorageError> {
        let room = self.has_space();
        self.done.lock().push(if room { "write" } else { "full" });
        if room { Ok(()) } else { Err(StorageError::Full("of a test".into())) }
    }

    fn publish(&mut self, _: &SnapshotMeta) -> Result<(), StorageError> {
        let room = !self.snapshots || self.has_space();
        self.done.lock().push(if room { "publish" } else { "no publish" });
        if room { Ok(()) } else { Err(StorageError::Full("of a test".into())) }
    }

    fn compact(&mut self, _: Index) -> Result<(), StorageError> {
        self.done.lock().push("compact");
        Ok(())
    }

    fn has_room(&mut self) -> Result<bool, StorageError> {
        self.looks += 1;
        Ok(self.has_space())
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
    let (report, reported) = unbounded_channel();
    let (opening, opened) = Opening::new(Box::new(Nothing), u64::MAX);
    let host: Arc<dyn Host> = Arc::new(atomix_host::System);
    let worker = start(&host, Box::new(storage), report, opening).expect("a thread");
    opened.blocking_recv().expect("it runs").expect("memory");
    jobs.into_iter().for_each(|job| worker.submit(job));
    Run { worker, reported, done }
}

fn join(worker: Worker<Job>) {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime").block_on(worker.join());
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

// Rule: D5
#[test]
fn a_write_without_room_is_given_back_and_asked_for_again() {
    let written = WriteBatch { hard_state: Some(HardState::default()), ..WriteBatch::default() };
    let mut run = run(3, vec![Job::Write(7, written.clone())]);
    let mut next = || run.reported.blocking_recv().expect("it runs").expect("not final");
    assert!(matches!(next(), Input::Room(false)), "the first check comes at the start");
    assert!(matches!(next(), Input::NotWritten(7, batch) if batch == written));
    // After a refused write, each check is reported, so that the engine can repeat the write.
    assert!(matches!(next(), Input::Room(false)));
    run.worker.submit(Job::Write(8, written));
    assert!(matches!(next(), Input::Written(8)));
    assert!(matches!(next(), Input::Room(true)));
    let done = run.done.lock().clone();
    assert_eq!(done, ["full", "write"]);
    join(run.worker);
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
    join(run.worker);
    assert_eq!(*run.done.lock(), ["full", "publish", "compact", "publish"]);
}

// Rule: D5
#[test]
fn a_snapshot_without_room_is_published_when_compaction_has_made_some() {
    let mut run = run_with(true, u32::MAX, vec![publish(), Job::Compact(Index(1))]);
    let mut next = || run.reported.blocking_recv().expect("it runs").expect("not final");
    assert!(matches!(next(), Input::Room(false)));
    assert!(matches!(next(), Input::Published(_)));
    join(run.worker);
    assert_eq!(*run.done.lock(), ["no publish", "compact", "publish"]);
}

#[test]
fn a_thread_without_room_ends_when_its_sender_is_dropped() {
    let mut run = run(u32::MAX, vec![Job::Write(1, WriteBatch::default())]);
    let mut next = || run.reported.blocking_recv().expect("it runs").expect("not final");
    assert!(matches!(next(), Input::Room(false)));
    assert!(matches!(next(), Input::NotWritten(1, _)));
    join(run.worker);
    while let Some(reported) = run.reported.blocking_recv() {
        assert!(
            matches!(reported, Ok(Input::Room(false))),
            "reported something else than the full disk: {reported:?}"
        );
    }
}
