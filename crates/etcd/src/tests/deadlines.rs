//! Tests what a call does when its deadline expires, for each stage in which a call can wait.
//!
//! The expected times and errors come from `docs/operations/etcd.md` and the crate's documentation. Of the
//! errors, `request timed out` means that a write may have taken effect, and `no leader` in response to a new
//! call means that it didn't.

use std::convert::identity;
use std::io;

use atomix::Cluster;
use axum::body::Body;
use futures_util::{StreamExt as _, stream};

use super::virtual_time::*;
use crate::register;

const TXN: &str = r#"kv/txn {"success": [{"request_put": {"key": "YQ=="}}]}"#;
const DELETE: &str = r#"kv/deleterange {"key": "YQ=="}"#;
const GRANT: &str = r#"lease/grant {"TTL": 600}"#;
const KEEP_ALIVE: &str = r#"lease/keepalive {"ID": 7}"#;
const TIME_TO_LIVE: &str = r#"lease/timetolive {"ID": 7}"#;
const LOCK: &str = r#"lock/lock {"name": "bA==", "lease": 7}"#;
const CAMPAIGN: &str = r#"election/campaign {"name": "bA==", "lease": 7}"#;
const OBSERVE: &str = r#"election/observe {"name": "bA=="}"#;
const LOGIN: &str = r#"auth/authenticate {"name": "a", "password": "b"}"#;

/// What the gateway is waiting for when the deadline expires.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// The caller's client has to connect.
    Connecting,
    /// The client sent the command or query.
    Sent,
    /// The client noticed that its server is unresponsive, and has to reconnect.
    Reconnecting,
}

