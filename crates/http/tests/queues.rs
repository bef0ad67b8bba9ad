//! Tests the queue and task routes that don't need a session.

use std::time::Duration;

use atomix::queue::Failure;
use atomix::{DistributedQueue, DistributedTaskQueue, QueueSettings, Sharing};
use serde_json::json;

use crate::support::World;

#[tokio::test(start_paused = true)]
async fn a_queue_is_shared_with_rust() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    assert_eq!(http.get("/v1/queues/first/q").await.problem(), (404, "not-found"));
    assert_eq!(http.get("/v1/queues/counts/q").await.ok(), json!({"ready": 0, "in_hand": 0, "dead": 0}));
    assert_eq!(atomix.exists("/q").await.unwrap(), None);

    let settings = Some(QueueSettings::default().capacity(2));
    let queue: DistributedQueue<Option<u32>> = atomix.open("/q", &settings, Sharing::Shared).await.unwrap();
    queue.push(&None).await.unwrap();
    http.post("/v1/queues/push/q", 7).await.ok();
    assert_eq!(http.post("/v1/queues/push/q", 8).await.problem(), (409, "refused"));
    assert_eq!(http.get("/v1/queues/counts/q").await.ok()["ready"], 2);
    assert_eq!(http.get("/v1/queues/first/q").await.ok(), json!(null));
    let popped = http.post("/v1/queues/pop/q", "").await;
    assert_eq!((popped.status, popped.json), (200, json!(null)));
    assert_eq!(queue.pop().await.unwrap(), Some(Some(7)));
    assert_eq!(http.post("/v1/queues/pop/q", "").await.status, 204);
}

