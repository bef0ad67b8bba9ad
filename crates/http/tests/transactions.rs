//! Tests transactions over HTTP.

use std::collections::BTreeSet;

use atomix::{DistributedLong, Fencing};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::World;

const URI: &str = "/v1/transactions";

pub(crate) fn order(id: u32) -> Value {
    json!({
        "if": [{"op": "map absent", "path": "/orders", "key": id}],
        "read": [{"op": "long get", "path": "/sold"}, {"op": "map list", "path": "/orders"}],
        "then": [
            {"op": "map put", "path": "/orders", "key": id, "value": {"count": 3}},
            {"op": "long add", "path": "/sold", "value": 3},
            {"op": "tasks submit", "path": "/to-ship", "value": id},
        ],
    })
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_done_as_a_whole_or_names_its_part() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let done = http.post(URI, order(7)).await.ok();
    let version = http.get("/v1/maps/entries/orders").await.ok()["entries"][0]["version"].clone();
    let id = &done["then"][2]["id"];
    let then = json!([null, {"value": 3}, {"id": id, "id_text": id.to_string(), "added": true}]);
    assert_eq!(done, json!({"done": true, "version": version, "read": [{"value": 0}, []], "then": then}));

    let unmet = http.post(URI, order(7)).await;
    assert_eq!((unmet.problem(), &unmet.json["unmet"]), ((412, "condition-failed"), &json!("if[0]")));
    let add = |value: i64| json!({"op": "long add", "path": "/sold", "value": value});
    for (body, expected, words) in [
        (json!({"then": [add(1), add(i64::MAX)]}), (409, "refused"), "then[1] (long add /sold)"),
        (json!({"then": [add(1), {"op": "value clear", "path": "/sold"}]}), (409, "wrong-kind"), "then[1]"),
        (json!({"then": [add(1)], "If": []}), (400, "malformed"), "did you mean \"if\""),
        (json!({"then": [{"op": "value clear", "path": "//"}]}), (400, "malformed"), "then[0]"),
        (json!({"then": vec![add(1); 4_097]}), (413, "too-large"), "then[4096]"),
        (json!({"if": [{"op": "lock held", "path": "/l", "token": 1}]}), (412, "condition-failed"), "if[0]"),
    ] {
        let reply = http.post(URI, body).await;
        assert_eq!(reply.problem(), expected, "{reply:?}");
        assert!(reply.json["detail"].as_str().unwrap().contains(words), "{reply:?}");
    }
    let read = http.post(URI, json!({"read": [{"op": "long get", "path": "/sold"}]})).await.ok();
    assert_eq!(read, json!({"done": true, "version": null, "read": [{"value": 3}], "then": []}));

    // The gateway still has handles of both.
    atomix.delete("/orders").await.unwrap();
    atomix.delete("/sold").await.unwrap();
    assert_eq!(http.post(URI, order(7)).await.ok()["then"][1], json!({"value": 3}));
}

#[tokio::test(start_paused = true)]
async fn a_read_reports_the_version_of_its_state() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let count = json!([{"op": "long get", "path": "/sold"}]);
    let mut read_at = 0;
    for (id, conditions) in [(1, json!([])), (2, json!([{"op": "value absent", "path": "/v"}]))] {
        let written = http.post(URI, order(id)).await;
        assert!(!written.headers.contains_key("atomix-read-version"));
        let version = written.ok()["version"].as_u64().unwrap();
        assert!(read_at < version);
        let read = http.post(URI, json!({"if": conditions, "read": count})).await;
        read_at = read.header("atomix-read-version").parse::<u64>().unwrap();
        assert!(version <= read_at);
    }
    assert!(read_at < http.post(URI, order(3)).await.ok()["version"].as_u64().unwrap());
}

#[tokio::test(start_paused = true)]
async fn transactions_that_conflict_are_retried() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let count = json!({
        "read": [{"op": "long get", "path": "/count"}],
        "then": [{"op": "long add", "path": "/count", "value": 1}],
    });
    http.post(URI, &count).await.ok();
    let replies = join_all((0..8).map(|_| http.post(URI, &count))).await;
    let read = replies.into_iter().map(|reply| reply.ok()["read"][0]["value"].as_u64().unwrap());
    assert_eq!(BTreeSet::from_iter(read), BTreeSet::from_iter(1..=8));
}

#[tokio::test(start_paused = true)]
async fn a_fenced_transaction_needs_its_grant() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let lock = atomix.lock("/lock").await.unwrap();
    let guard = lock.lock().await.unwrap();
    let token = guard.fencing_token();
    let fenced = http.with("atomix-fence", &format!("{}.{}", token.lock.0, token.token.0));
    fenced.post(URI, order(1)).await.ok();
    guard.unlock().await.unwrap();
    assert_eq!(fenced.post(URI, order(2)).await.problem(), (409, "fenced"));
    assert_eq!(atomix.get::<DistributedLong>("/sold").await.unwrap().get().await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn the_description_has_the_operations_and_the_key() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let description = http.get("/v1/openapi.json").await.ok();
    let put = &description["components"]["schemas"]["Transaction"]["properties"]["then"]["items"]["oneOf"][0];
    assert_eq!(put["properties"]["op"]["enum"], json!(["map put"]));
    assert_eq!(put["required"], json!(["op", "path", "key", "value"]));
    let has_key = |path: &str, method: &str| {
        description["paths"][path][method]["parameters"].to_string().contains("Idempotency-Key")
    };
    assert!(has_key(URI, "post") && has_key("/v1/maps/entry/{path}", "delete"));
    assert!(!has_key("/v1/maps/entry/{path}", "get"));
}
