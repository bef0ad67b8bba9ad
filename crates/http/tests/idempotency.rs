//! Tests retrying writes with an idempotency key, including at a different gateway.

use std::collections::BTreeSet;

use atomix::resource::idempotency::{Finding, Keyable, KeyedRequest};
use atomix::{DistributedMap, DistributedValue, Fencing, Right, new_token};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::support::{Http, World};
use crate::transactions::order;

const KEY: &str = "idempotency-key";
const ADD: &str = "/v1/numbers/add/n";
const TRANSACTIONS: &str = "/v1/transactions";

/// Sends a request to one gateway, and repeats it at the other. Returns the status and the body of both.
async fn twice(
    gateways: &[Http; 2],
    key: &str,
    method: &str,
    uri: &str,
    body: impl ToString,
) -> (u16, Value) {
    let first = gateways[0].with(KEY, key).send(method, uri, body.to_string()).await;
    let repeat = gateways[1].with(KEY, &format!("\"{key}\"")).send(method, uri, body.to_string()).await;
    assert_eq!((repeat.status, &repeat.json), (first.status, &first.json), "{method} {uri}");
    for name in ["etag", "content-type"] {
        assert_eq!(repeat.headers.get(name), first.headers.get(name), "{method} {uri}");
    }
    assert!(!first.headers.contains_key("idempotent-replayed"), "{first:?}");
    assert_eq!(repeat.header("idempotent-replayed"), "true");
    (first.status, first.json)
}

