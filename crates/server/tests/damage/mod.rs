//! Tests that the server detects and repairs corruption even if the storage backend has no scrub (D11).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, EntryId, Index, WriteBatch};
use atomix_server::Server;
use atomix_storage::{MemoryStorage, Recovered, SnapshotWriter, Storage, StorageError, StorageReader};
use atomix_transport::MemoryNetwork;
use bytes::Bytes;

use crate::{Nothing, alone, within};

/// A storage or its reader. Reads fail until a snapshot is published.
struct Unreadable<T> {
    inner: T,
    error: StorageError,
    is_replaced: Arc<AtomicBool>,
    /// Whether a look at the directory finds a file missing.
    lacks_file: Arc<AtomicBool>,
}

impl Storage for Unreadable<MemoryStorage> {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        self.inner.recover(entry)
    }

    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError> {
        self.inner.write(batch)
    }

    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        self.is_replaced.store(true, Ordering::Relaxed);
        self.inner.publish(snapshot)
    }

    fn compact(&mut self, through: Index) -> Result<(), StorageError> {
        self.inner.compact(through)
    }

    fn find_damage(&mut self) -> Option<String> {
        self.lacks_file.swap(false, Ordering::Relaxed).then(|| "a file is missing".into())
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.inner.snapshot_writer()
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        let inner = self.inner.reader()?;
        Ok(Box::new(Unreadable {
            inner,
            error: self.error.clone(),
            is_replaced: self.is_replaced.clone(),
            lacks_file: Arc::default(),
        }))
    }
}

impl StorageReader for Unreadable<Box<dyn StorageReader>> {
    fn entries(
        &mut self,
        from: Index,
        through: Index,
        bytes: u64,
    ) -> Result<Option<Vec<Entry>>, StorageError> {
        if !self.is_replaced.load(Ordering::Relaxed) {
            return Err(self.error.clone());
        }
        self.inner.entries(from, through, bytes)
    }

    fn snapshot(&mut self, last: EntryId, offset: u64, bytes: usize) -> Result<Option<Bytes>, StorageError> {
        self.inner.snapshot(last, offset, bytes)
    }
}

async fn is_repaired(error: StorageError) {
    let storage = Unreadable {
        inner: MemoryStorage::new(),
        error,
        is_replaced: Arc::default(),
        lacks_file: Arc::default(),
    };
    let network = Arc::new(MemoryNetwork::new());
    let server =
        Server::start(alone(), network, Box::new(storage), Box::new(Nothing)).await.expect("it starts");
    let mut statuses = server.statuses();
    let repaired = statuses.wait_for(|status| !status.damage.is_empty() && !status.has_damaged_files());
    let status = tokio::time::timeout(Duration::from_secs(120), repaired)
        .await
        .expect("in time")
        .expect("it runs")
        .clone();
    assert_eq!((status.role.as_str(), status.counters.snapshots_taken), ("leader", 1));
    assert_eq!(status.damage, ["a bad sector"]);
    within(server.shutdown()).await.expect("it had not failed");
}

#[tokio::test(start_paused = true)]
async fn d11_a_failed_read_of_any_storage_is_followed_by_a_snapshot() {
    let text = || "a bad sector".to_owned();
    tokio::join!(is_repaired(StorageError::Corrupt(text())), is_repaired(StorageError::Failed(text())));
}

#[tokio::test]
async fn d11_a_shutdown_replaces_a_file_that_was_just_removed() {
    let [is_replaced, lacks_file] = [(); 2].map(|()| Arc::<AtomicBool>::default());
    let error = StorageError::Corrupt("a bad sector".into());
    let storage = Unreadable {
        inner: MemoryStorage::new(),
        error,
        is_replaced: is_replaced.clone(),
        lacks_file: lacks_file.clone(),
    };
    let network = Arc::new(MemoryNetwork::new());
    let server =
        Server::start(alone(), network, Box::new(storage), Box::new(Nothing)).await.expect("it starts");
    within(server.ready()).await.expect("it serves");
    lacks_file.store(true, Ordering::Relaxed);
    within(server.shutdown()).await.expect("it had not failed");
    assert!(is_replaced.load(Ordering::Relaxed));
}
