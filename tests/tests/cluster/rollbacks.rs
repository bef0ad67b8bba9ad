//! Tests a service with embedded servers that deploys a release with new operations or resource types, and
//! then rolls it back.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix::doctor::Subject;
use atomix::upgrade::{Hold, UpgradeAction};
use atomix::{Cluster, NotDone, Registry, ResourceError};
use atomix_tests::ClusterExt as _;
use tokio::time::{sleep, timeout};

/// Declares a release with further operations.
macro_rules! release {
    ($name:ident, $revision:literal, $($operation:tt)*) => {
        mod $name {
            use atomix::resource::prelude::*;

            #[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
            pub(super) struct Tickets(u64);

            #[resource(kind = "test/tickets", handle = pub(super) DistributedTickets, revision = $revision)]
            impl Tickets {
                #[command(1)]
                fn draw(&mut self) -> u64 {
                    self.0 += 1;
                    self.0
                }

                $($operation)*
            }
        }
    };
}

release! { first, 1, }
release! { revised, 2, }
release! {
    extended, 1,

    #[command(2)]
    fn skip(&mut self) -> u64 {
        10
    }

    #[query(3)]
    fn price(&self) -> u64 {
        5
    }
}

const WHILE: Duration = Duration::from_secs(5);
const REFUSED: ResourceError = ResourceError::NotDone(NotDone::UnknownKind);

type Release = fn(Registry) -> Registry;

/// Three servers that begin with the new release, or with the old one.
struct Service {
    cluster: Cluster,
    is_new: Arc<AtomicBool>,
}

impl Service {
    async fn start(old: Release, new: Release, begins_new: bool, hold: Option<Hold>) -> Self {
        let is_new = Arc::new(AtomicBool::new(begins_new));
        let chosen = is_new.clone();
        let builder = Cluster::dev(3).configure(move |_, server| {
            let server = server.registry(if chosen.load(Ordering::Relaxed) { new } else { old });
            hold.into_iter().fold(server, |server, hold| server.hold_upgrades(hold))
        });
        Service { cluster: builder.await.expect("the cluster starts"), is_new }
    }

    async fn deploy(&mut self, servers: impl IntoIterator<Item = usize>, is_new: bool) {
        self.is_new.store(is_new, Ordering::Relaxed);
        for server in servers {
            self.cluster.stop(server).await.expect("the server had not failed");
            self.cluster.start_stopped().await;
        }
        sleep(WHILE).await;
    }

    async fn failure_of(&self, server: usize) -> Option<String> {
        timeout(WHILE, self.cluster.running(server).failed()).await.ok().map(|error| error.to_string())
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_revision_is_rolled_back_under_a_lock_and_finished_later() {
    let hold = Some(Hold::UntilFinished);
    let mut service =
        Service::start(Registry::with::<first::Tickets>, Registry::with::<revised::Tickets>, false, hold)
            .await;
    let atomix = service.cluster.client().await.unwrap();
    let tickets: first::DistributedTickets = atomix.get("/tickets").await.unwrap();
    let guard = atomix.lock("/lock").await.unwrap().lock().await.unwrap();
    for (drawn, is_new) in [(1, true), (2, false), (3, true)] {
        service.deploy(0..3, is_new).await;
        assert_eq!(tickets.draw().await, Ok(drawn));
        let findings = atomix.doctor().examine().await.unwrap().findings;
        assert!(findings.iter().any(|finding| finding.subject == Subject::HeldUpgrade));
    }
    let status = atomix.upgrade(UpgradeAction::Finish).await.unwrap();
    assert_eq!(status.switched_on, ["test/tickets (revision)"]);
    guard.unlock().await.expect("the lock has stayed");
}

#[tokio::test(start_paused = true)]
async fn a_majority_that_lacks_an_operation_refuses_it_and_goes_on() {
    let mut service =
        Service::start(Registry::with::<first::Tickets>, Registry::with::<extended::Tickets>, true, None)
            .await;
    let atomix = service.cluster.client().await.unwrap();
    let tickets: extended::DistributedTickets = atomix.get("/tickets").await.unwrap();
    for (drawn, servers) in [(1, 0..2), (2, 2..3)] {
        service.deploy(servers, false).await;
        assert_eq!(tickets.skip().await, Err(REFUSED));
        assert_eq!(tickets.draw().await, Ok(drawn));
    }
    assert!(matches!(tickets.price().await, Err(ResourceError::NotUnderstood { .. })));
    for server in 0..3 {
        assert_eq!(service.failure_of(server).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_server_that_lacks_an_operation_or_a_kind_stops_with_the_remedy() {
    for (old, words) in [
        (Registry::with::<first::Tickets> as Release, "uses operation 2 of test/tickets"),
        (|registry| registry, "uses test/tickets, but this binary doesn't support"),
    ] {
        let mut service = Service::start(old, Registry::with::<extended::Tickets>, true, None).await;
        service.deploy([0], false).await;
        let atomix = service.cluster.client().await.unwrap();
        let tickets: extended::DistributedTickets = atomix.get("/tickets").await.unwrap();
        assert_eq!(tickets.skip().await, Ok(10));
        let failure = service.failure_of(0).await.expect("it stops");
        assert!(failure.contains(words) && failure.contains("start this server with"), "{failure}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_lacks_a_kind_or_a_revision_in_use_does_not_become_a_member() {
    let revised: Release = Registry::with::<revised::Tickets>;
    let service = Service::start(revised, revised, true, None).await;
    let atomix = service.cluster.client().await.unwrap();
    atomix.get::<revised::DistributedTickets>("/tickets").await.unwrap();
    let releases = [(Registry::with::<first::Tickets> as Release, 3), (|registry| registry, 3), (revised, 4)];
    for (number, (release, members)) in releases.into_iter().enumerate() {
        let builder = service.cluster.newcomer(&format!("new-{number}:1")).registry(release);
        let newcomer = builder.join(service.cluster.addresses()).await.unwrap();
        let refusal = newcomer.ready().await.err().map(|error| error.to_string());
        assert_eq!(refusal.is_some_and(|text| text.contains("the cluster uses")), members == 3);
        sleep(WHILE).await;
        assert_eq!(service.cluster.running(0).status().members.len(), members, "server {number}");
    }
}
