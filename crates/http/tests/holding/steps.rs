//! Tests the steps, progress and results of tasks. `python/tests/clients` has the scenarios for whole workers.

use atomix::Cluster;
use atomix::resource::{Feature, Registry};
use serde_json::{Value, json};

use super::{LONG, session};
use crate::support::{Http, Reply, World};

async fn take(worker: &Http, key: &str) -> Reply {
    worker.with("idempotency-key", key).with("prefer", "steps").post("/v1/tasks/take/t", "").await
}

async fn report(worker: &Http, verb: &str, task: &Value, body: impl ToString) {
    worker.post(&format!("/v1/tasks/{verb}/t?grant={}", task["grant"]), body).await.ok();
}

fn step(verb: &str, task: &Value) -> String {
    format!("/v1/tasks/{verb}-step/t?token={}&name=s", task["token"])
}

#[tokio::test(start_paused = true)]
async fn a_step_is_safe_to_retry_and_only_goes_to_workers_that_know_steps() {
    let world = World::new(1).await;
    let (http, elsewhere) = (&world.http, &world.other_gateway().await);
    http.post("/v1/tasks/submit/t", 1).await.ok();
    let worker = session(http, LONG).await;
    let late = take(&worker, "a").await.ok();
    let begun = http.with("idempotency-key", "k").post(&step("begin", &late), "").await.ok();
    assert_eq!(elsewhere.with("idempotency-key", "k").post(&step("begin", &late), "").await.ok(), begun);
    assert_eq!(http.post(&step("begin", &late), "").await.problem(), (409, "refused"));
    report(&worker, "release", &late, "").await;
    assert_eq!(worker.with("idempotency-key", "old").post("/v1/tasks/take/t", "").await.status, 204);

    let task = take(&worker, "b").await.ok();
    assert_eq!(http.post(&step("begin", &task), "").await.ok(), begun);
    assert_eq!(http.post(&step("finish", &late), 1).await.problem(), (409, "lost"));
    let progress = format!("/v1/tasks/progress/t?token={}", late["token"]);
    assert_eq!(http.put(&progress, 1).await.problem(), (409, "lost"));
    let finish = json!({"op": "tasks step", "path": "/t", "token": late["token"], "name": "s", "value": 1});
    assert_eq!(http.post("/v1/transactions", json!({"then": [finish]})).await.json["unmet"], "then[0]");
    for output in [2, 3] {
        assert_eq!(elsewhere.post(&step("finish", &task), output).await.ok(), json!({"output": 2}));
    }
}

#[tokio::test(start_paused = true)]
async fn another_server_streams_a_task_until_its_outcome() {
    let world = World::new(1).await;
    let (http, elsewhere) = (&world.http, &world.other_gateway().await);
    let id = http.post("/v1/tasks/submit/t?keep_result_ms=60000", 1).await.ok()["id"].take();
    let worker = session(http, LONG).await;
    let task = take(&worker, "a").await.ok();
    let uri = format!("/v1/tasks/events/t?id={id}");
    let mut events = elsewhere.events(&uri).await;
    events.expect("ready").await;
    assert_eq!(events.expect("status").await["state"], "in-hand");
    http.put(&format!("/v1/tasks/progress/t?token={}", task["token"]), 50).await.ok();
    assert_eq!(events.expect("status").await["progress"], 50);
    report(&worker, "done", &task, json!({"result": [1]})).await;
    assert_eq!(events.expect("status").await["result"], json!([1]));
    let whole = elsewhere.get(&uri).await.ok();
    assert_eq!(whole.as_str().unwrap().matches("event: ").count(), 2, "{whole}");
    assert_eq!(http.get("/v1/tasks/events/t?id=1").await.problem(), (404, "not-found"));
}

#[tokio::test(start_paused = true)]
async fn groups_are_listed_in_pages_and_canceled() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    http.put("/v1/tasks/settings/t", json!({"group_concurrency": 2})).await.ok();
    for _ in 0..3 {
        http.post("/v1/tasks/submit/t?group=a", 1).await.ok();
    }
    let worker = session(&http, LONG).await;
    for (key, status) in [("1", 200), ("2", 200), ("3", 204)] {
        assert_eq!(take(&worker, key).await.status, status);
    }
    http.post("/v1/tasks/submit/t?group=b", 1).await.ok();
    let first = http.get("/v1/tasks/groups/t?limit=1").await.ok();
    let second = http.get(&format!("/v1/tasks/groups/t?page={}", first["next"].as_str().unwrap())).await.ok();
    let mut groups = [&first["groups"], &second["groups"]];
    groups.sort_by_key(|page| page[0]["name"].as_str());
    let expected =
        json!([[{"name": "a", "running": 2, "waiting": 1}], [{"name": "b", "running": 0, "waiting": 1}]]);
    assert_eq!((json!(groups), &second["next"]), (expected, &Value::Null));
    assert_eq!(http.post("/v1/tasks/cancel-group/t?group=a", "").await.ok()["canceled"], 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_worker_completes_tasks_before_the_upgrade_is_final() {
    let as_of_0_2_0 =
        |registry: Registry| registry.as_of(Feature::NumberedWrites.name(), 0).as_of("std/queue", 54);
    let world = World::of(Cluster::dev(1).registry(as_of_0_2_0), |gateway| gateway).await;
    let http = &world.http;
    let id = http.post("/v1/tasks/submit/t?keep_outcome=true", 1).await.ok()["id"].take();
    let worker = session(http, LONG).await;
    let undoing = worker.with("idempotency-key", "u").post("/v1/tasks/take/t?undo=true", "").await;
    assert_eq!(undoing.problem(), (501, "needs-upgrade"));
    let task = take(&worker, "a").await.ok();
    assert_eq!(http.post(&step("begin", &task), "").await.problem(), (501, "needs-upgrade"));
    report(&worker, "done", &task, json!({"result": 1})).await;
    assert_eq!(http.get(&format!("/v1/tasks/outcome/t?id={id}")).await.ok()["outcome"], "done");
    // A transaction also completes its task without the result.
    http.post("/v1/tasks/submit/t", 2).await.ok();
    let task = take(&worker, "b").await.ok();
    let done = json!({"op": "tasks done", "path": "/t", "token": task["token"], "result": 1});
    assert_eq!(http.post("/v1/transactions", json!({"then": [done]})).await.ok()["done"], true);
    http.put("/v1/tasks/settings/t", http.get("/v1/tasks/settings/t").await.ok()).await.ok();
}
