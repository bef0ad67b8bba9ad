//! Deadlines of requests that don't belong to a session.

use atomix::Cluster;
use futures_util::future::join_all;

use super::{NOT_DONE, Outage, REPEAT, UNKNOWN, outcome, send};
use crate::support::{Http, World, check_rows, sleep_ms, timed};

const READ: &str = "GET /v1/numbers/value/n";
const WRITE: &str = "POST /v1/numbers/add/n 1";
const TRANSACTION: &str = r#"POST /v1/transactions {"then": [{"op": "long add", "path": "/n", "value": 1}]}"#;
const READING_TRANSACTION: &str = r#"POST /v1/transactions {"read": [{"op": "long get", "path": "/n"}]}"#;
const STREAM: &str = "GET /v1/numbers/events/n";
const OPEN_SESSION: &str = "POST /v1/sessions";
const DOCTOR: &str = "GET /v1/cluster/doctor";

/// What the gateway is waiting for when the deadline expires.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// A server has to check the credentials of a new caller.
    Admission,
    /// The caller was admitted, but its client has to connect.
    Connecting,
    /// Like `Connecting`, but the gateway first tries to check the caller's credentials again.
    Readmission,
    /// The client has to open the resource.
    Opening,
    /// The client sent the operation.
    Sent,
    /// The client accepted the operation, but has to reconnect. It sends a write even if it only reconnects
    /// after the deadline.
    Reconnecting,
}

impl Stage {
    /// Takes the gateway through the stages that come before this one.
    async fn prepare(self, http: &Http, request: &str) {
        match self {
            Stage::Admission => {}
            Stage::Connecting => drop(http.get("/v1/cluster/status").await.ok()),
            Stage::Readmission => {
                http.get("/v1/cluster/status").await.ok();
                sleep_ms(2_000).await;
            }
            Stage::Opening => drop(http.get("/v1/cluster/probe").await.ok()),
            Stage::Sent | Stage::Reconnecting => succeed(http, request).await,
        }
    }

    fn outage(self) -> Outage {
        if matches!(self, Stage::Reconnecting) { Outage::Down } else { Outage::Frozen }
    }
}

async fn succeed(http: &Http, request: &str) {
    if request == STREAM {
        http.events("/v1/numbers/events/n").await.expect("ready").await;
    } else {
        send(http, request).await.ok();
    }
}

/// Reads the counter through a new client, which doesn't depend on how the outage affected the others.
async fn counter(world: &World) -> i64 {
    world.cluster.client().await.unwrap().long("/n").await.unwrap().get().await.unwrap()
}

async fn start() -> World {
    let world = World::in_memory(Cluster::dev(1), |_| ()).await;
    world.atomix.long("/n").await.unwrap().set(10).await.unwrap();
    world
}

async fn check(&(request, stage, deadline_ms, expected): &(&str, Stage, u64, &str)) {
    let mut world = start().await;
    stage.prepare(&world.http, request).await;
    let before = counter(&world).await;
    stage.outage().start(&mut world).await;
    let (reply, elapsed_ms) = timed(send(&world.http, request)).await;
    assert_eq!((elapsed_ms, &*outcome(&reply)), (deadline_ms, expected), "{reply:?}");
    assert_eq!(reply.headers.contains_key("retry-after"), expected == NOT_DONE);

    stage.outage().end(&mut world).await;
    let applied = counter(&world).await - before;
    assert!((0..=i64::from(expected == UNKNOWN)).contains(&applied), "applied {applied} times");
    succeed(&world.http, request).await;
}

#[test]
fn a_write_is_not_done_until_the_client_has_accepted_its_command() {
    let stages = [
        (Stage::Admission, 2_000, NOT_DONE),
        (Stage::Connecting, 10_000, NOT_DONE),
        (Stage::Readmission, 12_000, NOT_DONE),
        (Stage::Opening, 10_000, NOT_DONE),
        (Stage::Sent, 10_000, UNKNOWN),
        (Stage::Reconnecting, 10_000, UNKNOWN),
    ];
    let rows = |request| stages.map(|(stage, deadline_ms, expected)| (request, stage, deadline_ms, expected));
    check_rows([WRITE, TRANSACTION].into_iter().flat_map(rows), check);
}

#[test]
fn a_read_is_not_done_in_any_stage() {
    let stages = [Stage::Connecting, Stage::Opening, Stage::Sent, Stage::Reconnecting];
    let rows = |request| stages.map(|stage| (request, stage, 10_000, NOT_DONE));
    check_rows([READ, READING_TRANSACTION, STREAM].into_iter().flat_map(rows), check);
}

/// The gateway can't tell whether a write with an idempotency key is a retry of one that succeeded.
#[test]
fn a_write_with_an_idempotency_key_is_unknown_in_every_stage_and_its_retry_counts_once() {
    let rows = [
        (Stage::Admission, 2_000, REPEAT),
        (Stage::Connecting, 10_000, REPEAT),
        (Stage::Opening, 10_000, REPEAT),
        (Stage::Sent, 10_000, UNKNOWN),
        (Stage::Reconnecting, 10_000, UNKNOWN),
    ];
    check_rows(rows, async |&(stage, deadline_ms, expected)| {
        let mut world = start().await;
        stage.prepare(&world.http, READ).await;
        stage.outage().start(&mut world).await;
        let keyed = world.http.with("idempotency-key", "k");
        let (reply, elapsed_ms) = timed(send(&keyed, WRITE)).await;
        assert_eq!((elapsed_ms, &*outcome(&reply)), (deadline_ms, expected), "{reply:?}");
        stage.outage().end(&mut world).await;
        send(&keyed, WRITE).await.ok();
        assert_eq!(counter(&world).await, 11);
    });
}

#[test]
fn a_request_that_waits_behind_others_gives_up_in_time() {
    // Each row has enough requests that the last one never gets its turn.
    let rows = [
        (WRITE, Stage::Admission, 60, NOT_DONE, "too many new clients"),
        (WRITE, Stage::Connecting, 3, NOT_DONE, "couldn't connect to the cluster's leader"),
        (OPEN_SESSION, Stage::Connecting, 129, NOT_DONE, "too many sessions are waiting"),
        (DOCTOR, Stage::Connecting, 40, "429 limit not-done", "too many doctor checks"),
    ];
    check_rows(rows, async |&(request, stage, count, expected, cause)| {
        let mut world = start().await;
        stage.prepare(&world.http, request).await;
        stage.outage().start(&mut world).await;
        let tasks = (0..count).map(|_| {
            let http = world.http.clone();
            tokio::spawn(async move { timed(send(&http, request)).await })
        });
        let (reply, elapsed_ms) = join_all(tasks).await.pop().unwrap().unwrap();
        assert_eq!((elapsed_ms, &*outcome(&reply)), (10_000, expected), "{reply:?}");
        assert!(reply.json["detail"].as_str().unwrap().contains(cause), "{reply:?}");

        stage.outage().end(&mut world).await;
        assert_eq!(counter(&world).await, 10);
        succeed(&world.http, request).await;
    });
}
