//! Tests that no other client can acquire what a caller holds during the validity period that the gateway
//! promised to that caller (L25).

use std::time::Duration;

use atomix::{Atomix, Deleted, Revocation, SessionId};
use atomix_http::Gateway;
use axum::body::Body;
use axum::http::Request;
use futures_util::future::join_all;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use serde_json::{Value, json};
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::{CURRENT, SHORT, eventually, numbered_session, session, until, valid_until};
use crate::support::{Http, World};

/// Takes a lock. Returns the grant, and the end of its validity.
async fn hold(holder: &Http, path: &str) -> (Value, Instant) {
    let sent = Instant::now();
    let grant = holder.put(&format!("/v1/locks/holder{path}"), "").await.ok();
    let end = valid_until(sent, &grant);
    (grant, end)
}

/// Takes a lock in Rust, and checks that the holder before has had its time.
async fn succeed(atomix: &Atomix, path: &str, (grant, end): (Value, Instant)) {
    let guard = until(async || atomix.lock(path).await.ok()?.lock().await.ok()).await;
    let early = end.saturating_duration_since(Instant::now());
    assert!(early.is_zero(), "{path} was given away {early:?} before the end of {grant}");
    assert!(u64::from(guard.token()) > grant["token"].as_u64().unwrap());
}

#[tokio::test(start_paused = true)]
async fn l25_a_grant_outlasts_all_that_the_caller_has_not_asked_for() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let patient = || Revocation::new().grace(Duration::from_secs(600));
    let case = async |path: &str| {
        let (holder, number) = numbered_session(&http, SHORT).await;
        let held = hold(&holder, path).await;
        match path {
            "/silent" => {}
            "/revoked" => drop(atomix.revoke(path, patient()).await.unwrap()),
            "/expelled" => drop(atomix.revoke(path, Revocation::new().grace(Duration::ZERO)).await.unwrap()),
            "/ended" => drop(atomix.end_session(SessionId(number)).await.unwrap().unwrap()),
            "/deleted" => assert_eq!(atomix.delete_forced(path).await.unwrap(), Deleted::Revoking),
            "/asked-again" => {
                atomix.revoke(path, patient()).await.unwrap();
                until(async || holder.put(CURRENT, "").await.ok()["lost"].get(0).cloned()).await;
                holder.put("/v1/locks/holder/asked-again", "").await;
            }
            _ => unreachable!(),
        }
        succeed(&atomix, path, held).await;
    };
    join_all(["/silent", "/revoked", "/expelled", "/ended", "/deleted", "/asked-again"].map(case)).await;
}

#[tokio::test(start_paused = true)]
async fn l25_a_grant_outlasts_the_runtime_of_its_gateway() {
    let World { atomix, cluster: _cluster, .. } = World::new(1).await;
    let case = async |path: &'static str| {
        let gateway = Gateway::builder(&atomix).insecure().build();
        let sent = Instant::now();
        // The cluster's clock stands still while this blocking task runs.
        let (grant, _kept) = spawn_blocking(move || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            let http = Http::in_memory(gateway.router());
            let (grant, _) = runtime.block_on(async { hold(&session(&http, SHORT).await, path).await });
            if path == "/stopped" {
                gateway.stop();
            }
            (grant, (path != "/dropped").then_some(gateway))
        })
        .await
        .unwrap();
        let end = valid_until(sent, &grant);
        succeed(&atomix, path, (grant, end)).await;
    };
    join_all(["/kept", "/stopped", "/dropped"].map(case)).await;
}

#[tokio::test(start_paused = true)]
async fn l25_a_grant_outlasts_a_gateway_that_is_stopped_and_dropped() {
    let World { atomix, cluster: _cluster, .. } = World::new(1).await;
    let gateway = Gateway::builder(&atomix).insecure().build();
    let call = async |request: axum::http::request::Builder, body: Value| {
        let service = TowerToHyperService::new(gateway.router());
        let response = service.call(request.body(Body::from(body.to_string())).unwrap()).await.unwrap();
        let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        serde_json::from_slice::<Value>(&bytes).unwrap()
    };
    let opened = call(Request::post("/v1/sessions"), json!({"ttl_ms": SHORT})).await;
    let sent = Instant::now();
    let request =
        Request::put("/v1/locks/holder/l").header("atomix-session", opened["session"].as_str().unwrap());
    let grant = call(request, Value::Null).await;
    let end = valid_until(sent, &grant);
    gateway.stop();
    drop(gateway);
    succeed(&atomix, "/l", (grant, end)).await;
}

#[tokio::test(start_paused = true)]
async fn an_evicted_leader_has_its_time_and_keeps_its_other_grants() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let holder = session(&http, SHORT).await;
    let (other, _) = hold(&holder, "/other").await;
    let election = atomix.election("/e").await.unwrap();
    let sent = Instant::now();
    let grant = holder.put("/v1/elections/leader/e", "").await.ok();
    let mut standby = election.on_election().await.unwrap();
    assert!(election.evict(grant["token"].as_u64().unwrap().into()).await.unwrap());
    let lost = until(async || holder.put(CURRENT, "").await.ok()["lost"].get(0).cloned()).await;
    assert_eq!(
        lost,
        json!({"grant": grant["grant"], "kind": "leadership", "path": "/e", "cause": "withdrawn"})
    );

    let renewing = until(async || {
        assert_eq!(holder.put(CURRENT, "").await.ok()["grants"][0]["token"], other["token"]);
        None::<()>
    });
    tokio::select! {
        elected = standby.next() => drop(elected.unwrap()),
        () = renewing => {}
    }
    assert!(valid_until(sent, &grant) <= Instant::now());
}

#[tokio::test(start_paused = true)]
async fn a_validity_counts_from_the_request_also_after_a_long_wait() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let first = hold(&session(&http, SHORT).await, "/l").await;
    // The wait is longer than this time to live, and the session sends nothing else.
    let waiter = session(&http, SHORT / 2).await;
    let (sent, grant) = until(async || {
        let sent = Instant::now();
        let reply = waiter.put("/v1/locks/holder/l?wait_ms=30000", "").await;
        (reply.status != 409).then(|| (sent, reply.ok()))
    })
    .await;
    assert!(first.1 <= Instant::now());
    let end = valid_until(sent, &grant);
    assert!(first.1 < end, "the validity had passed when the grant arrived: {grant}");
    eventually(succeed(&atomix, "/l", (grant, end))).await;
}

#[tokio::test(start_paused = true)]
async fn a_gateway_renews_nothing_until_its_stalled_leader_returns() {
    let World { http, mut cluster, .. } = World::new(1).await;
    let holder = session(&http, SHORT / 2).await;
    let (grant, _) = hold(&holder, "/l").await;
    cluster.freeze(0).unwrap();
    // The session's timeout in the cluster is twice the time to live.
    let lapse = Instant::now() + Duration::from_millis(SHORT);
    until(async || {
        let sent = Instant::now();
        let reply = holder.put(CURRENT, "").await;
        assert!(reply.status != 200 || valid_until(sent, &reply.json) <= lapse, "{reply:?}");
        (lapse < sent).then_some(())
    })
    .await;
    cluster.heal(0).unwrap();
    let reply = until(async || Some(holder.put(CURRENT, "").await).filter(|reply| reply.status != 503)).await;
    assert_eq!(reply.ok()["grants"][0]["token"], grant["token"]);
}
