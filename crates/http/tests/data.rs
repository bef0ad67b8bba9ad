//! Tests the routes for maps, values, counters and topics.

use std::collections::BTreeMap;

use atomix::{Cluster, DistributedMap, Limit};
use atomix_http::Limits;
use axum::Router;
use axum::body::{Body, to_bytes};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::{Http, World, serve};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Price {
    cents: u32,
    note: Option<String>,
}

/// This test runs in real time to cover a write and a read over sockets.
#[tokio::test]
async fn a_map_is_shared_with_rust() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let prices: DistributedMap<String, Price> = atomix.map("/shop/prices").await.unwrap();
    prices.put("tea", &Price { cents: 300, note: None }).await.unwrap();
    assert_eq!(
        http.get("/v1/maps/entry/shop/prices?key=tea").await.ok(),
        json!({"cents": 300, "note": null})
    );

    let put = http.put("/v1/maps/entry/shop%2Fprices?key=caf%C3%A9+au%2Flait", r#"{"cents": 4}"#).await;
    let entry = prices.get_versioned("café au/lait").await.unwrap().unwrap();
    assert_eq!((put.status, put.header("etag")), (201, &*format!("\"{}\"", entry.version)));
    assert_eq!(entry.value, Price { cents: 4, note: None });
}

#[tokio::test(start_paused = true)]
async fn a_conditional_write_needs_its_version() {
    let world = World::new(1).await;
    let http = &world.http;
    for uri in ["/v1/maps/entry/m?key=k", "/v1/values/value/v"] {
        let if_absent = http.with("if-none-match", "*");
        let first = if_absent.put(uri, 1).await;
        assert_eq!(if_absent.put(uri, 2).await.problem(), (412, "condition-failed"));
        let second = http.with("if-match", first.header("etag")).put(uri, 3).await;
        assert_eq!((first.status, second.status), (201, 200));

        let stale = http.with("if-match", first.header("etag"));
        assert_eq!(stale.put(uri, 4).await.problem(), (412, "condition-failed"));
        assert_eq!(stale.delete(uri).await.json["effect"], "not-done");
        let read = http.get(uri).await;
        assert_eq!((read.header("etag"), &read.json), (second.header("etag"), &json!(3)));

        let unquoted = second.json["version"].to_string();
        assert_eq!(http.with("if-match", &unquoted).delete(uri).await.status, 204);
        assert_eq!(http.delete(uri).await.problem(), (404, "not-found"));
        // A version of a removed value never fits a later one.
        http.put(uri, 5).await.ok();
        assert_eq!(http.with("if-match", &unquoted).put(uri, 6).await.status, 412);
    }
}

/// Returns the keys of all pages.
async fn keys(http: &Http, query: &str) -> Vec<Value> {
    let mut keys = Vec::new();
    let mut page = String::new();
    loop {
        let found = http.get(&format!("/v1/maps/entries/m?{query}{page}")).await.ok();
        keys.extend(found["entries"].as_array().unwrap().iter().map(|entry| entry["key"].clone()));
        let Some(next) = found["next"].as_str() else { return keys };
        page = format!("&page={next}");
    }
}

