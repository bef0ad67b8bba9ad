//! Tests the routes for rate limiters, and the tower layer during an outage.

use std::time::Duration;

use atomix::coordination::rate_limiter::{OnOutage, RateLimitLayer};
use atomix::upgrade::Hold;
use atomix::{Cluster, Rate};
use atomix_http::Gateway;
use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use serde_json::{Value, json};

use crate::support::{Http, World, sleep_ms, timed};

const ACQUIRE: &str = "/v1/rate-limiters/acquire/r?key=a&limit=2&period_ms=2000";
const PEEK: &str = "/v1/rate-limiters/peek/r?key=a&limit=2&period_ms=2000";
const STATUS: &str = "/v1/rate-limiters/status/r";

async fn start() -> World {
    World::in_memory(Cluster::dev(1), |_| ()).await
}

async fn is_permitted(http: &Http, options: &str) -> bool {
    http.post(&format!("{ACQUIRE}{options}"), "").await.ok()["permitted"].as_bool().unwrap()
}

#[tokio::test(start_paused = true)]
async fn callers_share_a_limit_with_rust_clients() {
    let World { atomix, http, cluster: _cluster, .. } = start().await;
    assert_eq!(
        http.get(PEEK).await.ok(),
        json!({"permitted": true, "remaining": 2, "retry_after_ms": 0, "full_after_ms": 0})
    );
    assert_eq!(http.get(STATUS).await.ok(), json!({"keys": 0, "waiting": 0}));
    assert_eq!(atomix.exists("/r").await.unwrap(), None);

    assert_eq!(
        http.post(ACQUIRE, "").await.ok(),
        json!({"permitted": true, "remaining": 1, "retry_after_ms": 0, "full_after_ms": 1000})
    );
    atomix
        .rate_limiter("/r", Rate::new(2, Duration::from_secs(2)))
        .await
        .unwrap()
        .acquire("a", 1)
        .await
        .unwrap();
    assert_eq!(http.get(PEEK).await.ok()["permitted"], false);
    let rejected = http.post(ACQUIRE, "").await.ok();
    assert_eq!(rejected["permitted"], false);
    sleep_ms(rejected["retry_after_ms"].as_u64().unwrap()).await;
    assert!(is_permitted(&http, "").await && !is_permitted(&http, "").await);
    assert_eq!(http.post("/v1/rate-limiters/reset/r?key=a", "").await.status, 204);
    assert!(is_permitted(&http, "&cost=2").await);

    for invalid in ["&cost=3", "&cost=0", "&burst=0", "&limit=1", "&rate=1"] {
        assert_eq!(
            http.post(&format!("{ACQUIRE}{invalid}"), "").await.problem(),
            (400, "malformed"),
            "{invalid}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_at_another_gateway_is_charged_once_and_rejections_stay_out_of_the_log() {
    let World { atomix, http, cluster: _cluster, .. } = start().await;
    let other = Http::in_memory(Gateway::builder(&atomix).insecure().build().router());
    let keyed = |http: &Http, key: &str| http.with("idempotency-key", key);
    assert!(is_permitted(&keyed(&http, "first"), "&cost=2").await);
    assert!(!is_permitted(&other, "").await);
    let log = atomix.value::<u8>("/log").await.unwrap();
    let index = async || {
        log.set(&0).await.unwrap();
        log.get_versioned().await.unwrap().unwrap().version.index().0
    };
    let before = index().await;
    for key in 0..50 {
        assert!(!is_permitted(&keyed(&other, &key.to_string()), "").await && !is_permitted(&other, "").await);
    }
    assert!(index().await < before + 10);
    assert!(is_permitted(&keyed(&other, "first"), "&cost=2&wait_ms=10").await);
    assert!(is_permitted(&keyed(&other, "0"), "&wait_ms=1500").await, "a rejected call is decided again");
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_with_its_turn_its_connection_or_its_gateway() {
    let World { atomix, http, cluster: _cluster, .. } = start().await;
    let slow = "/v1/rate-limiters/acquire/r?key=a&limit=1&period_ms=60000";
    http.post(slow, "").await.ok();
    let (reply, time) = timed(http.post(&format!("{slow}&wait_ms=50000"), "")).await;
    assert_eq!((&reply.ok()["permitted"], time), (&json!(false), 0));

    let waiting = format!("{slow}&wait_ms=70000");
    tokio::select! {
        reply = http.post(&waiting, "") => panic!("{reply:?}"),
        () = sleep_ms(1_000) => {}
    }
    let gateway = Gateway::builder(&atomix).insecure().build();
    let other = Http::in_memory(gateway.router());
    let (reply, ()) = tokio::join!(other.post(&waiting, ""), async {
        sleep_ms(1_000).await;
        assert_eq!(http.get(STATUS).await.ok(), json!({"keys": 1, "waiting": 1}));
        gateway.stop();
    });
    assert_eq!(reply.problem(), (504, "outcome-unknown"));
    sleep_ms(100).await;
    let (reply, time) = timed(http.post(&waiting, "")).await;
    assert!(reply.ok()["permitted"] == true && (57_000..58_000).contains(&time), "{time}");
}

const ACQUIRE_ALL: &str = "/v1/rate-limiters/acquire-all";
const SETTLE: &str = "/v1/rate-limiters/settle/tokens?key=a&limit=1&period_ms=3600000&burst=10";

/// Returns the body of a call for one request and `tokens` tokens.
fn limits(tokens: u64) -> Value {
    let limit = |path, cost| json!({"path": path, "key": "a", "limit": 1, "period_ms": 3_600_000, "burst": 10, "cost": cost});
    json!({"limits": [limit("/requests", 1), limit("tokens", tokens)]})
}

/// Returns whether the call was permitted, and the requests and tokens that remain.
async fn metered(http: &Http, tokens: u64) -> Value {
    let decision = http.post(ACQUIRE_ALL, limits(tokens)).await.ok();
    assert_eq!(decision["retry_after_ms"], decision["limits"][1]["retry_after_ms"]);
    json!([decision["permitted"], decision["limits"][0]["remaining"], decision["limits"][1]["remaining"]])
}

#[tokio::test(start_paused = true)]
async fn a_metered_call_and_its_settlement_are_applied_once_at_any_gateway() {
    let World { atomix, http, cluster: _cluster, .. } = start().await;
    let other = Http::in_memory(Gateway::builder(&atomix).insecure().build().router());
    for gateway in [&http, &other] {
        assert_eq!(metered(&gateway.with("idempotency-key", "call"), 8).await, json!([true, 9, 2]));
        assert_eq!(metered(gateway, 3).await, json!([false, 9, 2]));
    }
    for gateway in [&http, &other] {
        let refund = format!("{SETTLE}&estimated=8&actual=5");
        assert_eq!(gateway.with("idempotency-key", "refund").post(&refund, "").await.status, 204);
        sleep_ms(100_000).await;
    }
    assert_eq!(metered(&http, 3).await, json!([true, 8, 2]));
    atomix.delete("/tokens").await.unwrap();
    assert_eq!(metered(&http, 3).await, json!([true, 7, 7]));

    let one = &limits(1)["limits"][0];
    let unnamed = json!({"path": "", "key": "a", "limit": 1, "period_ms": 1});
    for invalid in
        [json!([]), json!([one, one]), json!(vec![one; 17]), json!([unnamed]), limits(11)["limits"].clone()]
    {
        let reply = http.post(ACQUIRE_ALL, json!({"limits": invalid})).await;
        assert_eq!(reply.problem(), (400, "malformed"), "{invalid}");
    }
    assert_eq!(http.post(&format!("{SETTLE}&actual=1"), "").await.problem(), (400, "malformed"));
}

#[tokio::test(start_paused = true)]
async fn only_the_metered_calls_fail_while_an_upgrade_is_on_hold() {
    let cluster = Cluster::dev(1).configure(|_, server| {
        server.registry(|registry| registry.as_of("std/rate-limiter", 6)).hold_upgrades(Hold::UntilFinished)
    });
    let World { http, cluster: _cluster, .. } = World::in_memory(cluster, |_| ()).await;
    assert!(is_permitted(&http, "").await);
    assert_eq!(http.post(ACQUIRE_ALL, limits(1)).await.problem(), (501, "needs-upgrade"));
    let overrun = format!("{SETTLE}&estimated=0&actual=1");
    assert_eq!(http.post(&overrun, "").await.problem(), (501, "needs-upgrade"));
}

#[tokio::test(start_paused = true)]
async fn a_layer_keeps_its_time_limit_in_an_outage_and_limits_again_afterward() {
    let World { atomix, mut cluster, .. } = start().await;
    let limiter = atomix.rate_limiter("/r", Rate::per_hour(100)).await.unwrap();
    let patience = Duration::from_millis(300);
    let apps = [(OnOutage::PermitAfter(patience), 204), (OnOutage::RejectAfter(patience), 503)].map(
        |(choice, status)| {
            let layer =
                RateLimitLayer::new(limiter.clone(), choice, move |_| Some((format!("{choice:?}"), 100)));
            let router = Router::new().route("/", post(async || StatusCode::NO_CONTENT)).route_layer(layer);
            (Http::in_memory(router), status)
        },
    );
    cluster.kill(0).await.unwrap();
    // The second pause outlasts the session.
    for pause in [0, 120_000] {
        sleep_ms(pause).await;
        for (app, status) in &apps {
            let (reply, time) = timed(app.post("/", "")).await;
            assert!(reply.status == *status && (300..310).contains(&time), "{reply:?} after {time} ms");
        }
    }
    cluster.restart(0).await.unwrap();
    sleep_ms(60_000).await;
    for (app, _) in &apps {
        app.post("/", "").await;
        assert_eq!(app.post("/", "").await.status, 429);
    }
}