#[tokio::test(start_paused = true)]
async fn tasks_keep_their_options_and_their_queue_keeps_its_settings() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let settings = QueueSettings::default().attempts(4);
    let open =
        || async { atomix.open::<DistributedTaskQueue<u32>>("/t", &Some(settings), Sharing::Shared).await };
    drop(open().await.unwrap());

    let late = http.post(&format!("/v1/tasks/submit/t?delay_ms={}&key=late", u64::MAX), 1).await;
    let again = http.post("/v1/tasks/submit/t?key=late", 2).await;
    assert_eq!((late.status, again.status, &again.json["id"]), (201, 200, &late.json["id"]));
    http.post("/v1/tasks/submit/t", 3).await.ok();
    http.post("/v1/tasks/submit/t?priority=1", 4).await.ok();
    let counts = http.get("/v1/tasks/counts/t").await.ok();
    assert_eq!(
        ["due", "delayed", "unreadable", "in_hand", "dead"].map(|name| &counts[name]),
        [2, 1, 0, 0, 0]
    );
    let tasks = open().await.unwrap();
    assert_eq!(tasks.inspect().await.unwrap().settings, settings);
    assert_eq!(*tasks.take().await.unwrap(), 4);

    assert_eq!(http.get("/v1/tasks/task/t?key=late").await.ok()["data"], 1);
    http.post("/v1/tasks/cancel/t?key=late", "").await.ok();
    assert_eq!(http.post("/v1/tasks/cancel/t?key=late", "").await.problem(), (404, "not-found"));
    let long_key = format!("submit/t?key={}", "k".repeat(2_000));
    for wrong in
        ["cancel/t", "cancel/t?id=1&key=a", "cancel/t?id=1&id_text=2", "submit/t?priority=128", &long_key]
    {
        assert_eq!(http.post(&format!("/v1/tasks/{wrong}"), 1).await.problem(), (400, "malformed"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_submitter_waits_for_a_kept_outcome() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let id = http.post("/v1/tasks/submit/t?key=k", 1).await.ok()["id"].clone();
    let outcome = format!("/v1/tasks/outcome/t?id_text={id}");
    assert_eq!(http.get(&outcome).await.problem(), (404, "not-found"));
    assert_eq!(http.get("/v1/tasks/outcome/t").await.problem(), (400, "malformed"));
    assert_eq!(http.post("/v1/tasks/submit/t?key=k&keep_outcome=true", 2).await.ok()["id"], id);
    assert_eq!(http.get(&format!("{outcome}&wait_ms=5")).await.ok()["outcome"], "pending");

    let tasks: DistributedTaskQueue<u32> = atomix.get("/t").await.unwrap();
    let longest = format!("{outcome}&wait_ms={}", u64::MAX);
    let work = async { tasks.take().await.unwrap().done().await.unwrap() };
    assert_eq!(tokio::join!(http.get(&longest), work).0.ok()["outcome"], "done");
}

#[tokio::test(start_paused = true)]
async fn dead_tasks_are_listed_in_pages_and_can_be_revived_or_discarded() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let tasks: DistributedTaskQueue<u32> = atomix.get("/t").await.unwrap();
    for number in 0..4 {
        tasks.submit(&number).await.unwrap();
        tasks.take().await.unwrap().fail(Failure::permanent(format!("error {number}"))).await.unwrap();
    }
    let first = http.get("/v1/tasks/list/t?state=dead&limit=2").await.ok();
    let next = first["next"].as_str().unwrap();
    let second = http.get(&format!("/v1/tasks/list/t?state=dead&limit=2&page={next}")).await.ok();
    assert_eq!((&second["next"], second["tasks"].as_array().unwrap().len()), (&json!(null), 2));
    let task = &second["tasks"][0];
    assert_eq!(
        json!([task["state"], task["attempts"], task["error"], task["data"]]),
        json!(["dead", 1, "error 2", 2])
    );

    let revive = format!("/v1/tasks/revive/t?id={}", task["id"]);
    http.post(&revive, "").await.ok();
    assert_eq!(http.post(&revive, "").await.problem(), (404, "not-found"));
    http.post(&format!("/v1/tasks/discard/t?id_text={}", first["tasks"][0]["id"]), "").await.ok();
    assert_eq!(http.get("/v1/tasks/list/t?state=waiting").await.ok()["tasks"][0]["id"], task["id"]);
    assert_eq!(tasks.counts().await.unwrap().dead, 2);
    assert_eq!(http.post("/v1/tasks/discard/t", "").await.problem(), (400, "malformed"));
    let keyed = http.with("idempotency-key", "k").post("/v1/tasks/revive/t?all=true", "").await;
    assert_eq!(keyed.problem(), (400, "malformed"));
    assert_eq!(http.post("/v1/tasks/revive/t?all=true", "").await.header("atomix-count"), "2");
    tasks.take().await.unwrap().fail(Failure::permanent("again")).await.unwrap();
    http.post("/v1/tasks/discard/t?all=true", "").await.ok();
    let counts = tasks.counts().await.unwrap();
    assert_eq!((counts.due, counts.dead), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_queue_can_be_configured_and_paused_and_its_tasks_have_groups_and_headers() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let rate = json!({"tasks": 10, "period_ms": 1_000});
    http.put("/v1/tasks/settings/t", json!({"attempts": 3, "rate_limit": rate})).await.ok();
    assert_eq!(http.put("/v1/tasks/settings/t", json!({"attempts": 0})).await.problem(), (400, "malformed"));
    assert_eq!(http.get("/v1/tasks/settings/t").await.ok()["rate_limit"], rate);
    http.post("/v1/tasks/pause/t", "").await.ok();
    http.post("/v1/tasks/submit/t?key=k&group=ada&headers=%7B%22trace%22:%22a%22%7D", 1).await.ok();
    assert_eq!(http.get("/v1/tasks/counts/t").await.ok()["paused"], true);
    let tasks: DistributedTaskQueue<u32> = atomix.get("/t").await.unwrap();
    assert!(tasks.take_for(Duration::ZERO).await.unwrap().is_none());
    http.post("/v1/tasks/resume/t", "").await.ok();
    let task = tasks.take().await.unwrap();
    assert_eq!((task.attempt().group(), task.attempt().header("trace")), (Some("ada"), Some("a")));
    assert_eq!(http.post("/v1/tasks/submit/t?key=k", 2).await.status, 200);
    assert_eq!(http.post("/v1/tasks/submit/t?key=k&rerun=true", 2).await.status, 201);
    for wrong in ["rerun=true", "group=", "headers=trace"] {
        assert_eq!(http.post(&format!("/v1/tasks/submit/t?{wrong}"), 1).await.problem(), (400, "malformed"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_time_limit_or_visibility_timeout_of_zero_changes_nothing() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    for name in ["patience_ms", "time_limit_ms"] {
        let reply = http.put("/v1/tasks/settings/t", json!({name: 0})).await;
        assert_eq!(reply.problem(), (400, "malformed"));
        assert!(reply.json["detail"].as_str().unwrap().contains(name), "{reply:?}");
    }
    assert!(atomix.exists("/t").await.unwrap().is_none());
    http.put("/v1/tasks/settings/t", json!({"patience_ms": 1, "time_limit_ms": 1, "backoff_first_ms": 0}))
        .await
        .ok();
}

#[tokio::test(start_paused = true)]
async fn a_delayed_task_can_run_now_and_a_pause_can_have_a_duration() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    for zero in [json!({"time_limit_ms": 0}), json!({"patience_ms": 0})] {
        assert_eq!(http.put("/v1/tasks/settings/t", zero).await.problem(), (400, "malformed"));
    }
    http.post("/v1/tasks/submit/t?key=k&delay_ms=86400000", 1).await.ok();
    for for_ms in [86_400_000, 1] {
        http.post(&format!("/v1/tasks/pause/t?for_ms={for_ms}"), "").await.ok();
    }
    http.post("/v1/tasks/run-now/t?key=k", "").await.ok();
    let counts = http.get("/v1/tasks/counts/t").await.ok();
    assert!(counts["due"] == 1 && counts["resumes_in_ms"].as_u64() > Some(3_600_000), "{counts}");
    http.post("/v1/tasks/resume/t", "").await.ok();
    http.post("/v1/tasks/pause/t?for_ms=20", "").await.ok();
    let _running = atomix.get::<DistributedTaskQueue<u32>>("/t").await.unwrap().take().await.unwrap();
    assert_eq!(http.post("/v1/tasks/run-now/t?key=k", "").await.problem(), (404, "not-found"));
    assert_eq!(http.post("/v1/tasks/abort/t?key=other", "").await.problem(), (404, "not-found"));
}

#[tokio::test(start_paused = true)]
async fn acting_on_the_tasks_of_a_missing_queue_does_not_open_it() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    for action in ["cancel", "abort", "run-now", "revive", "discard"] {
        assert_eq!(http.post(&format!("/v1/tasks/{action}/t?id=1"), "").await.problem(), (404, "not-found"));
    }
    for uri in ["/v1/tasks/revive/t?all=true", "/v1/tasks/discard/t?all=true", "/v1/tasks/resume/t"] {
        assert_eq!(http.post(uri, "").await.status, 204);
    }
    assert_eq!(atomix.exists("/t").await.unwrap(), None);
}
