//! Tests taking queue items and tasks through an HTTP session.

use std::time::Duration;

use atomix::queue::Returned;
use atomix::{DistributedQueue, DistributedTaskQueue, QueueSettings};
use atomix_http::Limits;
use axum::body::Body;
use axum::http::Request;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{CURRENT, LONG, SHORT, eventually, session, until, until_waiters, valid_until};
use crate::support::{Http, Reply, World};

type Tasks = DistributedTaskQueue<u32>;

async fn take(worker: &Http, key: &str) -> Reply {
    worker.with("idempotency-key", key).post("/v1/tasks/take/t?wait_ms=30000", "").await
}

async fn report(worker: &Http, verb: &str, grant: &Value, body: Value) -> Reply {
    worker.post(&format!("/v1/tasks/{verb}/t?grant={}", grant["grant"]), body).await
}

#[tokio::test(start_paused = true)]
async fn a_take_and_its_result_can_be_repeated() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let tasks: Tasks = atomix.task_queue("/t", QueueSettings::default()).await.unwrap();
    tasks.submit_all([1, 2, 3]).await.unwrap();
    let worker = session(&http, LONG).await;
    assert_eq!(worker.post("/v1/tasks/take/t", "").await.problem(), (400, "malformed"));
    let first = take(&worker, "a").await.ok();
    assert_eq!(json!([first["data"], first["attempt"]]), json!([1, 1]));
    assert_eq!(take(&worker, "a").await.ok()["fence"], first["fence"]);
    let second = take(&worker, "b").await.ok();
    let renewal = worker.put(CURRENT, "").await.ok();
    let in_hand = &renewal["grants"][1];
    assert_eq!(json!([in_hand["task"], in_hand["idempotency_key"]]), json!([second["task"], "b"]));
    for grant in [&second, in_hand] {
        let digits = json!([grant["task"].to_string(), grant["token"].to_string()]);
        assert_eq!(json!([grant["task_text"], grant["token_text"]]), digits);
    }

    let fenced = http.with("atomix-fence", first["fence"].as_str().unwrap());
    fenced.put("/v1/maps/entry/m?key=k", 1).await.ok();
    report(&worker, "done", &first, json!({})).await.ok();
    report(&worker, "done", &first, json!({})).await.ok();
    assert_eq!(report(&worker, "fail", &first, json!({})).await.problem(), (409, "refused"));
    assert_eq!(take(&worker, "a").await.problem(), (409, "refused"));
    assert_eq!(fenced.put("/v1/maps/entry/m?key=k", 2).await.problem(), (409, "fenced"));

    report(&worker, "release", &second, json!({})).await.ok();
    let again = take(&worker, "c").await.ok();
    assert_eq!(json!([again["data"], again["attempt"]]), json!([2, 1]));
    report(&worker, "fail", &again, json!({"error": "no such file", "retry": false})).await.ok();
    assert_eq!(http.get("/v1/tasks/list/t?state=dead").await.ok()["tasks"][0]["error"], "no such file");
    let third = take(&worker, "d").await.ok();
    report(&worker, "fail", &third, json!({"retry_after_ms": 0})).await.ok();
    assert_eq!(take(&worker, "e").await.ok()["attempt"], 2);
}

#[tokio::test(start_paused = true)]
async fn a_worker_can_ask_how_long_its_task_waited() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let tasks: Tasks = atomix.task_queue("/t", QueueSettings::default()).await.unwrap();
    tasks.submit_all([1, 2]).await.unwrap();
    let worker = session(&http, LONG).await;
    assert_eq!(take(&worker.with("prefer", "other"), "a").await.ok().get("waited_ms"), None);
    let asking = worker.with("prefer", "other, Timing");
    // The gateway leaves the time out if its read is slow.
    until(async || take(&asking, "b").await.ok()["waited_ms"].as_u64()).await;
}

