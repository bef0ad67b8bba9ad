//! Tests a custom storage backend, which wraps the in-memory storage and can be told to fail or to be full
//! (D5).

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};
use std::time::Duration;

use atomix::{Cluster, DistributedMap, Error, MapError, NotDone, ResourceError, Status, cluster_status_over};
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Entry, Index, WriteBatch};
use atomix_storage::{MemoryStorage, Recovered, SnapshotWriter, Storage, StorageError, StorageReader};
use atomix_tests::ClusterExt as _;

const WORKS: u8 = 0;
const BROKEN: u8 = 1;
/// Has no room for commands any more, but for what a server must write all the same.
const SCARCE: u8 = 2;
/// Has no room at all.
const FULL: u8 = 3;

/// What a test does to a disk, and sees of it.
#[derive(Clone, Default)]
struct DiskControl {
    state: Arc<AtomicU8>,
    /// Calls after one that failed for good.
    afterwards: Arc<AtomicU32>,
    failed: Arc<AtomicU32>,
}

impl DiskControl {
    fn set(&self, state: u8) {
        self.state.store(state, Ordering::Relaxed);
    }

    fn calls_after_the_failure(&self) -> u32 {
        self.afterwards.load(Ordering::Relaxed)
    }

    fn called(&self) {
        self.afterwards.fetch_add(self.failed.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    fn check(&self) -> Result<(), StorageError> {
        self.called();
        match self.state.load(Ordering::Relaxed) {
            BROKEN => {
                self.failed.store(1, Ordering::Relaxed);
                Err(StorageError::Failed("the disk is gone".into()))
            }
            FULL => Err(StorageError::Full("of this test".into())),
            _ => Ok(()),
        }
    }
}

struct Disk {
    storage: MemoryStorage,
    hand: DiskControl,
}

impl Storage for Disk {
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError> {
        self.storage.recover(entry)
    }

    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError> {
        self.hand.check()?;
        self.storage.write(batch)
    }

    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError> {
        self.hand.check()?;
        self.storage.publish(snapshot)
    }

    fn compact(&mut self, through: Index) -> Result<(), StorageError> {
        self.hand.called();
        self.storage.compact(through)
    }

    fn has_room(&mut self) -> Result<bool, StorageError> {
        self.hand.called();
        Ok(![SCARCE, FULL].contains(&self.hand.state.load(Ordering::Relaxed)))
    }

    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.storage.snapshot_writer()
    }

    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError> {
        self.storage.reader()
    }
}

/// Starts servers, and returns the control of each one's disk.
async fn start(servers: usize) -> (Cluster, Vec<DiskControl>, DistributedMap<String, u64>) {
    let hands = Vec::from_iter((0..servers).map(|_| DiskControl::default()));
    let own = hands.clone();
    let builder = Cluster::dev(servers).configure(move |server, builder| {
        builder.storage(Box::new(Disk { storage: MemoryStorage::new(), hand: own[server].clone() }))
    });
    let cluster = builder.await.expect("the cluster starts");
    let map = cluster.client().await.expect("connected").map("/kept").await.expect("the map opens");
    (cluster, hands, map)
}

/// Waits for what a server says of itself.
async fn says(cluster: &Cluster, server: usize, what: impl Fn(&Status) -> bool) -> Status {
    let mut statuses = cluster.running(server).statuses();
    within(statuses.wait_for(|status| what(status))).await.expect("it runs").clone()
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), future).await.expect("in time")
}

