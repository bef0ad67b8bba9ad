//! Migrates a legacy map from the first release to the current map type while clients write and leaders are
//! killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use atomix::collections::legacy::map::MapState;
use atomix::resource::{Handle, Sharing};
use atomix::{Cluster, DistributedMap};
use atomix_tests::{Cable, ClusterExt as _};
use tokio::sync::RwLock;
use tokio::time::sleep;

type Numbers = DistributedMap<u64, u64>;

const WRITERS: u64 = 16;

/// Counts up under a key of its own, in the map that is the present one. A write is done again until it is
/// answered.
async fn write(place: Arc<RwLock<Numbers>>, key: u64, last: Arc<AtomicU64>) {
    loop {
        // Who holds it as a reader keeps the map from changing under a write.
        let map = place.read().await;
        let number = last.load(Ordering::Relaxed) + 1;
        while map.put(&key, &number).await.is_err() {
            sleep(Duration::from_millis(5)).await;
        }
        last.store(number, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_lost_when_a_map_of_the_first_release_moves() {
    let mut cluster = Cluster::dev(3).await.expect("the cluster starts");
    let cable = Cable::new(cluster.transport()).with_latency(Duration::from_millis(1));
    let client = cluster.client_builder().transport(Arc::new(cable));
    let client = client.connect(cluster.addresses()).await.expect("connected");
    let session = client.session().await.expect("open");
    let old = Handle::<MapState>::open(&session, "/old", &(), Sharing::Shared).await.expect("created");
    let old = Numbers::from_legacy(old);
    // More than a copy keeps in flight.
    let entries = test_sizes::pick(1_200, 4_000);
    for write in Vec::from_iter((1_000..1_000 + entries).map(|key| old.put(&key, &key))) {
        write.await.expect("written");
    }
    let place = Arc::new(RwLock::new(old.clone()));
    let counts: Vec<_> = (0..WRITERS).map(|_| Arc::new(AtomicU64::new(0))).collect();
    let writers: Vec<_> =
        (0..).zip(&counts).map(|(key, last)| tokio::spawn(write(place.clone(), key, last.clone()))).collect();

    let new: Numbers = client.map("/new").await.expect("created");
    let mut copying = loop {
        // A leader may be lost meanwhile. Then it begins again.
        if let Ok(copying) = new.copy_from(&old).await {
            break copying;
        }
    };
    for _ in 0..3 {
        let leader = cluster.leader().await.expect("a leader");
        cluster.kill(leader).await.expect("there is such a server");
        cluster.start_stopped().await;
        while copying.catch_up().await.is_err() {}
    }
    let (before, copied) = {
        let mut place = place.write().await;
        while copying.catch_up().await.is_err() {}
        copying.finish().await.expect("nothing is written to the old map");
        *place = new.clone();
        let before: Vec<u64> = counts.iter().map(|count| count.load(Ordering::Relaxed)).collect();
        (before, new.entries().await.expect("read"))
    };
    assert_eq!(copied.len() as u64, entries + WRITERS);
    let numbers = copied.iter().filter(|(key, _)| *key < WRITERS).map(|(_, number)| *number);
    assert!(numbers.eq(before.iter().copied()), "{before:?}");
    println!("{} writes to the old map, none lost", before.iter().sum::<u64>() + entries);

    sleep(Duration::from_millis(200)).await;
    writers.iter().for_each(|writer| writer.abort());
    for (key, count) in (0..).zip(&counts) {
        let number = new.get(&key).await.expect("read").expect("written");
        assert!(number >= count.load(Ordering::Relaxed) && number > before[key as usize], "writers go on");
    }
}
