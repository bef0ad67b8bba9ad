//! Tests the lifecycle, limits and permissions of HTTP sessions.

use atomix::{Right, SessionId, new_token};
use atomix_http::Limits;
use serde_json::json;

use super::{CURRENT, LONG, eventually, numbered_session, session, until};
use crate::support::World;

#[tokio::test(start_paused = true)]
async fn closing_frees_all_at_once_and_another_server_does_not_take_a_session_for_ended() {
    let world = World::new(1).await;
    let opened = world.http.post("/v1/sessions", json!({"ttl_ms": LONG, "label": "nightly"})).await.ok();
    let id = opened["session"].as_str().unwrap();
    let holder = world.http.with("atomix-session", id);
    holder.put("/v1/locks/holder/l", "").await.ok();
    let listed = world.http.get("/v1/locks/holder/l").await.ok();
    assert_eq!(listed["holders"][0]["session"], opened["number"]);
    assert!(listed["holders"][0]["client"].as_str().unwrap().contains("HTTP: nightly"), "{listed}");

    let elsewhere = world.other_gateway().await.with("atomix-session", id);
    assert_eq!(elsewhere.put(CURRENT, "").await.ok()["grants"][0]["path"], "/l");
    for mistyped in [id[1..].to_owned(), format!("1{}", &id[1..]), format!("{id}0")] {
        let stray = world.http.with("atomix-session", &mistyped);
        assert_eq!(stray.delete(CURRENT).await.problem(), (400, "malformed"));
    }
    let lock = world.atomix.lock("/l").await.unwrap();
    assert!(lock.try_lock().await.unwrap().is_none());

    holder.delete(CURRENT).await.ok();
    assert!(lock.try_lock().await.unwrap().is_some());
    holder.delete(CURRENT).await.ok();
    assert_eq!(holder.put(CURRENT, "").await.problem(), (410, "session-ended"));
    assert_eq!(world.http.put(CURRENT, "").await.problem(), (400, "malformed"));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_session_ends_gets_no_grant() {
    let World { atomix, http, gateway, cluster: _cluster } = World::new(1).await;
    let lock = atomix.lock("/l").await.unwrap();
    let guard = lock.lock().await.unwrap();
    for (end, problem) in
        [("close", (410, "session-ended")), ("expel", (410, "session-ended")), ("stop", (503, "unavailable"))]
    {
        let (waiter, number) = numbered_session(&http, LONG).await;
        let ending = async {
            until(async || {
                let all = atomix.participants_at("/l").await.unwrap();
                all.iter().find(|one| one.client.session.0 == number).map(drop)
            })
            .await;
            match end {
                "close" => drop(waiter.delete(CURRENT).await.ok()),
                "expel" => drop(atomix.end_session(SessionId(number)).await.unwrap()),
                _ => gateway.stop(),
            }
        };
        let (reply, ()) = tokio::join!(waiter.put("/v1/locks/holder/l?wait_ms=30000", ""), ending);
        assert_eq!(reply.problem(), problem, "{end}");
    }
    drop(guard);
    drop(eventually(lock.lock()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_session_outlasts_a_change_of_the_leader() {
    let World { http, mut cluster, .. } = World::new(3).await;
    let holder = session(&http, LONG).await;
    let grant = holder.put("/v1/locks/holder/l", "").await.ok();
    cluster.kill(cluster.leader().await.unwrap()).await.unwrap();
    until(async || (holder.put("/v1/locks/holder/other", "").await.status == 200).then_some(())).await;
    assert_eq!(holder.put(CURRENT, "").await.ok()["grants"][0]["token"], grant["token"]);
}

#[tokio::test(start_paused = true)]
async fn limits_have_clear_refusals() {
    let mut limits = Limits::default();
    limits.sessions = 1;
    limits.session_grants = 1;
    limits.wait_time = std::time::Duration::from_millis(20);
    let World { atomix, http, cluster: _cluster, .. } =
        World::with(1, |gateway| gateway.limits(limits)).await;
    let label = "x".repeat(129);
    for wrong in [json!({"ttl_ms": 0}), json!({"ttl_ms": u64::MAX}), json!({"label": label}), json!([1, 2])] {
        assert_eq!(http.post("/v1/sessions", wrong).await.problem(), (400, "malformed"));
    }
    let holder = session(&http, LONG).await;
    assert_eq!(http.post("/v1/sessions", "").await.problem(), (429, "limit"));

    let _guard = atomix.lock("/taken").await.unwrap().lock().await.unwrap();
    let endless = format!("/v1/locks/holder/taken?wait_ms={}", u64::MAX);
    assert_eq!(holder.put(&endless, "").await.problem(), (409, "held"));
    holder.delete("/v1/locks/holder/taken").await.ok();
    holder.put("/v1/locks/holder/a", "").await.ok();
    assert_eq!(holder.put("/v1/locks/holder/b", "").await.problem(), (429, "limit"));

    holder.delete(CURRENT).await.ok();
    until(async || (http.post("/v1/sessions", "").await.status == 201).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn a_session_has_the_rights_of_its_caller_and_ends_with_them() {
    let World { atomix, http, cluster, .. } = World::new(1).await;
    let tokens = [(); 4].map(|()| new_token().unwrap());
    let rules = atomix.permissions().await.unwrap();
    let mut ids = Vec::new();
    for (name, token) in ["manager", "job", "other", "reader"].into_iter().zip(&tokens) {
        ids.push(rules.add_token(name, token).await.unwrap());
    }
    let manager =
        cluster.client_builder().token(tokens[0].clone()).connect(cluster.addresses()).await.unwrap();
    let rules = manager.permissions().await.unwrap();
    rules.add("manager", &[Right::Manage], "/").await.unwrap();
    rules.add("job", &[Right::Own], "/jobs").await.unwrap();
    rules.add("other", &[Right::Own], "/jobs").await.unwrap();
    rules.add("reader", &[Right::Read], "/jobs").await.unwrap();
    let [_, job, other, reader] = tokens.each_ref().map(|token| http.with_token(token));

    let opened = job.post("/v1/sessions", json!({"ttl_ms": LONG})).await.ok();
    let [holder, borrower] =
        [job, other].map(|http| http.with("atomix-session", opened["session"].as_str().unwrap()));
    holder.put("/v1/locks/holder/jobs/l", "").await.ok();
    assert_eq!(holder.put("/v1/locks/holder/foreign", "").await.problem(), (403, "forbidden"));
    assert_eq!(borrower.put(CURRENT, "").await.problem(), (403, "forbidden"));
    assert_eq!(borrower.delete(CURRENT).await.problem(), (403, "forbidden"));

    // The cluster gives a reader a timeout of 5 s, and the gateway promises no more.
    let reading = reader.post("/v1/sessions", json!({"ttl_ms": LONG})).await.ok();
    assert!(reading["valid_for_ms"].as_u64().unwrap() < LONG / 10, "{reading}");

    rules.remove_token(ids[1]).await.unwrap();
    until(async || [401, 410].contains(&holder.put(CURRENT, "").await.status).then_some(())).await;
    assert_ne!(holder.put("/v1/locks/holder/jobs/l", "").await.status, 200);
    let lock = eventually(manager.lock("/jobs/l")).await.unwrap();
    assert!(lock.try_lock().await.unwrap().is_none(), "the validity has not passed");
}

#[tokio::test(start_paused = true)]
async fn a_session_that_the_cluster_has_ended_frees_its_place_but_not_its_grants() {
    let mut limits = Limits::default();
    limits.sessions = 1;
    let World { atomix, http, cluster: _cluster, .. } =
        World::with(1, |gateway| gateway.limits(limits)).await;
    let (holder, number) = numbered_session(&http, LONG).await;
    holder.put("/v1/locks/holder/l", "").await.ok();
    drop(atomix.end_session(SessionId(number)).await.unwrap());
    until(async || (http.post("/v1/sessions", "").await.status == 201).then_some(())).await;
    assert_eq!(holder.put(CURRENT, "").await.problem(), (410, "session-ended"));
    assert!(atomix.lock("/l").await.unwrap().try_lock().await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn one_token_gets_half_of_the_sessions() {
    let mut limits = Limits::default();
    limits.sessions = 4;
    let World { atomix, http, cluster: _cluster, .. } =
        World::with(1, |gateway| gateway.limits(limits)).await;
    let tokens = [(); 2].map(|()| new_token().unwrap());
    let rules = atomix.permissions().await.unwrap();
    for (name, token) in ["greedy", "other"].into_iter().zip(&tokens) {
        rules.add_token(name, token).await.unwrap();
    }
    let [greedy, other] = tokens.each_ref().map(|token| http.with_token(token));
    let first = session(&greedy, LONG).await;
    session(&greedy, LONG).await;
    let refused = greedy.post("/v1/sessions", "").await;
    assert_eq!(refused.problem(), (429, "limit"));
    let detail = refused.json["detail"].as_str().unwrap();
    assert!(detail.contains("limit of 2 sessions") && detail.contains("allows 4 in total"), "{refused:?}");
    session(&other, LONG).await;
    first.delete(CURRENT).await.ok();
    until(async || (greedy.post("/v1/sessions", "").await.status == 201).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn a_program_in_a_crash_loop_leaves_sessions_for_others() {
    let mut limits = Limits::default();
    limits.sessions = 8;
    let World { http, cluster: _cluster, .. } = World::with(1, |gateway| gateway.limits(limits)).await;
    let crashing = json!({"ttl_ms": LONG, "program": "crashing"});
    for _ in 0..7 {
        http.post("/v1/sessions", &crashing).await.ok();
    }
    assert_eq!(http.post("/v1/sessions", &crashing).await.problem(), (429, "limit"));
    http.post("/v1/sessions", json!({"program": "healthy"})).await.ok();
}
