//! Tests the pages for one task and for a queue's groups.

use serde_json::{Value, json};

use super::browser::{Browser, ENTER, rows};
use crate::support::{Http, World};

/// Opens a session for a worker that supports steps.
async fn worker(http: &Http) -> Http {
    let opened = http.post("/v1/sessions", json!({"ttl_ms": 120_000})).await.ok();
    http.with("atomix-session", opened["session"].as_str().unwrap()).with("prefer", "steps")
}

async fn take(worker: &Http, key: &str, query: &str) -> Value {
    let uri = format!("/v1/tasks/take/orders?wait_ms=20000{query}");
    worker.with("idempotency-key", key).post(&uri, "").await.ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn a_task_shows_its_progress_its_steps_and_its_outcome() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let worker = worker(&http).await;
    let start = async |key: &str| {
        let submitted = http.post("/v1/tasks/submit/orders?keep_result_ms=600000", 1).await.ok();
        let task = take(&worker, key, "&undo=true").await;
        let token = task["token_text"].as_str().unwrap();
        let step = |route: &str, name: &str| format!("/v1/tasks/{route}/orders?token={token}&name={name}");
        http.with("idempotency-key", "a").post(&step("begin-step", "charge"), "").await.ok();
        http.post(&step("finish-step", "charge"), u64::MAX).await.ok();
        http.with("idempotency-key", "b").post(&step("begin-step", "ship"), "").await.ok();
        http.put(&format!("/v1/tasks/progress/orders?token={token}"), r#""<b>packing</b>""#).await.ok();
        (submitted["id_text"].as_str().unwrap().to_owned(), task["grant"].clone())
    };
    let (id, grant) = start("first").await;
    let browser = Browser::open(&http, "/#/tasks?path=/orders&state=in-hand").await;
    browser.click(".tasks strong a").await;
    let steps = format!("/^charge.*,finished,{};ship.*,unfinished,$/", u64::MAX);
    browser.until(&format!("shows('<b>packing</b>') && {steps}.test({})", rows("steps"))).await;
    let result = json!({"result": {"progress": "parcel 7"}});
    worker.post(&format!("/v1/tasks/done/orders?grant={grant}"), result).await.ok();
    browser.until("shows('left the queue after 1 attempt') && shows('parcel 7') && !$('.steps')").await;

    // Only its ID leads to a task that has left the queue.
    for (typed, shown) in [(&*id, "parcel 7"), ("7", "The queue has no task 7.")] {
        browser.go("#/tasks?path=/orders").await;
        browser.type_into(".finder input", &format!("{typed}{ENTER}")).await;
        browser.shows(shown).await;
    }

    let (id, grant) = start("second").await;
    let failure = |error| json!({"error": error, "retry": false});
    worker.post(&format!("/v1/tasks/fail/orders?grant={grant}"), failure("no address")).await.ok();
    let undo = take(&worker, "undo", "&undo=true").await;
    worker.post(&format!("/v1/tasks/fail/orders?grant={}", undo["grant"]), failure("no refund")).await.ok();
    browser.go(&format!("#/tasks?path=/orders&task={id}")).await;
    browser.until("shows('no address') && shows('no refund') && !shows('Revive') && !shows('Discard')").await;
    browser.choose("Skip undo").await;
    browser.confirm("won't be undone.").await;
    browser.choose("Discard").await;
    browser.confirm("discarded.").await;
    browser.close(&[404]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs chromium and chromedriver"]
async fn the_waiting_tasks_of_one_group_are_canceled() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    http.put("/v1/tasks/settings/orders", json!({"group_concurrency": 2})).await.ok();
    for group in ["a%26b", "a%26b", "a%26b", "c"] {
        http.post(&format!("/v1/tasks/submit/orders?group={group}"), 1).await.ok();
    }
    take(&worker(&http).await, "first", "").await;
    let browser = Browser::open(&http, "/#/tasks?path=/orders").await;
    browser.click(".tabs a[href$='state=groups']").await;
    let (groups, cancel) = (rows("task-groups"), "Cancel waiting tasks");
    browser
        .until(&format!("{groups} === 'a&b,1,2,{cancel};c,0,1,{cancel}' && shows('2 tasks at a time')"))
        .await;
    browser.choose(cancel).await;
    browser.confirm("Canceled 2 tasks.").await;
    browser.until(&format!("{groups} === 'a&b,1,0,;c,0,1,{cancel}'")).await;
    browser.close(&[]).await;
}
