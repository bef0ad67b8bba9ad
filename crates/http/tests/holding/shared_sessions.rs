//! Tests that two handlers with the same session can't both get a grant, and that retries still can (L31).

use atomix::Cluster;
use atomix::resource::Feature;
use atomix_http::Gateway;
use serde_json::json;

use super::{CURRENT, LONG, session, until_waiters};
use crate::support::{Http, Reply, World, check_rows, sleep_ms, timed};

/// Each request, and a request for the same resource that conflicts with it.
const REQUESTS: [(&str, &str); 4] = [
    ("/v1/locks/holder/r?shared=false", "/v1/locks/holder/r?shared=false"),
    ("/v1/locks/holder/r?shared=true", "/v1/locks/holder/r?shared=false"),
    ("/v1/semaphores/holder/r?permits=2", "/v1/semaphores/holder/r?permits=2&count=2"),
    ("/v1/elections/leader/r?tagged=false", "/v1/elections/leader/r?tagged=false"),
];
/// The keys of two different requests.
const KEYS: [[Option<&str>; 2]; 4] =
    [[None, None], [Some("a"), None], [None, Some("b")], [Some("a"), Some("b")]];

type Row = ((&'static str, &'static str), [Option<&'static str>; 2]);

fn rows() -> impl Iterator<Item = Row> {
    REQUESTS.into_iter().flat_map(|request| KEYS.map(|keys| (request, keys)))
}

/// Starts a cluster, and returns two handlers that use one session through different gateways.
async fn handlers(keys: [Option<&str>; 2]) -> (World, [Http; 2]) {
    let world = World::in_memory(Cluster::dev(1), |_| ()).await;
    let other = Http::in_memory(Gateway::builder(&world.atomix).insecure().build().router());
    let opened = world.http.post("/v1/sessions", json!({"ttl_ms": LONG})).await.ok();
    let handlers = [(&world.http, keys[0]), (&other, keys[1])].map(|(http, key)| {
        let http = http.with("atomix-session", opened["session"].as_str().unwrap());
        key.map(|key| http.with("idempotency-key", key)).unwrap_or(http)
    });
    (world, handlers)
}

async fn wait(http: &Http, request: &str, wait_ms: u64) -> Reply {
    http.put(&format!("{request}&wait_ms={wait_ms}"), "").await
}

fn route(request: &str) -> &str {
    request.split_once('?').unwrap().0
}

#[test]
fn l31_a_second_handler_is_rejected_until_the_first_one_releases() {
    check_rows(rows(), async |&((request, other), keys)| {
        let (_world, [first, second]) = handlers(keys).await;
        let grant = first.put(request, "").await.ok();
        for request in [request, other] {
            let (reply, elapsed_ms) = timed(wait(&second, request, 30_000)).await;
            assert_eq!((reply.problem(), elapsed_ms), ((409, "already-held"), 0));
            assert_eq!([&reply.json["grant"], &reply.json["effect"]], [&grant["grant"], &json!("not-done")]);
        }
        assert_eq!(first.put(CURRENT, "").await.ok()["grants"][0]["grant"], grant["grant"]);
        first.delete(&format!("{}?grant={}", route(request), grant["grant"])).await.ok();
        second.put(request, "").await.ok();
    });
}

#[test]
fn l31_a_second_waiter_is_rejected_and_the_first_one_keeps_waiting() {
    check_rows(rows(), async |&((request, other), keys)| {
        let (world, [first, second]) = handlers(keys).await;
        let rival = session(&world.http, LONG).await;
        rival.put(other, "").await.ok();
        let interfere = async {
            // The first handler's poll starts a new round after 10 seconds.
            for pause_ms in [100, 9_900, 5_000] {
                sleep_ms(pause_ms).await;
                let (reply, elapsed_ms) = timed(wait(&second, request, 30_000)).await;
                assert_eq!((reply.problem(), elapsed_ms), ((409, "already-held"), 0));
                assert_eq!(reply.json.get("grant"), None);
            }
            rival.delete(CURRENT).await.ok();
        };
        tokio::join!(wait(&first, request, 30_000), interfere).0.ok();
    });
}

#[test]
fn l31_a_request_after_an_ended_wait_keeps_its_place() {
    let rows = rows().flat_map(|row| [(row, false), (row, true)]);
    check_rows(rows, async |&(((request, other), keys), is_disconnected)| {
        let (world, [first, second]) = handlers(keys).await;
        let (rival, behind) = (session(&world.http, LONG).await, session(&world.http, LONG).await);
        rival.put(other, "").await.ok();
        let keep_waiting = async {
            if is_disconnected {
                tokio::select! {
                    reply = wait(&first, request, 30_000) => panic!("{reply:?}"),
                    () = sleep_ms(1_000) => sleep_ms(20).await,
                }
            } else {
                assert_eq!(wait(&first, request, 1_000).await.problem(), (409, "held"));
            }
            wait(&second, request, 5_000).await
        };
        let queue_behind = async {
            sleep_ms(500).await;
            wait(&behind, other, 5_000).await
        };
        let release = async {
            sleep_ms(2_000).await;
            rival.delete(CURRENT).await.ok();
        };
        let (ahead, behind, ()) = tokio::join!(keep_waiting, queue_behind, release);
        ahead.ok();
        assert_eq!(behind.problem(), (409, "held"));
    });
}

#[test]
fn l31_a_retry_joins_the_wait_and_gets_the_same_grant() {
    check_rows(REQUESTS, async |&(request, other)| {
        let (world, [first, retry]) = handlers([Some("a"); 2]).await;
        let rival = session(&world.http, LONG).await;
        rival.put(other, "").await.ok();
        let release = async {
            sleep_ms(1_000).await;
            rival.delete(CURRENT).await.ok();
        };
        let (one, two, ()) =
            tokio::join!(wait(&first, request, 5_000), wait(&retry, request, 5_000), release);
        let last = retry.put(request, "").await.ok();
        assert_eq!([&one.ok()["token"], &two.ok()["token"]], [&last["token"]; 2]);
        assert_eq!(first.put(CURRENT, "").await.ok()["grants"].as_array().unwrap().len(), 1);
    });
}

#[test]
fn l31_a_withdrawn_waiter_does_not_share_the_grant_of_the_next_request() {
    check_rows(rows(), async |&((request, other), keys)| {
        let (world, [first, second]) = handlers(keys).await;
        let rival = session(&world.http, LONG).await;
        rival.put(other, "").await.ok();
        let mut waiting = Box::pin(wait(&first, request, 30_000));
        tokio::select! {
            reply = &mut waiting => panic!("{reply:?}"),
            () = until_waiters(&world.atomix, "/r", 1) => {},
        }
        // The first handler's gateway doesn't run during these requests.
        second.delete(route(request)).await.ok();
        rival.delete(CURRENT).await.ok();
        second.put(request, "").await.ok();
        assert_eq!(waiting.await.status, 409);
    });
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_key_is_a_retry_for_a_group() {
    let (_world, [first, second]) = handlers([None; 2]).await;
    first.put("/v1/groups/members/g", json!({"data": 1})).await.ok();
    second.put("/v1/groups/members/g", json!({"data": 2})).await.ok();
    assert_eq!(first.get("/v1/groups/members/g").await.ok()["members"][0]["data"], 2);
}

#[tokio::test(start_paused = true)]
async fn locks_work_as_before_until_the_upgrade_is_finished() {
    let cluster = Cluster::dev(1).registry(|registry| registry.as_of(Feature::AlreadyHeld.name(), 0));
    let world = World::in_memory(cluster, |_| ()).await;
    let holder = session(&world.http, LONG).await;
    let grant = holder.with("idempotency-key", "a").put("/v1/locks/holder/l", "").await.ok();
    assert_eq!(holder.put("/v1/locks/holder/l", "").await.ok()["token"], grant["token"]);
}
