//! Deadlines of requests in sessions.

use atomix::Cluster;
use atomix_http::Gateway;
use serde_json::json;

use super::Outage::{self, Down, Frozen};
use super::{NOT_DONE, REPEAT, UNKNOWN, outcome, send};
use crate::holding::session;
use crate::support::{Http, World, check_rows, sleep_ms, timed};

const RENEW: &str = "PUT /v1/sessions/current";
const CLOSE: &str = "DELETE /v1/sessions/current";
const LOCK: &str = "PUT /v1/locks/holder/r";
const PERMIT: &str = "PUT /v1/semaphores/holder/r?permits=1";
const LEAD: &str = "PUT /v1/elections/leader/r";
const JOIN: &str = r#"PUT /v1/groups/members/r {"id": "a"}"#;
const TAKE_TASK: &str = "POST /v1/tasks/take/r";
const TAKE_ITEM: &str = "POST /v1/queues/take/r";
// In these requests, `GRANT` stands for the number of the grant that `prepare` acquires.
const UNLOCK: &str = "DELETE /v1/locks/holder/r?grant=GRANT";
const DONE: &str = "POST /v1/tasks/done/r?grant=GRANT";
const EXTEND: &str = "POST /v1/tasks/extend/r?grant=GRANT&by_ms=60000";

const HELD: &str = "409 held not-done";
/// A session TTL that is too long to shorten any deadline.
const LONG: u64 = 600_000;

async fn start() -> World {
    World::in_memory(Cluster::dev(1), |_| ()).await
}

/// Returns the number of sessions that hold or wait for the resource.
async fn participants(world: &World) -> usize {
    let client = world.cluster.client().await.unwrap();
    let roles = [atomix::overview::Role::Holder, atomix::overview::Role::Waiter];
    client.participants_at("/r").await.unwrap().iter().filter(|one| roles.contains(&one.role)).count()
}

/// Gives the session what it needs for `request`, and returns the request with its grant number filled in.
async fn prepare(session: &Http, request: &str) -> String {
    if request.contains("/tasks/") {
        session.post("/v1/tasks/submit/r", 1).await.ok();
    }
    let acquire = match request {
        UNLOCK => LOCK,
        DONE | EXTEND => TAKE_TASK,
        _ => return request.into(),
    };
    request.replace("GRANT", &send(session, acquire).await.ok()["grant"].to_string())
}

/// A request, the session's TTL, the outage, the deadline in milliseconds, and the expected response.
type Row = (&'static str, u64, Outage, u64, &'static str);

async fn check_outage(&(request, ttl_ms, outage, deadline_ms, expected): &Row) {
    let mut world = start().await;
    let session = session(&world.http, ttl_ms).await.with("idempotency-key", "take");
    let request = prepare(&session, request).await;
    let before = participants(&world).await;
    outage.start(&mut world).await;
    let (reply, elapsed_ms) = timed(send(&session, &request)).await;
    assert_eq!((elapsed_ms, &*outcome(&reply)), (deadline_ms, expected), "{reply:?}");

    outage.end(&mut world).await;
    if expected == NOT_DONE {
        assert_eq!(participants(&world).await, before);
    }
    // A shorter session may have expired by now.
    if ttl_ms == LONG {
        send(&session, &request).await.ok();
    }
    send(&session, CLOSE).await.ok();
    assert_eq!(participants(&world).await, 0);
}

#[test]
fn a_session_gives_up_on_a_server_that_does_not_respond() {
    let rows = [
        (RENEW, LONG, Frozen, 10_000, NOT_DONE),
        (LOCK, LONG, Frozen, 10_000, REPEAT),
        (LEAD, LONG, Frozen, 10_000, REPEAT),
        (TAKE_TASK, LONG, Frozen, 10_000, REPEAT),
        (JOIN, LONG, Frozen, 10_000, UNKNOWN),
        (UNLOCK, LONG, Frozen, 10_000, UNKNOWN),
        (DONE, LONG, Frozen, 10_000, UNKNOWN),
        (EXTEND, LONG, Frozen, 10_000, UNKNOWN),
        (CLOSE, LONG, Frozen, 10_000, UNKNOWN),
        // This request is still opening the semaphore, and hasn't asked for permits yet.
        (PERMIT, LONG, Frozen, 10_000, NOT_DONE),
    ];
    check_rows(rows, check_outage);
}

