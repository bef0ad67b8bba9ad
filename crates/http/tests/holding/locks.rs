//! Tests locks and semaphores held through an HTTP session.

use atomix::Revocation;
use serde_json::json;

use super::{CURRENT, LONG, eventually, numbered_session, session, until, until_waiters};
use crate::support::World;

const LOCK: &str = "/v1/locks/holder/l";

#[tokio::test(start_paused = true)]
async fn repeated_and_late_requests_touch_only_their_own_grant() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let holder = session(&http, LONG).await.with("idempotency-key", "job");
    // A wait that is shorter than the way to the cluster still gets a free lock.
    let brief = format!("{LOCK}?wait_ms=1");
    let (first, twin) = tokio::join!(holder.put(&brief, ""), holder.put(LOCK, ""));
    let first = first.ok();
    assert_eq!(twin.ok()["token"], first["token"]);
    let repeated = holder.put(LOCK, "").await.ok();
    assert_eq!(repeated["token"], first["token"]);
    assert_eq!(holder.put(&format!("{LOCK}?shared=true"), "").await.problem(), (409, "refused"));
    assert_eq!(holder.delete(LOCK).await.problem(), (409, "refused"));

    let release = format!("{LOCK}?grant={}", repeated["grant"]);
    assert_eq!(session(&http, LONG).await.delete(&release).await.problem(), (404, "not-found"));
    holder.delete(&release).await.ok();
    let second = holder.put(LOCK, "").await.ok();
    holder.delete(&release).await.ok();
    let found = atomix.lock("/l").await.unwrap().holder().await.unwrap().unwrap();
    assert_eq!(second["token"], u64::from(found.token));

    let write = async |grant: &serde_json::Value| {
        http.with("atomix-fence", grant["fence"].as_str().unwrap()).put("/v1/maps/entry/m?key=k", 1).await
    };
    write(&second).await.ok();
    assert_eq!(write(&first).await.problem(), (409, "fenced"));
}

#[tokio::test(start_paused = true)]
async fn l25_a_late_release_does_not_end_a_grant_that_was_promised_again() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let (holder, rival) = (session(&http, LONG).await, session(&http, LONG).await);
    let holder = holder.with("idempotency-key", "job");
    for (route, query) in
        [(LOCK, ""), ("/v1/semaphores/holder/s", "?permits=1"), ("/v1/elections/leader/e", "")]
    {
        let acquire = format!("{route}{query}");
        let release = |grant: &serde_json::Value| format!("{route}?grant={}", grant["grant"]);
        let first = holder.put(&acquire, "").await.ok();
        let second = holder.put(&acquire, "").await.ok();
        let late = holder.delete(&release(&first)).await;
        assert_eq!(rival.put(&acquire, "").await.problem(), (409, "held"));

        // If the second `PUT` was the late request, the caller learns the number in two ways.
        assert_eq!(late.problem(), (409, "refused"));
        assert_eq!(late.json["grant"], second["grant"]);
        assert_eq!(holder.put(CURRENT, "").await.ok()["grants"][0]["grant"], second["grant"]);
        holder.delete(&release(&late.json)).await.ok();
        holder.delete(&release(&first)).await.ok();
        rival.put(&acquire, "").await.ok();
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_keeps_its_place_between_polls() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let lock = atomix.lock("/l").await.unwrap();
    let guard = lock.lock().await.unwrap();
    let (waiter, number) = numbered_session(&http, LONG).await;
    assert_eq!(waiter.put(LOCK, "").await.problem(), (409, "held"));
    assert_eq!(lock.queue_len().await.unwrap(), 0);

    let poll = format!("{LOCK}?wait_ms=20");
    assert_eq!(waiter.put(&poll, "").await.problem(), (409, "held"));
    until_waiters(&atomix, "/l", 1).await;
    let behind = tokio::spawn(lock.lock());
    until_waiters(&atomix, "/l", 2).await;
    assert_eq!(waiter.put(&poll, "").await.problem(), (409, "held"));
    assert_eq!(http.get(LOCK).await.ok()["waiters"][0]["session"], number);
    behind.abort();
    guard.unlock().await.unwrap();
    waiter.put(&format!("{LOCK}?wait_ms=30000"), "").await.ok();
}

/// This test runs in real time, because the caller closes a socket.
#[tokio::test]
async fn a_waiter_that_disconnects_does_not_keep_the_lock_although_its_session_lives() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let lock = atomix.lock("/l").await.unwrap();
    let guard = lock.lock().await.unwrap();
    let waiter = session(&http, LONG).await;
    tokio::select! {
        reply = waiter.put("/v1/locks/holder/l?wait_ms=30000", "") => panic!("{reply:?}"),
        () = until_waiters(&atomix, "/l", 1) => {}
    }
    // The gateway must have noticed the closed connection. Otherwise it would rightly promise the lock.
    until_waiters(&atomix, "/l", 0).await;
    assert_eq!(waiter.put("/v1/locks/holder/l?wait_ms=1", "").await.problem(), (409, "held"));
    until_waiters(&atomix, "/l", 1).await;
    guard.unlock().await.unwrap();
    assert_eq!(waiter.put(CURRENT, "").await.ok()["grants"], json!([]));
    drop(eventually(lock.lock()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_holder_hears_of_a_revocation_and_can_hand_over_at_once() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let holder = session(&http, LONG).await;
    let grant = holder.put(LOCK, "").await.ok();
    drop(atomix.revoke("/l", Revocation::new()).await.unwrap());
    let renewal =
        until(async || Some(holder.put(CURRENT, "").await.ok()).filter(|it| it["grants"] == json!([]))).await;
    assert_eq!(renewal["lost"][0]["cause"], "revoked");
    assert_eq!(holder.put(LOCK, "").await.problem(), (409, "held"));
    holder.delete(&format!("{LOCK}?grant={}", grant["grant"])).await.ok();
    assert!(holder.put(LOCK, "").await.ok()["token"].as_u64() > grant["token"].as_u64());
}

#[tokio::test(start_paused = true)]
async fn shares_and_permits_count_together_with_those_of_rust() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let (one, two) = (session(&http, LONG).await, session(&http, LONG).await);
    let lock = atomix.read_write_lock("/l").await.unwrap();
    let _reader = lock.read().await.unwrap();
    assert_eq!(one.put(&format!("{LOCK}?shared=true"), "").await.ok().get("fence"), None);
    assert_eq!(lock.readers().await.unwrap(), 2);
    assert_eq!(two.put(LOCK, "").await.problem(), (409, "held"));

    let permits = "/v1/semaphores/holder/s";
    assert_eq!(one.put(permits, "").await.problem(), (404, "not-found"));
    let grant = one.put(&format!("{permits}?permits=3&count=2"), "").await.ok();
    let semaphore = atomix.semaphore("/s", 3).await.unwrap();
    assert_eq!(semaphore.available().await.unwrap(), 1);
    assert_eq!(http.get(permits).await.ok()["holders"][0]["detail"], "2 permits");
    for (query, problem) in [("count=2", "held"), ("count=4", "refused"), ("permits=5", "refused")] {
        assert_eq!(two.put(&format!("{permits}?{query}"), "").await.problem(), (409, problem), "{query}");
    }
    one.delete(&format!("{permits}?grant={}", grant["grant"])).await.ok();
    assert_eq!(semaphore.available().await.unwrap(), 3);
    assert_eq!(two.put("/v1/locks/holder/s", "").await.problem(), (409, "wrong-kind"));
}
