//! Tests the parts of the API that the dashboard needs to show a cluster and to edit its data safely.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use atomix::queue::{Failure, Schedule};
use atomix::resource::encoding::Any;
use atomix::{Atomix, DistributedTaskQueue, Right};
use atomix_http::Gateway;
use serde_json::json;
use tokio::time::Instant;

use crate::operators::add_rules;
use crate::support::{World, cluster, serve};

pub(crate) async fn named(name: &'static str) -> World {
    let builder = cluster(1).configure(move |_, server| server.cluster_name(name));
    World::of(builder, |gateway| gateway).await
}

/// Runs `reading`, and checks that it adds at most `allowed` entries to the log.
///
/// While any client reads, the leader also logs the cluster time twice a second (Q5). Those entries don't count.
pub(crate) async fn check_log_growth(atomix: &Atomix, allowed: u64, reading: impl Future<Output = ()>) {
    let marker = atomix.lock("/marker").await.unwrap();
    // A fencing token is a log index.
    let log_index = async || u64::from(marker.lock().await.unwrap().token());
    let started = Instant::now();
    let before = log_index().await;
    reading.await;
    let entries = log_index().await - before;
    let (marker_entries, time_entries) = (2, 2 * (started.elapsed().as_secs() + 1));
    assert!(
        entries <= allowed + marker_entries + time_entries,
        "{entries} entries in {:?}",
        started.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn the_status_tells_every_caller_the_name_of_the_cluster() {
    let World { atomix, http, cluster, .. } = named("shop-production").await;
    let expecting = cluster.client_builder().cluster_name("shop-production");
    let expecting = expecting.connect(cluster.addresses()).await.unwrap();
    let expecting = serve(Gateway::builder(&expecting).insecure().build().router()).await;
    let [_, reader] = add_rules(&atomix).await;
    for gateway in [http, expecting] {
        assert_eq!(
            gateway.with_token(&reader).get("/v1/cluster/status").await.ok()["name"],
            "shop-production"
        );
    }
    let unnamed = World::new(1).await;
    assert_eq!(unnamed.http.get("/v1/cluster/status").await.ok().get("name"), Some(&json!(null)));
}

#[tokio::test(start_paused = true)]
async fn the_doctor_and_the_list_of_dead_tasks_write_nothing() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let tasks: DistributedTaskQueue<u8> = atomix.get("/mail").await.unwrap();
    tasks.submit(&1).await.unwrap();
    tasks.take().await.unwrap().fail(Failure::permanent(Failure::new("no address"))).await.unwrap();
    http.get("/v1/cluster/probe").await.ok();
    let reading = async {
        for _ in 0..10 {
            let findings = http.get("/v1/cluster/doctor").await.ok()["findings"].to_string();
            assert!(findings.contains("dead-tasks"), "{findings}");
            let dead = http.get("/v1/cluster/dead-tasks").await.ok();
            assert_eq!(dead, json!({"queues": [{"path": "/mail", "dead": 1}]}));
        }
    };
    check_log_growth(&atomix, 0, reading).await;
}

#[tokio::test(start_paused = true)]
async fn the_list_of_many_queues_counts_those_with_dead_tasks_and_opens_each_only_once() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let filled = async |number| {
        let tasks: DistributedTaskQueue<u8> = atomix.get(&format!("/q/{number:03}")).await.unwrap();
        tasks.submit(&1).await.unwrap();
        tasks
    };
    let queues = futures_util::future::join_all((0..260).map(filled)).await;
    queues[259].take().await.unwrap().fail(Failure::permanent("no address")).await.unwrap();
    let listed = http.get("/v1/cluster/queues").await.ok();
    let dead = |place: usize| listed["queues"][place]["counts"]["dead"].as_u64();
    assert_eq!((&listed["total"], [0, 258, 259].map(dead)), (&json!(260), [Some(0), None, Some(1)]));
    check_log_growth(&atomix, 0, async { drop(http.get("/v1/cluster/queues").await.ok()) }).await;
}

