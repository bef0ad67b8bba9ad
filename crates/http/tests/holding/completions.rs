//! Tests transactions that complete a task held by an HTTP session.

use atomix::{Cluster, Right, new_token};
use serde_json::{Value, json};

use super::{CURRENT, LONG, as_of_0_1_3, session};
use crate::support::{Http, Reply, World};

async fn take(worker: &Http, key: &str) -> Value {
    worker.with("idempotency-key", key).post("/v1/tasks/take/t?wait_ms=30000", "").await.ok()
}

async fn report(worker: &Http, verb: &str, task: &Value) -> Reply {
    worker.post(&format!("/v1/tasks/{verb}/t?grant={}", task["grant"]), "").await
}

async fn commit(http: &Http, key: &str, effects: &[Value]) -> Reply {
    http.with("idempotency-key", key).post("/v1/transactions", json!({"then": effects})).await
}

fn done(task: &Value) -> Value {
    json!({"op": "tasks done", "path": "/t", "token": task["token_text"]})
}

fn add(value: i64) -> Value {
    json!({"op": "long add", "path": "/n", "value": value})
}

#[tokio::test(start_paused = true)]
async fn l31_a_transaction_completes_a_task_exactly_once() {
    let world = World::new(1).await;
    let (http, elsewhere) = (&world.http, &world.other_gateway().await);
    http.post("/v1/tasks/submit/t?key=k", 1).await.ok();
    let worker = session(http, LONG).await;
    let lost = take(&worker, "a").await;
    report(&worker, "release", &lost).await.ok();
    let task = take(&worker, "b").await;
    for gateway in [http, elsewhere] {
        let reply = commit(gateway, "lost", &[done(&lost), add(1)]).await;
        assert_eq!((reply.problem(), &reply.json["unmet"]), ((412, "condition-failed"), &json!("then[0]")));
    }
    assert_eq!(commit(http, "twice", &[done(&task), done(&task)]).await.problem(), (400, "malformed"));
    assert_eq!(
        commit(http, "undone", &[done(&task), add(1), add(i64::MAX)]).await.problem(),
        (409, "refused")
    );
    assert_eq!(worker.put(CURRENT, "").await.ok()["grants"][0]["token"], task["token"]);

    let effects = [json!({"op": "tasks submit", "path": "/t", "value": 2, "key": "k"}), add(1), done(&task)];
    let first = commit(http, "once", &effects).await.ok();
    assert_eq!(json!([first["then"][0]["added"], first["then"][1]["value"]]), json!([true, 1]));
    assert_eq!(commit(elsewhere, "once", &effects).await.ok(), first);
    assert_eq!(commit(http, "again", &effects).await.json["unmet"], "then[2]");
    let renewal = worker.put(CURRENT, "").await.ok();
    assert_eq!(json!([renewal["grants"], renewal["lost"]]), json!([[], []]));
    report(&worker, "done", &task).await.ok();
    assert_eq!(report(&worker, "fail", &task).await.problem(), (409, "refused"));

    http.post("/v1/tasks/submit/t", 3).await.ok();
    let both = [done(&take(&worker, "c").await), done(&take(&worker, "d").await)];
    commit(http, "both", &both).await.ok();
    assert_eq!(commit(http, "sum", &[add(0)]).await.ok()["then"][0]["value"], 1);
}

#[tokio::test(start_paused = true)]
async fn a_reader_completes_no_task() {
    let World { atomix, http, cluster, .. } = World::new(1).await;
    let [manager, reader] = [(); 2].map(|()| new_token().unwrap());
    let rules = atomix.permissions().await.unwrap();
    rules.add_token("manager", &manager).await.unwrap();
    rules.add_token("reader", &reader).await.unwrap();
    let managing =
        cluster.client_builder().token(manager.clone()).connect(cluster.addresses()).await.unwrap();
    let rules = managing.permissions().await.unwrap();
    rules.add("manager", &[Right::Manage], "/").await.unwrap();
    rules.add("reader", &[Right::Read], "/").await.unwrap();

    let worker = session(&http.with_token(&manager), LONG).await;
    worker.post("/v1/tasks/submit/t", 1).await.ok();
    let effects = [done(&take(&worker, "a").await)];
    assert_eq!(commit(&http.with_token(&reader), "a", &effects).await.problem(), (403, "forbidden"));
    commit(&worker, "a", &effects).await.ok();
}

#[tokio::test(start_paused = true)]
async fn a_worker_keeps_its_task_until_the_upgrade_is_final() {
    let world = World::of(Cluster::dev(1).registry(as_of_0_1_3), |gateway| gateway).await;
    world.http.post("/v1/tasks/submit/t", 1).await.ok();
    let worker = session(&world.http, LONG).await;
    let task = take(&worker, "a").await;
    let reply = commit(&worker, "a", &[done(&task)]).await;
    assert_eq!(reply.problem(), (501, "needs-upgrade"));
    assert!(reply.json["detail"].as_str().unwrap().contains("`atomix upgrade finish`"), "{reply:?}");
    report(&worker, "done", &task).await.ok();
}
