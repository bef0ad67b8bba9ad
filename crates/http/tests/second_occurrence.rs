//! Tests that the gateway resets its counters, timers and flags when it should, and only then.
//!
//! Each row causes an event and lets the gateway recover. It then runs again on the same gateway, and must
//! observe the same behavior. The timers of connections are tested in `deadlines::connections`.

use std::{fmt, io};

use atomix::{AccessToken, Cluster, Right};
use atomix_http::{Limits, Peer};
use axum::Extension;
use axum::body::Body;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use serde_json::{Value, json};

use crate::holding::session;
use crate::support::{Http, World, check_rows, sleep_ms, timed};

struct Row {
    name: &'static str,
    servers: usize,
    /// Causes the event, lets the gateway recover, and returns what it observed.
    occur: fn(&mut World) -> LocalBoxFuture<'_, Value>,
    expected: Value,
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Builds a row from the name of its function, the number of servers, and the expected observation as JSON.
macro_rules! row {
    ($occur:ident, $servers:literal, $expected:tt) => {
        Row {
            name: stringify!($occur),
            servers: $servers,
            occur: |world| $occur(world).boxed_local(),
            expected: json!($expected),
        }
    };
}

async fn check(row: &Row) {
    let lower = |limits: &mut Limits| (limits.arriving_bytes, limits.streams) = (1_000, 1);
    let mut world = World::in_memory(Cluster::dev(row.servers), lower).await;
    for occurrence in ["first", "second"] {
        assert_eq!((row.occur)(&mut world).await, row.expected, "the {occurrence} occurrence");
    }
}

#[test]
fn capacity_is_available_again() {
    let rows = [
        row!(slow_body, 1, {"during": 429, "slow": [408, "slow-body", 30_000], "after": 204}),
        row!(body_that_waits_for_the_cluster, 1, {"during": 429, "waiting": 504, "after": 204}),
        row!(stream_limit, 1, 429),
    ];
    check_rows(rows, check);
}

/// Sends a write whose body uses more than half of the memory for request bodies, and returns the status.
async fn large_write(http: &Http) -> u16 {
    http.put("/v1/numbers/value/n", format!("{:600}", 1)).await.status
}

async fn slow_body(world: &mut World) -> Value {
    let chunks = stream::iter([io::Result::Ok(" ".repeat(600))]).chain(stream::pending());
    let slow = timed(world.http.send("PUT", "/v1/values/value/v", Body::from_stream(chunks)));
    let ((slow, elapsed_ms), during) =
        tokio::join!(slow, sleep_ms(29_900).then(|()| large_write(&world.http)));
    let (status, code) = slow.problem();
    json!({"during": during, "slow": [status, code, elapsed_ms], "after": large_write(&world.http).await})
}

async fn body_that_waits_for_the_cluster(world: &mut World) -> Value {
    large_write(&world.http).await;
    world.cluster.freeze(0).unwrap();
    let (waiting, during) =
        tokio::join!(large_write(&world.http), sleep_ms(100).then(|()| large_write(&world.http)));
    world.cluster.heal(0).unwrap();
    sleep_ms(6_000).await;
    json!({"during": during, "waiting": waiting, "after": large_write(&world.http).await})
}

async fn stream_limit(world: &mut World) -> Value {
    let _open = world.http.events("/v1/topics/events/t").await;
    json!(world.http.begin("GET", "/v1/topics/events/t", Body::empty()).await.status().as_u16())
}

#[test]
fn each_outage_is_timed_from_its_own_start() {
    let rows = [
        row!(suspended_stream, 1, [["suspended", 500], "connected"]),
        row!(brief_suspension, 1, "message"),
        row!(outages_during_a_poll, 1, [409, 20_000]),
        row!(member_that_stops_responding, 3, [[3, 0], [2, 1_000], [2, 0], [3, 0]]),
        row!(member_that_responded_recently, 3, [[3, 0], [3, 100], [2, 0], [3, 0]]),
    ];
    check_rows(rows, check);
}

/// A stream reports a suspension after half a second.
async fn suspended_stream(world: &mut World) -> Value {
    let mut events = world.http.events("/v1/topics/events/t").await;
    events.expect("ready").await;
    // A new session starts out suspended.
    sleep_ms(200).await;
    let ((suspended, elapsed_ms), killed) = tokio::join!(timed(events.try_next()), world.cluster.kill(0));
    killed.unwrap();
    world.cluster.restart(0).await.unwrap();
    json!([[suspended.unwrap().0, elapsed_ms], events.try_next().await.unwrap().0])
}

/// A suspension that ends within half a second is never reported, so the next event is the message.
async fn brief_suspension(world: &mut World) -> Value {
    let mut events = world.http.events("/v1/topics/events/t").await;
    events.expect("ready").await;
    world.cluster.kill(0).await.unwrap();
    world.cluster.restart(0).await.unwrap();
    let publish = sleep_ms(3_000).then(|()| world.http.post("/v1/topics/messages/t", 1));
    json!(tokio::join!(events.try_next(), publish).0.unwrap().0)
}

/// This poll gives up after 5 seconds without a leader. Shorter outages must not add up to that.
async fn outages_during_a_poll(world: &mut World) -> Value {
    let (holder, waiter) = (session(&world.http, 600_000).await, session(&world.http, 20_000).await);
    holder.put("/v1/locks/holder/l", "").await.ok();
    let outages = async {
        for _ in 0..2 {
            sleep_ms(4_000).await;
            world.cluster.kill(0).await.unwrap();
            sleep_ms(3_000).await;
            world.cluster.restart(0).await.unwrap();
        }
    };
    let ((reply, elapsed_ms), ()) =
        tokio::join!(timed(waiter.put("/v1/locks/holder/l?wait_ms=20000", "")), outages);
    waiter.delete("/v1/sessions/current").await.ok();
    holder.delete("/v1/sessions/current").await.ok();
    json!([reply.status, elapsed_ms])
}

/// Returns how many members have a status, and how long the request took.
async fn survey(http: &Http) -> Value {
    let (reply, elapsed_ms) = timed(http.get("/v1/cluster/status")).await;
    let status = reply.ok();
    let responding =
        status["members"].as_array().unwrap().iter().filter(|member| !member["status"].is_null());
    json!([responding.count(), elapsed_ms])
}

/// Asks for the status before a follower freezes, `pause_ms` later, a second after that, and after recovery.
async fn frozen_member(world: &mut World, pause_ms: u64) -> Value {
    let follower = (world.cluster.leader().await.unwrap() + 1) % 3;
    let before = survey(&world.http).await;
    world.cluster.freeze(follower).unwrap();
    sleep_ms(pause_ms).await;
    let first = survey(&world.http).await;
    sleep_ms(1_000).await;
    let second = survey(&world.http).await;
    world.cluster.heal(follower).unwrap();
    sleep_ms(1_500).await;
    json!([before, first, second, survey(&world.http).await])
}

/// Only the first request waits a whole second for an unresponsive member.
async fn member_that_stops_responding(world: &mut World) -> Value {
    frozen_member(world, 1_000).await
}

/// If the member's last status is recent, the first request returns that status after a short wait.
async fn member_that_responded_recently(world: &mut World) -> Value {
    frozen_member(world, 200).await
}

#[test]
fn activity_restarts_each_idle_timer() {
    let rows = [
        row!(idle_handle, 1, [true, false, false]),
        row!(idle_stream, 1, [15_000, 15_000]),
        row!(idle_stream_that_reconnects, 1, 15_000),
        row!(busy_address, 1, [false, false, true, true, true, false]),
    ];
    check_rows(rows, check);
}

/// The gateway closes a resource once it has been unused for 10 seconds. Returns whether each read had to
/// open the resource.
async fn idle_handle(world: &mut World) -> Value {
    world.atomix.long("/n").await.unwrap().set(1).await.unwrap();
    world.http.get("/v1/cluster/probe").await.ok();
    let commands =
        async || world.atomix.sessions().await.unwrap().iter().map(|session| session.commands).sum::<u64>();
    let mut opened = Vec::new();
    for pause_ms in [11_000, 9_900, 9_900] {
        sleep_ms(pause_ms).await;
        let before = commands().await;
        world.http.get("/v1/numbers/value/n").await.ok();
        opened.push(commands().await > before);
    }
    json!(opened)
}

/// A stream sends a comment 15 seconds after its last event or comment.
async fn idle_stream(world: &mut World) -> Value {
    let response = world.http.begin("GET", "/v1/topics/events/t", Body::empty()).await;
    let mut chunks = response.into_body().into_data_stream();
    chunks.next().await;
    let publish = sleep_ms(10_000).then(|()| world.http.post("/v1/topics/messages/t", 1));
    assert!(tokio::join!(chunks.next(), publish).0.unwrap().unwrap().starts_with(b"event: message"));
    let mut pauses = Vec::new();
    for _ in 0..2 {
        let (chunk, elapsed_ms) = timed(chunks.next()).await;
        assert_eq!(chunk.unwrap().unwrap(), ":\n\n");
        pauses.push(elapsed_ms);
    }
    json!(pauses)
}

/// A suspension that is too brief to report sends nothing to the reader, so it must not delay the comment.
async fn idle_stream_that_reconnects(world: &mut World) -> Value {
    let response = world.http.begin("GET", "/v1/topics/events/t", Body::empty()).await;
    let mut chunks = response.into_body().into_data_stream();
    chunks.next().await;
    let restart = async {
        sleep_ms(10_000).await;
        world.cluster.kill(0).await.unwrap();
        world.cluster.restart(0).await.unwrap();
    };
    let ((chunk, elapsed_ms), ()) = tokio::join!(timed(chunks.next()), restart);
    assert_eq!(chunk.unwrap().unwrap(), ":\n\n");
    json!(elapsed_ms)
}

/// An address gets a dedicated client by sending 50 requests within a second, and keeps the client until it
/// hasn't been that busy for 30 seconds. Returns whether the client exists after each burst and pause.
async fn busy_address(world: &mut World) -> Value {
    let mut peer = Peer::default();
    peer.address = Some(([127, 0, 0, 9], 1).into());
    let http = Http::in_memory(world.gateway.router().layer(Extension(peer)));
    // The gateway counts seconds from its first request. Keep the bursts away from those boundaries.
    world.http.get("/v1/cluster/probe").await.ok();
    sleep_ms(200).await;
    let mut has_client = Vec::new();
    for (requests, pause_ms) in
        [(49, 1_000), (49, 1_000), (50, 20_000), (50, 20_000), (49, 9_000), (0, 3_000)]
    {
        for _ in 0..requests {
            http.get("/v1/cluster/probe").await.ok();
        }
        sleep_ms(pause_ms).await;
        let sessions = world.atomix.sessions().await.unwrap();
        let mut reports = sessions.into_iter().filter_map(|session| session.client.reported);
        has_client.push(reports.any(|report| report.host == "127.0.0.9"));
    }
    json!(has_client)
}

#[test]
fn each_change_of_permissions_is_noticed() {
    let rows = [row!(removed_token, 1, [200, 200, 200, 401, 401]), row!(new_manager, 1, [false, true])];
    check_rows(rows, check);
}

fn token() -> AccessToken {
    AccessToken::new("a token that is long enough for the cluster to accept it")
}

/// If a caller has no connected client, the gateway trusts each check of its credentials for 2 seconds.
async fn removed_token(world: &mut World) -> Value {
    let http = world.http.with_token(&token());
    let status_after = async |pause_ms| {
        sleep_ms(pause_ms).await;
        http.begin("GET", "/v1/openapi.json", Body::empty()).await.status().as_u16()
    };
    let permissions = world.atomix.permissions().await.unwrap();
    let id = permissions.add_token("caller", &token()).await.unwrap();
    let (admitted, checked_again) = (status_after(0).await, status_after(2_000).await);
    permissions.remove_token(id).await.unwrap();
    json!([
        admitted,
        checked_again,
        status_after(1_900).await,
        status_after(100).await,
        status_after(0).await
    ])
}

/// After a denial, the gateway stops asking for a server's version until a probe shows that the caller may
/// manage the cluster. Returns whether the status has the version before and after the caller gets that
/// permission.
async fn new_manager(world: &mut World) -> Value {
    let permissions = world.atomix.permissions().await.unwrap();
    permissions.add("anonymous", &[Right::Manage], "/").await.unwrap();
    permissions.add("caller", &[Right::Read], "/").await.unwrap();
    let id = permissions.add_token("caller", &token()).await.unwrap();
    let http = world.http.with_token(&token());
    let has_version =
        async || http.get("/v1/cluster/status").await.ok()["members"][0]["status"]["version"].is_string();
    let before = has_version().await;
    permissions.add("caller", &[Right::Manage], "/").await.unwrap();
    http.get("/v1/cluster/probe").await.ok();
    sleep_ms(200).await;
    let after = has_version().await;
    permissions.remove("caller", &[Right::Manage], "/").await.unwrap();
    permissions.remove_token(id).await.unwrap();
    // The gateway remembers the version for as long as its connection lasts.
    world.cluster.restart(0).await.unwrap();
    sleep_ms(3_000).await;
    json!([before, after])
}
