//! Tests tagged JSON, which carries bytes, infinity and other values that plain JSON would change.

use atomix::Cluster;
use atomix::resource::encoding::Any;
use serde_json::{Value, json};

use crate::holding::session;
use crate::support::{Http, World};

const ENTRY: &str = "/v1/maps/entry/m?key=k";

/// A value with each tag, and an ordinary object that looks like one.
fn tagged() -> Value {
    json!([
        {"$bytes": "/wA="}, {"$f64": "-inf"}, {"$f64": "NaN"}, {"$f32": "0.1"}, {"$some": null},
        {"$int": "9007199254740993"}, {"$map": [[[1, 2], "a"]]}, {"$map": [["$bytes", "/wA="]]},
    ])
}

fn plain() -> Value {
    json!([[255, 0], null, null, 0.1, null, 9_007_199_254_740_993_u64, {"[1,2]": "a"}, {"$bytes": "/wA="}])
}

/// Returns a cluster, and a client that asks for tags with the header.
async fn start() -> (World, Http) {
    let world = World::in_memory(Cluster::dev(1), |_| ()).await;
    let reader = world.http.with("atomix-accept", "tagged");
    (world, reader)
}

#[tokio::test(start_paused = true)]
async fn each_route_stores_tags_and_returns_them_only_on_request() {
    let (World { atomix, http, cluster: _cluster, .. }, _) = start().await;
    let writer = session(&http, 600_000).await;
    // With this key, a repeated `take` returns the same item.
    let http = writer.with("idempotency-key", "k");
    let data = json!({"data": tagged()});
    let rows = [
        ("PUT maps/entry/m?key=k&", tagged(), "GET maps/entry/m?key=k&", ""),
        ("PUT maps/entry/n?key=k&", tagged(), "GET maps/entries/n?", "/entries/0/value"),
        ("PUT values/value/v?", tagged(), "GET values/value/v?", ""),
        ("POST queues/push/q?", tagged(), "POST queues/take/q?", "/data"),
        ("POST tasks/submit/t?", tagged(), "POST tasks/take/t?", "/data"),
        ("POST tasks/submit/u?", tagged(), "GET tasks/list/u?state=waiting&", "/tasks/0/data"),
        ("PUT elections/leader/e?", data.clone(), "GET elections/leader/e?", "/data"),
        ("PUT groups/members/g?", data, "GET groups/members/g?", "/members/0/data"),
    ];
    let send = async |http: &Http, request: &str, query: &str, body: String| {
        let (method, route) = request.split_once(' ').unwrap();
        http.send(method, &format!("/v1/{route}{query}"), body).await
    };
    for (write, body, read, pointer) in rows {
        send(&writer, write, "tagged=true", body.to_string()).await.ok();
        let asking = http.with("atomix-accept", "tagged");
        for (http, query, is_tagged) in
            [(&http, "", false), (&http, "tagged=True", true), (&asking, "", true)]
        {
            let reply = send(http, read, query, String::new()).await;
            assert_eq!(reply.headers.contains_key("atomix-form"), is_tagged, "{read}");
            assert_eq!(
                reply.ok().pointer(pointer),
                Some(&if is_tagged { tagged() } else { plain() }),
                "{read}"
            );
        }
    }
    let stored = atomix.value::<Any>("/v").await.unwrap().get().await.unwrap();
    let Some(Any::List(stored)) = stored else { panic!("{stored:?}") };
    assert_eq!(stored[..2], [Any::Bytes(vec![255, 0].into()), Any::F64(f64::NEG_INFINITY)]);
}

