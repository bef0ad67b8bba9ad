//! Tests running schedules. The wall clock isn't virtual, so the tests record a start in the past instead of
//! waiting, and use an interval that doesn't end while they run.

use std::time::{SystemTime, UNIX_EPOCH};

use atomix::queue::Queue;
use atomix::queue::op::{Span, Tick};
use atomix::resource::Handle;
use atomix::{Atomix, Sharing};
use serde_json::{Value, json};

use crate::support::{Http, World};

/// 400 days.
const INTERVAL: u64 = 34_560_000_000;

fn run(queue: &str, options: &str) -> String {
    format!("/v1/tasks/schedule/{queue}?name=n&every_ms={INTERVAL}{options}")
}

/// Records that the schedule was last run `missed` scheduled times ago. Returns the most recent time.
async fn start_in_the_past(atomix: &Atomix, queue: &str, missed: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let latest = now - now % INTERVAL;
    let start = latest - missed * INTERVAL;
    let (session, path) = (atomix.session().await.unwrap(), format!("/{queue}"));
    let handle = Handle::<Queue>::open(&session, &path, &None, Sharing::Shared).await.unwrap();
    let text = format!("every {}s", INTERVAL / 1_000);
    let begin = Tick { name: "n".into(), text, span: Span { from: start, to: start }, task: None };
    handle.command(&begin).await.unwrap().1.unwrap();
    latest
}

async fn waiting(http: &Http, queue: &str) -> Vec<Value> {
    http.get(&format!("/v1/tasks/list/{queue}?state=waiting")).await.ok()["tasks"].as_array().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn each_time_gets_one_task_however_many_callers_there_are() {
    let world = World::new(1).await;
    let (http, other) = (&world.http, &world.other_gateway().await);
    for (queue, options, count) in [("a", "", 1), ("b", "&missed=all", 3), ("c", "&missed=skip", 0)] {
        let latest = start_in_the_past(&world.atomix, queue, 3).await;
        let uri = run(queue, &format!("{options}&priority=5&group=g"));
        let (first, second) = tokio::join!(http.post(&uri, 7), other.post(&uri, 7));
        for reply in [first, second, http.post(&uri, 7).await] {
            assert_eq!(reply.ok(), json!({"call_again_ms": 30_000, "warnings": []}));
        }
        let tasks = waiting(http, queue).await;
        assert_eq!(tasks.len(), count, "{options}");
        if let Some(task) = tasks.last() {
            let fields = json!([task["data"], task["tick_ms"], task["priority"], task["group"]]);
            assert_eq!(fields, json!([7, latest, 5, "g"]));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_backlog_takes_several_calls_and_a_full_queue_only_delays_it() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    start_in_the_past(&atomix, "q", 40).await;
    let uri = run("q", "&missed=all");
    http.put("/v1/tasks/settings/q", json!({"capacity": 2})).await.ok();
    assert_eq!(http.post(&uri, 1).await.ok()["call_again_ms"], 0);
    let full = http.post(&uri, 1).await;
    assert_eq!((full.problem(), &full.json["reason"]), ((409, "refused"), &json!("queue-full")));
    http.put("/v1/tasks/settings/q", json!({})).await.ok();
    assert_eq!(http.post(&uri, 1).await.ok()["call_again_ms"], 0);
    assert_ne!(http.post(&uri, 1).await.ok()["call_again_ms"], 0);
    assert_eq!(waiting(&http, "q").await.len(), 40);
}

#[tokio::test(start_paused = true)]
async fn only_a_first_call_restarts_a_schedule_with_other_times() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    for (queue, resume, count) in [("changed", false, 0), ("resumed", true, 1)] {
        start_in_the_past(&atomix, queue, 3).await;
        let uri = format!("/v1/tasks/schedule/{queue}?name=n&every_ms={}&resume={resume}", INTERVAL / 2);
        http.post(&uri, 1).await.ok();
        assert_eq!(waiting(&http, queue).await.len(), count, "{queue}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_schedule_waits_for_its_next_time_and_a_bad_one_creates_nothing() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    for query in [
        "name=n",
        "name=&every_ms=1",
        "name=n&every_ms=0",
        "name=n&every_ms=1&rerun=true",
        "name=n&every_ms=1&cron=@daily&time_zone=UTC",
        "name=n&cron=@daily",
        "name=n&cron=@daily&time_zone=Mars",
        "name=n&cron=*/90+*+*+*+*&time_zone=UTC",
    ] {
        let reply = http.post(&format!("/v1/tasks/schedule/q?{query}"), 1).await;
        assert_eq!(reply.problem(), (400, "malformed"), "{query}");
    }
    assert_eq!(atomix.exists("/q").await.unwrap(), None);

    http.post(&run("q", ""), 1).await.ok();
    assert!(waiting(&http, "q").await.is_empty());
    assert_eq!(http.get("/v1/tasks/schedules/q").await.ok()["schedules"][0]["name"], "n");
    let forget = "/v1/tasks/schedules/q?name=n";
    assert_eq!([http.delete(forget).await.status, http.delete(forget).await.status], [204, 404]);
}

#[cfg(feature = "cron")]
#[tokio::test(start_paused = true)]
async fn the_gateway_interprets_cron() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let uri = "/v1/tasks/schedule/q?name=n&cron=*/7+*+*+*+*+*&time_zone=Asia/Tokyo";
    let progress = http.post(uri, 1).await.ok();
    assert!(progress["call_again_ms"].as_u64().unwrap() <= 7_000, "{progress}");
    assert!(progress["warnings"][0].as_str().unwrap().contains("*/7"), "{progress}");
    let schedules = http.get("/v1/tasks/schedules/q").await.ok();
    assert_eq!(schedules["schedules"][0]["times"], "*/7 * * * * * in Asia/Tokyo");
}