#[tokio::test(start_paused = true)]
async fn a_session_runs_a_suspect_task_alone_unless_its_worker_survived() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let tasks: Tasks = atomix.task_queue("/t", QueueSettings::default()).await.unwrap();
    let ids = tasks.submit_all([1, 2, 3]).await.unwrap();
    for _ in 0..2 {
        let crashing = session(&http, SHORT).await;
        for key in ["a", "b", "c"] {
            assert_eq!(take(&crashing, key).await.status, 200);
        }
        until(async || (tasks.counts().await.unwrap().due == 3).then_some(())).await;
    }
    let worker = session(&http, LONG).await;
    // A request that waits would outlast the quarantine.
    let take =
        async |worker: &Http, key| worker.with("idempotency-key", key).post("/v1/tasks/take/t", "").await;
    let first = take(&worker, "a").await.ok();
    assert_eq!(take(&worker, "b").await.status, 204);
    let waiting = worker.with("idempotency-key", "c");
    let (second, ()) = tokio::join!(waiting.post("/v1/tasks/take/t?wait_ms=20000", ""), async {
        until_waiters(&atomix, "/t", 1).await;
        report(&worker, "done", &first, json!({})).await.ok();
    });
    assert_eq!((second.status, take(&worker, "d").await.status), (200, 204));

    for invalid in ["7", "7:x", "7:1,,8:1", &["7:1"; 1_001].join(",")] {
        assert_eq!(take(&worker.with("atomix-survived", invalid), "e").await.problem(), (400, "malformed"));
    }
    let survived = Vec::from_iter(ids.iter().map(|task| format!("{}:2", task.id))).join(", ");
    assert_eq!(take(&worker.with("atomix-survived", &survived), "e").await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn an_aborted_task_is_lost_and_its_group_continues_after_a_report() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let worker = session(&http, LONG).await;
    for task in ["a", "b"] {
        http.post(&format!("/v1/tasks/submit/t?group=g&key={task}"), 1).await.ok();
    }
    let grant = take(&worker, "a").await.ok();
    http.post("/v1/tasks/abort/t?key=a", "").await.ok();
    assert_eq!(worker.put(CURRENT, "").await.ok()["lost"][0]["grant"], grant["grant"]);
    let fenced = http.with("atomix-fence", grant["fence"].as_str().unwrap());
    assert_eq!(fenced.put("/v1/maps/entry/m?key=k", 1).await.problem(), (409, "fenced"));
    assert_eq!(worker.with("idempotency-key", "b").post("/v1/tasks/take/t", "").await.status, 204);
    assert_eq!(report(&worker, "done", &grant, json!({})).await.problem(), (409, "lost"));
    assert_eq!(take(&worker, "c").await.ok()["key"], "b");
    worker.post("/v1/tasks/stopping/t", "").await.ok();
}

/// This test runs in real time, because the caller closes a socket.
#[tokio::test]
async fn a_poll_that_has_ended_takes_nothing() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let tasks: Tasks = atomix.task_queue("/t", QueueSettings::default().attempts(1)).await.unwrap();
    let worker = session(&http, LONG).await;
    assert_eq!(worker.with("idempotency-key", "a").post("/v1/tasks/take/t?wait_ms=20", "").await.status, 204);
    until_waiters(&atomix, "/t", 0).await;
    tokio::select! {
        reply = take(&worker, "b") => panic!("{reply:?}"),
        () = until_waiters(&atomix, "/t", 1) => {}
    }
    until_waiters(&atomix, "/t", 0).await;
    tasks.submit(&7).await.unwrap();
    assert_eq!(eventually(tasks.take()).await.unwrap().attempt().number(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_poll_ends_with_its_queue_and_the_next_one_finds_the_new_queue() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let worker = session(&http, LONG).await;
    let delete = async {
        until_waiters(&atomix, "/t", 1).await;
        atomix.delete_forced("/t").await.unwrap();
    };
    assert_eq!(tokio::join!(take(&worker, "a"), delete).0.problem(), (409, "deleted"));
    http.post("/v1/tasks/submit/t", 7).await.ok();
    assert_eq!(take(&worker, "a").await.ok()["data"], 7);
}

#[tokio::test(start_paused = true)]
async fn l25_a_validity_ends_before_the_patience_and_a_late_result_does_not_count() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let settings = QueueSettings::default().patience(Duration::from_millis(400));
    let tasks: Tasks =
        atomix.task_queue("/t", settings.backoff(Duration::ZERO, Duration::ZERO)).await.unwrap();
    tasks.submit(&7).await.unwrap();
    let worker = session(&http, LONG).await;
    let sent = Instant::now();
    let late = take(&worker, "a").await.ok();
    let renewed = Instant::now();
    let renewal = worker.put(CURRENT, "").await.ok();
    let next = eventually(tasks.take()).await.unwrap();
    assert!(valid_until(sent, &late).max(valid_until(renewed, &renewal["grants"][0])) <= Instant::now());
    assert_eq!(report(&worker, "done", &late, json!({})).await.problem(), (409, "lost"));
    next.give_back().await.unwrap();

    let grant = take(&worker, "b").await.ok();
    let extend = format!("/v1/tasks/extend/t?grant={}&by_ms={}", grant["grant"], u64::MAX);
    assert!(worker.post(&extend, "").await.ok()["valid_for_ms"].as_u64().unwrap() > LONG / 2);
    assert!(tasks.take_for(Duration::from_millis(600)).await.unwrap().is_none());
    report(&worker, "done", &grant, json!({})).await.ok();
}