#[tokio::test(start_paused = true)]
async fn a_repeat_at_another_gateway_gets_the_first_answer() {
    let world = World::new(1).await;
    let both = [world.http.clone(), world.other_gateway().await];
    let (entry, value) = ("/v1/maps/entry/m?key=a", "/v1/values/value/v");
    let requests = [
        ("PUT", entry, "1", 201),
        ("PUT", entry, "2", 200),
        ("PUT", "/v1/maps/ttl/m?key=a", r#"{"ttl_ms": 600000}"#, 204),
        ("DELETE", entry, "", 204),
        ("DELETE", entry, "", 404),
        ("DELETE", "/v1/maps/entries/m?all=true", "", 204),
        ("PUT", value, "1", 201),
        ("PUT", value, "2", 200),
        ("DELETE", value, "", 204),
        ("PUT", "/v1/numbers/value/n?if_equals=0", "5", 204),
        ("PUT", "/v1/numbers/value/n?if_equals=0", "5", 412),
        ("POST", ADD, "1", 200),
        ("POST", ADD, "9223372036854775807", 409),
        ("POST", "/v1/topics/messages/t", "1", 200),
        ("PUT", "/v1/values/value/n", "1", 409),
        ("DELETE", "/v1/maps/entries/missing?all=true", "", 204),
    ];
    for (key, (method, uri, body, status)) in requests.into_iter().enumerate() {
        assert_eq!(twice(&both, &key.to_string(), method, uri, body).await.0, status, "{method} {uri}");
    }
    assert_eq!(world.http.get("/v1/numbers/value/n").await.ok(), 6);

    let conditional = both.clone().map(|http| http.with("if-none-match", "*"));
    assert_eq!(twice(&conditional, "absent", "PUT", entry, 3).await.0, 201);
    let fenced = both.clone().map(|http| http.with("atomix-fence", "1.1"));
    assert_eq!(twice(&fenced, "fenced-entry", "PUT", entry, 4).await.1["code"], "fenced");
    assert_eq!(twice(&fenced, "fenced-number", "POST", ADD, 4).await.1["code"], "fenced");

    // The record outlasts its resource.
    let keyed = both[1].with(KEY, "deleted");
    assert_eq!(keyed.post(ADD, 1).await.ok(), 7);
    world.atomix.delete("/n").await.unwrap();
    assert_eq!(keyed.post(ADD, 1).await.ok(), 7);
    assert_eq!(world.http.get("/v1/numbers/value/n").await.ok(), 0);
    let keyed = both[1].with(KEY, "removed");
    assert_eq!(keyed.delete(entry).await.status, 204);
    world.atomix.delete("/m").await.unwrap();
    assert_eq!(keyed.delete(entry).await.status, 204);

    // An answer that needs no command stays too.
    let late = "/v1/maps/entry/late?key=a";
    assert_eq!(twice(&both, "early", "DELETE", late, "").await.0, 404);
    world.http.put(late, 1).await.ok();
    assert_eq!(both[0].with(KEY, "early").delete(late).await.status, 404);
    assert_eq!(world.http.get(late).await.ok(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_repeat_gets_the_same_item_or_task() {
    let world = World::new(1).await;
    let both = [world.http.clone(), world.other_gateway().await];
    let pop = "/v1/queues/pop/q";
    assert_eq!(twice(&both, "empty", "POST", pop, "").await.0, 204);
    for item in ["1", "2"] {
        assert_eq!(twice(&both, item, "POST", "/v1/queues/push/q", item).await.0, 204);
    }
    assert_eq!(both[1].with(KEY, "empty").post(pop, "").await.status, 204);
    assert_eq!(twice(&both, "pop", "POST", pop, "").await, (200, json!(1)));
    assert_eq!(world.http.get("/v1/queues/counts/q").await.ok()["ready"], 1);

    // The opening of a task queue sends a command too, which must not take the key.
    let (status, task) = twice(&both, "submit", "POST", "/v1/tasks/submit/t", "7").await;
    assert_eq!((status, &world.http.get("/v1/tasks/counts/t").await.ok()["due"]), (201, &json!(1)));
    let cancel = format!("/v1/tasks/cancel/t?id={}", task["id"]);
    assert_eq!(twice(&both, "cancel", "POST", &cancel, "").await.0, 204);
    assert_eq!(twice(&both, "revive", "POST", "/v1/tasks/revive/t?id=1", "").await.0, 404);
}

#[tokio::test(start_paused = true)]
async fn a_fenced_write_is_replayed_after_its_lock_has_moved_on() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let lock = atomix.lock("/lock").await.unwrap();
    let guard = lock.lock().await.unwrap();
    let token = guard.fencing_token();
    let fenced = http.with("atomix-fence", &format!("{}.{}", token.lock.0, token.token.0));
    let write = async || {
        let put = fenced.with(KEY, "put").put("/v1/maps/entry/m?key=a", 1).await.ok();
        (put, fenced.with(KEY, "add").post(ADD, 1).await.ok())
    };
    let first = write().await;
    guard.unlock().await.unwrap();
    let _later = lock.lock().await.unwrap();
    assert_eq!(write().await, first);
    assert_eq!(fenced.with(KEY, "new").post(ADD, 1).await.problem(), (409, "fenced"));
}

#[tokio::test(start_paused = true)]
async fn a_write_with_several_fences_is_replayed_after_one_of_them_is_released() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let (outer, inner) = (atomix.lock("/a").await.unwrap(), atomix.lock("/b").await.unwrap());
    let (kept, released) = (outer.lock().await.unwrap(), inner.lock().await.unwrap());
    let one = http.with("atomix-fence", &kept.fencing_token().to_string());
    let both = one.with("atomix-fence", &released.fencing_token().to_string());
    let writes = [
        ("PUT", "/v1/maps/entry/m?key=a&ttl_ms=900000", "7"),
        ("PUT", "/v1/maps/ttl/m?key=a", r#"{"ttl_ms": 600000}"#),
        ("POST", ADD, "1"),
        ("POST", "/v1/tasks/submit/t", "1"),
        ("POST", "/v1/tasks/submit/t?keep_outcome=true", "2"),
        ("POST", "/v1/topics/messages/news", "1"),
        ("POST", TRANSACTIONS, r#"{"then": [{"op": "long add", "path": "/n", "value": 1}]}"#),
    ];
    let mut replies = Vec::new();
    for (method, uri, body) in writes {
        let reply = both.with(KEY, uri).send(method, uri, body).await;
        replies.push((reply.status, reply.ok()));
    }
    released.unlock().await.unwrap();
    for ((method, uri, body), first) in writes.into_iter().zip(replies) {
        let repeat = both.with(KEY, uri).send(method, uri, body).await;
        assert_eq!((repeat.status, repeat.json), first, "{uri}");
        assert_eq!(one.with(KEY, uri).send(method, uri, body).await.problem(), (422, "key-reused"), "{uri}");
        let late = both.with(KEY, &format!("late{uri}")).send(method, uri, body).await;
        assert_eq!((late.problem(), &late.json["effect"]), ((409, "fenced"), &json!("not-done")), "{uri}");
    }
    assert_eq!(http.get("/v1/maps/entry/m?key=a").await.ok(), 7);
    assert_eq!(http.get("/v1/numbers/value/n").await.ok(), 2);
    assert_eq!(http.get("/v1/tasks/counts/t").await.ok()["due"], 2);

    http.put("/v1/tasks/settings/t", json!({"capacity": 2})).await.ok();
    let other = inner.lock().await.unwrap();
    for fenced in [one.with("atomix-fence", &other.fencing_token().to_string()), one] {
        assert_eq!(fenced.post("/v1/tasks/submit/t", 3).await.json["reason"], "queue-full");
    }
    let too_many = Vec::from_iter((0..33).map(|token| format!("1.{token}"))).join(",");
    for fences in ["", "1.2,", "1.2 3.4", "1.2,x", &too_many] {
        assert_eq!(http.with("atomix-fence", fences).post(ADD, 1).await.problem(), (400, "malformed"));
    }
}

/// Otherwise a few large writes would use up the room for records.
#[tokio::test(start_paused = true)]
async fn a_record_keeps_no_replaced_value() {
    let World { atomix, cluster: _cluster, .. } = World::new(1).await;
    let map: DistributedMap<u8, u8> = atomix.get("/m").await.unwrap();
    let value: DistributedValue<u8> = atomix.get("/v").await.unwrap();
    map.put(&0, &1).await.unwrap();
    value.set(&1).await.unwrap();
    for expected in [Some(Some(1)), None] {
        let [put, set] = [b"put", b"set"].map(|key| KeyedRequest::new(&[key], &[]));
        assert_eq!(map.keyed(&put).put(&0, &2).await.ok(), expected);
        assert_eq!(value.keyed(&set).get_and_set(&2).await.ok(), expected);
        for request in [put, set] {
            assert_eq!(matches!(request.finding(), Some(Finding::Replayed(_))), expected.is_none());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_belongs_to_one_request() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let keyed = http.with(KEY, "k");
    assert_eq!(keyed.post(ADD, "no JSON").await.json["effect"], "not-done");
    assert_eq!(keyed.post(ADD, 1).await.ok(), 1);
    for reply in [
        keyed.post(ADD, 2).await,
        keyed.post("/v1/numbers/add/other", 1).await,
        keyed.put("/v1/numbers/value/n", 1).await,
        keyed.with("atomix-fence", "1.1").post(ADD, 1).await,
        keyed.post(TRANSACTIONS, order(1)).await,
    ] {
        assert_eq!((reply.problem(), &reply.json["effect"]), ((422, "key-reused"), &json!("not-done")));
    }
    for key in ["", "\"\"", "a b", &"k".repeat(256)] {
        assert_eq!(http.with(KEY, key).post(ADD, 1).await.problem(), (400, "malformed"), "{key}");
    }
    assert_eq!(keyed.with(KEY, "second").post(ADD, 1).await.problem(), (400, "malformed"));
    assert_eq!(keyed.get("/v1/numbers/value/n").await.ok(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_key_belongs_to_one_caller_and_a_replay_needs_its_rights() {
    let world = World::new(1).await;
    let rules = world.atomix.permissions().await.unwrap();
    let [operator, ada, bob] = [(); 3].map(|()| new_token().unwrap());
    for (name, token) in [("operator", &operator), ("ada", &ada), ("bob", &bob)] {
        rules.add_token(name, token).await.unwrap();
    }
    let operator = world.cluster.client_builder().token(operator).connect(world.cluster.addresses()).await;
    let rules = operator.as_ref().unwrap().permissions().await.unwrap();
    rules.add("operator", &[Right::Manage], "/").await.unwrap();
    for name in ["ada", "bob"] {
        rules.add(name, &[Right::Read, Right::Write], "/n").await.unwrap();
    }
    let [ada, bob] = [ada, bob].map(|token| world.http.with_token(&token).with(KEY, "k"));
    assert_eq!(
        [ada.post(ADD, 1).await.ok(), bob.post(ADD, 1).await.ok(), ada.post(ADD, 1).await.ok()],
        [1, 2, 1]
    );

    rules.remove("ada", &[Right::Write], "/n").await.unwrap();
    let refused = ada.post(ADD, 1).await;
    assert_eq!((refused.problem(), &refused.json["effect"]), ((403, "forbidden"), &json!("unknown")));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_gateway_does_not_call_a_repeat_not_done() {
    let world = World::new(1).await;
    let keyed = world.http.with(KEY, "k");
    keyed.post(ADD, 1).await.ok();
    world.gateway.stop();
    let repeat = keyed.post(ADD, 1).await;
    assert_eq!((repeat.problem(), &repeat.json["effect"]), ((503, "unavailable"), &json!("unknown")));
    assert_eq!(world.http.post(ADD, 1).await.json["effect"], "not-done");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_transaction_gets_the_first_reads_or_the_first_refusal() {
    let world = World::new(1).await;
    let both = [world.http.clone(), world.other_gateway().await];
    let (_, done) = twice(&both, "done", "POST", TRANSACTIONS, order(1)).await;
    assert_eq!(done["read"], json!([{"value": 0}, []]));
    assert_eq!(twice(&both, "unmet", "POST", TRANSACTIONS, order(1)).await.1["unmet"], "if[0]");
    world.http.delete("/v1/maps/entries/orders?all=true").await.ok();
    assert_eq!(both[1].with(KEY, "unmet").post(TRANSACTIONS, order(1)).await.status, 412);
    assert_eq!(world.http.get("/v1/numbers/value/sold").await.ok(), 3);

    // The stored value has other bytes than the condition, so the commit is sent twice.
    world.http.put("/v1/values/value/v", r#"{"b": 1, "a": 2}"#).await.ok();
    let take = json!({
        "if": [{"op": "value equals", "path": "/v", "value": {"a": 2, "b": 1}}],
        "then": [{"op": "value clear", "path": "/v"}],
    });
    assert_eq!(twice(&both, "equal", "POST", TRANSACTIONS, take).await.0, 200);

    let get = json!({"op": "value get", "path": "/v"});
    let read = both[0].with(KEY, "read");
    assert_eq!(read.post(TRANSACTIONS, json!({"read": [get]})).await.ok()["read"], json!([null]));
    let long = "x".repeat(300 << 10);
    world.http.put("/v1/values/value/v", json!(long)).await.ok();
    assert!(read.post(TRANSACTIONS, json!({"read": [get]})).await.ok()["read"][0]["value"] == long);

    let take = json!({"read": [get], "then": [{"op": "value set", "path": "/v", "value": 1}]});
    let first = both[0].with(KEY, "long").post(TRANSACTIONS, &take).await.ok();
    let repeat = both[1].with(KEY, "long").post(TRANSACTIONS, &take).await.ok();
    assert!(first["read"][0]["value"] == long);
    assert_eq!((&repeat["read"], &repeat["version"]), (&Value::Null, &first["version"]));
}

#[tokio::test(start_paused = true)]
async fn concurrent_repeats_take_effect_once_while_the_leader_dies() {
    const KEYS: u32 = 24;
    let mut world = World::new(3).await;
    let gateways = [world.http.clone(), world.other_gateway().await, world.other_gateway().await];
    let insist = async |http: &Http, key: u32| {
        let http = http.with(KEY, &key.to_string());
        let (uri, body) = if key.is_multiple_of(2) {
            ("/v1/numbers/add/sold", json!(3))
        } else {
            (TRANSACTIONS, order(key))
        };
        for _ in 0..20 {
            let reply = http.post(uri, &body).await;
            if reply.json["effect"] != "unknown" {
                return reply.ok();
            }
        }
        panic!("the key {key} gets no answer");
    };
    let sum = async |key| {
        let answers = join_all(gateways.iter().map(|http| insist(http, key))).await;
        assert!(answers.iter().all(|answer| *answer == answers[0]), "{answers:?}");
        answers[0].as_u64().or(answers[0]["then"][1]["value"].as_u64()).unwrap()
    };
    let mut sums = BTreeSet::from_iter(join_all((0..KEYS / 2).map(sum)).await);
    let leader = world.cluster.leader().await.unwrap();
    let kill = async {
        // The other requests have begun by then.
        sum(KEYS / 2).await;
        world.cluster.kill(leader).await.unwrap();
    };
    sums.extend(tokio::join!(join_all((0..KEYS).map(sum)), kill).0);
    assert_eq!(sums, (1..=u64::from(KEYS)).map(|count| 3 * count).collect());
    sums.extend(join_all((0..KEYS).map(sum)).await);
    assert_eq!(sums.len(), KEYS as usize);
    assert_eq!(gateways[1].get("/v1/numbers/value/sold").await.ok(), 3 * KEYS);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_replayed_after_its_lock_is_gone() {
    let world = World::new(1).await;
    let holder = world.cluster.client().await.unwrap();
    let guard = holder.lock("/lock").await.unwrap().lock().await.unwrap();
    let body = json!({
        "if": [{"op": "lock held", "path": "/lock", "token": guard.fencing_token().token.0}],
        "then": [{"op": "long add", "path": "/sold", "value": 3}],
    });
    let first = world.http.with(KEY, "k").post(TRANSACTIONS, &body).await.ok();
    drop(guard);
    holder.close().await.unwrap();
    world.atomix.delete("/lock").await.unwrap();
    assert_eq!(world.other_gateway().await.with(KEY, "k").post(TRANSACTIONS, &body).await.ok(), first);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_is_replayed_although_its_reads_have_grown() {
    let world = World::new(1).await;
    let body = json!({
        "read": [{"op": "value get", "path": "/a"}],
        "then": [
            {"op": "value set", "path": "/a", "value": "a".repeat(200 << 10)},
            {"op": "value set", "path": "/b", "value": "b".repeat(700 << 10)},
        ],
    });
    let gateways = [world.http.clone(), world.other_gateway().await];
    assert_eq!(twice(&gateways, "k", "POST", TRANSACTIONS, body).await.0, 200);
}
