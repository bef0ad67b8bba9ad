//! Tests a custom resource on embedded servers, including what happens when it panics.

use std::sync::Arc;

use atomix::resource::{
    Answer, Apply, BadConfiguration, CommandContext, Handle, NoEvent, QueryContext, Resource, ResourceHandle,
};
use atomix::{Atomix, Cluster, Consistency, DistributedMap, Error, Replica, ResourceError};
use atomix_transport::MemoryNetwork;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Add(u64);
#[derive(Serialize, Deserialize)]
struct Panic;
#[derive(Serialize, Deserialize)]
struct Total;

atomix::resource::operations! {
    struct TallyOperations;
    commands { 1: Add -> u64, 2: Panic -> () }
    queries { 32: Total -> u64 }
}

#[derive(Clone, Serialize, Deserialize)]
struct TallyState(u64);

impl Resource for TallyState {
    const KIND: &'static str = "test/tally";
    type Operations = TallyOperations;
    type Configuration = ();
    type Event = NoEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(TallyState(0))
    }
}

impl Apply<Add> for TallyState {
    fn apply(&mut self, _: &mut CommandContext<'_>, Add(amount): Add) -> u64 {
        self.0 += amount;
        self.0
    }
}

impl Apply<Panic> for TallyState {
    fn apply(&mut self, _: &mut CommandContext<'_>, Panic: Panic) {
        panic!("a state that can't go on");
    }
}

impl Answer<Total> for TallyState {
    fn answer(&self, _: &QueryContext, Total: Total) -> u64 {
        self.0
    }
}

struct Tally(Handle<TallyState>);

impl ResourceHandle for Tally {
    type State = TallyState;

    fn from_handle(handle: Handle<TallyState>) -> Self {
        Tally(handle)
    }
}

async fn start() -> (Cluster, Atomix) {
    let cluster =
        Cluster::dev(1).registry(|registry| registry.with::<TallyState>()).await.expect("it starts");
    let atomix = cluster.client().await.expect("it connects");
    (cluster, atomix)
}

#[tokio::test(start_paused = true)]
async fn an_own_resource_works_beside_those_of_atomix() {
    let (cluster, atomix) = start().await;
    let tally: Tally = atomix.get("/tally").await.expect("it opens");
    tally.0.command(&Add(2)).await.expect("done");
    assert_eq!(tally.0.command(&Add(3)).await.expect("done").1, 5);
    assert_eq!(tally.0.query(&Total, Consistency::Linearizable).await.expect("answered").1, 5);
    let again: Tally = atomix.get("/tally").await.expect("it opens");
    let own: Tally = atomix.create("/tally").await.expect("it opens");
    assert_eq!(again.0.instance(), tally.0.instance());
    assert_ne!(own.0.instance(), tally.0.instance());

    let wrong = atomix.map::<String, String>("/tally").await.expect_err("it is no map");
    let typed = ResourceError::WrongKind { path: "/tally".into(), wanted: "map", found: "test/tally".into() };
    assert_eq!(wrong, Error::Resource(typed));
    let _map: DistributedMap<String, String> = atomix.map("/map").await.expect("it opens");
    cluster.shutdown().await.expect("it had not failed");
}

#[tokio::test]
async fn a_panic_stops_the_resource_and_nothing_else() {
    let place = tempfile::tempdir().expect("a directory");
    let network = MemoryNetwork::new();
    let mut said = String::new();
    for start in 0..3 {
        let replica = Replica::builder("here")
            .transport(Arc::new(network.clone()))
            .data_dir(place.path().join("data"))
            .registry(|registry| registry.with::<TallyState>())
            .bootstrap(["here"])
            .await
            .expect("the server starts");
        replica.ready().await.expect("the server gets ready");
        let tally: Tally = replica.atomix().get("/tally").await.expect("it opens");
        let map: DistributedMap<u64, u64> = replica.atomix().map("/map").await.expect("it opens");
        let answer = if start == 0 {
            tally.0.command(&Add(2)).await.expect("done");
            tally.0.command(&Panic).await.map(drop)
        } else {
            tally.0.query(&Total, Consistency::Linearizable).await.map(drop)
        };
        let Err(ResourceError::Stopped(reason)) = answer else { panic!("it goes on: {answer:?}") };
        assert!(reason.contains("a state that can't go on"), "{reason}");
        assert!(said.is_empty() || said == reason, "{said}; {reason}");
        said = reason;
        assert_eq!(map.put(&start, &7).await.expect("done"), None, "the other resources go on");
        assert_eq!(map.len().await.expect("answered"), start + 1);
        replica.shutdown().await.expect("it had not failed");
    }
}

/// A state with more levels than an encoding has.
mod tower {
    use atomix::resource::prelude::*;
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    pub(super) struct Tower {
        floors: u64,
        below: Option<Box<Tower>>,
    }

    #[resource(kind = "test/tower", handle = pub(super) DistributedTower)]
    impl Tower {
        #[command(1)]
        fn build(&mut self) -> u64 {
            let below = Some(Box::new(std::mem::take(self)));
            *self = Tower { floors: below.as_ref().map_or(0, |below| below.floors) + 1, below };
            self.floors
        }
    }
}

#[tokio::test]
async fn a_state_that_cannot_be_written_stops_no_server_and_is_not_lost() {
    let place = tempfile::tempdir().expect("a directory");
    let network = MemoryNetwork::new();
    for start in 0..2 {
        let replica = Replica::builder("here")
            .transport(Arc::new(network.clone()))
            .data_dir(place.path().join("data"))
            .snapshot_log_bytes(2_000)
            .registry(|registry| registry.with::<tower::Tower>())
            .bootstrap(["here"])
            .await
            .expect("the server starts");
        replica.ready().await.expect("the server gets ready");
        let tower: tower::DistributedTower = replica.atomix().get("/tower").await.expect("it opens");
        for floor in 1..=200 {
            assert_eq!(tower.build().await, Ok(start * 200 + floor));
        }
        replica.shutdown().await.expect("it had not failed");
    }
}