#[tokio::test(start_paused = true)]
async fn the_task_of_a_silent_worker_returns_after_its_validity_as_a_failed_attempt() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let settings = QueueSettings::default().backoff(Duration::ZERO, Duration::ZERO);
    let tasks: Tasks = atomix.task_queue("/t", settings).await.unwrap();
    tasks.submit(&7).await.unwrap();
    let worker = session(&http, SHORT).await;
    let sent = Instant::now();
    let grant = take(&worker, "a").await.ok();
    assert_eq!(eventually(tasks.take()).await.unwrap().attempt().number(), 2);
    assert!(valid_until(sent, &grant) <= Instant::now());
    until(async || (worker.put(CURRENT, "").await.status == 410).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn an_item_stays_in_its_queue_until_it_is_done() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let queue: DistributedQueue<u32> = atomix.queue("/q").await.unwrap();
    let worker = session(&http, LONG).await;
    let take =
        async |key| worker.with("idempotency-key", key).post("/v1/queues/take/q?wait_ms=30000", "").await;
    let push = async {
        until_waiters(&atomix, "/q", 1).await;
        queue.push(&7).await.unwrap();
    };
    let first = tokio::join!(take("a"), push).0.ok();
    worker.post(&format!("/v1/queues/fail/q?grant={}", first["grant"]), "").await.ok();
    let returned = queue.take().await.unwrap();
    assert_eq!((*returned, returned.returned()), (7, Some(Returned::Failed)));
    drop(returned);
    let unused = take("c").await.ok();
    for _ in 0..2 {
        worker.post(&format!("/v1/queues/release/q?grant={}", unused["grant"]), "").await.ok();
    }
    let third = take("b").await.ok();
    assert_eq!(json!([third["data"], third["attempt"]]), json!([7, 3]));
    worker.post(&format!("/v1/queues/done/q?grant={}", third["grant"]), "").await.ok();
    assert_eq!(http.get("/v1/queues/counts/q").await.ok(), json!({"ready": 0, "in_hand": 0, "dead": 0}));
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_of_an_empty_take_takes_nothing() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let worker = session(&http, LONG).await;
    for (key, wait_ms) in [("a", 0), ("b", 20)] {
        let uri = format!("/v1/tasks/take/t?wait_ms={wait_ms}");
        assert_eq!(worker.with("idempotency-key", key).post(&uri, "").await.status, 204);
    }
    http.post("/v1/tasks/submit/t", 7).await.ok();
    for key in ["a", "b"] {
        assert_eq!(take(&worker, key).await.problem(), (409, "refused"));
    }
    assert_eq!(take(&worker, "c").await.ok()["attempt"], 1);
}

