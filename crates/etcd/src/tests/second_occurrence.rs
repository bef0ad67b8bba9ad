//! Tests that the gateway resets its counters, timers, flags and warnings when it should, and only then.
//!
//! Each row causes an event and lets the gateway recover. It then runs again on the same gateway, and must
//! observe the same behavior.

use std::cell::RefCell;
use std::convert::identity;
use std::time::Duration;
use std::{fmt, io};

use atomix::{Right, new_token};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use serde_json::{Value, json};

use super::virtual_time::*;
use crate::{GatewayBuilder, PATH};

const DENIED: &str = "7 etcdserver: permission denied";
const COMPACTED: &str = "11 etcdserver: mvcc: required revision has been compacted";

struct Row {
    name: &'static str,
    servers: usize,
    settings: fn(GatewayBuilder) -> GatewayBuilder,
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
            settings: identity,
            occur: |world| $occur(world).boxed_local(),
            expected: json!($expected),
        }
    };
}

async fn check(row: &Row) {
    let mut world = World::start(row.servers, row.settings).await;
    for occurrence in ["first", "second"] {
        assert_eq!((row.occur)(&mut world).await, row.expected, "the {occurrence} occurrence");
    }
}

#[test]
fn each_outage_is_timed_from_its_own_start() {
    let rows = [
        row!(lost_leader, 3, [[NO_LEADER, 1_800], [OK, 0]]),
        row!(copy_that_lacks_an_acknowledged_write, 3, [[OK, 1_000], [OK, 0]]),
        row!(permission_check_without_a_response, 1, [[OK, 0], [OK, 2_000]]),
        row!(permission_check_without_a_leader, 3, [OK, 0]),
    ];
    check_rows(rows, check);
}

async fn lost_leader(world: &mut World) -> Value {
    let client = world.client.requiring_leader();
    world.lose_leader().await;
    let during = timed(client.outcome(LOCAL_RANGE)).await;
    world.heal().await;
    json!([during, timed(client.outcome(LOCAL_RANGE)).await])
}