#[tokio::test(start_paused = true)]
async fn keep_types_preserves_what_json_cannot_express() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let map = atomix.map::<String, Any>("/m").await.unwrap();
    let value = atomix.value::<Any>("/v").await.unwrap();
    let stored = |number| Any::Map(vec![(Any::Unsigned(7), Any::F32(number))]);
    map.put("bytes", &Any::Bytes(vec![0xfc].into())).await.unwrap();
    map.put("k", &stored(0.5)).await.unwrap();
    value.set(&stored(0.5)).await.unwrap();
    let page = http.get("/v1/maps/entries/m").await.ok();
    assert!(page["entries"].as_array().unwrap().iter().all(|entry| entry["is_lossy"] == true), "{page}");

    for uri in ["/v1/maps/entry/m?key=k&keep_types=true", "/v1/values/value/v?keep_types=true"] {
        http.put(uri, json!(BTreeMap::from([("7", 2)]))).await.ok();
        assert_eq!(http.put(uri, "\"text\"").await.problem(), (409, "refused"));
        assert_eq!(http.with("if-match", "\"1\"").put(uri, "\"text\"").await.status, 412);
    }
    assert_eq!(
        (map.get("k").await.unwrap(), value.get().await.unwrap()),
        (Some(stored(2.0)), Some(stored(2.0)))
    );
}

#[cfg(feature = "cron")]
#[tokio::test(start_paused = true)]
async fn a_schedule_has_its_next_run() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let tasks: DistributedTaskQueue<u8> = atomix.get("/jobs").await.unwrap();
    let schedules = [
        Schedule::cron("30 2 29 2 *", "Europe/Berlin").unwrap(),
        Schedule::every(Duration::from_hours(24_000)),
        Schedule::every(Duration::from_millis(86_400_000_001)),
    ];
    for (name, schedule) in schedules.iter().enumerate() {
        tokio::spawn(tasks.schedule(&name.to_string(), schedule.clone(), &1));
    }
    while tasks.schedules().await.unwrap().len() < schedules.len() {}
    let listed = http.get("/v1/tasks/schedules/jobs").await.ok();
    for (place, schedule) in schedules.iter().enumerate() {
        let next = schedule.next_after(SystemTime::now()).unwrap().duration_since(UNIX_EPOCH).unwrap();
        assert_eq!(listed["schedules"][place]["next_tick_ms"], json!(next.as_millis()), "{listed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_condition_fails_does_not_bring_a_deleted_resource_back() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    for (path, uri, condition, tag) in [
        ("/n", "/v1/numbers/value/n", "?if_equals=7", None),
        ("/v", "/v1/values/value/v", "", Some("\"1\"")),
        ("/m", "/v1/maps/entry/m?key=k", "", Some("\"1\"")),
        ("/m", "/v1/maps/entry/m?key=k", "", Some("*")),
    ] {
        http.put(uri, 7).await.ok();
        atomix.delete(path).await.unwrap();
        let plain = tag.map_or_else(|| http.clone(), |tag| http.with("if-match", tag));
        let keyed = plain.with("idempotency-key", &format!("{path}{tag:?}"));
        // The gateway has the deleted resource open during the first write. The last write is a retry.
        for http in [&plain, &keyed, &keyed] {
            assert_eq!(http.put(&format!("{uri}{condition}"), 8).await.problem(), (412, "condition-failed"));
            assert_eq!(atomix.exists(path).await.unwrap(), None, "{uri}");
        }
    }
    http.put("/v1/numbers/value/n?if_equals=0", 8).await.ok();
    assert_eq!(http.get("/v1/numbers/value/n").await.ok(), 8);
}

#[tokio::test(start_paused = true)]
async fn the_probe_lists_the_outermost_folders_that_the_caller_may_read() {
    let World { atomix, http, cluster, .. } = World::new(1).await;
    assert_eq!(http.get("/v1/cluster/probe").await.ok()["folders"], json!(["/"]));
    let [manager, reader] = add_rules(&atomix).await;
    let atomix = cluster.client_builder().token(manager).connect(cluster.addresses()).await.unwrap();
    let permissions = atomix.permissions().await.unwrap();
    for folder in ["/shop", "/shop-2", "/shop/mail", "/billing"] {
        permissions.add("reader", &[Right::Write], folder).await.unwrap();
    }
    permissions.add("another", &[Right::Read], "/secret").await.unwrap();
    let probe = http.with_token(&reader).get("/v1/cluster/probe").await.ok();
    assert_eq!(probe["folders"], json!(["/billing", "/shop", "/shop-2"]));
}