#[tokio::test(start_paused = true)]
async fn an_item_that_the_caller_has_not_seen_uses_up_no_attempt() {
    let World { atomix, http, gateway, cluster: _cluster } = World::new(1).await;
    let _settings: Tasks = atomix.task_queue("/q", QueueSettings::default().attempts(1)).await.unwrap();
    let queue: DistributedQueue<u32> = atomix.queue("/q").await.unwrap();
    let opened = http.post("/v1/sessions", json!({"ttl_ms": LONG})).await.ok();
    let id = opened["session"].as_str().unwrap();
    let worker = http.with("atomix-session", id);
    let request = Request::post("/v1/queues/take/q?wait_ms=30000").header("atomix-session", id);
    let request = request.header("idempotency-key", "a").body(Body::empty()).unwrap();
    let mut poll = Box::pin(TowerToHyperService::new(gateway.router()).call(request));
    tokio::select! {
        reply = &mut poll => panic!("{reply:?}"),
        () = until_waiters(&atomix, "/q", 1) => {}
    }
    // The request stands still from here on. The session gets the item before the answer to a later write.
    queue.push(&7).await.unwrap();
    worker.put("/v1/locks/holder/l", "").await.ok();
    assert_eq!(queue.inspect().await.unwrap().in_hand, 1);
    drop(poll);
    let counts = until(async || Some(queue.inspect().await.unwrap()).filter(|it| it.in_hand == 0)).await;
    assert_eq!((counts.ready, counts.dead), (1, 0));

    let seen = worker.with("idempotency-key", "a").post("/v1/queues/take/q", "").await.ok();
    assert_eq!(seen["attempt"], 1);
    worker.delete(CURRENT).await.ok();
    assert_eq!(queue.inspect().await.unwrap().dead, 1);
}

#[tokio::test(start_paused = true)]
async fn an_item_is_lost_after_the_patience_of_its_queue() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let settings = QueueSettings::default().patience(Duration::from_millis(400));
    let _settings: Tasks = atomix.task_queue("/q", settings).await.unwrap();
    http.post("/v1/queues/push/q", 7).await.ok();
    let worker = session(&http, LONG).await;
    let take = worker.with("idempotency-key", "a");
    let grant = until(async || Some(take.post("/v1/queues/take/q", "").await).filter(|it| it.status != 409))
        .await
        .ok();
    let lost = until(async || worker.put(CURRENT, "").await.ok()["lost"].get(0).cloned()).await;
    let grant = &grant["grant"];
    assert_eq!(
        lost,
        json!({"grant": grant, "kind": "item", "path": "/q", "cause": "withdrawn", "idempotency_key": "a"})
    );
}

#[tokio::test(start_paused = true)]
async fn a_repeated_result_gets_a_late_answer_and_is_unknown_without_its_session() {
    let mut limits = Limits::default();
    limits.operation_time = Duration::from_secs(2);
    let world = World::with(1, |gateway| gateway.limits(limits)).await;
    let elsewhere = world.other_gateway().await;
    let World { http, mut cluster, .. } = world;
    http.post("/v1/tasks/submit/t", 7).await.ok();
    let opened = http.post("/v1/sessions", json!({"ttl_ms": LONG})).await.ok();
    let [worker, stray] =
        [&http, &elsewhere].map(|http| http.with("atomix-session", opened["session"].as_str().unwrap()));
    let grant = take(&worker, "a").await.ok();
    let done = async |worker| report(worker, "done", &grant, json!({})).await;
    cluster.freeze(0).unwrap();
    // The second wait ends well after any time limit of the first.
    for _ in 0..2 {
        assert_eq!(done(&worker).await.problem(), (504, "outcome-unknown"));
    }
    cluster.heal(0).unwrap();
    until(async || Some(done(&worker).await).filter(|reply| reply.status != 504)).await.ok();

    worker.delete(CURRENT).await.ok();
    for reply in [done(&worker).await, done(&stray).await] {
        assert_eq!((reply.problem(), &reply.json["effect"]), ((410, "session-ended"), &json!("unknown")));
    }
}

/// This test runs in real time, so that the retry becomes due before the session gives back the lost task.
#[tokio::test]
async fn a_waiting_take_gets_the_retry_of_a_task_that_reached_its_time_limit() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let backoff = Duration::from_millis(1);
    let settings = QueueSettings::default().time_limit(Duration::from_millis(50)).backoff(backoff, backoff);
    let tasks: Tasks = atomix.task_queue("/t", settings).await.unwrap();
    tasks.submit(&1).await.unwrap();
    let worker = session(&http, LONG).await;
    for key in 0..20 {
        // On a busy machine, the attempt can be over before its response is sent.
        assert_ne!(take(&worker, &key.to_string()).await.status, 204);
    }
}
