//! Tests server-sent event streams.

use atomix::DistributedMap;
use atomix_http::Limits;
use atomix_http::server::{ConnectionLimits, Server};
use futures_util::future::select_all;
use serde_json::json;

use crate::support::{Events, Http, World};

#[tokio::test(start_paused = true)]
async fn the_changes_of_a_map_arrive_in_order_across_a_failover() {
    let mut world = World::new(3).await;
    let map: DistributedMap<String, u32> = world.atomix.map("/m").await.unwrap();
    let mut all = world.http.events("/v1/maps/events/m").await;
    let mut some = world.http.events("/v1/maps/events/m?prefix=b").await;
    all.expect("ready").await;
    some.expect("ready").await;
    map.put("a", &0).await.unwrap();
    for number in 1..=40 {
        if number == 20 {
            let leader = world.cluster.leader().await.unwrap();
            world.cluster.kill(leader).await.unwrap();
        }
        map.put("a", &number).await.unwrap();
    }
    map.put("b", &1).await.unwrap();
    map.remove("b").await.unwrap();

    assert_eq!(all.expect("added").await["value"], 0);
    for number in 1..=40 {
        let change = all.expect("updated").await;
        assert_eq!((&change["old"], &change["value"]), (&json!(number - 1), &json!(number)));
    }
    assert_eq!(some.expect("added").await["key"], "b");
    assert_eq!(some.expect("removed").await["old"], 1);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_returns_goes_on_or_gets_a_gap() {
    let world = World::new(1).await;
    let mut first = world.http.events("/v1/topics/events/t").await;
    first.expect("ready").await;
    let last = first.last_id.clone();
    drop(first);
    let message = json!("one\n\nevent: gap\rdata: {}");
    world.http.post("/v1/topics/messages/t", &message).await.ok();

    let mut resumed = world.http.with("last-event-id", &last).events("/v1/topics/events/t").await;
    resumed.expect("ready").await;
    assert_eq!(resumed.expect("message").await, message);

    for http in
        [world.other_gateway().await.with("last-event-id", &last), world.http.with("last-event-id", "7")]
    {
        let mut elsewhere = http.events("/v1/topics/events/t").await;
        elsewhere.expect("gap").await;
        world.http.post("/v1/topics/messages/t", 2).await.ok();
        assert_eq!(elsewhere.expect("message").await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_stands_still_gets_a_gap_and_holds_up_no_other() {
    let mut limits = Limits::default();
    limits.event_bytes = 1 << 20;
    let world = World::with(1, |gateway| gateway.limits(limits)).await;
    let topic = world.atomix.topic::<(u32, String)>("/t").await.unwrap();
    let mut slow = world.http.events("/v1/topics/events/t").await;
    let mut fast = world.http.events("/v1/topics/events/t").await;
    slow.expect("ready").await;
    fast.expect("ready").await;
    // The slow reader stops after ten messages, and the others don't fit into the buffer.
    let text = "x".repeat(7_000);
    for number in 0..200 {
        topic.publish(&(number, text.clone())).await.unwrap();
        assert_eq!(fast.expect("message").await[0], number);
        if number < 10 {
            assert_eq!(slow.expect("message").await[0], number);
        }
    }
    slow.expect("gap").await;
}

#[tokio::test(start_paused = true)]
async fn each_reader_of_a_state_begins_with_the_present_one() {
    let world = World::new(1).await;
    let mut first = world.http.events("/v1/values/events/v").await;
    first.expect("ready").await;
    first.expect("none").await;
    world.http.put("/v1/values/value/v", 1).await.ok();
    assert_eq!(first.expect("value").await, 1);
    let mut second = world.http.events("/v1/values/events/v").await;
    second.expect("ready").await;
    assert_eq!(second.expect("value").await, 1);

    world.http.post("/v1/numbers/add/n", 5).await.ok();
    let mut numbers = world.http.events("/v1/numbers/events/n").await;
    numbers.expect("ready").await;
    assert_eq!(numbers.expect("value").await, 5);
}

#[tokio::test(start_paused = true)]
async fn a_stream_says_when_it_is_cut_off_and_why_it_ends() {
    let mut world = World::new(1).await;
    let mut events = world.http.events("/v1/maps/events/m").await;
    events.expect("ready").await;
    world.cluster.stop(0).await.unwrap();
    assert_eq!(events.try_next().await.unwrap().0, "suspended");
    world.cluster.restart(0).await.unwrap();
    assert_eq!(events.try_next().await.unwrap().0, "connected");

    world.atomix.delete("/m").await.unwrap();
    assert_eq!(events.expect("end").await["code"], "deleted");
    assert_eq!(events.try_next().await, None);

    let mut events = world.http.with("last-event-id", &events.last_id).events("/v1/maps/events/m").await;
    events.expect("gap").await;
    world.gateway.stop();
    assert_eq!(events.expect("end").await["code"], "unavailable");
    assert_eq!(world.http.get("/v1/numbers/value/n").await.problem(), (503, "unavailable"));
}

#[tokio::test(start_paused = true)]
async fn every_end_event_keeps_the_readers_last_id() {
    let mut limits = Limits::default();
    limits.streams = 2;
    let world = World::with(1, |gateway| gateway.limits(limits)).await;
    let mut deleted = world.http.events("/v1/maps/events/deleted").await;
    let mut stopped = world.http.events("/v1/maps/events/stopped").await;
    deleted.expect("ready").await;
    stopped.expect("ready").await;
    let browser = world.http.with("accept", "text/event-stream");
    for id in ["", "a1-7"] {
        let mut rejected = browser.with("last-event-id", id).events("/v1/maps/events/m").await;
        assert_eq!(rejected.expect("end").await["code"], "limit");
        assert_eq!(rejected.last_id, id);
    }
    let keeps_id = async |mut events: Events| {
        let id = std::mem::take(&mut events.last_id);
        events.expect("end").await;
        assert_eq!(events.last_id, id);
    };
    world.atomix.delete("/deleted").await.unwrap();
    keeps_id(deleted).await;
    world.gateway.stop();
    keeps_id(stopped).await;
}

/// Checks each route that can wait, at a server that has no capacity for another wait.
async fn check_that_only_waits_are_rejected(caller: &Http) {
    let ask = async |method, route: &str| caller.send(method, &format!("/v1/{route}wait_ms=30000"), "").await;
    for route in ["locks/holder/free?", "elections/leader/e?", "semaphores/holder/s?permits=1&"] {
        ask("PUT", route).await.ok();
    }
    let acquire = "rate-limiters/acquire/r?key=k&limit=1&period_ms=3600000&";
    assert_eq!(ask("POST", acquire).await.ok()["permitted"], true);
    // This call's turn is too far away for it to wait.
    assert_eq!(ask("POST", acquire).await.ok()["permitted"], false);
    let rejected = caller.post(&format!("/v1/{acquire}wait_ms=3600000"), "").await;
    assert_eq!(rejected.problem(), (429, "limit"));

    let worker = caller.with("idempotency-key", "k");
    let take = async || worker.post("/v1/tasks/take/q?wait_ms=30000", "").await;
    assert_eq!(take().await.problem(), (429, "limit"));
    let id = caller.post("/v1/tasks/submit/q?keep_outcome=true", 1).await.ok()["id"].clone();
    let outcome = format!("tasks/outcome/q?id={id}&");
    assert_eq!(ask("GET", &outcome).await.problem(), (429, "limit"));
    // The rejection used up neither the key nor an attempt.
    let task = take().await.ok();
    assert_eq!(task["attempt"], 1);
    caller.post(&format!("/v1/tasks/done/q?grant={}", task["grant"]), "").await.ok();
    assert_eq!(ask("GET", &outcome).await.ok()["outcome"], "done");
}

#[tokio::test]
async fn streams_and_waiting_requests_leave_capacity_for_renewals() {
    let world = World::new(1).await;
    let mut limits = ConnectionLimits::default();
    limits.connections = 18;
    let server = Server::builder(std::net::TcpListener::bind("127.0.0.1:0").unwrap()).limits(limits);
    let server = server.start(world.gateway.router()).unwrap();
    let http = Http::new(server.address());
    let session = async || {
        let opened = http.post("/v1/sessions", json!({"ttl_ms": 600_000})).await.ok();
        http.with("atomix-session", opened["session"].as_str().unwrap())
    };
    let (holder, first, second) = (session().await, session().await, session().await);
    holder.put("/v1/locks/holder/job", "").await.ok();
    let mut streams = Vec::new();
    for _ in 0..14 {
        streams.push(http.events("/v1/topics/events/t").await);
    }
    assert_eq!(http.get("/v1/topics/events/t").await.problem(), (429, "limit"));

    let wait = |http: Http| Box::pin(async move { http.put("/v1/locks/holder/job?wait_ms=30000", "").await });
    let (rejected, _, waiting) = select_all([wait(first), wait(second)]).await;
    assert_eq!(rejected.problem(), (429, "limit"));
    holder.put("/v1/sessions/current", "").await.ok();
    check_that_only_waits_are_rejected(&holder).await;
    holder.delete("/v1/sessions/current").await.ok();
    select_all(waiting).await.0.ok();

    streams.pop();
    let reopened =
        async { while http.begin("GET", "/v1/topics/events/t", "".into()).await.status() != 200 {} };
    tokio::time::timeout(std::time::Duration::from_secs(60), reopened).await.expect("a place is free again");
}

#[tokio::test(start_paused = true)]
async fn streams_and_reads_name_their_cluster() {
    let world = World::new(1).await;
    let stream = world.http.begin("GET", "/v1/maps/events/m", "".into()).await;
    let read = world.other_gateway().await.get("/v1/maps/entry/m?key=absent").await;
    let status = world.http.get("/v1/cluster/status").await.ok();
    assert_eq!(stream.headers()["atomix-cluster"], read.header("atomix-cluster"));
    assert_eq!(status["cluster"], read.header("atomix-cluster"));
}

#[tokio::test(start_paused = true)]
async fn streams_have_a_limit() {
    let mut limits = Limits::default();
    limits.streams = 1;
    let world = World::with(1, |gateway| gateway.limits(limits)).await;
    let _open = world.http.events("/v1/topics/events/t").await;
    assert_eq!(world.http.get("/v1/topics/events/t").await.problem(), (429, "limit"));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_cut_off_does_not_give_a_new_reader_its_old_state() {
    let mut limits = Limits::default();
    limits.operation_time = std::time::Duration::from_secs(2);
    let mut world = World::with(1, |gateway| gateway.limits(limits)).await;
    let mut first = world.http.events("/v1/values/events/v").await;
    first.expect("ready").await;
    world.cluster.freeze(0).unwrap();
    assert_eq!(world.http.get("/v1/values/events/v").await.problem(), (503, "unavailable"));
}

#[tokio::test(start_paused = true)]
async fn a_quiet_stream_resumes_with_all_its_events_beside_a_busy_one() {
    let mut limits = Limits::default();
    limits.event_bytes = 20_000;
    let world = World::with(1, |gateway| gateway.limits(limits)).await;
    let _busy = world.http.events("/v1/maps/events/m?key=busy").await;
    let quiet = "/v1/maps/events/m?key=/a//b%2B%25";
    let mut first = world.http.events(quiet).await;
    first.expect("ready").await;
    let resuming = world.http.with("last-event-id", &first.last_id);
    drop(first);
    let map: DistributedMap<String, u32> = world.atomix.map("/m").await.unwrap();
    for number in 0..500 {
        map.put(if number % 100 == 0 { "/a//b+%" } else { "busy" }, &number).await.unwrap();
    }
    let mut resumed = resuming.events(quiet).await;
    resumed.expect("ready").await;
    map.put("/a//b+%", &500).await.unwrap();
    assert_eq!(resumed.expect("added").await["value"], 0);
    for number in 1..=5 {
        assert_eq!(resumed.expect("updated").await["value"], number * 100);
    }
}

#[tokio::test(start_paused = true)]
async fn each_stream_names_the_deletion_of_its_resource() {
    let world = World::new(1).await;
    for kind in ["maps", "values", "numbers", "topics", "elections", "groups"] {
        let mut events = world.http.events(&format!("/v1/{kind}/events/{kind}")).await;
        world.atomix.delete(&format!("/{kind}")).await.unwrap();
        let mut last = None;
        while let Some(event) = events.try_next().await {
            last = Some(event);
        }
        let (name, problem) = last.unwrap();
        assert_eq!((&*name, &problem["code"]), ("end", &json!("deleted")), "{kind}");
    }
}

/// This test runs in real time, so that the readers race with the thread that receives the events.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settled_follows_whole_transactions_and_only_on_request() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let mut plain = http.events("/v1/maps/events/m").await;
    let mut batched = http.events("/v1/maps/events/m?batches=true").await;
    plain.expect("ready").await;
    batched.expect("ready").await;
    for size in [200, 1, 2, 200] {
        let put = |key| json!({"op": "map put", "path": "/m", "key": key, "value": size});
        http.post("/v1/transactions", json!({"then": Vec::from_iter((0..size).map(put))})).await.ok();
        for events in [&mut plain, &mut batched] {
            for _ in 0..size {
                assert_eq!(events.next_of_resource().await.1["value"], size);
            }
        }
        assert_eq!(batched.expect("settled").await, json!({}));
    }
}

#[tokio::test(start_paused = true)]
async fn synced_follows_the_existing_entries_of_each_connection() {
    let mut limits = Limits::default();
    // The entries are many times larger than the buffer for events.
    limits.event_bytes = 4_000;
    let world = World::with(1, |gateway| gateway.limits(limits)).await;
    let map: DistributedMap<String, String> = world.atomix.map("/m").await.unwrap();
    let keys = Vec::from_iter((100..200).map(|key| key.to_string()));
    for put in Vec::from_iter(keys.iter().map(|key| map.put(key, &"v".repeat(3_000)))) {
        put.await.unwrap();
    }
    let mut all = world.http.events("/v1/maps/events/m?sync=true").await;
    let mut one = world.http.events("/v1/maps/events/m?sync=true&key=100").await;
    let mut none = world.http.events("/v1/maps/events/m?sync=true&prefix=x").await;
    for (events, keys) in [(&mut all, &keys[..]), (&mut one, &keys[..1]), (&mut none, &[])] {
        events.expect("ready").await;
        for key in keys {
            assert_eq!(events.expect("current").await["key"], *key);
        }
        assert_eq!(events.expect("synced").await, json!({}));
    }
    map.remove("100").await.unwrap();
    assert_eq!(all.expect("removed").await["key"], "100");

    let reconnecting = world.http.with("last-event-id", &one.last_id);
    let mut one = reconnecting.events("/v1/maps/events/m?sync=true&key=100").await;
    one.expect("gap").await;
    one.expect("synced").await;
    world.atomix.delete("/m").await.unwrap();
    assert_eq!(one.expect("end").await["code"], "deleted");
    let both = world.http.get("/v1/maps/events/m?sync=true&batches=true").await;
    assert_eq!(both.problem(), (400, "malformed"));
}
