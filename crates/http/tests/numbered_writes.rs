//! Tests that idempotency records don't limit the rate of writes, and that large responses don't block them.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use atomix::doctor::{Severity, Subject};
use atomix::resource::idempotency::{KeyedRequest, MOST_BYTES, NOTE_BYTES};
use atomix::upgrade::{Hold, UpgradeAction};
use atomix::{Atomix, Limit, Right, new_token};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::support::{Http, Reply, World, cluster, sleep_ms};

const KEY: &str = "idempotency-key";
const ADD: &str = "/v1/numbers/add/n";
const FEATURE: &str = "(0.3.0 numbered writes)";

fn numbered(http: &Http, writer: usize, number: usize) -> Http {
    http.with(KEY, &format!("atomix-numbered:{writer}:{number}:r"))
}

#[track_caller]
fn assert_stale(reply: &Reply) {
    assert_eq!((reply.problem(), &reply.json["effect"]), ((422, "stale-number"), &json!("unknown")));
}

async fn state_memory(atomix: &Atomix) -> u64 {
    let servers = atomix.doctor().examine().await.unwrap().servers;
    servers.iter().filter_map(|server| server.gauges.get("state_memory_bytes").copied()).max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_a_writers_latest_number_is_replayed_and_none_is_applied_again() {
    let world = World::new(1).await;
    let (first, other) = (&world.http, &world.other_gateway().await);
    let missing = "/v1/maps/entry/m?key=a";
    assert_eq!(numbered(first, 1, 1).post(ADD, 1).await.ok(), 1);
    assert_eq!(numbered(other, 1, 1).post(ADD, 1).await.header("idempotent-replayed"), "true");
    assert_eq!(numbered(other, 1, 1).post(ADD, 2).await.problem(), (422, "key-reused"));
    // A copy of the process sends the same request with the same number.
    assert_stale(&other.with(KEY, "atomix-numbered:1:1:twin").post(ADD, 1).await);

    assert_eq!(numbered(first, 1, 2).delete(missing).await.status, 404);
    assert_stale(&numbered(other, 1, 1).post(ADD, 1).await);
    let add = json!({"then": [{"op": "long add", "path": "/n", "value": 1}]});
    numbered(first, 1, 4).post("/v1/transactions", &add).await.ok();
    assert_stale(&numbered(other, 1, 2).delete(missing).await);
    assert_stale(&numbered(other, 1, 3).post("/v1/transactions", &add).await);
    assert_eq!(numbered(first, 2, 1).post(ADD, 1).await.ok(), 3);

    for rest in ["", "1", "1:5", "1:5:", ":5:r", "1:x:r", "1:-5:r", "1:18446744073709551616:r"] {
        let reply = first.with(KEY, &format!("atomix-numbered:{rest}")).post(ADD, 1).await;
        assert_eq!((reply.problem(), &reply.json["effect"]), ((400, "malformed"), &json!("not-done")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_writer_belongs_to_one_credential() {
    let world = World::new(1).await;
    let rules = world.atomix.permissions().await.unwrap();
    let tokens = [(); 2].map(|()| new_token().unwrap());
    for token in &tokens {
        rules.add_token("shop", token).await.unwrap();
    }
    let shop =
        world.cluster.client_builder().token(tokens[0].clone()).connect(world.cluster.addresses()).await;
    shop.unwrap()
        .permissions()
        .await
        .unwrap()
        .add("shop", &[Right::Manage, Right::Write], "/")
        .await
        .unwrap();
    assert_eq!(numbered(&world.http.with_token(&tokens[0]), 1, 9).post(ADD, 1).await.ok(), 1);
    assert_eq!(numbered(&world.http.with_token(&tokens[1]), 1, 1).post(ADD, 1).await.ok(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_retry_across_the_end_of_an_upgrade_is_applied_once() {
    let is_new = Arc::new(AtomicBool::new(false));
    let chosen = is_new.clone();
    let servers = cluster(1).configure(move |_, server| {
        let level = chosen.load(Ordering::Relaxed).into();
        server.registry(|registry| registry.as_of(FEATURE, level)).hold_upgrades(Hold::UntilFinished)
    });
    let mut world = World::of(servers, |gateway| gateway).await;
    let add = async |http: &Http, number| numbered(http, 1, number).post(ADD, 1).await;
    assert_eq!(add(&world.http, 1).await.ok(), 1);
    is_new.store(true, Ordering::Relaxed);
    world.cluster.stop(0).await.unwrap();
    world.cluster.restart(0).await.unwrap();
    sleep_ms(5_000).await;
    assert_eq!([add(&world.http, 2).await.ok(), add(&world.http, 3).await.ok()], [2, 3]);

    world.atomix.upgrade(UpgradeAction::Finish).await.unwrap();
    for number in [3, 4, 5, 5, 1, 2] {
        assert_eq!(add(&world.http, number).await.ok(), number);
    }
    assert_stale(&add(&world.http, 4).await);
}

#[tokio::test(start_paused = true)]
async fn at_the_quota_a_numbered_write_is_admitted_like_one_without_a_key() {
    let servers = cluster(1).configure(|_, server| server.limit(Limit::StateMemory, 100 << 10));
    let World { http, cluster: _cluster, .. } = World::of(servers, |gateway| gateway).await;
    let entry = "/v1/maps/entry/m?key=a";
    http.put(entry, 1).await.ok();
    http.post(ADD, 1).await.ok();
    http.put("/v1/maps/entry/m?key=large", json!("x".repeat(200_000))).await.ok();
    let overwrite = json!({"then": [{"op": "map put", "path": "/m", "key": "a", "value": 3}]}).to_string();
    let writes = [
        ("PUT", entry, "2", 200),
        ("POST", ADD, "1", 200),
        ("POST", "/v1/transactions", &overwrite, 200),
        ("POST", "/v1/topics/messages/t", "1", 200),
        ("PUT", "/v1/maps/entry/m?key=new", "1", 507),
    ];
    for (writer, (method, uri, body, status)) in writes.into_iter().enumerate() {
        for http in [http.clone(), numbered(&http, writer, 1), numbered(&http, writer, 2)] {
            assert_eq!(http.send(method, uri, body.to_string()).await.status, status, "{uri}");
        }
    }
    assert_eq!(http.with(KEY, "plain").put(entry, 2).await.status, 507);
}

#[tokio::test(start_paused = true)]
async fn a_late_retry_hears_done_once_its_large_response_has_made_space() {
    let World { http, atomix, cluster: _cluster, .. } = World::new(1).await;
    let item = json!("x".repeat(5_000));
    let pop_in_transaction = json!({"then": [{"op": "queue pop", "path": "/q"}]}).to_string();
    let pops = [("/v1/queues/pop/q", ""), ("/v1/transactions", &pop_in_transaction)];
    for _ in 0..4 {
        http.post("/v1/queues/push/q", &item).await.ok();
    }
    for (uri, body) in pops {
        http.with(KEY, uri).post(uri, body).await.ok();
    }
    // Notes fill the space with much less work than items would.
    let (session, note) = (atomix.session().await.unwrap(), Bytes::from(vec![0; NOTE_BYTES]));
    for key in 0..=MOST_BYTES / NOTE_BYTES {
        KeyedRequest::new(&[&key.to_le_bytes()], &[]).close(&*session, "/q", note.clone()).await.unwrap();
    }
    for _ in 0..2 {
        assert_eq!(http.with(KEY, "latest").post(pops[0].0, "").await.ok(), item);
    }
    for (uri, body) in pops {
        let late = http.with(KEY, uri).post(uri, body).await;
        assert_eq!((late.problem(), &late.json["effect"]), ((500, "result-lost"), &json!("done")), "{uri}");
    }
    assert_eq!(http.get("/v1/queues/counts/q").await.ok()["ready"], 1);

    let finding = async || {
        let findings = atomix.doctor().examine().await.unwrap().findings;
        findings.into_iter().find(|finding| finding.subject == Subject::IdempotencyRecords)
    };
    let found = finding().await.unwrap();
    assert!(found.severity == Severity::Warning && found.problem.contains("large responses"), "{found:?}");
    sleep_ms(700_000).await;
    assert!(finding().await.is_none());
}

/// Every addition returns a different sum, and the sums leave no gap, so each was applied exactly once.
#[tokio::test(start_paused = true)]
async fn millions_of_writes_are_each_applied_once_and_the_state_does_not_grow() {
    const WRITERS: usize = 250;
    let rounds = test_sizes::pick(12, 8_000);
    let mut world = World::new(3).await;
    let gateways = [world.http.clone(), world.other_gateway().await];
    let is_seen = vec![Cell::new(false); rounds * WRITERS];
    let is_halfway = Notify::new();
    let add = async |writer: usize, number: usize| {
        let at = |gateway: usize| numbered(&gateways[gateway % 2], writer, number);
        match (writer + number) % 64 {
            // The response is lost.
            0 => _ = at(1).post(ADD, 1).await,
            // The connection breaks while the write is on its way.
            1 => _ = at(1).post(ADD, 1).now_or_never(),
            // A copy of the previous write arrives late.
            2 if number > 1 => _ = numbered(&gateways[1], writer, number - 2).post(ADD, 1).await,
            _ => {}
        }
        for attempt in 0..50 {
            if let Value::Number(sum) = at(attempt).post(ADD, 1).await.json {
                let seen = is_seen.get(sum.as_u64().unwrap() as usize - 1);
                assert!(seen.is_some_and(|seen| !seen.replace(true)), "{sum} is too high, or repeated");
                if (writer, number) == (WRITERS / 2, rounds / 2) {
                    is_halfway.notify_one();
                }
                return;
            }
        }
        panic!("write {number} of writer {writer} gets no answer");
    };
    let write = |numbers: std::ops::Range<usize>| {
        let add = &add;
        join_all((0..WRITERS).map(move |writer| {
            let numbers = numbers.clone();
            async move {
                for number in numbers {
                    add(writer, number).await;
                }
            }
        }))
    };
    write(0..2).await;
    let before = state_memory(&world.atomix).await;
    let leader = world.cluster.leader().await.unwrap();
    let kill = async {
        is_halfway.notified().await;
        world.cluster.kill(leader).await.unwrap();
    };
    tokio::join!(write(2..rounds), kill);
    assert_eq!(gateways[0].get("/v1/numbers/value/n").await.ok(), rounds * WRITERS);
    // Each record's response has a sum, which takes up to three more bytes by now.
    let after = state_memory(&world.atomix).await;
    assert!(after <= before + 4 * WRITERS as u64, "the state grew from {before} to {after} bytes");
}
