//! Tests an application release that adds a resource type and opens it at startup (M15).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use atomix::resource::prelude::*;
use atomix::upgrade::{Hold, UpgradeAction};
use atomix::{Atomix, Cluster, Error, ResourceError, Transaction};
use atomix_tests::ClusterExt as _;
use tokio::time::{Instant, sleep};

#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
struct Tickets(u64);

#[resource(kind = "test/tickets", handle = pub(self) DistributedTickets, event = u64)]
impl Tickets {
    #[command(1)]
    fn draw(&mut self, cx: &mut CommandContext<'_>) -> u64 {
        self.0 += 1;
        let caller = cx.caller();
        cx.publish([caller], &self.0);
        self.0
    }

    #[query(2)]
    fn drawn(&self) -> u64 {
        self.0
    }
}

const WHILE: Duration = Duration::from_secs(5);
const TIME_LIMIT: Duration = Duration::from_secs(60);
const NOT_YET: ResourceError = ResourceError::UnknownKind("test/tickets");

/// Three servers that begin without the kind.
struct Service {
    cluster: Cluster,
    is_new: Arc<AtomicBool>,
}

impl Service {
    async fn start() -> Self {
        let is_new = Arc::new(AtomicBool::new(false));
        let chosen = is_new.clone();
        let builder = Cluster::dev(3).configure(move |_, server| {
            if chosen.load(Ordering::Relaxed) { server.registry(Registry::with::<Tickets>) } else { server }
        });
        let cluster = builder.await.expect("the cluster starts");
        sleep(WHILE).await;
        Service { cluster, is_new }
    }

    async fn deploy(&mut self, servers: impl IntoIterator<Item = usize>, is_new: bool) {
        self.is_new.store(is_new, Ordering::Relaxed);
        for server in servers {
            self.cluster.stop(server).await.expect("the server had not failed");
            self.cluster.start_stopped().await;
        }
    }

    async fn client(&self) -> Atomix {
        self.client_with(TIME_LIMIT).await
    }

    async fn client_with(&self, time_limit: Duration) -> Atomix {
        let builder = self.cluster.client_builder().operation_timeout(time_limit);
        builder.connect(self.cluster.addresses()).await.expect("it connects")
    }
}

async fn open(atomix: &Atomix) -> Result<DistributedTickets, ResourceError> {
    atomix.get("/tickets").await.map_err(|error| match error {
        Error::Resource(error) => error,
        other => panic!("{other}"),
    })
}

#[tokio::test(start_paused = true)]
async fn m15_each_instance_opens_the_new_kind_at_its_start() {
    let mut service = Service::start().await;
    let mut handles = Vec::new();
    for server in 0..3 {
        service.deploy([server], true).await;
        handles.push(open(&service.cluster.running(server).atomix()).await.expect("the rollout goes on"));
    }
    for (tickets, drawn) in handles.iter().zip(1..) {
        assert_eq!(tickets.draw().await, Ok(drawn));
    }
}

#[tokio::test(start_paused = true)]
async fn m15_calls_events_and_transactions_wait_in_their_order() {
    let mut service = Service::start().await;
    service.deploy([0], true).await;
    let atomix = service.client().await;
    let tickets = open(&atomix).await.unwrap();
    let mut events = tickets.events();
    let first = tickets.draw();
    // A command takes effect even if nobody waits for it.
    drop(tickets.draw());
    let (third, drawn) = (tickets.draw(), tickets.drawn());
    let transaction = Transaction::run(async |txn| tickets.within(&txn).drawn().await);
    let (transaction, ()) = tokio::join!(transaction, service.deploy(1..3, true));
    assert_eq!([first.await, third.await, drawn.await], [Ok(1), Ok(3), Ok(3)]);
    assert_eq!(transaction.unwrap(), 3);
    for drawn in 1..=3 {
        assert_eq!(events.next().await.unwrap(), drawn);
    }
}

#[tokio::test(start_paused = true)]
async fn m15_a_call_says_what_it_has_waited_for_and_has_no_later_effect() {
    let mut service = Service::start().await;
    let time_limit = test_sizes::pick(Duration::from_secs(12), TIME_LIMIT);
    let atomix = service.client_with(time_limit).await;
    atomix.upgrade(UpgradeAction::Hold(Hold::UntilFinished)).await.unwrap();
    service.deploy(0..3, true).await;
    let tickets = open(&atomix).await.unwrap();
    let begun = Instant::now();
    let error = tickets.draw().await.unwrap_err();
    assert!(error == NOT_YET && error.is_not_done() && error.to_string().contains("upgrade status"));
    assert!(begun.elapsed() >= time_limit, "the clock of this test is simulated");

    // The handle outlasts a rollback.
    service.deploy(0..3, false).await;
    assert_eq!(tickets.drawn().await, Err(NOT_YET));
    service.deploy(0..3, true).await;
    sleep(WHILE).await;
    atomix.upgrade(UpgradeAction::Finish).await.unwrap();
    assert_eq!(tickets.draw().await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn m15_waiting_calls_go_on_in_the_next_session_in_their_order() {
    let mut service = Service::start().await;
    service.deploy([0], true).await;
    let builder = service.cluster.client_builder().wait_for_recovery().operation_timeout(TIME_LIMIT);
    let atomix = builder.connect(service.cluster.addresses()).await.unwrap();
    let tickets = open(&atomix).await.unwrap();
    let session = atomix.session().await.unwrap().id();
    let first = tickets.draw();
    service.client().await.end_session(session).await.unwrap();
    sleep(3 * WHILE).await;
    assert_ne!(atomix.session().await.unwrap().id(), session);
    let second = tickets.draw();
    service.deploy(1..3, true).await;
    assert_eq!([first.await, second.await], [Ok(1), Ok(2)]);
}

#[tokio::test(start_paused = true)]
async fn m15_an_opening_fails_if_no_server_has_the_kind_or_the_path_is_bad() {
    let mut service = Service::start().await;
    let atomix = service.client().await;
    assert_eq!(open(&atomix).await.err(), Some(NOT_YET));
    service.deploy([0], true).await;
    let opened = atomix.get::<DistributedTickets>("/a//b").await;
    assert!(matches!(opened, Err(Error::Resource(ResourceError::BadPath(_)))), "{opened:?}");
}

#[tokio::test(start_paused = true)]
async fn m15_a_call_fails_if_another_kind_has_the_path() {
    let mut service = Service::start().await;
    let atomix = service.client().await;
    atomix.long("/tickets").await.unwrap().set(1).await.unwrap();
    service.deploy([0], true).await;
    let tickets = open(&atomix).await.unwrap();
    let (drawn, ()) = tokio::join!(tickets.draw(), service.deploy(1..3, true));
    assert!(matches!(drawn, Err(ResourceError::WrongKind { .. })), "{drawn:?}");
}