/// Starts a single server whose gateway can't reach it. The server remains the leader, and the gateway can
/// still read its copy of the store. Returns the store's revision too.
async fn unreachable_leader(stage: Stage) -> (World, u64) {
    let mut world = World::start(1, identity).await;
    if stage != Stage::Connecting {
        world.client.ok(r#"lease/grant {"ID": 7, "TTL": 600}"#).await;
        world.client.ok(PUT).await;
        world.client.ok(RANGE).await;
    }
    let revision = world.client.revision(LOCAL_RANGE).await;
    world.cluster.isolate(0).unwrap();
    if stage == Stage::Reconnecting {
        sleep_ms(6_000).await;
    }
    (world, revision)
}

async fn check_timeout(&(call, stage): &(&str, Stage)) {
    let (mut world, before) = unreachable_leader(stage).await;
    let (outcome, elapsed_ms) = timed(world.client.outcome(call)).await;
    assert_eq!((elapsed_ms, &*outcome), (7_000, TIMED_OUT));
    world.heal().await;
    // A write takes effect at most once, and never if the gateway timed out before it had a client.
    let applied = world.client.revision(PUT).await - 1 - before;
    assert!(applied <= u64::from(stage != Stage::Connecting), "applied {applied} times");
    world.client.ok(RANGE).await;
}

fn in_each_stage(call: &str) -> [(&str, Stage); 3] {
    [Stage::Connecting, Stage::Sent, Stage::Reconnecting].map(|stage| (call, stage))
}

#[test]
fn a_write_times_out_after_seven_seconds() {
    let sent = [TXN, DELETE, GRANT, TIME_TO_LIVE, CAMPAIGN].map(|call| (call, Stage::Sent));
    check_rows([PUT, KEEP_ALIVE, LOCK].into_iter().flat_map(in_each_stage).chain(sent), check_timeout);
}

#[test]
fn a_linearizable_read_times_out_after_seven_seconds() {
    let sent = ["lease/leases", "maintenance/alarm", OBSERVE, LOGIN].map(|call| (call, Stage::Sent));
    check_rows(in_each_stage(RANGE).into_iter().chain(sent), check_timeout);
}

/// A caller's reads share one query at a time, so the second read first waits for the query of the first.
#[test]
fn a_call_that_waits_behind_another_has_its_own_deadline() {
    check_rows(
        [(RANGE, Stage::Sent), (RANGE, Stage::Connecting), (PUT, Stage::Connecting)],
        async |&(call, stage)| {
            let (world, _) = unreachable_leader(stage).await;
            let second = async {
                sleep_ms(3_000).await;
                timed(world.client.outcome(call)).await
            };
            let (_, (outcome, elapsed_ms)) = tokio::join!(world.client.outcome(call), second);
            assert_eq!((elapsed_ms, &*outcome), (7_000, TIMED_OUT));
        },
    );
}

/// Three times the longest election timeout.
const LEADER_WAIT_MS: u64 = 1_800;

#[test]
fn a_call_that_requires_a_leader_waits_for_an_election_and_then_fails_without_effect() {
    // Each row has the call, and how long the server has been without a leader when the call arrives.
    let rows = [(PUT, 0), (PUT, 1_000), (PUT, 2_000), (LOCK, 0), (LOCAL_RANGE, 0), (WATCH, 0)];
    check_rows(rows, async |&(call, leaderless_ms)| {
        let mut world = World::start(3, identity).await;
        world.client.ok(r#"lease/grant {"ID": 7, "TTL": 600}"#).await;
        let before = world.client.revision(PUT).await;
        world.lose_leader().await;
        sleep_ms(leaderless_ms).await;
        let (outcome, elapsed_ms) = timed(world.client.requiring_leader().outcome(call)).await;
        assert_eq!((elapsed_ms, &*outcome), (LEADER_WAIT_MS.saturating_sub(leaderless_ms), NO_LEADER));
        world.heal().await;
        assert_eq!(world.client.revision(PUT).await, before + 1);
    });
}

/// The clients of a failed leader arrive at other servers during the election. etcd's Go client permanently
/// closes its watches if such a server rejects them.
#[test]
fn a_call_that_requires_a_leader_succeeds_if_one_is_found_in_time() {
    check_rows([PUT, WATCH], async |call| {
        let mut world = World::start(3, identity).await;
        let client = world.client.requiring_leader();
        client.ok(PUT).await;
        world.lose_leader().await;
        let heal = async {
            sleep_ms(LEADER_WAIT_MS - 200).await;
            world.cluster.heal(world.server).unwrap();
        };
        tokio::join!(client.ok(call), heal);
    });
}

#[test]
fn a_waiting_call_that_requires_a_leader_ends_soon_after_the_same_time() {
    check_rows([WATCH, OBSERVE, LOCK, CAMPAIGN], async |&call| {
        let mut world = World::start(3, identity).await;
        for id in [7, 8] {
            world.client.ok(&format!(r#"lease/grant {{"ID": {id}, "TTL": 600}}"#)).await;
        }
        world.client.ok(r#"lock/lock {"name": "bA==", "lease": 8}"#).await;
        let client = world.client.requiring_leader();
        let waiting = tokio::spawn(async move {
            let mut responses = client.open(call).await;
            if [WATCH, OBSERVE].contains(&call) {
                responses.next().await;
            }
            outcome(&responses.next().await)
        });
        sleep_ms(200).await;
        world.lose_leader().await;
        let (outcome, elapsed_ms) = timed(waiting).await;
        assert_eq!(outcome.unwrap(), NO_LEADER);
        assert!((LEADER_WAIT_MS..=LEADER_WAIT_MS + 500).contains(&elapsed_ms), "{elapsed_ms} ms");

        // Only the holder's key remains, so the failed call can't get the lock later.
        world.heal().await;
        let keys = world.client.ok(r#"kv/range {"key": "bC8=", "range_end": "bDA="}"#).await;
        assert_eq!(keys["count"], "1");
    });
}

#[test]
fn a_restarted_server_serves_no_local_read_until_it_has_caught_up() {
    let rows = [
        // For a new caller, the gateway waits for the cluster twice: to create the store, which is missing
        // from its copy, and then to check the caller's permission.
        (LOCAL_RANGE, 14_000, TIMED_OUT),
        (WATCH, 14_000, TIMED_OUT),
        ("/readyz/serializable_read", 7_000, "RAFT NO LEADER"),
        ("/readyz", 0, "RAFT NO LEADER"),
    ];
    check_rows(rows, async |&(call, deadline_ms, expected)| {
        let mut cluster = Cluster::dev(3).registry(register).await.unwrap();
        let server = (cluster.leader().await.unwrap() + 1) % 3;
        // Stop the others too, so that the server can't hear from a leader while it starts.
        for stopped in 0..3 {
            cluster.kill(stopped).await.unwrap();
        }
        cluster.restart(server).await.unwrap();
        let mut world = World::at(cluster, server, identity);
        let (outcome, elapsed_ms) = timed(world.client.outcome(call)).await;
        assert_eq!((elapsed_ms, &*outcome), (deadline_ms, expected));
        for other in (0..3).filter(|other| *other != server) {
            world.cluster.restart(other).await.unwrap();
        }
        sleep_ms(3_000).await;
        world.client.ok(call).await;
    });
}

#[test]
fn a_body_that_does_not_end_within_thirty_seconds_has_no_effect() {
    let rows = [(PUT, "4 atomix: the request did not arrive within 30s"), (LOGIN, TIMED_OUT)];
    check_rows(rows, async |&(call, expected)| {
        let world = World::start(1, identity).await;
        let before = world.client.revision(PUT).await;
        let (path, body) = call.split_once(' ').unwrap();
        let body = Body::from_stream(stream::iter([io::Result::Ok(body)]).chain(stream::pending()));
        let (mut responses, elapsed_ms) = timed(world.client.send(path, body)).await;
        assert_eq!((elapsed_ms, &*outcome(&responses.next().await)), (30_000, expected));
        assert_eq!(world.client.revision(PUT).await, before + 1);
    });
}
