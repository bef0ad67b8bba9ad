//! Pins the messages that released Python clients and dashboards match on. If one of these tests fails, you
//! must restore the original message. The `reason` field identifies the same errors for new clients.

use std::net::SocketAddr;

use axum::Extension;
use axum::extract::ConnectInfo;
use serde_json::json;

use crate::support::{Http, Reply, World, serve};

#[track_caller]
fn assert_says(reply: &Reply, code: &str, words: &str) {
    assert_eq!(reply.problem().1, code);
    let detail = reply.json["detail"].as_str().unwrap();
    assert!(detail.contains(words), "released clients look for {words:?} in {detail:?}");
}

async fn session(http: &Http) -> Http {
    let opened = http.post("/v1/sessions", json!({"ttl_ms": 600_000})).await.ok();
    http.with("atomix-session", opened["session"].as_str().unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_second_request_for_a_grant_with_other_parameters() {
    let world = World::new(1).await;
    let holder = session(&world.http).await.with("idempotency-key", "k");
    holder.put("/v1/semaphores/holder/s?permits=3&count=1", "").await.ok();
    let reply = holder.put("/v1/semaphores/holder/s?permits=3&count=2", "").await;
    assert_says(&reply, "refused", "other parameters");
    assert_eq!(reply.json["reason"], "other-parameters");
}

#[tokio::test(start_paused = true)]
async fn a_take_whose_key_was_used() {
    let world = World::new(1).await;
    let worker = session(&world.http).await;
    let keyed = worker.with("idempotency-key", "k");
    world.http.post("/v1/tasks/submit/q", 1).await.ok();
    let task = keyed.post("/v1/tasks/take/q", "").await.ok();
    worker.post(&format!("/v1/tasks/done/q?grant={}", task["grant"]), "").await.ok();
    let reply = keyed.post("/v1/tasks/take/q", "").await;
    assert_says(&reply, "refused", "Idempotency-Key");
    assert_eq!(reply.json["reason"], "key-used");
}

#[tokio::test(start_paused = true)]
async fn a_keyed_write_that_may_be_a_retry() {
    let world = World::new(1).await;
    world.gateway.stop();
    let reply = world.http.with("idempotency-key", "k").post("/v1/numbers/add/n", 1).await;
    assert_says(&reply, "unavailable", "; an earlier request with this key may have taken effect");
    assert_eq!(reply.json.get("reason"), None);
}

async fn with_full_queue() -> World {
    let world = World::new(1).await;
    world.http.put("/v1/tasks/settings/q", json!({"capacity": 1})).await.ok();
    world.http.post("/v1/tasks/submit/q", 1).await.ok();
    world
}

#[tokio::test(start_paused = true)]
async fn a_submission_to_a_full_queue() {
    let world = with_full_queue().await;
    for http in [&world.http, &world.http.with("idempotency-key", "k")] {
        let reply = http.post("/v1/tasks/submit/q", 2).await;
        assert_says(&reply, "refused", "not done: the queue is full");
        assert_eq!(reply.json["reason"], "queue-full");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_that_submits_to_a_full_queue() {
    let world = with_full_queue().await;
    let transaction = json!({"then": [{"op": "tasks submit", "path": "/q", "value": 2}]});
    let reply = world.http.post("/v1/transactions", transaction).await;
    assert_says(&reply, "refused", "not done: the queue is full");
    assert_eq!(reply.json["reason"], "queue-full");
}

#[tokio::test(start_paused = true)]
async fn the_label_of_a_caller_whose_address_is_known() {
    let world = World::new(1).await;
    let caller = ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 40_000)));
    let http = serve(world.gateway.router().layer(Extension(caller))).await;
    session(&http).await.put("/v1/locks/holder/l", "").await.ok();
    let holder = world.atomix.participants_at("/l").await.unwrap().remove(0).client;
    assert_eq!(holder.reported.unwrap().label, "HTTP from 127.0.0.1:40000");
}
