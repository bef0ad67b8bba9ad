//! Tests how a holder learns of a loss, and what an aborted task holds up until then.

use std::time::Duration;

use atomix::resource::{Feature, Registry};
use atomix::{Cluster, Limit, QueueSettings, Revocation, SessionId};
use serde_json::{Value, json};

use super::{CURRENT, LONG, SHORT, numbered_session, session};
use crate::support::{Http, Reply, World, check_rows, sleep_ms};

const ABORT: &str = "/v1/tasks/abort/t?key=a";

pub(super) fn as_of_0_2_0(registry: Registry) -> Registry {
    registry.as_of(Feature::LossNotices.name(), 0)
}

async fn take(worker: &Http, key: &str) -> Reply {
    worker.with("idempotency-key", key).post("/v1/tasks/take/t", "").await
}

/// Submits the tasks `a` and `b` in one group, and takes the first.
async fn begin(http: &Http, worker: &Http) -> Value {
    for task in ["a", "b"] {
        http.post(&format!("/v1/tasks/submit/t?group=g&key={task}"), 1).await.ok();
    }
    take(worker, "first").await.ok()
}

async fn listen(holder: &Http, known: &str) -> Reply {
    holder.get(&format!("/v1/sessions/current/losses?wait_ms=30000&known={known}")).await
}

/// Waits for a loss while `cause` happens. Fails unless that is what ends the wait.
async fn listen_during(holder: &Http, known: &str, cause: impl AsyncFnOnce()) -> Reply {
    let mut listening = Box::pin(listen(holder, known));
    tokio::select! {
        reply = &mut listening => panic!("the wait ended early: {reply:?}"),
        () = sleep_ms(1_000) => cause().await,
    }
    tokio::select! {
        reply = listening => reply,
        () = sleep_ms(5_000) => panic!("the loss didn't end the wait"),
    }
}

/// Renews a session with a short TTL for this many seconds, and returns the last renewal's losses.
async fn keep_renewing(worker: &Http, seconds: u64) -> Value {
    for _ in 0..2 * seconds {
        worker.put(CURRENT, "").await.ok();
        sleep_ms(500).await;
    }
    worker.put(CURRENT, "").await.ok()["lost"].take()
}

