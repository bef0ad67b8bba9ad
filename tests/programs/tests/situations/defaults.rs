//! Tests what a client with default settings, and its views, do after it has lost its session or its cluster.

use std::cell::RefCell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use atomix::coordination::shards::ShardTable;
use atomix::{Atomix, ClientState, Cluster, Error, MapView, Members, Replica, SessionEnd};
use atomix_sim::{Fault, Process, Result, Simulation, World};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// One view of each kind.
struct Views {
    banned: MapView<String, ()>,
    members: Members<()>,
    owners: ShardTable<()>,
}

impl Views {
    async fn of(atomix: &Atomix) -> Result<Self> {
        Ok(Views {
            banned: atomix.set("/banned").await?.view().await?,
            members: atomix.group("/group").await?.view().await?,
            owners: atomix.shards("/shards", 1).await?.table().await?,
        })
    }

    /// Returns whether the views answer. All of their reads must agree.
    fn answer(&self) -> bool {
        let Views { banned, members, owners } = self;
        let answers = [
            banned.contains_key("mallory").is_ok(),
            banned.len().is_ok(),
            banned.is_empty().is_ok(),
            banned.entries().is_ok(),
            members.all().is_ok(),
            members.get("a").is_ok(),
            owners.owner(0).is_ok(),
            owners.owner_of("key").is_ok(),
            owners.owners().is_ok(),
        ];
        assert_eq!(answers, [answers[0]; 9]);
        answers[0]
    }
}

/// Runs `program` in a service that keeps running, and returns its result.
fn start<T: 'static>(world: &mut World, program: impl AsyncFn(Process) -> Result<T> + 'static) -> T {
    world.cluster(1);
    let result = Rc::new(RefCell::new(None));
    let shared = result.clone();
    world.processes(["service"], async move |process| {
        shared.replace(Some(program(process).await?));
        pending().await
    });
    world.run_until(10 * SECOND, || result.borrow().is_some());
    result.take().expect("the program has ended")
}

/// Cuts the service off for longer than its session lasts. Its views must answer meanwhile.
fn ban_during_outage(world: &mut World, views: &Views) {
    world.inject("service", Fault::Isolate, 12 * SECOND);
    world.complete("operator", 3 * SECOND, async |process| {
        Ok(process.atomix().await?.set::<String>("/banned").await?.add("mallory").await?)
    });
    world.run_for(8 * SECOND);
    assert!(views.answer(), "a view that waits out an outage fails");
    world.run_for(12 * SECOND);
}

fn check(test: impl FnOnce(&mut World) + Send) {
    Simulation::seeds(test_sizes::seeds(0..2)).check(test);
}

#[test]
fn a_default_client_recovers_and_its_views_catch_up() {
    check(|world| {
        let views = start(world, async |process| Views::of(&process.atomix().await?).await);
        ban_during_outage(world, &views);
        assert_eq!(views.banned.contains_key("mallory"), Ok(true));
    });
}

#[test]
fn a_client_that_asks_to_end_stays_ended_and_its_views_fail() {
    check(|world| {
        let (views, atomix) = start(world, async |process| {
            let atomix = process.client().end_with_session().connect(process.servers()).await?;
            Ok((Views::of(&atomix).await?, atomix))
        });
        ban_during_outage(world, &views);
        assert_eq!((*atomix.states().borrow(), views.answer()), (ClientState::Ended, false));
    });
}

/// The default must not let a program that ignores the loss of its lock write again.
#[test]
fn a_lost_guard_stops_the_writes_and_views_of_a_default_client_until_it_is_dropped() {
    check(|world| {
        let (views, atomix, guard, count) = start(world, async |process| {
            let atomix = process.atomix().await?;
            let guard = atomix.lock("/lock").await?.lock().await?;
            let count = atomix.long("/count").await?;
            Ok((Views::of(&atomix).await?, atomix, guard, count))
        });
        ban_during_outage(world, &views);
        assert_eq!(*atomix.states().borrow(), ClientState::Recovering { guards: 1 });
        assert!(!views.answer() && views.banned.end().is_none());
        let error = views.banned.contains_key("mallory").expect_err("a guard blocks the recovery");
        assert!(error.to_string().contains("\"/lock\""), "{error}");
        drop(count.set(1));

        drop(guard);
        world.run_for(6 * SECOND);
        assert_eq!((views.answer(), views.banned.contains_key("mallory")), (true, Ok(true)));
        let written = world.complete("auditor", 3 * SECOND, async |process| {
            Ok(process.atomix().await?.long("/count").await?.get().await?)
        });
        assert_eq!(written, 0);
    });
}

#[tokio::test]
async fn views_fail_after_a_deletion_and_after_closing() -> Result {
    let cluster = atomix_sim::cluster(1).await?;
    let atomix = cluster.client().await?;
    let views = Views::of(&atomix).await?;
    for path in ["/banned", "/group", "/shards"] {
        atomix.delete_forced(path).await?;
    }
    assert!(!views.answer());

    let views = Views::of(&atomix).await?;
    assert!(views.answer());
    atomix.close().await?;
    assert!(!views.answer());
    Ok(())
}

/// Starts a new cluster at an address.
async fn bootstrap(network: &Cluster, address: &str) -> std::result::Result<Replica, Error> {
    let builder = Replica::builder(address).transport(network.transport()).host(network.host());
    builder.storage(Box::new(atomix_storage::MemoryStorage::new())).bootstrap([address]).await
}

#[tokio::test]
async fn dead_addresses_do_not_hide_a_replaced_cluster() -> Result {
    let network = atomix_sim::cluster(1).await?;
    // These addresses accept connections, but never respond.
    let mut frozen = Vec::new();
    for number in 0..6 {
        frozen.push(network.transport().listen(&format!("frozen:{number}")).await?);
    }
    let first = bootstrap(&network, "shop:1").await?;
    let mut clients = Vec::new();
    for servers in
        ["", ",dead:1", ",dead:1,dead:2,dead:3", ",frozen:0,frozen:1,frozen:2,frozen:3,frozen:4,frozen:5"]
    {
        let builder = network.client_builder().connect_timeout(60 * SECOND);
        clients.push(builder.connect(Vec::from_iter(format!("shop:1{servers}").split(','))).await?);
    }
    first.shutdown().await?;
    sleep(SECOND).await;
    let _second = bootstrap(&network, "shop:1").await?;
    for atomix in clients {
        timeout(120 * SECOND, atomix.states().wait_for(|state| *state == ClientState::Ended)).await??;
        assert_eq!(atomix.session_end(), Some(SessionEnd::ClusterReplaced));
    }
    Ok(())
}
