//! Tests sets, multimaps and IDs. `options` covers their fences, idempotency keys and resumed streams.

use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::{Value, json};

use crate::support::{Http, World, sleep_ms};

async fn commit(http: &Http, write: Value) {
    http.post("/v1/transactions", json!({"then": [write]})).await.ok();
}

/// Returns the entries of all pages.
async fn listed(http: &Http, uri: &str) -> Vec<Value> {
    let (mut entries, mut page) = (Vec::new(), String::new());
    loop {
        let found = http.get(&format!("{uri}{page}")).await.ok();
        entries.extend(found["entries"].as_array().unwrap().clone());
        let Some(next) = found["next"].as_str() else { return entries };
        page = format!("&page={next}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_is_shared_with_rust() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let ada = "/v1/sets/value/s?value=%22ada%22";
    assert_eq!(http.get(ada).await.problem(), (404, "not-found"));
    assert_eq!(http.get("/v1/sets/count/s").await.ok(), 0);
    assert_eq!(http.get("/v1/sets/values/s").await.ok(), json!({"entries": [], "next": null}));
    assert_eq!(atomix.exists("/s").await.unwrap(), None);

    commit(&http, json!({"op": "set add", "path": "/s", "value": "ada"})).await;
    let set = atomix.set::<String>("/s").await.unwrap();
    assert!(!set.add("ada").await.unwrap());
    for name in ["cy", "bob"] {
        set.add(name).await.unwrap();
    }
    assert_eq!(http.get(ada).await.status, 204);
    assert_eq!(http.get("/v1/sets/count/s").await.ok(), 3);
    let names = ["ada", "bob", "cy"].map(|name| json!({"value": name}));
    assert_eq!(listed(&http, "/v1/sets/values/s?limit=2").await, names);

    assert_eq!(http.get("/v1/sets/value/s?value=ada").await.problem(), (400, "malformed"));
    assert_eq!(http.get("/v1/multimaps/count/s").await.problem(), (409, "wrong-kind"));
    assert_eq!(http.get("/v1/maps/entries/s").await.problem(), (409, "wrong-kind"));
}

#[tokio::test(start_paused = true)]
async fn adding_an_element_again_changes_its_ttl_only_with_renew() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    for (noun, op, element, query) in [
        ("sets", "set add", json!({"value": 1}), "value=1"),
        ("multimaps", "multimap put", json!({"key": 2, "value": 1}), "key=2&value=1"),
    ] {
        let add = async |ttl: &str, renew: bool| {
            let mut write = json!({"op": op, "path": noun, "ttl": ttl, "renew": renew});
            write.as_object_mut().unwrap().extend(element.as_object().unwrap().clone());
            commit(&http, write).await;
        };
        let ttl = format!("/v1/{noun}/ttl/{noun}?{query}");
        let mut events = http.events(&format!("/v1/{noun}/events/{noun}")).await;
        events.expect("ready").await;
        assert_eq!(http.put(&ttl, json!({"ttl_ms": 5})).await.problem(), (404, "not-found"));
        add("10m", false).await;
        assert!(http.get(&ttl).await.ok()["ttl_ms"].is_u64());
        http.put(&ttl, json!({"ttl_ms": null})).await.ok();
        add("1s", false).await;
        assert!(http.get(&ttl).await.ok()["ttl_ms"].is_null());
        add("1s", true).await;
        sleep_ms(3_000).await;
        assert_eq!(http.get(&ttl).await.problem(), (404, "not-found"));
        assert_eq!(events.expect("added").await, element);
        assert_eq!(events.expect("removed").await, element);
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_of_a_multimap_selects_only_its_own_pairs() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let ports = atomix.multimap::<String, u16>("/m").await.unwrap();
    for (key, port) in [("we", 1), ("web", 443), ("web\0", 2), ("webs", 3)] {
        ports.put_for(key, &port, Duration::from_secs(600)).await.unwrap();
    }
    let web = "m?key=%22web%22";
    let mut events = http.events(&format!("/v1/multimaps/events/{web}&sync=true")).await;
    let pair = |port: u16| json!({"key": "web", "value": port});
    events.expect("ready").await;
    assert_eq!(events.expect("current").await, pair(443));
    events.expect("synced").await;
    ports.put("webs", &4).await.unwrap();
    let pair_80 = |op: &str| json!([{"op": op, "path": "/m", "key": "web", "value": 80}]);
    let put = json!({"read": pair_80("multimap contains"), "then": pair_80("multimap put")});
    for was_present in [false, true] {
        assert_eq!(http.post("/v1/transactions", &put).await.ok()["read"][0]["value"], was_present);
    }
    assert_eq!(http.get(&format!("/v1/multimaps/entry/{web}&value=80")).await.status, 204);
    assert_eq!(events.expect("added").await, pair(80));
    assert_eq!(ports.get("web").await.unwrap(), [80, 443]);

    let entries = format!("/v1/multimaps/entries/{web}");
    assert_eq!(listed(&http, &format!("{entries}&limit=1")).await, [pair(80), pair(443)]);
    assert_eq!(listed(&http, "/v1/multimaps/entries/m?limit=4").await.len(), 6);
    assert_eq!(
        http.delete(&entries).await.ok(),
        json!({"entries": [pair(80), pair(443)], "has_more": false})
    );
    assert_eq!(http.get("/v1/multimaps/count/m").await.ok(), 4);
    assert_eq!(http.delete("/v1/multimaps/entries/m").await.problem(), (400, "malformed"));
}

#[tokio::test(start_paused = true)]
async fn a_retried_batch_of_a_removal_removes_nothing_more() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let many = atomix.multimap::<u8, u16>("/m").await.unwrap();
    try_join_all((0..1_001).map(|value| many.put(&1, &value))).await.unwrap();
    let remove = async |key: &str| {
        http.with("idempotency-key", key).delete("/v1/multimaps/entries/m?key=1").await.ok()
    };
    let first = remove("first").await;
    assert_eq!(first["has_more"], true);
    assert_eq!(remove("first").await, first);
    assert_eq!(remove("second").await, json!({"entries": [{"key": 1, "value": 1_000}], "has_more": false}));
}

#[tokio::test(start_paused = true)]
async fn blocks_of_ids_increase_across_gateways_and_rust() {
    let world = World::new(1).await;
    let other = world.other_gateway().await;
    let mut last = 0;
    for http in [&world.http, &other, &world.http] {
        let block = http.post("/v1/ids/next/orders", "").await.ok();
        let first: u64 = block["first_text"].as_str().unwrap().parse().unwrap();
        assert!(first > last && block["first"] == first, "{block}");
        let rust = world.cluster.client().await.unwrap();
        let id = rust.ids("/orders").await.unwrap().next_id().await.unwrap();
        assert!(id >= first + block["count"].as_u64().unwrap(), "{id} is in {block}");
        last = id;
    }
}
