//! Tests compatibility with common HTTP libraries, browsers and proxies.

use std::time::Duration;

use atomix::{DistributedMap, DistributedValue};
use atomix_http::Limits;
use axum::body::Body;
use futures_util::StreamExt as _;
use serde_json::json;

use crate::operators::add_rules;
use crate::support::World;

#[tokio::test(start_paused = true)]
async fn python_may_write_flags_and_whole_numbers_its_own_way() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    http.put("/v1/maps/entry/m?key=1.0&json_key=False&ttl_ms=6e4", "1500.0").await.ok();
    let entry = "/v1/maps/entry/m?key=1.0";
    assert_eq!(http.get(entry).await.ok(), json!(1500.0), "a float in data stays a float");
    http.put("/v1/maps/ttl/m?key=1.0", "{\n  \"ttl_ms\": 90000.0\n}").await.ok();
    let session = http.post("/v1/sessions", r#"{"ttl_ms":1500.0,"label":"é 2.0","pid":7.0}"#).await.ok();
    assert_eq!(session["ttl_ms"], 1_500);
    assert_eq!(http.post("/v1/numbers/add/n", "-2.0").await.ok(), -2);
    let add = r#"{"then": [{"op": "long add", "path": "/n", "value": 5.0}]}"#;
    assert_eq!(http.post("/v1/transactions", add).await.ok()["then"][0]["value"], 3);
    for (query, words) in
        [("ttl_ms=1.5", "`ttl_ms` is `1.5`"), ("ttl_ms=-1", "`ttl_ms`"), ("json_key=None", "true or false")]
    {
        let refusal = http.put(&format!("{entry}&{query}"), 1).await;
        assert!(
            refusal.status == 400 && refusal.json["detail"].as_str().unwrap().contains(words),
            "{}",
            refusal.json
        );
    }
    for number in ["1.5", "1e300", "9007199254740993.0", "\"1.0\""] {
        assert_eq!(http.post("/v1/numbers/add/n", number).await.status, 400, "{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_does_not_break_a_rust_reader_by_accident() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let orders: DistributedMap<u64, u8> = atomix.map("/orders").await.unwrap();
    orders.put(&7, &1).await.unwrap();
    let refusal = http.put("/v1/maps/entry/orders?key=7", 2).await;
    assert!(refusal.status == 409 && refusal.json["detail"].as_str().unwrap().contains("json_key=true"));
    http.put("/v1/maps/entry/texts?key=7", 1).await.ok();
    let conditional = http.with("if-match", "*");
    for (client, method, uri, body, status) in [
        (&http, "GET", "entry/orders?key=7", "", 404),
        (&http, "DELETE", "entry/orders?key=7", "", 404),
        (&conditional, "DELETE", "entry/orders?key=7", "", 412),
        (&http, "GET", "ttl/orders?key=7", "", 404),
        (&http, "PUT", "ttl/orders?key=7", r#"{"ttl_ms": 1}"#, 404),
        (&http, "GET", "entries/orders?from=7", "", 200),
        (&http, "GET", "entry/texts?key=7&json_key=true", "", 404),
        (&http, "GET", "entry/texts?key=%227%22", "", 404),
    ] {
        let reply = client.send(method, &format!("/v1/maps/{uri}"), body).await;
        assert!(reply.status == status && reply.json.to_string().contains("json_key"), "{uri}: {reply:?}");
    }
    assert_eq!(http.get("/v1/maps/entry/orders?key=8").await.json["detail"], r#"/orders has no key "8""#);
    assert_eq!(orders.entries().await.unwrap(), [(7, 1)]);
    let watch = http.begin("GET", "/v1/maps/events/orders?key=7", "".into()).await;
    assert_eq!(watch.status(), 200);
    let first = watch.into_body().into_data_stream().next().await.unwrap().unwrap();
    assert!(first.starts_with(b": this key exists in the map only as a JSON key"), "{first:?}");
    for query in ["key=7&json_key=false", "key=7", "key=8"] {
        http.put(&format!("/v1/maps/entry/orders?{query}"), 2).await.ok();
    }

    let wide: DistributedValue<(u128, i128, f64)> = atomix.get("/wide").await.unwrap();
    let text = format!("[{}, {}, 1e30]", u128::MAX, i128::MIN);
    http.put("/v1/values/value/wide", &text).await.ok();
    assert_eq!(wide.get().await.unwrap(), Some((u128::MAX, i128::MIN, 1e30)));
    let set =
        format!(r#"{{"then": [{{"op": "map put", "path": "/ids", "key": {}, "value": 1}}]}}"#, u128::MAX);
    http.post("/v1/transactions", set).await.ok();
    assert_eq!(http.get(&format!("/v1/maps/entry/ids?json_key=true&key={}", u128::MAX)).await.ok(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_read_heeds_its_conditions() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    for uri in ["/v1/maps/entry/m?key=k", "/v1/values/value/v"] {
        assert_eq!(http.with("if-match", "*").get(uri).await.status, 404);
        let tag = http.put(uri, 1).await.header("etag").to_owned();
        let among_others = format!("\"1\", W/{tag}");
        for (tags, statuses) in
            [(&*tag, [304, 200]), (&*among_others, [304, 200]), ("*", [304, 200]), ("\"1\"", [200, 412])]
        {
            let unless = http.with("if-none-match", tags).get(uri).await;
            assert_eq!(
                [unless.status, http.with("if-match", tags).get(uri).await.status],
                statuses,
                "{tags}"
            );
            assert_eq!(unless.header("etag"), tag);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_password_of_a_proxy_counts_as_no_token() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let proxied = http.with("authorization", "Basic b3BzOmV4YW1wbGU=");
    proxied.put("/v1/values/value/v", 1).await.ok();
    assert_eq!(http.with("authorization", "Token secret").get("/v1/values/value/v").await.status, 401);
    // A browser adds the password also to the request of a foreign page.
    let stream =
        proxied.with("user-agent", "Mozilla/5.0").begin("GET", "/v1/values/events/v", Body::empty()).await;
    assert_eq!(stream.status(), 403);
    add_rules(&atomix).await;
    assert_ne!(proxied.get("/v1/values/value/v").await.status, 200);
}

/// This test runs in real time to cover a stream over a socket.
#[tokio::test]
async fn python_finds_each_event_in_one_line_of_utf_8() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    http.put("/v1/values/value/v", json!("Zoë\u{2028}\u{85}\u{c}")).await.ok();
    let response = http.begin("GET", "/v1/values/events/v", Body::empty()).await;
    assert_eq!(response.headers()["content-type"], "text/event-stream; charset=utf-8");
    let (mut chunks, mut text) = (response.into_body().into_data_stream(), String::new());
    while !text.contains("event: value") {
        text += str::from_utf8(&chunks.next().await.unwrap().unwrap()).unwrap();
    }
    assert!(text.contains(r#"data: "Zoë\u2028\u0085\u000c""#), "{text}");
}

#[tokio::test(start_paused = true)]
async fn an_event_source_is_told_to_connect_again() {
    let mut limits = Limits::default();
    limits.operation_time = Duration::from_millis(300);
    let mut world = World::with(3, |builder| builder.limits(limits)).await;
    for server in [0, 1] {
        world.cluster.kill(server).await.unwrap();
    }
    assert_eq!(world.http.get("/v1/values/events/v").await.status, 503);
    let source = world.http.with("accept", "text/event-stream");
    assert_eq!(source.events("/v1/values/events/v").await.expect("end").await["code"], "unavailable");
    assert_eq!(source.get("/v1/values/events/v?unknown=1").await.status, 400);
    world.gateway.stop();
    source.events("/v1/values/events/v").await.expect("end").await;
}