/// Only the first serializable read waits for a write that doesn't reach the local copy.
async fn copy_that_lacks_an_acknowledged_write(world: &mut World) -> Value {
    // The follower would only learn from the leader's next heartbeat that this write is committed.
    world.client.ok(r#"lease/grant {"TTL": 600}"#).await;
    world.cluster.isolate(world.server).unwrap();
    let first = timed(world.client.outcome(LOCAL_RANGE)).await;
    let second = timed(world.client.outcome(LOCAL_RANGE)).await;
    world.heal().await;
    json!([first, second])
}

/// Adds ACL rules that let the client `reader` read the store, and returns a client that is logged in.
async fn reader(world: &World) -> JsonClient {
    let admin = world.cluster.client().await.unwrap();
    let (permissions, token) = (admin.permissions().await.unwrap(), new_token().unwrap());
    permissions.add("anonymous", &[Right::Manage], "/").await.unwrap();
    // This rule keeps the reader's sessions open while it has no permission for the store.
    permissions.add("reader", &[Right::Read], "/other").await.unwrap();
    permissions.add("reader", &[Right::Read], PATH).await.unwrap();
    permissions.add_token("reader", &token).await.unwrap();
    let client = world.client.with("token", &format!("atomix.{}", token.expose()));
    client.ok(LOCAL_RANGE).await;
    client
}

/// A serializable read reuses the last check for a second. After that, it waits 2 seconds for a new check
/// before it falls back on the old one.
async fn permission_check_without_a_response(world: &mut World) -> Value {
    let client = reader(world).await;
    world.cluster.isolate(world.server).unwrap();
    sleep_ms(900).await;
    let cached = timed(client.outcome(LOCAL_RANGE)).await;
    sleep_ms(100).await;
    let expired = timed(client.outcome(LOCAL_RANGE)).await;
    world.heal().await;
    json!([cached, expired])
}

/// A server that knows that it has no leader uses the last check without waiting.
async fn permission_check_without_a_leader(world: &mut World) -> Value {
    let client = reader(world).await;
    world.lose_leader().await;
    sleep_ms(1_000).await;
    let read = timed(client.outcome(LOCAL_RANGE)).await;
    world.heal().await;
    json!(read)
}

#[test]
fn cached_state_does_not_outlive_its_purpose() {
    let retention = |builder: GatewayBuilder| builder.retention(Duration::from_secs(10));
    let rows = [
        row!(revoked_permission, 1, [OK, DENIED, DENIED, OK]),
        row!(deleted_store, 1, [OK, OK]),
        row!(quiet_watch, 1, [5_000, 10_000, 5_000]),
        Row { settings: retention, ..row!(retention_in_a_new_store, 1, [OK, COMPACTED]) },
    ];
    check_rows(rows, check);
}

/// The gateway reuses the result of a permission check for one second, whether it passed or failed.
async fn revoked_permission(world: &mut World) -> Value {
    let client = reader(world).await;
    let admin = world.cluster.client().await.unwrap();
    let permissions = admin.permissions().await.unwrap();
    let read_after = |pause_ms| sleep_ms(pause_ms).then(|()| client.outcome(LOCAL_RANGE));
    permissions.remove("reader", &[Right::Read], PATH).await.unwrap();
    let (cached, revoked) = (read_after(900).await, read_after(100).await);
    permissions.add("reader", &[Right::Read], PATH).await.unwrap();
    json!([cached, revoked, read_after(900).await, read_after(100).await])
}

/// Each call can replace a handle whose store was deleted.
async fn deleted_store(world: &mut World) -> Value {
    world.client.ok(PUT).await;
    world.client.ok(RANGE).await;
    world.cluster.client().await.unwrap().delete_forced(PATH).await.unwrap();
    json!([world.client.outcome(PUT).await, world.client.outcome(RANGE).await])
}

/// A watch gets a progress notification after each interval of 5 seconds in which it had no event. Returns
/// the time until each notification, with an event in the second interval.
async fn quiet_watch(world: &mut World) -> Value {
    let mut watch =
        world.client.open(r#"watch {"create_request": {"key": "YQ==", "progress_notify": true}}"#).await;
    watch.next().await;
    let mut pauses = vec![timed(watch.next()).await.1];
    world.client.ok(PUT).await;
    assert!(watch.next().await["result"]["events"].is_array());
    for _ in 0..2 {
        pauses.push(timed(watch.next()).await.1);
    }
    json!(pauses)
}

/// A new store reuses the revisions of a deleted one, whose ages must not count toward the retention time.
async fn retention_in_a_new_store(world: &mut World) -> Value {
    world.cluster.client().await.unwrap().delete_forced(PATH).await.unwrap();
    let old = format!(r#"kv/range {{"key": "YQ==", "revision": {}}}"#, world.client.revision(PUT).await);
    world.client.ok(PUT).await;
    let read_after = |pause_ms| sleep_ms(pause_ms).then(|()| world.client.outcome(&old));
    json!([read_after(9_900).await, read_after(1_200).await])
}

thread_local! {
    static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Collects the log of the current thread, which runs all the tasks of one row.
struct ThreadLog;

impl io::Write for ThreadLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits, and then returns how often each of `texts` was logged since the last call.
async fn logged<const N: usize>(pause_ms: u64, texts: [&str; N]) -> Vec<usize> {
    sleep_ms(pause_ms).await;
    let log = String::from_utf8(LOG.take()).unwrap();
    texts.map(|text| log.matches(text).count()).into()
}

#[test]
fn each_warning_is_logged_again_after_a_recovery() {
    // The subscriber is global, because `tracing` remembers for all threads whether an event is enabled.
    tracing::subscriber::set_global_default(tracing_subscriber::fmt().with_writer(|| ThreadLog).finish())
        .unwrap();
    let rows = [
        Row { settings: |builder| builder.quota(2_000), ..row!(exceeded_quota, 1, [[1, 0], [0, 1]]) },
        row!(occupied_path, 1, [[0], [1], [0], [1], [0]]),
    ];
    check_rows(rows, check);
}

async fn exceeded_quota(world: &mut World) -> Value {
    let texts = ["has reached its quota", "back under its quota"];
    world.client.ok(&format!(r#"kv/put {{"key": "YQ==", "value": "{}"}}"#, "A".repeat(4_000))).await;
    let full = logged(5_000, texts).await;
    let revision = world.client.revision(r#"kv/deleterange {"key": "YQ=="}"#).await;
    world.client.ok(&format!(r#"kv/compaction {{"revision": {revision}}}"#)).await;
    json!([full, logged(10_000, texts).await])
}

/// The gateway tries to open the store every second. It warns after three failures, and then once a minute.
async fn occupied_path(world: &mut World) -> Value {
    let texts = ["can't open the etcd key space"];
    let admin = world.cluster.client().await.unwrap();
    admin.delete_forced(PATH).await.unwrap();
    admin.long(PATH).await.unwrap().set(1).await.unwrap();
    let mut warnings = Vec::new();
    for pause_ms in [2_000, 1_000, 59_000, 1_000] {
        warnings.push(logged(pause_ms, texts).await);
    }
    admin.delete_forced(PATH).await.unwrap();
    warnings.push(logged(5_000, texts).await);
    json!(warnings)
}