#[test]
fn a_session_gives_up_without_a_connection() {
    let rows = [
        // These requests fail after a quarter of the TTL, so that the caller can still try another gateway. A
        // request for a grant waits at least 2 seconds, which covers an election.
        (RENEW, 20_000, Down, 5_000, NOT_DONE),
        (RENEW, 2_000, Down, 500, NOT_DONE),
        (LOCK, 20_000, Down, 5_000, REPEAT),
        (LOCK, 2_000, Down, 2_000, REPEAT),
        (RENEW, LONG, Down, 10_000, NOT_DONE),
        // The gateway's client still sends these commands once it reconnects.
        (LOCK, LONG, Down, 10_000, REPEAT),
        (TAKE_TASK, LONG, Down, 10_000, REPEAT),
        (EXTEND, LONG, Down, 10_000, UNKNOWN),
        (JOIN, LONG, Down, 10_000, UNKNOWN),
        (UNLOCK, LONG, Down, 10_000, UNKNOWN),
        (DONE, LONG, Down, 10_000, UNKNOWN),
        (CLOSE, LONG, Down, 10_000, UNKNOWN),
    ];
    check_rows(rows, check_outage);
}

/// Any gateway can serve a delegated session, even one that doesn't have a client for the caller yet.
#[test]
fn a_session_gives_up_on_a_gateway_that_cannot_connect() {
    let rows = [
        (RENEW, 20_000, 5_000, NOT_DONE),
        (RENEW, 2_000, 2_000, NOT_DONE),
        (RENEW, LONG, 10_000, NOT_DONE),
        (LOCK, 20_000, 5_000, NOT_DONE),
        (EXTEND, 20_000, 5_000, NOT_DONE),
        // An earlier attempt at these requests may have succeeded through another gateway.
        (UNLOCK, 20_000, 5_000, UNKNOWN),
        (DONE, 20_000, 5_000, UNKNOWN),
        (CLOSE, 20_000, 5_000, UNKNOWN),
    ];
    check_rows(rows, async |&(request, ttl_ms, deadline_ms, expected)| {
        let mut world = start().await;
        let opened = world.http.post("/v1/sessions", json!({"ttl_ms": ttl_ms})).await.ok();
        let in_session = |http: &Http| {
            http.with("atomix-session", opened["session"].as_str().unwrap()).with("idempotency-key", "take")
        };
        let request = prepare(&in_session(&world.http), request).await;
        let before = participants(&world).await;
        let other = Http::in_memory(Gateway::builder(&world.atomix).insecure().build().router());
        other.get("/v1/cluster/status").await.ok();
        Frozen.start(&mut world).await;
        let (reply, elapsed_ms) = timed(send(&in_session(&other), &request)).await;
        assert_eq!((elapsed_ms, &*outcome(&reply)), (deadline_ms, expected), "{reply:?}");
        Frozen.end(&mut world).await;
        assert_eq!(participants(&world).await, before);
    });
}

#[test]
fn a_session_that_is_not_opened_in_time_does_not_count_toward_the_limit() {
    check_rows([Frozen, Down], async |&outage| {
        let mut world = World::in_memory(Cluster::dev(1), |limits| limits.sessions = 1).await;
        world.http.get("/v1/cluster/status").await.ok();
        outage.start(&mut world).await;
        let (reply, elapsed_ms) = timed(world.http.post("/v1/sessions", json!({"ttl_ms": LONG}))).await;
        assert_eq!((elapsed_ms, &*outcome(&reply)), (10_000, NOT_DONE), "{reply:?}");
        outage.end(&mut world).await;
        session(&world.http, LONG).await;
    });
}

