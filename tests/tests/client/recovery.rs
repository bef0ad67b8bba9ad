//! Tests a client that recovers after losing its network for longer than its session timeout.

use std::sync::Arc;
use std::time::Duration;

use atomix::{
    Atomix, ClientState, Cluster, DistributedMap, MapError, NotDone, ResourceError, SessionId, WatchEnd,
};
use atomix_tests::Cable;
use tokio::time::timeout;

async fn within<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(30), future).await.expect("in time")
}

async fn connected_after(client: &Atomix, before: Option<SessionId>) -> SessionId {
    let mut states = client.states();
    let is_new =
        |state: &ClientState| matches!(state, ClientState::Connected { session } if Some(*session) != before);
    match *within(states.wait_for(is_new)).await.expect("the client lives") {
        ClientState::Connected { session } => session,
        ref other => panic!("{other:?}"),
    }
}

// Rule: S14
#[tokio::test(start_paused = true)]
async fn handles_go_on_after_the_network_was_gone() {
    let cluster = Cluster::dev(3).await.expect("the cluster starts");
    let cable = Cable::new(cluster.transport());
    let builder = cluster.client_builder().transport(Arc::new(cable.clone()));
    let client = builder.session_timeout(Duration::from_secs(1)).connect(cluster.addresses()).await;
    let client = client.expect("connected");
    let first = connected_after(&client, None).await;
    let map: DistributedMap<String, u64> = client.map("/map").await.expect("opens");
    let lock = client.lock("/lock").await.expect("opens");
    map.put("key", &1).await.expect("done");
    let mut changes = map.watch().await.expect("watched");
    let guard = lock.lock().await.expect("granted");

    cable.cut();
    within(guard.lost()).await;
    // Another client gets the lock, and writes.
    let other = cluster.client().await.expect("connected");
    let held =
        within(async { other.lock("/lock").await.expect("opens").lock().await }).await.expect("granted");
    other.map::<String, u64>("/map").await.expect("opens").put("key", &2).await.expect("done");
    cable.mend();

    let mut states = client.states();
    let waits = within(states.wait_for(|state| *state == ClientState::Recovering { guards: 1 })).await;
    drop(waits.expect("the client lives"));
    assert_eq!(within(changes.next()).await, Err(WatchEnd::SessionEnded));
    let refused = within(map.get("key")).await.expect_err("a guard is held");
    assert_eq!(refused, MapError::Resource(ResourceError::NotDone(NotDone::SessionEnded)));
    drop(guard);
    let second = connected_after(&client, Some(first)).await;
    assert_ne!(first, second);
    assert_eq!(within(map.get("key")).await, Ok(Some(2)));
    assert!(within(lock.try_lock()).await.expect("answered").is_none(), "two clients hold the lock");
    drop(held);
    within(lock.lock()).await.expect("granted").unlock().await.expect("done");

    client.close().await.expect("the session goes on");
    within(states.wait_for(|state| *state == ClientState::Ended)).await.expect("the client lives");
    let after = map.put("key", &3).await.expect_err("closed");
    assert_eq!(after, MapError::Resource(ResourceError::NotDone(NotDone::SessionEnded)));
}
