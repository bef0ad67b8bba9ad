//! Tests completing and taking many tasks with one request.

use atomix::{DistributedTaskQueue, QueueSettings};
use serde_json::{Value, json};

use super::{LONG, session};
use crate::support::World;

const EXCHANGE: &str = "/v1/tasks/exchange/t";

fn fields(exchanged: &Value, name: &str) -> Value {
    exchanged["taken"].as_array().unwrap().iter().map(|grant| grant[name].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn an_exchange_can_be_repeated_as_a_whole_or_in_single_requests() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let tasks: DistributedTaskQueue<u32> = atomix.task_queue("/t", QueueSettings::default()).await.unwrap();
    tasks.submit_all([1, 2, 3]).await.unwrap();
    let worker = session(&http, LONG).await;
    let first = worker.post(EXCHANGE, json!({"take": ["a", "b"]})).await.ok();
    assert_eq!(
        json!([fields(&first, "data"), fields(&first, "idempotency_key")]),
        json!([[1, 2], ["a", "b"]])
    );

    let (done, unknown) = (&first["taken"][0]["grant"], 99);
    for _ in 0..2 {
        let second =
            worker.post(EXCHANGE, json!({"done": [done, unknown], "take": ["b", "c", "d"]})).await.ok();
        assert_eq!(json!([second["done"], fields(&second, "data")]), json!([[done], [2, 3]]));
        assert_eq!(tasks.counts().await.unwrap().in_hand, 2);
    }
    worker.post(&format!("/v1/tasks/done/t?grant={done}"), "").await.ok();
    assert_eq!(worker.with("idempotency-key", "c").post("/v1/tasks/take/t", "").await.ok()["data"], 3);

    // A delayed copy of the request must not take a task that nobody waits for.
    tasks.submit(&4).await.unwrap();
    assert_eq!(worker.post(EXCHANGE, json!({"take": ["d"]})).await.ok()["taken"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_malformed_exchange_does_nothing() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let tasks: DistributedTaskQueue<u32> = atomix.task_queue("/t", QueueSettings::default()).await.unwrap();
    tasks.submit(&1).await.unwrap();
    let worker = session(&http, LONG).await;
    for body in [json!({"take": ["a", ""]}), json!({"take": ["a"], "done": vec![1; 65]})] {
        assert_eq!(worker.post(EXCHANGE, body).await.problem(), (400, "malformed"));
    }
    assert_eq!(tasks.counts().await.unwrap().in_hand, 0);
}