#[tokio::test(start_paused = true)]
async fn pages_have_each_key_of_their_range_once() {
    let world = World::new(1).await;
    let http = &world.http;
    for key in ["", "a", "a/1", "a/2", "a/%F4%8F%BF%BF", "a0", "b"] {
        http.put(&format!("/v1/maps/entry/m?key={key}"), 0).await.ok();
    }
    for key in ["7", "10", "[1,2]"] {
        http.put(&format!("/v1/maps/entry/m?json_key=true&key={key}"), 0).await.ok();
    }
    let all = keys(http, "").await;
    assert_eq!((all.len(), &keys(http, "limit=1").await), (10, &all));
    for (query, expected) in [
        ("prefix=a/&limit=2", json!(["a/1", "a/2", "a/\u{10ffff}"])),
        ("prefix=a/&limit=2&backwards=true", json!(["a/\u{10ffff}", "a/2", "a/1"])),
        ("prefix=a/%F4%8F%BF%BF", json!(["a/\u{10ffff}"])),
        ("prefix=&limit=3", json!(["", "a", "a/1", "a/2", "a/\u{10ffff}", "a0", "b"])),
        ("prefix=&limit=1&backwards=true", json!(["b", "a0", "a/\u{10ffff}", "a/2", "a/1", "a", ""])),
        ("from=a0&to=b", json!(["a0"])),
        ("from=b&to=a", json!([])),
        ("from=7&to=11&json_key=true&limit=1", json!([7, 10])),
    ] {
        assert_eq!(json!(keys(http, query).await), expected, "{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_of_large_values_ends_early() {
    let world = World::new(1).await;
    for key in 0..4 {
        world.http.put(&format!("/v1/maps/entry/m?key={key}"), json!("x".repeat(600_000))).await.ok();
    }
    assert_eq!(world.http.get("/v1/maps/entries/m").await.ok()["entries"].as_array().unwrap().len(), 2);
    assert_eq!(keys(&world.http, "").await.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_time_to_live_is_set_read_and_ends() {
    let world = World::new(1).await;
    let http = &world.http;
    for (value, ttl, events, end) in [
        ("/v1/maps/entry/m?key=k", "/v1/maps/ttl/m?key=k", "/v1/maps/events/m", "removed"),
        ("/v1/values/value/v?", "/v1/values/ttl/v", "/v1/values/events/v", "none"),
    ] {
        assert_eq!(http.put(ttl, json!({"ttl_ms": 5})).await.status, 404);
        http.put(&format!("{value}&ttl_ms=3600000"), 1).await.ok();
        assert!((1..=3_600_001).contains(&http.get(ttl).await.ok()["ttl_ms"].as_u64().unwrap()));
        http.put(ttl, json!({"ttl_ms": null})).await.ok();
        assert_eq!(http.get(ttl).await.ok(), json!({"ttl_ms": null}));
        http.put(ttl, json!({"ttl_ms": u64::MAX})).await.ok();

        let mut events = http.events(events).await;
        http.put(ttl, json!({"ttl_ms": 1})).await.ok();
        while events.try_next().await.unwrap().0 != end {}
        assert_eq!(http.get(value).await.status, 404);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_keeps_the_time_to_live_only_on_request() {
    let world = World::new(1).await;
    let http = &world.http;
    for (value, ttl) in
        [("/v1/maps/entry/m?key=k", "/v1/maps/ttl/m?key=k"), ("/v1/values/value/v?", "/v1/values/ttl/v")]
    {
        for (options, hours) in [
            ("&keep_ttl=true&ttl_ms=3500000", Some(1)),
            ("&keep_ttl=true", Some(1)),
            ("&keep_ttl=true&ttl_ms=7000000", Some(1)),
            ("&keep_ttl=false&ttl_ms=7000000", Some(2)),
            ("", None),
            ("&keep_ttl=true&ttl_ms=3500000", None),
        ] {
            http.put(&format!("{value}{options}"), 1).await.ok();
            let left = http.get(ttl).await.ok()["ttl_ms"].as_u64();
            assert_eq!(left.map(|left| left.div_ceil(3_600_000)), hours, "{value}{options}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_in_a_transaction_keeps_the_time_to_live_only_on_request() {
    let world = World::new(1).await;
    let http = &world.http;
    for (write, ttl) in [
        (r#""op": "map put", "path": "/m", "key": "k""#, "/v1/maps/ttl/m?key=k"),
        (r#""op": "value set", "path": "/v""#, "/v1/values/ttl/v"),
    ] {
        for (options, hours) in [
            (r#", "keep_ttl": true, "ttl": "1h""#, Some(1)),
            (r#", "keep_ttl": true"#, Some(1)),
            (r#", "keep_ttl": true, "ttl": "2h""#, Some(1)),
            (r#", "keep_ttl": false, "ttl": "2h""#, Some(2)),
            ("", None),
        ] {
            http.post("/v1/transactions", format!(r#"{{"then": [{{{write}, "value": 1{options}}}]}}"#))
                .await
                .ok();
            let left = http.get(ttl).await.ok()["ttl_ms"].as_u64();
            assert_eq!(left.map(|left| left.div_ceil(3_600_000)), hours, "{write}{options}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_number_adds_and_compares() {
    let world = World::new(1).await;
    let http = &world.http;
    assert_eq!(http.get("/v1/numbers/value/n").await.ok(), 0);
    assert_eq!(http.post("/v1/numbers/add/n", -5).await.ok(), -5);
    assert_eq!(http.put("/v1/numbers/value/n?if_equals=0", 1).await.status, 412);
    http.put("/v1/numbers/value/n?if_equals=-5", i64::MAX).await.ok();
    assert_eq!(http.post("/v1/numbers/add/n", 1).await.problem(), (409, "refused"));
    assert_eq!(world.atomix.long("/n").await.unwrap().get().await.unwrap(), i64::MAX);
}

#[tokio::test(start_paused = true)]
async fn a_read_creates_nothing_and_a_deleted_resource_comes_anew() {
    let world = World::new(1).await;
    let http = &world.http;
    assert_eq!(http.get("/v1/maps/entry/p?key=k").await.status, 404);
    assert_eq!(http.get("/v1/maps/entries/p").await.ok(), json!({"entries": [], "next": null}));
    assert_eq!(http.delete("/v1/maps/entry/p?key=k").await.status, 404);
    assert_eq!(http.with("if-match", "\"7-gzip\"").delete("/v1/values/value/p").await.status, 412);
    assert_eq!(world.atomix.exists("/p").await.unwrap(), None);

    http.put("/v1/maps/entry/p?key=k", 1).await.ok();
    assert_eq!(http.put("/v1/values/value/p", 1).await.problem(), (409, "wrong-kind"));
    world.atomix.delete("/p").await.unwrap();
    assert_eq!(http.put("/v1/maps/entry/p?key=k", 2).await.status, 201);
    world.atomix.delete("/p").await.unwrap();
    assert_eq!(http.get("/v1/maps/entry/p?key=k").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn json_comes_back_as_it_was_written() {
    let world = World::new(1).await;
    let text =
        r#"{"z":18446744073709551615,"a":[-9223372036854775808,0.9999999999999999,1.0,null,"\u0000\n<b>"]}"#;
    world.http.put("/v1/values/value/v", format!("\u{feff}{text}\r\n")).await.ok();
    let body = world.http.begin("GET", "/v1/values/value/v", Body::empty()).await.into_body();
    assert_eq!(to_bytes(body, 1_000).await.unwrap(), format!("{text}\n"));

    world.http.put("/v1/values/value/null", "null").await.ok();
    assert_eq!(world.http.get("/v1/values/value/null").await.ok(), Value::Null);
    let pairs = world.atomix.value::<BTreeMap<(u8, u8), f64>>("/pairs").await.unwrap();
    pairs.set(&BTreeMap::from([((1, 2), f64::NAN)])).await.unwrap();
    assert_eq!(world.http.get("/v1/values/value/pairs").await.ok(), json!({"[1,2]": null}));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_request_is_refused_with_its_cause() {
    let world = World::new(1).await;
    let entry = "/v1/maps/entry/m?key=k";
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    let large = json!("x".repeat(2 << 20)).to_string();
    for (method, uri, body, status, words) in [
        ("PUT", entry, "tea", 400, "double quotes"),
        ("PUT", entry, "", 400, "send JSON"),
        ("PUT", entry, r#"{"a": 1, "a": 2}"#, 400, "twice"),
        ("PUT", entry, "340282366920938463463374607431768211456", 400, "128 bits"),
        ("PUT", entry, &deep, 400, "recursion"),
        (
            "PUT",
            entry,
            &large,
            413,
            "2097154 bytes. After encoding, the body and its keys must not exceed this server's limit (1048576",
        ),
        ("PUT", "/v1/maps/entry/m", "1", 400, "`key`"),
        ("PUT", "/v1/maps/entry/m?key=a&key=b", "1", 400, "duplicate"),
        ("PUT", "/v1/maps/entry/m?key=%FF", "1", 400, "UTF-8"),
        ("PUT", "/v1/maps/entry/m?key=k&ttl=5", "1", 400, "`ttl_ms`"),
        ("PUT", "/v1/maps/entry/m?key=k&ttl_ms=0", "1", 400, "`ttl_ms` must be at least 1"),
        ("PUT", "/v1/maps/entry/a//b?key=k", "1", 400, "not a path"),
        ("PUT", "/v1/maps/ttl/m?key=k", "{}", 400, "`ttl_ms`"),
        ("PUT", "/v1/numbers/value/n", "1.5", 400, "i64"),
        ("DELETE", "/v1/maps/entries/m?key=k", "", 400, "`all`"),
        ("GET", "/v1/maps/entries/m?page=x", "", 400, "`next`"),
        ("GET", "/v1/maps/entries/m?limit=0", "", 400, "between 1"),
        ("POST", entry, "1", 405, "Allow"),
        ("GET", "/v1/map/m", "", 404, "openapi"),
    ] {
        let reply = world.http.send(method, uri, body.to_owned()).await;
        assert_eq!((reply.problem().0, &reply.json["effect"]), (status, &json!("not-done")), "{reply:?}");
        assert!(reply.json["detail"].as_str().unwrap().contains(words), "{uri}: {reply:?}");
    }
    assert_eq!(world.http.get("/v1/maps/entries/m").await.ok()["entries"], json!([]));
}

/// This test uses a socket, because the HTTP server is what reads the length from the header.
#[tokio::test]
async fn a_body_that_is_announced_as_too_large_is_refused_before_it_arrives() {
    let world = World::new(1).await;
    let entry = "/v1/maps/entry/m?key=k";
    let announced = world.http.with("content-length", &(5 << 20).to_string());
    let silent = Body::from_stream(futures_util::stream::pending::<std::io::Result<Vec<u8>>>());
    assert_eq!(announced.send("PUT", entry, silent).await.problem(), (413, "too-large"));
    assert_eq!(world.http.get("/v1/maps/entries/m").await.ok()["entries"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_body_without_a_length_is_refused_once_it_is_too_large() {
    let mut limits = Limits::default();
    limits.body_bytes = 10;
    let World { http, cluster: _cluster, .. } = World::with(1, |gateway| gateway.limits(limits)).await;
    let chunks = futures_util::stream::iter(["123456", "789012"].map(std::io::Result::Ok));
    assert_eq!(
        http.send("PUT", "/v1/values/value/v", Body::from_stream(chunks)).await.problem(),
        (413, "too-large")
    );
}

#[tokio::test(start_paused = true)]
async fn a_program_nests_the_router_below_its_own_parameters() {
    let world = World::new(1).await;
    let http = serve(Router::new().nest("/tenants/{tenant}/atomix", world.gateway.router())).await;
    http.with("if-none-match", "*").put("/tenants/7/atomix/v1/values/value/a/b", 1).await.ok();
    assert_eq!(world.atomix.value::<u8>("/a/b").await.unwrap().get().await.unwrap(), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_route_refuses_a_condition_that_it_cannot_check() {
    let world = World::new(1).await;
    for (header, value, method, uri, body) in [
        ("if-match", "\"1\"", "PUT", "/v1/maps/ttl/m?key=k", r#"{"ttl_ms": 1}"#),
        ("if-none-match", "*", "PUT", "/v1/numbers/value/n", "1"),
        ("atomix-fence", "1.1", "POST", "/v1/tasks/pause/t", ""),
    ] {
        let reply = world.http.with(header, value).send(method, uri, body).await;
        assert_eq!(reply.problem(), (400, "malformed"), "{uri}");
    }
}

#[tokio::test(start_paused = true)]
async fn bodies_that_wait_for_the_cluster_have_a_common_limit() {
    let mut limits = Limits::default();
    limits.arriving_bytes = 100_000;
    let mut world = World::with(1, |gateway| gateway.limits(limits)).await;
    let digits = json!(vec![0; 2_000]);
    world.http.put("/v1/values/value/v", &digits).await.ok();
    world.cluster.freeze(0).unwrap();
    let [first, second] = [(); 2].map(|()| Box::pin(world.http.put("/v1/values/value/v", &digits)));
    let (refused, waiting) = futures_util::future::select(first, second).await.factor_first();
    assert_eq!(refused.problem(), (429, "limit"));
    world.cluster.heal(0).unwrap();
    waiting.await.ok();
}

#[tokio::test(start_paused = true)]
async fn a_caller_may_use_more_resources_than_its_session_may_have_open() {
    let cluster = Cluster::dev(1).configure(|_, server| server.limit(Limit::Handles, 520));
    let World { http, cluster: _cluster, .. } = World::of(cluster, |gateway| gateway).await;
    for number in 0..600 {
        http.put(&format!("/v1/values/value/{number}"), number).await.ok();
    }
}
