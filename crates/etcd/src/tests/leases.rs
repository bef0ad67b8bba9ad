//! Tests leases across leader changes and restarts, and leases with many keys.

use super::*;
use crate::store::MAX_KEYS;

/// Waits until the seconds that lease 7 has left meet a condition.
async fn wait_for(etcd: &Etcd, holds: fn(i64) -> bool) {
    loop {
        let request = LeaseTimeToLiveRequest { id: 7, keys: false };
        let lease =
            etcd.0.call::<LeaseTimeToLiveResponse>("/etcdserverpb.Lease/LeaseTimeToLive", request).await;
        match lease.map(|lease| lease.ttl) {
            Ok(-1) => panic!("the lease has ended"),
            Ok(left) if holds(left) => return,
            _ => tokio::time::sleep(Duration::from_millis(200)).await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_gives_a_lease_time_for_its_renewal() {
    let (mut cluster, doors) = start::<3>().await;
    let leader = cluster.leader().await.unwrap();
    let etcd = &doors[(leader + 1) % 3].etcd;
    let grant = LeaseGrantRequest { id: 7, ttl: 15 };
    etcd.0.call::<LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", grant).await.unwrap();
    wait_for(etcd, |left| left <= 10).await;
    cluster.freeze(leader).unwrap();
    wait_for(etcd, |left| left > 10).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_the_whole_cluster_gives_a_lease_time_for_its_renewal() {
    let (mut cluster, [door]) = start().await;
    let grant = LeaseGrantRequest { id: 7, ttl: 15 };
    door.etcd.0.call::<LeaseResponse>("/etcdserverpb.Lease/LeaseGrant", grant).await.unwrap();
    wait_for(&door.etcd, |left| left <= 10).await;
    drop(door);
    cluster.kill(0).await.unwrap();
    cluster.restart(0).await.unwrap();
    wait_for(&TestGateway::at(cluster.replica(0).unwrap()).etcd, |left| left > 10).await;
}

#[tokio::test(start_paused = true)]
async fn a_lease_and_a_deletion_may_have_more_keys_than_earlier_servers_allow() {
    let (_cluster, [TestGateway { etcd, .. }]) = &start().await;
    etcd.grant(7).await;
    // Each KiB of a key counts as another key.
    let key = |number: usize| format!("{number}{}", "k".repeat(1_000 << 10));
    let keys = MAX_KEYS / 1_000 + 1;
    let mut last = 0;
    for number in 0..keys {
        last = etcd.put_with(&key(number), "", 7).await.unwrap();
    }
    let request = DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let deleted: DeleteRangeResponse = etcd.0.call("/etcdserverpb.KV/DeleteRange", request).await.unwrap();
    assert_eq!((deleted.deleted, revision(deleted.header)), (keys as i64, last + 1));
}