#[tokio::test(start_paused = true)]
async fn streams_of_both_forms_can_follow_the_same_resource() {
    let (World { http, cluster: _cluster, .. }, reader) = start().await;
    let rows = [
        ("maps", "PUT", "entry/maps?key=k&", "added", "/value"),
        ("topics", "POST", "messages/topics?", "message", ""),
        ("values", "PUT", "value/values?", "value", ""),
    ];
    for (noun, method, write, event, pointer) in rows {
        let uri = format!("/v1/{noun}/events/{noun}");
        let mut streams = [(http.events(&uri).await, plain()), (reader.events(&uri).await, tagged())];
        for (events, _) in &mut streams {
            events.expect("ready").await;
            if noun == "values" {
                events.expect("none").await;
            }
        }
        http.send(method, &format!("/v1/{noun}/{write}tagged=true"), tagged().to_string()).await.ok();
        for (events, expected) in &mut streams {
            assert_eq!(events.expect(event).await.pointer(pointer), Some(&*expected), "{noun}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_is_only_a_tag_if_the_query_says_so() {
    let (World { http, cluster: _cluster, .. }, reader) = start().await;
    let own = json!({"$bytes": "not Base64"});
    for (writer, query) in [(&http, ""), (&reader, ""), (&http, "&tagged=false")] {
        writer.put(&format!("{ENTRY}{query}"), &own).await.ok();
        assert_eq!(http.get(ENTRY).await.ok(), own);
        assert_eq!(reader.get(ENTRY).await.ok(), json!({"$map": [["$bytes", "not Base64"]]}));
    }
    let twice = json!({"$map": [["a", 1], ["a", 2]]});
    for bad in [own.clone(), json!({"$ref": 1}), json!({"$f64": 1}), json!([{"$map": [1]}]), twice] {
        let reply = http.put(&format!("{ENTRY}&tagged=true"), &bad).await;
        assert_eq!(reply.problem(), (400, "malformed"), "{bad}");
    }
    for (query, body) in [("&tagged=yes", "1"), ("", "NaN"), ("", "Infinity"), ("", "1e999")] {
        assert_eq!(http.put(&format!("{ENTRY}{query}"), body).await.problem(), (400, "malformed"), "{body}");
    }
    assert_eq!(http.with("atomix-accept", "tags").get(ENTRY).await.problem(), (400, "malformed"));
    assert_eq!(http.get(ENTRY).await.ok(), own);
}

#[tokio::test(start_paused = true)]
async fn keep_types_leaves_a_tagged_part_as_it_was_sent() {
    let (World { http, cluster: _cluster, .. }, reader) = start().await;
    http.put(&format!("{ENTRY}&tagged=true"), json!([{"$f64": "NaN"}, {"$bytes": ""}])).await.ok();
    let edited = json!([{"$f64": "inf"}, {"$bytes": "/wA="}]);
    http.put(&format!("{ENTRY}&tagged=true&keep_types=true"), &edited).await.ok();
    assert_eq!(reader.get(ENTRY).await.ok(), edited);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_compares_tags_and_replays_its_reads_in_either_form() {
    let (World { http, cluster: _cluster, .. }, reader) = start().await;
    let part = |op: &str| json!([{"op": op, "path": "/m", "key": "k", "value": tagged()}]);
    http.post("/v1/transactions?tagged=true", json!({"then": part("map put")})).await.ok();
    http.post("/v1/transactions?tagged=true", json!({"if": part("map equals"), "then": part("map put")}))
        .await
        .ok();

    let body = json!({
        "read": [{"op": "map get", "path": "/m", "key": "k"}],
        "then": [{"op": "long add", "path": "/n", "value": 1}],
    });
    let read = async |http: &Http, key| {
        http.with("idempotency-key", key).post("/v1/transactions", &body).await.ok()["read"][0]["value"]
            .take()
    };
    for (http, expected) in [(&reader, tagged()), (&reader, tagged()), (&http, plain())] {
        assert_eq!(read(http, "tagged-first").await, expected);
    }
    assert_eq!(read(&http, "plain-first").await, plain());
    assert_eq!(read(&reader, "plain-first").await[7], tagged()[7]);
    assert_eq!(http.get("/v1/numbers/value/n").await.ok(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_description_offers_tags_where_a_route_carries_data() {
    let (world, _) = start().await;
    let description = world.http.get("/v1/openapi.json").await.ok();
    let offers = |route: &str, method: &str| {
        let parameters = description["paths"][route][method]["parameters"].as_array().unwrap();
        parameters.iter().any(|parameter| parameter["name"] == "tagged" && parameter["in"] == "query")
    };
    assert!(offers("/v1/tasks/list/{path}", "get") && offers("/v1/topics/events/{path}", "get"));
    assert!(offers("/v1/transactions", "post") && !offers("/v1/tasks/counts/{path}", "get"));
}

#[tokio::test(start_paused = true)]
async fn a_plain_edit_is_rejected_only_if_it_would_change_a_type_that_it_cannot_show() {
    let (World { http, cluster: _cluster, .. }, reader) = start().await;
    let limit = json!({"seats": 1, "limit": {"$f64": "inf"}, "note": null});
    let rows = [
        (limit.clone(), json!({"seats": 2, "limit": null, "note": null}), 409),
        (json!([1, {"a": {"$f32": "NaN"}}]), json!([{"a": null}]), 409),
        (json!({"$some": null}), json!(null), 409),
        (json!({"a": {"$bytes": "/wA="}}), json!({"a": [255, 0], "b": 1}), 409),
        (json!({"$map": [[7, "a"]]}), json!({"7": "a", "8": "b"}), 200),
        (json!({"$map": [[[7, 8], "a"]]}), json!({"[7,8]": "b"}), 409),
        (limit.clone(), json!({"seats": null, "limit": 5, "note": null}), 200),
        (limit, json!({"seats": 1}), 200),
        (json!({"a": {"$f32": "0.5"}, "b": [1]}), json!({"a": 0.5, "b": [2]}), 200),
        (json!({"$bytes": "/wA="}), json!("text"), 200),
    ];
    let routes = [
        (ENTRY, ["map version", "map put"], json!({"path": "/m", "key": "k"})),
        ("/v1/values/value/v?keep_ttl=true", ["value version", "value set"], json!({"path": "/v"})),
    ];
    for (stored, edited, status) in &rows {
        for (uri, [condition, write], target) in &routes {
            let store =
                async || http.put(&format!("{uri}&tagged=true"), stored).await.ok()["version"].clone();
            let version = store().await;
            let reply = http.with("if-match", &version.to_string()).put(uri, edited).await;
            assert_eq!(reply.status, *status, "{edited}: {reply:?}");
            assert_eq!(reply.json.to_string().contains("tagged=true"), *status == 409);

            let [mut required, mut written] = [target.clone(), target.clone()];
            (required["op"], required["version"]) = (json!(condition), store().await);
            (written["op"], written["value"]) = (json!(write), edited.clone());
            let reply = http.post("/v1/transactions", json!({"if": [required], "then": [written]})).await;
            assert_eq!(reply.status, *status, "{edited}: {reply:?}");

            // A conflict takes precedence. A caller that sees tags, or didn't read, means what it writes.
            assert_eq!(http.with("if-match", &version.to_string()).put(uri, edited).await.status, 412);
            reader.with("if-match", &store().await.to_string()).put(uri, edited).await.ok();
            store().await;
            http.put(uri, edited).await.ok();
            http.with("if-match", &store().await.to_string())
                .put(&format!("{uri}&keep_types=false"), edited)
                .await
                .ok();
        }
    }
    // This caller sees tags, but sends them back without saying so.
    let version = http.put(&format!("{ENTRY}&tagged=true"), &rows[0].0).await.ok()["version"].to_string();
    assert_eq!(reader.with("if-match", &version).put(ENTRY, &rows[0].0).await.status, 409);
}
