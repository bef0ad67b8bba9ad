//! Tests that a full key space accepts puts again after its keys were deleted and compacted.

use super::*;

impl Etcd {
    /// Puts keys until the store rejects one, deletes them in one request, and compacts at that revision.
    async fn fill_delete_and_compact(&self, value: usize, max_keys: usize) -> i64 {
        for number in 0..max_keys {
            if self.put_with(&number.to_string(), vec![0; value], 0).await.is_err() {
                break;
            }
        }
        let all = DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        let deleted: DeleteRangeResponse = self.0.call("/etcdserverpb.KV/DeleteRange", all).await.unwrap();
        let revision = revision(deleted.header);
        let request = CompactionRequest { revision, physical: true };
        self.0.call::<HeaderOnly>("/etcdserverpb.KV/Compact", request).await.unwrap();
        revision
    }

    async fn put_eventually(&self, value: usize) {
        let put = async {
            while self.put_with("next", vec![0; value], 0).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(PATIENCE, put).await.expect("the key space remains full");
    }
}

#[tokio::test(start_paused = true)]
async fn a_compaction_frees_what_its_own_revision_deleted_if_the_store_is_full() {
    // With empty values, the deletions alone take up the quota.
    for value in [0, 3_000] {
        let cluster = Cluster::dev(1).registry(register).await.unwrap();
        let TestGateway { etcd, .. } =
            &TestGateway::of(Gateway::builder(cluster.replica(0).unwrap()).quota(10_000));
        let compacted = etcd.fill_delete_and_compact(value, 100).await;
        assert_eq!(etcd.put("next", "").await, compacted + 1);

        let read = RangeRequest { key: "next".into(), revision: compacted, ..Default::default() };
        assert_eq!(etcd.0.call::<RangeResponse>("/etcdserverpb.KV/Range", read).await.unwrap().count, 0);
        let mut late = etcd.watch(compacted).await.unwrap();
        assert!(late.next().await.created);
        assert_eq!(late.next().await.compact_revision, compacted + 1);
        let mut resumed = etcd.watch(compacted + 1).await.unwrap();
        assert!(resumed.next().await.created);
        assert_eq!(resumed.next().await.events.len(), 1);
    }
}

#[tokio::test]
async fn the_compacted_revision_can_be_watched_until_the_store_becomes_full() {
    let (_cluster, Listening { etcd, gateway }) = Listening::start().await;
    let compacted = etcd.fill_delete_and_compact(3_000, 5).await;
    let mut watch = etcd.watch(compacted).await.unwrap();
    assert!(watch.next().await.created);
    assert_eq!(watch.next().await.events.len(), 5);
    gateway.replace_quota(Some(10_000));
    etcd.put_eventually(0).await;
}

#[tokio::test(start_paused = true)]
async fn the_quota_of_the_cluster_is_no_dead_end_either() {
    let cluster = Cluster::dev(1).registry(register);
    let cluster = cluster.configure(|_, server| server.limit(atomix::Limit::StateMemory, 1 << 20));
    let cluster = cluster.await.unwrap();
    let door = TestGateway::at(cluster.replica(0).unwrap());
    let compacted = door.etcd.fill_delete_and_compact(200_000, 20).await;
    assert!(compacted < 20, "the cluster never became full");
    door.etcd.put_eventually(200_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_cluster_is_noticed_without_a_rejected_put() {
    let cluster = Cluster::dev(1).registry(register);
    let cluster = cluster.configure(|_, server| server.limit(atomix::Limit::StateMemory, 4 << 20));
    let cluster = cluster.await.unwrap();
    let replica = cluster.replica(0).unwrap();
    let door = TestGateway::at(replica);
    door.etcd.fill_delete_and_compact(200_000, 5).await;
    let reader = replica.local_reader();
    let bytes =
        async || reader.read::<crate::store::Store>(crate::PATH).await.unwrap().get().unwrap().bytes();
    assert!(bytes().await > 1_000_000);

    replica.replace_limits([(atomix::Limit::StateMemory, 500_000)]).unwrap();
    let freed = async {
        while bytes().await > 100_000 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, freed).await.expect("the history keeps the cluster full");
}