// Rule: D5
#[tokio::test(start_paused = true)]
async fn a_failed_write_ends_its_server_and_no_other() {
    let (mut cluster, hands, map) = start(3).await;
    map.put("before", &1).await.expect("done");

    let leader = cluster.leader().await.expect("a leader");
    hands[leader].set(BROKEN);
    let _unknown = map.put("during", &2);
    let failure = within(cluster.running(leader).failed()).await;
    let Error::DiskFailed(reason) = &failure else { panic!("{failure}") };
    assert!(reason.contains("the disk is gone"), "{reason}");
    assert_eq!(within(cluster.running(leader).ready()).await, Err(failure.clone()));
    hands[leader].set(WORKS);

    within(map.put("after", &3)).await.expect("done by the others");
    assert_eq!(within(map.get("before")).await.expect("answered"), Some(1));
    // Its own handles go to the others.
    let own: DistributedMap<String, u64> =
        within(cluster.running(leader).atomix().map("/kept")).await.expect("the map opens");
    assert_eq!(within(own.get("after")).await.expect("answered"), Some(3));

    // It stays up, and says why to whoever asks, from inside and from outside.
    let status = says(&cluster, leader, |status| status.role == "failed").await;
    assert!(status.notice.contains("the disk is gone") && !status.is_ready() && !status.votes, "{status:?}");
    for _ in 0..3 {
        let asked = cluster_status_over(cluster.transport(), &cluster.addresses()[leader]).await;
        assert_eq!(asked.expect("it answers").notice, status.notice);
    }
    // Though the disk would work again, nothing was asked of it.
    assert_eq!(hands[leader].calls_after_the_failure(), 0);
    assert_eq!(within(cluster.stop(leader)).await, Err(failure));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_the_only_one_says_that_its_disk_failed() {
    let (mut cluster, hands, map) = start(1).await;
    map.put("before", &1).await.expect("done");
    hands[0].set(BROKEN);
    let lost = map.put("during", &2);
    let failure = within(cluster.running(0).failed()).await;
    assert!(matches!(failure, Error::DiskFailed(_)), "{failure}");
    let asked = cluster_status_over(cluster.transport(), &cluster.addresses()[0]).await;
    assert!(asked.expect("it answers").notice.contains("the disk is gone"));
    assert_eq!(within(cluster.stop(0)).await, Err(failure));
    drop(lost);
}

#[tokio::test(start_paused = true)]
async fn one_full_disk_is_no_trouble_to_the_others() {
    let (cluster, hands, map) = start(3).await;
    map.put("before", &1).await.expect("done");
    let former = cluster.leader().await.expect("a leader");
    hands[former].set(SCARCE);
    let status = says(&cluster, former, |status| status.full && status.role == "follower").await;
    assert!(!status.is_ready() && !status.notice.is_empty(), "{status:?}");
    within(map.put("after", &2)).await.expect("done by another leader");
    hands[former].set(WORKS);
    let status = says(&cluster, former, |status| !status.full && status.is_ready()).await;
    assert!(status.notice.is_empty(), "{status:?}");
}

// Rule: D5
#[tokio::test(start_paused = true)]
async fn full_disks_refuse_commands_and_answer_queries_and_come_back_by_themselves() {
    let (cluster, hands, map) = start(1).await;
    map.put("before", &1).await.expect("done");
    hands[0].set(SCARCE);
    says(&cluster, 0, |status| status.full && !status.is_ready()).await;
    let refused = within(map.put("refused", &2)).await;
    let full = matches!(refused, Err(MapError::Resource(ResourceError::NotDone(NotDone::Full))));
    assert!(full, "{refused:?}");
    assert_eq!(within(map.get("before")).await.expect("answered"), Some(1));
    assert!(cluster.running(0).status().notice.contains("full"));
    hands[0].set(WORKS);
    within(cluster.running(0).ready()).await.expect("by itself");
    within(map.put("after", &3)).await.expect("done");
    assert_eq!(within(map.get("refused")).await.expect("answered"), None);
}

#[tokio::test(start_paused = true)]
async fn a_write_to_a_full_disk_is_done_when_there_is_room_again() {
    let (cluster, hands, map) = start(1).await;
    map.put("before", &1).await.expect("done");
    hands[0].set(FULL);
    let during = map.put("during", &2);
    says(&cluster, 0, |status| status.full && !status.is_ready()).await;
    hands[0].set(WORKS);
    within(during).await.expect("done, late");
    within(cluster.running(0).ready()).await.expect("by itself");
    assert_eq!(within(map.get("during")).await.expect("answered"), Some(2));
}
