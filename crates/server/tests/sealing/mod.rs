//! Tests that a server preserves committed entries that the leader is missing, even if its storage backend
//! implements only the required methods.

use std::sync::Arc;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, Index, MemberKind, WriteBatch};
use atomix_server::{Remains, Server, ServerError, StopReason};
use atomix_storage::{MemoryStorage, Recovered, SnapshotWriter, Storage, StorageError, StorageReader};
use atomix_transport::MemoryNetwork;
use parking_lot::Mutex;

use crate::{Nothing, alone, options_for, start, within};

#[derive(Clone, Default)]
struct OwnStorage {
    inner: MemoryStorage,
    /// The error of all writes.
    refusal: Arc<Mutex<Option<StorageError>>>,
}

impl Storage for OwnStorage {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        self.inner.recover(entry)
    }

    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError> {
        self.refusal.lock().clone().map_or_else(|| self.inner.write(batch), Err)
    }

    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        self.inner.publish(snapshot)
    }

    fn compact(&mut self, through: Index) -> Result<(), StorageError> {
        self.inner.compact(through)
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.inner.snapshot_writer()
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        self.inner.reader()
    }
}

async fn start_learner(network: &MemoryNetwork, storage: &OwnStorage) -> Result<Server, ServerError> {
    let mut options = options_for("there", &[]);
    options.join = vec!["here".into()];
    options.kind = MemberKind::Learner;
    Server::start(options, Arc::new(network.clone()), Box::new(storage.clone()), Box::new(Nothing)).await
}

fn copy_of(storage: &MemoryStorage) -> MemoryStorage {
    let mut batch = WriteBatch::default();
    let found = storage.clone().recover(&mut |entry| batch.entries.push(entry)).expect("memory");
    batch.identity = found.identity;
    batch.configuration = found.configuration;
    batch.hard_state = Some(found.hard_state);
    let mut copy = MemoryStorage::new();
    copy.write(&batch).expect("memory");
    copy
}

/// Rolls the only voter back, so that it leads the same term twice. Returns its learner, which can't write the seal,
/// and the entry that only the learner has.
async fn contradicted(storage: &OwnStorage, refusal: StorageError) -> (Server, Entry) {
    let network = MemoryNetwork::new();
    let mut disk = MemoryStorage::new();
    let voter = start(&network, &disk, alone()).await.expect("it starts");
    let learner = start_learner(&network, storage).await.expect("it starts");
    within(learner.ready()).await.expect("it joins");
    within(voter.shutdown()).await.expect("it had not failed");
    let mut older = copy_of(&disk);
    let term = learner.status().term;
    let mut statuses = learner.statuses();
    for _ in 0..2 {
        // The copy will begin the last term at an earlier index. With equal ids, the learner could miss the difference.
        let mut last = Index::ZERO;
        let before = disk.clone().recover(&mut |entry| last = entry.id.index).expect("memory").hard_state;
        older.write(&WriteBatch { hard_state: Some(before), ..WriteBatch::default() }).expect("memory");
        let voter = start(&network, &disk, alone()).await.expect("it starts");
        within(statuses.wait_for(|status| status.commit_index.min(status.durable_index) > last))
            .await
            .expect("it runs");
        within(voter.shutdown()).await.expect("it had not failed");
    }
    let entries = Remains::of(&mut disk).expect("a log").entries;
    let lost = entries.into_iter().find(|entry| entry.id.term > term).expect("a no-op");

    *storage.refusal.lock() = Some(refusal);
    let _voter = start(&network, &older, alone()).await.expect("it starts");
    let status = within(statuses.wait_for(|status| status.notice.contains("Don't restart")))
        .await
        .expect("it runs")
        .clone();
    assert!(!status.is_ready() && status.role != "stopped", "{status:?}");
    (learner, lost)
}

#[track_caller]
fn check_reason(error: &ServerError) {
    assert!(matches!(error, ServerError::MustStop(StopReason::Contradicted(_))), "{error}");
}

#[tokio::test(start_paused = true)]
async fn r9_a_server_with_a_full_disk_ends_only_when_its_storage_is_sealed() {
    let mut storage = OwnStorage::default();
    let (learner, lost) = contradicted(&storage, StorageError::Full("a term".into())).await;
    *storage.refusal.lock() = None;
    check_reason(&within(learner.failed()).await);
    for _ in 0..2 {
        check_reason(
            &start_learner(&MemoryNetwork::new(), &storage).await.expect_err("the storage is sealed"),
        );
    }
    assert!(Remains::of(&mut storage).expect("a log").entries.contains(&lost));
}

#[tokio::test(start_paused = true)]
async fn r9_a_server_that_cannot_seal_its_storage_still_shuts_down() {
    for refusal in [StorageError::Full, StorageError::Failed] {
        let mut storage = OwnStorage::default();
        let (learner, lost) = contradicted(&storage, refusal("a term".into())).await;
        check_reason(&within(learner.shutdown()).await.expect_err("it has stopped by itself"));
        assert!(Remains::of(&mut storage).expect("a log").entries.contains(&lost));
    }
}
