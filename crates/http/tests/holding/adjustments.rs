//! Tests resizing a semaphore and postponing a task.

use serde_json::json;

use super::{LONG, session, until_waiters};
use crate::support::{World, sleep_ms};

const PERMITS: &str = "/v1/semaphores/permits/s";
const ACQUIRE: &str = "/v1/semaphores/holder/s?permits=1&wait_ms=20000";

#[tokio::test(start_paused = true)]
async fn resizing_a_semaphore_affects_waiters_but_not_holders() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    assert_eq!(http.get(PERMITS).await.problem(), (404, "not-found"));
    session(&http, LONG).await.put(ACQUIRE, "").await.ok();
    for (permits, previous, status) in [(2, 1, 200), (0, 2, 409)] {
        let waiter = session(&http, LONG).await;
        let resize = async {
            until_waiters(&atomix, "/s", 1).await;
            http.put(PERMITS, permits).await.ok()
        };
        let (waited, resized) = tokio::join!(waiter.put(ACQUIRE, ""), resize);
        assert_eq!(resized, json!({"previous": previous}));
        assert!(waited.status == status && waited.json["code"] != "held", "{waited:?}");
    }
    assert_eq!(http.get("/v1/semaphores/holder/s").await.ok()["holders"].as_array().unwrap().len(), 2);

    // A late retry doesn't undo a later change.
    let keyed = http.with("idempotency-key", "k");
    assert_eq!(keyed.put(PERMITS, 3).await.ok()["previous"], 0);
    http.put(PERMITS, 5).await.ok();
    assert_eq!(keyed.put(PERMITS, 3).await.ok()["previous"], 0);
    assert_eq!(http.get(PERMITS).await.ok(), json!({"permits": 5, "available": 3}));
    assert_eq!(http.put(PERMITS, -1).await.problem(), (400, "malformed"));
}

#[tokio::test(start_paused = true)]
async fn a_postponed_task_keeps_its_only_attempt() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    http.put("/v1/tasks/settings/t", json!({"attempts": 1})).await.ok();
    http.post("/v1/tasks/submit/t?key=k", 1).await.ok();
    let worker = session(&http, LONG).await;
    let take = async |key: &str| worker.with("idempotency-key", key).post("/v1/tasks/take/t", "").await;
    let grant = take("1").await.ok()["grant"].clone();
    let postpone = format!("/v1/tasks/postpone/t?grant={grant}&delay_ms=5000");
    for _ in 0..2 {
        assert_eq!(worker.post(&postpone, json!({"reason": "too early"})).await.status, 204);
    }
    let failed = worker.post(&format!("/v1/tasks/fail/t?grant={grant}"), "").await;
    assert!(failed.status == 409 && failed.json.to_string().contains("postponed"), "{failed:?}");
    assert_eq!(http.get("/v1/tasks/task/t?key=k").await.ok()["error"], "too early");
    assert_eq!(take("2").await.status, 204);
    sleep_ms(6_000).await;
    let again = take("3").await.ok();
    assert_eq!(again["attempt"], 1);

    // Postponing doesn't bring back an aborted task.
    http.post("/v1/tasks/abort/t?key=k", "").await.ok();
    let late = worker.post(&format!("/v1/tasks/postpone/t?grant={}&delay_ms=0", again["grant"]), "").await;
    assert_eq!(late.problem(), (409, "lost"));
    assert_eq!(take("4").await.status, 204);
}
