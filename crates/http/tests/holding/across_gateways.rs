//! Tests delegated sessions, which are stored in the cluster so that any gateway can serve them (L31).

use std::time::Duration;

use atomix::coordination::legacy::lock::LockState;
use atomix::resource::{Feature, Handle};
use atomix::{Cluster, Right, SessionId, Sharing, new_token};
use atomix_http::Limits;
use futures_util::future::join_all;
use serde_json::json;

use super::{CURRENT, LONG, SHORT, as_of_0_1_3, eventually, numbered_session, session, until, until_waiters};
use crate::support::{Http, World, timed};

const LOCK: &str = "/v1/locks/holder/l";

/// Opens a session at the first gateway. Returns a client for it at each one.
async fn session_at<const N: usize>(gateways: [&Http; N], ttl_ms: u64) -> [Http; N] {
    let opened = gateways[0].post("/v1/sessions", json!({"ttl_ms": ttl_ms})).await.ok();
    gateways.map(|http| http.with("atomix-session", opened["session"].as_str().unwrap()))
}

#[tokio::test(start_paused = true)]
async fn l31_grants_tasks_and_places_outlive_their_gateway() {
    let world = World::new(1).await;
    let [first, second] = session_at([&world.http, &world.other_gateway().await], LONG).await;
    let [first, second] = [first, second].map(|http| http.with("idempotency-key", "a"));
    let leadership = first.put("/v1/elections/leader/e", json!({"data": 1})).await.ok();
    world.http.post("/v1/tasks/submit/t", 7).await.ok();
    let take = async |http: &Http| http.post("/v1/tasks/take/t", "").await.ok();
    let task = take(&first).await;

    let lock = world.atomix.lock("/l").await.unwrap();
    let guard = lock.lock().await.unwrap();
    let stop = async {
        until_waiters(&world.atomix, "/l", 1).await;
        let behind = tokio::spawn(lock.lock());
        until_waiters(&world.atomix, "/l", 2).await;
        world.gateway.stop();
        Some(behind)
    };
    let poll = format!("{LOCK}?wait_ms=30000");
    let (stopped, behind) = tokio::join!(first.put(&poll, ""), stop);
    assert_eq!(stopped.problem(), (503, "unavailable"));
    assert_eq!(second.put(&format!("{LOCK}?wait_ms=1"), "").await.problem(), (409, "held"));
    let first_waiter = second.get(LOCK).await.ok()["waiters"][0]["session"].clone();
    assert_eq!(first_waiter, second.get("/v1/elections/leader/e").await.ok()["session"]);
    behind.unwrap().abort();
    let (granted, unlocked) = tokio::join!(second.put(&poll, ""), guard.unlock());
    unlocked.unwrap();
    granted.ok();

    assert_eq!(second.put(CURRENT, "").await.ok()["grants"][0]["token"], leadership["token"]);
    let again = take(&second).await;
    assert_eq!(json!([again["fence"], again["data"], again["attempt"]]), json!([task["fence"], 7, 1]));
    second.post(&format!("/v1/tasks/done/t?grant={}", task["grant"]), "").await.ok();
    second.delete(&format!("/v1/elections/leader/e?grant={}", leadership["grant"])).await.ok();
    assert_eq!(second.get("/v1/elections/leader/e").await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn l31_a_poll_that_another_gateway_has_answered_asks_no_more() {
    let world = World::new(1).await;
    let [stale, live] = session_at([&world.http, &world.other_gateway().await], LONG).await;
    let _guard = world.atomix.lock("/l").await.unwrap().lock().await.unwrap();
    let withdraw = async {
        until_waiters(&world.atomix, "/l", 1).await;
        live.delete(LOCK).await.ok();
    };
    let poll = format!("{LOCK}?wait_ms=30000");
    assert_eq!(tokio::join!(stale.put(&poll, ""), withdraw).0.problem(), (409, "held"));
    assert_eq!(live.get(LOCK).await.ok()["waiters"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn l31_only_the_own_caller_uses_a_session_at_any_gateway() {
    let world = World::new(1).await;
    let tokens = [(); 2].map(|()| new_token().unwrap());
    let rules = world.atomix.permissions().await.unwrap();
    for (name, token) in ["job", "other"].into_iter().zip(&tokens) {
        rules.add_token(name, token).await.unwrap();
    }
    let opened = world.http.with_token(&tokens[0]).post("/v1/sessions", json!({"ttl_ms": LONG})).await.ok();
    let id = opened["session"].as_str().unwrap();
    let elsewhere = world.other_gateway().await;
    for stranger in [elsewhere.with_token(&tokens[1]), elsewhere.clone()] {
        let stranger = stranger.with("atomix-session", id);
        for reply in
            [stranger.put(CURRENT, "").await, stranger.put(LOCK, "").await, stranger.delete(CURRENT).await]
        {
            assert_eq!(reply.problem(), (403, "forbidden"));
        }
    }
    elsewhere.with_token(&tokens[0]).with("atomix-session", id).put(LOCK, "").await.ok();
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_loses_the_right_to_its_lock_can_release_it_but_not_renew_it() {
    let World { atomix, http, cluster, .. } = World::new(1).await;
    let [manager, job] = [(); 2].map(|()| new_token().unwrap());
    let rules = atomix.permissions().await.unwrap();
    rules.add_token("manager", &manager).await.unwrap();
    rules.add_token("job", &job).await.unwrap();
    let manager = cluster.client_builder().token(manager).connect(cluster.addresses()).await.unwrap();
    let rules = manager.permissions().await.unwrap();
    rules.add("manager", &[Right::Manage], "/").await.unwrap();
    rules.add("job", &[Right::Own], "/l").await.unwrap();
    rules.add("job", &[Right::Own], "/other").await.unwrap();

    let holder = session(&http.with_token(&job), LONG).await;
    let grant = holder.put(LOCK, "").await.ok();
    rules.remove("job", &[Right::Own], "/l").await.unwrap();
    for uri in [CURRENT, "/v1/locks/holder/other"] {
        assert_eq!(holder.put(uri, "").await.problem(), (403, "forbidden"), "{uri} keeps the session alive");
    }
    holder.delete(&format!("{LOCK}?grant={}", grant["grant"])).await.ok();
    assert_eq!(holder.put(CURRENT, "").await.ok()["grants"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn l31_a_session_outlives_its_timeout_in_the_table_and_a_restart_of_the_cluster() {
    let World { atomix, http, mut cluster, .. } = World::new(1).await;
    let (holder, number) = numbered_session(&http, SHORT).await;
    let grant = holder.put(LOCK, "").await.ok();
    let renew =
        async || until(async || Some(holder.put(CURRENT, "").await).filter(|it| it.status != 503)).await.ok();
    // The leader hears no client of the session, and a client's session would have expired by now.
    until(async || {
        renew().await;
        let summary = atomix.session_details(SessionId(number)).await.unwrap().unwrap().summary;
        assert!(summary.silence.is_some(), "operators see the last request");
        (summary.age.time > summary.timeout + summary.timeout / 4).then_some(())
    })
    .await;
    cluster.kill(0).await.unwrap();
    cluster.restart(0).await.unwrap();
    assert_eq!(renew().await["grants"][0]["token"], grant["token"]);
}

#[tokio::test(start_paused = true)]
async fn many_sessions_that_expire_together_free_all_their_grants() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    // The clean-up of each takes several entries.
    let paths = |caller| (0..80).map(move |lock| format!("/{caller}/{lock}"));
    let holders = join_all((0..3).map(async |caller| {
        let holder = session(&http, SHORT).await;
        for path in paths(caller) {
            holder.put(&format!("/v1/locks/holder{path}"), "").await.ok();
        }
        holder
    }))
    .await;
    join_all(holders.iter().map(async |holder| holder.put(CURRENT, "").await)).await;
    for path in (0..3).flat_map(paths) {
        drop(eventually(atomix.lock(&path).await.unwrap().lock()).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_of_the_first_release_can_be_held() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let client = atomix.session().await.unwrap();
    let _legacy = Handle::<LockState>::open(&client, "/l", &(), Sharing::Shared).await.unwrap();
    let (holder, rival) = (session(&http, LONG).await, session(&http, LONG).await);
    let rival = rival.with("idempotency-key", "job");
    let grant = holder.put(LOCK, "").await.ok();
    assert_eq!(holder.put(LOCK, "").await.problem(), (409, "already-held"));
    assert_eq!(rival.put(LOCK, "").await.problem(), (409, "held"));
    let release = async {
        until_waiters(&atomix, "/l", 1).await;
        holder.delete(&format!("{LOCK}?grant={}", grant["grant"])).await.ok();
    };
    let poll = format!("{LOCK}?wait_ms=30000");
    assert!(tokio::join!(rival.put(&poll, ""), release).0.ok()["token"].as_u64() > grant["token"].as_u64());

    // The lock passes over an absent caller, and goes to it when it returns.
    assert_eq!(holder.put(&format!("{LOCK}?wait_ms=1"), "").await.problem(), (409, "held"));
    for _ in 0..2 {
        let grant = rival.put(LOCK, "").await.ok();
        rival.delete(&format!("{LOCK}?grant={}", grant["grant"])).await.ok();
    }
    holder.put(LOCK, "").await.ok();
}

#[tokio::test(start_paused = true)]
async fn a_waiter_learns_why_its_resource_has_ended_the_wait() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let waiter = session(&http, LONG).await;
    let semaphore = atomix.semaphore("/s", 3).await.unwrap();
    let _permit = semaphore.acquire(1).await.unwrap();
    let shrink = async {
        until_waiters(&atomix, "/s", 1).await;
        semaphore.set_permits(2).await.unwrap();
    };
    let poll = waiter.put("/v1/semaphores/holder/s?count=3&wait_ms=30000", "");
    assert_eq!(tokio::join!(poll, shrink).0.problem(), (409, "refused"));

    let _guard = atomix.lock("/l").await.unwrap().lock().await.unwrap();
    let delete = async {
        until_waiters(&atomix, "/l", 1).await;
        atomix.delete_forced("/l").await.unwrap();
    };
    let poll = waiter.put("/v1/locks/holder/l?wait_ms=30000", "");
    let refusal = tokio::join!(poll, delete).0;
    assert!(refusal.json["detail"].as_str().unwrap().contains("deleted"), "{refusal:?}");
}

#[tokio::test(start_paused = true)]
async fn a_cluster_from_a_backup_serves_no_session_of_the_old_one() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let opened = http.post("/v1/sessions", json!({"ttl_ms": SHORT})).await.ok();
    let id = opened["session"].as_str().unwrap();
    http.with("atomix-session", id).put(LOCK, "").await.ok();
    let folder = tempfile::tempdir().unwrap();
    let (file, data) = (folder.path().join("backup"), folder.path().join("server-0"));
    atomix.save_backup(&file).await.unwrap();
    atomix::restore(&file, &data, |registry| registry).unwrap();
    // This shortens the waiting period after the restore.
    let cluster =
        Cluster::dev(1).configure(|_, server| server.longest_session_timeout(Duration::from_secs(3)));
    let World { atomix: restored, http: gateway, cluster: _restored, .. } =
        World::of(cluster.data_dir(folder.path()), |gateway| gateway).await;
    let holder = gateway.with("atomix-session", id);
    let reply = until(async || Some(holder.put(CURRENT, "").await).filter(|it| it.status != 503)).await;
    assert_eq!(reply.problem(), (410, "session-ended"));
    drop(eventually(restored.lock("/l").await.unwrap().lock()).await.unwrap());
}

/// Backs up a cluster, and restores the backup once it is `age` old in real time.
pub(super) async fn restored(old: &World, age: Duration) -> (World, tempfile::TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    old.atomix.save_backup(&file).await.unwrap();
    std::thread::sleep(age);
    atomix::restore(&file, folder.path().join("server-0"), |registry| registry).unwrap();
    (World::in_memory(Cluster::dev(1).data_dir(folder.path()), |_| ()).await, folder)
}

#[tokio::test(start_paused = true)]
async fn t4_the_age_of_a_backup_does_not_count_against_a_session() {
    let old = World::in_memory(Cluster::dev(1), |_| ()).await;
    session(&old.http, 100_000).await.put(LOCK, "").await.ok();
    let (new, _folder) = restored(&old, Duration::from_secs(4)).await;
    let lock = new.atomix.lock("/l").await.unwrap();
    let (guard, waited_ms) = timed(lock.lock()).await;
    assert!(guard.is_ok() && waited_ms > 98_000, "{waited_ms}");
}

#[tokio::test(start_paused = true)]
async fn s13_only_a_request_that_would_end_in_the_waiting_period_fails() {
    let (new, _folder) = restored(&World::in_memory(Cluster::dev(1), |_| ()).await, Duration::ZERO).await;
    let caller = session(&new.http, 10_000).await;
    for reply in [
        caller.put(LOCK, "").await,
        caller.put(&format!("{LOCK}?wait_ms=20000"), "").await,
        caller.with("idempotency-key", "a").post("/v1/tasks/take/t?wait_ms=1000", "").await,
    ] {
        assert_eq!(reply.problem(), (503, "unavailable"));
        assert!(reply.json["reason"] == "waiting-period" && reply.json["effect"] == "not-done", "{reply:?}");
        assert!((28..=30).contains(&reply.header("retry-after").parse::<u64>().unwrap()), "{reply:?}");
    }
    let renewal = caller.put(CURRENT, "").await;
    assert!(renewal.json["reason"] == "waiting-period", "{renewal:?}");
    assert!(renewal.header("retry-after").parse::<u64>().unwrap() < 5, "the session must stay open");
    // This wait is longer than the session's TTL.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (reply, waited_ms) = timed(caller.put(&format!("{LOCK}?wait_ms=30000"), "")).await;
    assert!(reply.ok()["token"].is_u64() && waited_ms > 25_000, "{waited_ms}");
}

#[tokio::test(start_paused = true)]
async fn no_session_opens_until_the_upgrade_is_final() {
    let is_upgraded = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let flag = is_upgraded.clone();
    let cluster = Cluster::dev(1).configure(move |_, server| {
        if flag.load(std::sync::atomic::Ordering::Relaxed) {
            server
        } else {
            server.registry(|registry| registry.as_of(Feature::Delegation.name(), 0))
        }
    });
    let mut world = World::of(cluster, |gateway| gateway).await;
    let other = world.other_gateway().await;
    let reply = world.http.post("/v1/sessions", "").await;
    assert_eq!((reply.problem(), &reply.json["effect"]), ((501, "needs-upgrade"), &json!("not-done")));
    assert!(reply.json["detail"].as_str().unwrap().contains("`atomix upgrade finish`"), "{reply:?}");

    is_upgraded.store(true, std::sync::atomic::Ordering::Relaxed);
    world.cluster.kill(0).await.unwrap();
    world.cluster.restart(0).await.unwrap();
    until(async || {
        let opened = world.http.post("/v1/sessions", "").await;
        let elsewhere = other.with("atomix-session", opened.json["session"].as_str()?);
        (elsewhere.put(CURRENT, "").await.status == 200).then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn l31_a_session_outlasts_its_token_once_the_upgrade_is_final() {
    for is_final in [false, true] {
        let cluster = if is_final { Cluster::dev(1) } else { Cluster::dev(1).registry(as_of_0_1_3) };
        let world = World::of(cluster, |gateway| gateway).await;
        let tokens = [(); 2].map(|()| new_token().unwrap());
        let rules = world.atomix.permissions().await.unwrap();
        let old_id = rules.add_token("job", &tokens[0]).await.unwrap();
        rules.add_token("job", &tokens[1]).await.unwrap();
        let [old, new] = tokens.each_ref().map(|token| world.http.with_token(token));
        let [old, new] = session_at([&old, &new], LONG).await;
        let grant = old.put(LOCK, "").await.ok();
        if !is_final {
            assert_eq!(new.put(CURRENT, "").await.problem(), (403, "forbidden"));
            continue;
        }
        rules.remove_token(old_id).await.unwrap();
        until(async || (old.put(CURRENT, "").await.status == 401).then_some(())).await;
        assert_eq!(new.put(CURRENT, "").await.ok()["grants"][0]["token"], grant["token"]);
        new.delete(&format!("{LOCK}?grant={}", grant["grant"])).await.ok();
    }
}

#[tokio::test(start_paused = true)]
async fn a_fleet_opens_its_sessions_at_once() {
    let mut limits = Limits::default();
    limits.callers = 8;
    let world = World::with(1, |gateway| gateway.limits(limits)).await;
    join_all((0..130).map(|_| session(&world.http, LONG))).await;
}
