//! Tests nondeterministic custom resources, whose copies diverge between servers (M6).

use std::collections::HashMap;
use std::future::Future;
use std::hash::{BuildHasher, RandomState};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use atomix::doctor::{Doctor, Severity, Subject};
use atomix::resource::prelude::*;
use atomix::{Cluster, ResourceError};
use atomix_tests::ClusterExt as _;
use serde::{Deserialize, Serialize};

/// The next server that applies `slip` does it wrongly.
static SLIPS: AtomicBool = AtomicBool::new(true);

/// Its code depends on more than its state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Careless {
    order: Vec<u64>,
    seen_at: u128,
    slips: u64,
}

#[resource(kind = "test/careless", handle = DistributedCareless)]
impl Careless {
    /// The order of a hash map differs.
    #[command(1)]
    fn enter(&mut self, names: u64) {
        let names: HashMap<u64, ()> = (0..names).map(|name| (name, ())).collect();
        self.order = names.into_keys().collect();
    }

    /// The clock differs.
    #[command(2)]
    fn look_at_the_clock(&mut self) {
        self.seen_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    }

    /// Only the reply differs.
    #[command(3)]
    fn draw(&mut self) -> u64 {
        RandomState::new().hash_one(0)
    }

    /// One server differs.
    #[command(4)]
    fn slip(&mut self) {
        self.slips += u64::from(SLIPS.swap(false, Ordering::Relaxed));
    }

    #[query(5)]
    fn slips(&self) -> u64 {
        self.slips
    }
}

/// Nothing here takes so long unless it hangs.
async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), future).await.expect("in time")
}

type Call = fn(&DistributedCareless) -> Pin<Box<dyn Future<Output = Result<(), ResourceError>> + Send>>;

#[tokio::test(start_paused = true)]
async fn a_resource_with_different_copies_stops_and_nothing_else() {
    let cluster = Cluster::dev(3).registry(|registry| registry.with::<Careless>()).await.expect("it starts");
    let atomix = cluster.client().await.expect("it connects");
    let map = atomix.map::<u64, u64>("/map").await.expect("it opens");
    let calls: [(&str, Call); 3] = [
        ("/order", |careless| Box::pin(careless.enter(50))),
        ("/clock", |careless| Box::pin(careless.look_at_the_clock())),
        ("/random", |careless| {
            let drawn = careless.draw();
            Box::pin(async { drawn.await.map(drop) })
        }),
    ];
    for (path, call) in calls {
        let careless: DistributedCareless = within(atomix.get(path)).await.expect("it opens");
        let error = within(async {
            loop {
                if let Err(error) = call(&careless).await {
                    return error;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        let ResourceError::Stopped(reason) = &error else { panic!("{path}: {error}") };
        assert!(reason.contains("different copies") && reason.contains("HashMap"), "{path}: {reason}");
        within(map.put(&1, &2)).await.expect("the others go on");
    }
}

#[tokio::test(start_paused = true)]
async fn m6_an_odd_copy_is_reported_and_stays() {
    let cluster = Cluster::dev(3).registry(|registry| registry.with::<Careless>());
    // Only the digests can find the difference.
    let cluster =
        cluster.configure(|_, server| server.compare_interval(Duration::ZERO)).await.expect("it starts");
    let atomix = cluster.client().await.expect("it connects");
    let careless: DistributedCareless = within(atomix.get("/careless")).await.expect("it opens");
    // The leader applies the command first.
    within(careless.slip()).await.expect("done");
    tokio::time::sleep(Duration::from_secs(15)).await;
    let doctor = Doctor::new(cluster.transport(), cluster.address_list().split(',')).host(cluster.host());
    let findings = within(Box::pin(doctor.examine())).await.expect("a report").findings;
    let found = findings.iter().find(|it| it.subject == Subject::DifferingCopy).expect("a finding");
    assert!(found.severity == Severity::Critical && found.problem.contains("/careless"), "{found:?}");
    assert_eq!(within(careless.slips()).await, Ok(1), "the leader keeps its copy and its role");
    assert!((0..3).all(|server| cluster.running(server).status().counters.snapshots_installed == 0));
}