async fn check_wait(&(request, ttl_ms, wait_ms, deadline_ms, expected): &(&str, u64, u64, u64, &str)) {
    let world = start().await;
    let rival = session(&world.http, LONG).await;
    if expected == HELD {
        send(&rival, request).await.ok();
    }
    let waiter = session(&world.http, ttl_ms).await;
    let separator = if request.contains('?') { '&' } else { '?' };
    let poll = format!("{request}{separator}wait_ms={wait_ms}");
    let (reply, elapsed_ms) = timed(send(&waiter.with("idempotency-key", "first"), &poll)).await;
    assert_eq!((elapsed_ms, &*outcome(&reply)), (deadline_ms, expected), "{reply:?}");

    // What the caller waited for becomes available just too late. The caller keeps its session open, but
    // doesn't repeat the request.
    match request {
        TAKE_TASK => world.http.post("/v1/tasks/submit/r", 1).await.ok(),
        TAKE_ITEM => world.http.post("/v1/queues/push/r", 1).await.ok(),
        _ => send(&rival, CLOSE).await.ok(),
    };
    for _ in 0..2 {
        sleep_ms(1_020).await;
        assert_eq!(send(&waiter, RENEW).await.ok()["grants"], json!([]));
    }
    let next = session(&world.http, LONG).await.with("idempotency-key", "next");
    assert_eq!(send(&next, request).await.status, 200);
}

/// A request, the session's TTL, the requested wait, the actual wait, and the expected response.
const WAITS: [(&str, u64, u64, u64, &str); 9] = [
    (LOCK, LONG, 0, 0, HELD),
    (LOCK, LONG, 3_000, 3_000, HELD),
    (PERMIT, LONG, 3_000, 3_000, HELD),
    (LEAD, LONG, 3_000, 3_000, HELD),
    (TAKE_TASK, LONG, 3_000, 3_000, "204"),
    (TAKE_ITEM, LONG, 3_000, 3_000, "204"),
    // The gateway limits a wait to 30 seconds, and to four times the TTL.
    (LOCK, LONG, u64::MAX, 30_000, HELD),
    (TAKE_TASK, LONG, u64::MAX, 30_000, "204"),
    (LOCK, 2_000, 30_000, 8_000, HELD),
];

#[test]
fn a_session_gets_nothing_after_its_wait_is_over() {
    check_rows(WAITS, check_wait);
}

#[test]
fn a_wait_for_an_outcome_ends_at_its_deadline_or_soon_after_the_task() {
    // Each row has the requested wait, the time when the task finishes, and the expected response and time.
    let rows = [
        (0, 1_000, "pending", 0..=0),
        (3_000, 3_020, "pending", 3_000..=3_000),
        (3_000, 2_980, "done", 2_980..=3_000),
        (u64::MAX, 31_000, "pending", 30_000..=30_000),
        (30_000, 40, "done", 40..=80),
        (30_000, 20_000, "done", 20_000..=20_500),
    ];
    check_rows(rows, async |(wait_ms, finish_ms, expected, times)| {
        let world = start().await;
        let id = world.http.post("/v1/tasks/submit/r?keep_outcome=true", 1).await.ok()["id"].clone();
        let worker = session(&world.http, LONG).await.with("idempotency-key", "take");
        let grant = send(&worker, TAKE_TASK).await.ok()["grant"].to_string();
        let work = async {
            sleep_ms(*finish_ms).await;
            send(&worker, &DONE.replace("GRANT", &grant)).await.ok();
        };
        let uri = format!("/v1/tasks/outcome/r?id={id}&wait_ms={wait_ms}");
        let ((reply, elapsed_ms), ()) = tokio::join!(timed(world.http.get(&uri)), work);
        assert_eq!(reply.ok()["outcome"], *expected);
        assert!(times.contains(&elapsed_ms), "{elapsed_ms} ms");
    });
}