#[test]
fn l17_an_aborted_task_holds_up_its_group_while_its_worker_lives() {
    let endings = ["release", "done", "second abort", "repeated take", "time limit", "expiry", "close"];
    check_rows(endings, async |&ending| {
        let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
        let settings = QueueSettings::default().time_limit(Duration::from_secs(60));
        let _tasks = atomix.task_queue::<u32>("/t", settings).await.unwrap();
        let (worker, other) = (session(&http, SHORT).await, session(&http, LONG).await);
        let grant = begin(&http, &worker).await["grant"].take();
        // A retry isn't a second abort.
        for _ in 0..2 {
            http.with("idempotency-key", "abort").post(ABORT, "").await.ok();
        }
        assert_eq!(keep_renewing(&worker, 20).await[0]["grant"], grant);
        assert_eq!(take(&other, "early").await.status, 204);
        match ending {
            "release" | "done" => drop(worker.post(&format!("/v1/tasks/{ending}/t?grant={grant}"), "").await),
            "second abort" => drop(http.post(ABORT, "").await.ok()),
            "repeated take" => assert_ne!(take(&worker, "first").await.status, 200),
            "time limit" => drop(keep_renewing(&worker, 40).await),
            "expiry" => sleep_ms(2 * SHORT).await,
            _ => drop(worker.delete(CURRENT).await.ok()),
        }
        assert_eq!(take(&other, "next").await.ok()["key"], "b");
        if !["expiry", "close"].contains(&ending) {
            assert_eq!(keep_renewing(&worker, 10).await, json!([]));
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_lost_task_that_holds_up_nothing_is_forgotten_without_a_release() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let settings = QueueSettings::default().time_limit(Duration::from_secs(1));
    let _tasks = atomix.task_queue::<u32>("/t", settings).await.unwrap();
    let worker = session(&http, SHORT).await;
    begin(&http, &worker).await;
    assert_eq!(keep_renewing(&worker, 2).await[0]["idempotency_key"], "first");
    assert_eq!(keep_renewing(&worker, 10).await, json!([]));
}

#[tokio::test(start_paused = true)]
async fn during_an_upgrade_renewals_report_an_abort_and_the_earlier_rules_apply() {
    let World { http, cluster: _cluster, .. } =
        World::of(Cluster::dev(1).registry(as_of_0_2_0), |gateway| gateway).await;
    let worker = session(&http, SHORT).await;
    let grant = begin(&http, &worker).await;
    let refusal = listen(&worker, "").await;
    assert!(refusal.problem() == (501, "needs-upgrade") && refusal.json["effect"] == "not-done");
    for _ in 0..2 {
        http.post(ABORT, "").await.ok();
    }
    assert_eq!(take(&worker, "early").await.status, 204);
    assert_eq!(keep_renewing(&worker, 3).await[0]["grant"], grant["grant"]);
    assert_eq!(take(&worker, "next").await.ok()["key"], "b");
}

#[tokio::test(start_paused = true)]
async fn l31_each_new_loss_ends_the_wait_even_at_the_quota() {
    let cluster = Cluster::dev(1).configure(|_, server| server.limit(Limit::StateBytes, 100_000));
    let World { atomix, http, cluster: _cluster, .. } = World::of(cluster, |gateway| gateway).await;
    let (holder, number) = numbered_session(&http, LONG).await;
    begin(&http, &holder).await;
    holder.put("/v1/locks/holder/l", "").await.ok();
    let ballast = atomix.map::<u32, String>("/ballast").await.unwrap();
    ballast.put(&0, &"x".repeat(200_000)).await.unwrap();
    assert!(ballast.put(&1, "x").await.is_err());

    let reply = listen_during(&holder, "", async || drop(http.post(ABORT, "").await.ok())).await.ok();
    let task =
        json!({"grant": 1, "kind": "task", "path": "/t", "cause": "withdrawn", "idempotency_key": "first"});
    assert_eq!(reply["lost"], json!([task]));
    // A caller that missed the response hears the same again.
    assert_eq!(listen(&holder, "").await.ok(), reply);

    let patient = Revocation::new().grace(Duration::from_secs(600));
    let reply =
        listen_during(&holder, "1", async || drop(atomix.revoke("/l", patient).await.unwrap())).await.ok();
    assert_eq!(reply["lost"], json!([task, {"grant": 2, "kind": "lock", "path": "/l", "cause": "revoked"}]));
    assert_eq!(listen(&holder, "1,2").await.ok(), reply);
    assert_eq!(listen(&holder, "1,x").await.problem(), (400, "malformed"));

    let end = async || drop(atomix.end_session(SessionId(number)).await.unwrap());
    assert_eq!(listen_during(&holder, "1,2", end).await.problem(), (410, "session-ended"));
}

#[tokio::test(start_paused = true)]
async fn l31_a_wait_for_losses_survives_a_failover() {
    let World { http, mut cluster, .. } = World::new(3).await;
    let holder = session(&http, LONG).await;
    let grant = begin(&http, &holder).await;
    let reply = listen_during(&holder, "", async || {
        cluster.kill(cluster.leader().await.unwrap()).await.unwrap();
        http.post(ABORT, "").await.ok();
    });
    assert_eq!(reply.await.ok()["lost"][0]["grant"], grant["grant"]);
}

#[tokio::test(start_paused = true)]
async fn l31_a_wait_for_losses_does_not_keep_its_session_open() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let holder = session(&http, SHORT).await;
    assert_eq!(listen(&holder, "").await.problem(), (410, "session-ended"));

    let holder = session(&http, SHORT).await;
    sleep_ms(SHORT * 3 / 4).await;
    assert_eq!(holder.get("/v1/sessions/current/losses").await.ok()["lost"], json!([]));
    sleep_ms(SHORT / 2).await;
    assert_eq!(holder.put(CURRENT, "").await.problem(), (410, "session-ended"));
}
