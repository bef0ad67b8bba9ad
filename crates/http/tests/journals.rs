//! Tests the routes for journals. `options` covers their fences and idempotency keys.

use atomix::Cluster;
use atomix_http::Limits;
use serde_json::{Value, json};

use crate::support::{Http, World, sleep_ms, timed};

const EVENTS: &str = "/v1/journals/events/j";

async fn start(max_bytes: u64, when_full: &str, limits: impl FnOnce(&mut Limits)) -> World {
    let world = World::in_memory(Cluster::dev(1), limits).await;
    let retention = json!({"max_age_ms": 3_600_000, "max_bytes": max_bytes, "when_full": when_full});
    assert_eq!(world.http.post("/v1/journals/create/j", retention).await.status, 204);
    world
}

async fn append(http: &Http, value: impl Into<Value>) -> String {
    http.post("/v1/journals/append/j", value.into()).await.ok()["position"].as_str().unwrap().into()
}

async fn values(http: &Http, route: &str) -> Value {
    let page = http.get(&format!("/v1/journals/{route}")).await.ok();
    page["items"].as_array().unwrap().iter().map(|item| item["value"].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn pages_start_where_they_are_told_and_wait_for_more() {
    let World { http, gateway, cluster: _cluster, .. } = start(1_000, "reject", |_| ()).await;
    let first = append(&http, 1).await;
    sleep_ms(60_000).await;
    append(&http, 2).await;
    let last = append(&http, 3).await;
    for (route, expected) in [
        ("items/j", json!([1, 2, 3])),
        ("items/j?limit=2", json!([1, 2])),
        (&format!("items/j?after={first}"), json!([2, 3])),
        ("items/j?ago_ms=30000", json!([2, 3])),
        ("items/j?after=now", json!([])),
        ("latest/j?limit=2", json!([2, 3])),
    ] {
        assert_eq!(values(&http, route).await, expected, "{route}");
    }
    for query in ["after=1e3", "after=", "after=now&ago_ms=1", "after=now&reader=r", "limit=0", "limit=4097"]
    {
        assert_eq!(http.get(&format!("/v1/journals/items/j?{query}")).await.problem(), (400, "malformed"));
    }
    for route in ["items/other", "events/other", "status/other", "items/j?reader=r", "reader/j?reader=r"] {
        assert_eq!(http.get(&format!("/v1/journals/{route}")).await.problem(), (404, "not-found"), "{route}");
    }

    let wait = "/v1/journals/items/j?after=now&wait_ms=5000";
    let (page, time) = timed(http.get(wait)).await;
    assert_eq!((page.ok(), time), (json!({"after": last, "items": [], "end": last, "remaining": 0}), 5_000));
    let (page, next) = tokio::join!(http.get(wait), async {
        sleep_ms(1_000).await;
        append(&http, 4).await
    });
    assert_eq!(page.ok()["end"], next);
    let (stopped, ()) = tokio::join!(http.get(wait), async {
        sleep_ms(1_000).await;
        gateway.stop();
    });
    assert_eq!(stopped.problem(), (503, "unavailable"));
}

#[tokio::test(start_paused = true)]
async fn a_rejection_has_the_same_reason_alone_and_in_a_transaction() {
    let World { http, cluster: _cluster, .. } = start(80, "reject", |_| ()).await;
    let reader = http.put("/v1/journals/reader/j?reader=r", "").await.ok();
    let from = reader["position"].as_str().unwrap();
    let item = json!({"op": "journal append", "path": "/j", "value": 1});
    let appended = http.post("/v1/transactions", json!({"then": [item, item]})).await.ok();
    let [first, second] = [0, 1].map(|part| appended["then"][part]["position"].as_str().unwrap());
    let advance = json!({"op": "journal advance", "path": "/j", "reader": "r", "from": from, "to": first});
    http.post("/v1/transactions", json!({"then": [advance]})).await.ok();

    for (route, part, reason, position) in [
        ("append/j".into(), item, "journal-full", Value::Null),
        (format!("advance/j?reader=r&from={from}&to={first}"), advance, "reader-moved", json!(first)),
    ] {
        let alone = http.post(&format!("/v1/journals/{route}"), 1).await;
        for reply in [alone, http.post("/v1/transactions", json!({"then": [part]})).await] {
            assert_eq!(reply.problem(), (409, "refused"));
            assert_eq!([&reply.json["reason"], &reply.json["position"]], [&json!(reason), &position]);
        }
    }
    let trim = json!({"then": [{"op": "journal trim", "path": "/j", "through": second}]});
    assert_eq!(http.post("/v1/transactions", trim).await.ok()["then"], json!([{"dropped": 2}]));
    let missed = http.get("/v1/journals/items/j?reader=r").await.json;
    assert_eq!([&missed["reason"], &missed["position"]], ["dropped", second]);
    assert_eq!(http.get("/v1/journals/status/j").await.ok()["readers"][0]["has_missed"], true);
    assert_eq!(http.get(&format!("{EVENTS}?after={second}0")).await.json["reason"], "unknown-position");
}

#[tokio::test(start_paused = true)]
async fn a_stream_resumes_at_another_gateway_and_ends_rather_than_skip() {
    let world = start(1 << 20, "drop-oldest", |_| ()).await;
    let (http, other) = (&world.http, &world.other_gateway().await);
    let uri = &format!("{EVENTS}?after=now&tagged=true");
    append(http, "before").await;
    let mut events = http.events(uri).await;
    events.expect("ready").await;
    let mut last_id = events.last_id.clone();
    let values = [json!("a\u{2028}\n\nid: 1"), json!("x".repeat(50_000)), json!({"$bytes": "/w=="})];
    for value in &values {
        http.post("/v1/journals/append/j?tagged=true", value).await.ok();
    }
    for (value, gateway) in values.iter().zip([other, http, other]) {
        events = gateway.with("last-event-id", &last_id).events(uri).await;
        events.expect("ready").await;
        let item = events.expect("item").await;
        last_id.clone_from(&events.last_id);
        assert_eq!([&item["value"], &item["position"]], [value, &json!(last_id)]);
    }
    assert_eq!(http.with("last-event-id", "7-1").get(uri).await.problem(), (400, "malformed"));

    // The stream outlasts its heartbeats, and the time for which the gateway caches a handle.
    let (item, _) = tokio::join!(events.expect("item"), async {
        sleep_ms(50_000).await;
        append(http, "later").await
    });
    assert_eq!(item["value"], "later");
    // Nothing reads the response now, so the gateway must not fetch these items.
    let missed = append(http, "x".repeat(600_000)).await;
    append(http, "x".repeat(600_000)).await;
    append(http, "newest").await;
    assert_eq!(self::values(http, "latest/j").await, json!(["newest"]));
    let end = events.expect("end").await;
    assert_eq!([&end["reason"], &end["position"]], ["dropped", &missed]);
    assert_eq!((events.try_next().await, json!(events.last_id)), (None, item["position"].clone()));
}

#[tokio::test(start_paused = true)]
async fn a_stream_can_start_at_the_beginning_of_a_journal_that_keeps_dropping_items() {
    let World { http, cluster: _cluster, .. } = start(100, "drop-oldest", |_| ()).await;
    for value in 0..3 {
        append(&http, value).await;
    }
    let mut events = http.events(EVENTS).await;
    append(&http, 3).await;
    assert_eq!(values(&http, "items/j").await, json!([1, 2, 3]));
    events.expect("ready").await;
    for value in 0..4 {
        assert_eq!(events.expect("item").await["value"], value);
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_streams_keep_large_items_only_within_the_budget() {
    let World { http, cluster: _cluster, .. } =
        start(1 << 20, "reject", |limits| limits.event_bytes = 1_000).await;
    let mut events = http.events(EVENTS).await;
    events.expect("ready").await;
    append(&http, "x".repeat(100_000)).await;
    let stalled = http.events(EVENTS).await;
    assert_eq!(http.get(EVENTS).await.problem(), (429, "limit"));
    assert_eq!(events.expect("end").await["code"], "limit");
    drop(stalled);
    let mut events = http.with("last-event-id", &events.last_id).events(EVENTS).await;
    events.expect("ready").await;
    events.expect("item").await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_ends_if_its_gateway_cant_reach_the_cluster() {
    let World { http, mut cluster, .. } = start(1_000, "reject", |_| ()).await;
    let mut events = http.events(EVENTS).await;
    events.expect("ready").await;
    cluster.kill(0).await.unwrap();
    assert_eq!(events.expect("end").await["code"], "unavailable");
}
