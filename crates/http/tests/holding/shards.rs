//! Tests shard members that join through an HTTP session (L31).

use std::time::Duration;

use atomix::resource::Feature;
use atomix::shards::{Departure, Shard};
use atomix::{Cluster, Deleted, DistributedShards, Limit, Revocation};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{CURRENT, LONG, SHORT, eventually, session, until, valid_until};
use crate::support::{Http, World, timed};

const MEMBERS: &str = "/v1/shards/members/s";

/// Joins in a new session. Returns the session and its membership.
async fn join(http: &Http, ttl_ms: u64, name: &str, layout: Value) -> (Http, Value) {
    let member = session(http, ttl_ms).await;
    let membership = member.put(MEMBERS, json!({"name": name, "layout": layout, "data": name})).await.ok();
    (member, membership)
}

/// Waits for a change since `earlier`, which may be `null`.
async fn poll(member: &Http, earlier: &Value) -> Value {
    let after = earlier["version"].as_str().unwrap_or_default();
    member.post(&format!("/v1/shards/poll/s?wait_ms=30000&after={after}"), "").await.ok()
}

fn list<'a>(polled: &'a Value, name: &str) -> &'a [Value] {
    polled[name].as_array().unwrap()
}

async fn release(member: &Http, shard: &Value) {
    member.delete(&format!("/v1/shards/holder/s?grant={}", shard["grant"])).await.ok();
}

#[tokio::test(start_paused = true)]
async fn l31_a_shard_moves_once_it_is_released_and_outlives_its_gateway() {
    let world = World::new(1).await;
    let other = world.other_gateway().await;
    let opened = world.http.post("/v1/sessions", json!({"ttl_ms": LONG})).await.ok();
    let [first, a] =
        [&world.http, &other].map(|it| it.with("atomix-session", opened["session"].as_str().unwrap()));
    first.put(MEMBERS, json!({"name": "a", "layout": 2})).await.ok();
    let all = poll(&first, &Value::Null).await;
    assert_eq!(Vec::from_iter(list(&all, "shards").iter().map(|it| &it["shard"])), [0, 1]);
    world.gateway.stop();
    // A poll whose response was lost can be repeated.
    assert_eq!(poll(&a, &Value::Null).await["version"], all["version"]);

    let ((asked, waited_ms), (b, _)) = tokio::join!(timed(poll(&a, &all)), join(&other, LONG, "b", json!(2)));
    assert!(waited_ms < 1_000, "the poll wasn't woken");
    let moving = list(&asked, "shards").iter().find(|it| it["is_stopping"] == true).unwrap();
    let none = poll(&b, &Value::Null).await;
    assert_eq!((&none["state"], list(&none, "shards").len()), (&json!("active"), 0));
    let fenced = other.with("atomix-fence", moving["fence"].as_str().unwrap());
    fenced.put("/v1/values/value/v", 1).await.ok();

    let (received, ()) = tokio::join!(poll(&b, &none), release(&a, moving));
    let moved = &received["shards"][0];
    assert!(moved["shard"] == moving["shard"] && moved["token"].as_u64() > moving["token"].as_u64());
    assert_eq!(fenced.put("/v1/values/value/v", 2).await.problem(), (409, "fenced"));
    // The shard that stays has a lower token than the moved one, but is still valid.
    let kept = &a.put(CURRENT, "").await.ok()["grants"][1];
    other.with("atomix-fence", kept["fence"].as_str().unwrap()).put("/v1/values/value/v", 3).await.ok();
    // A late copy of a release is harmless.
    release(&a, moving).await;
    assert_eq!(list(&poll(&a, &Value::Null).await, "shards").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn l25_a_shard_outlasts_all_that_the_member_has_not_asked_for() {
    for case in ["silent", "revoked", "expelled", "removed", "left", "deleted"] {
        let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
        let (member, membership) = join(&http, SHORT, "a", json!(1)).await;
        let sent = Instant::now();
        let shard = poll(&member, &Value::Null).await["shards"][0].clone();
        let shards: DistributedShards<String> = atomix.shards("/s", 1).await.unwrap();
        let revocation = |grace| Revocation::new().grace(Duration::from_secs(grace));
        match case {
            "revoked" => drop(atomix.revoke("/s", revocation(600)).await.unwrap()),
            "expelled" => drop(atomix.revoke("/s", revocation(0)).await.unwrap()),
            "removed" => assert!(shards.remove("a").await.unwrap()),
            "left" => drop(member.delete(&format!("{MEMBERS}?grant={}", membership["grant"])).await.ok()),
            "deleted" => {
                assert_eq!(atomix.delete_forced("/s").await.unwrap(), Deleted::Revoking);
                assert_eq!(poll(&member, &Value::Null).await["state"], "left");
                until(async || atomix.exists("/s").await.unwrap().is_none().then_some(())).await;
            }
            _ => {}
        }
        let (sender, mut started) = tokio::sync::mpsc::unbounded_channel();
        let stop = async { started.recv().await.map(|()| Departure::HandOver).unwrap() };
        let handler = async |next: Shard| {
            assert!(valid_until(sent, &shard) <= Instant::now(), "{case}");
            assert!(Some(u64::from(next.token())) > shard["token"].as_u64());
            Ok(sender.send(())?)
        };
        let shards: DistributedShards = atomix.shards("/s", 1).await.unwrap();
        eventually(shards.member("b", &()).run_until(stop, handler)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_revocation_takes_one_shard_and_a_member_that_never_stops_loses_it() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let (a, _) = join(&http, SHORT, "a", json!(["x", "y"])).await;
    let both = poll(&a, &Value::Null).await;
    let y = &both["shards"][1];
    let revoke = atomix.revoke("/s", Revocation::new().token(y["token"].as_u64().unwrap()));
    let (after, _) = tokio::join!(poll(&a, &both), revoke);
    assert_eq!((list(&after, "shards").len(), &after["lost"][0]["cause"]), (1, &json!("revoked")));
    release(&a, &after["lost"][0]).await;
    assert_eq!(poll(&a, &after).await["shards"][1]["shard"], "y");
    let owner = http.get("/v1/shards/owner/s?key=y").await.ok();
    assert_eq!(json!([owner["shard"], owner["member"], owner["data"]]), json!(["y", "a", "a"]));
    assert_eq!(http.get("/v1/shards/owner/s?key=z").await.status, 404);

    let (b, _) = join(&http, LONG, "b", json!(["y", "x"])).await;
    until(async || {
        a.put(CURRENT, "").await;
        b.post("/v1/shards/poll/s", "").await.ok()["shards"].get(0).cloned()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_reserves_the_shards_and_a_handoff_moves_them() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let (a, membership) = join(&http, LONG, "a", json!(2)).await;
    let (b, _) = join(&http, LONG, "b", json!(2)).await;
    let own = poll(&b, &Value::Null).await;
    a.delete(&format!("{MEMBERS}?grant={}&restart=true", membership["grant"])).await.ok();
    assert_eq!(poll(&a, &Value::Null).await["state"], "left");
    assert_eq!(poll(&b, &Value::Null).await["version"], own["version"]);

    let (a, membership) = join(&http, LONG, "a", json!(2)).await;
    let (standby, _) = join(&http, LONG, "a", json!(2)).await;
    assert_eq!(poll(&standby, &Value::Null).await["state"], "standby");
    standby.delete(CURRENT).await.ok();
    let back = poll(&a, &Value::Null).await;
    let leave = format!("{MEMBERS}?grant={}", membership["grant"]);
    let ((left, waited_ms), _) = tokio::join!(timed(poll(&a, &back)), a.delete(&leave));
    assert!(
        waited_ms < 1_000 && left["state"] == "left" && left["shards"][0]["is_stopping"] == true,
        "{left}"
    );
    release(&a, &left["shards"][0]).await;
    assert_eq!(list(&poll(&b, &own).await, "shards").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn l30_a_shard_that_keeps_failing_is_tested_on_another_member() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let (a, _) = join(&http, LONG, "a", json!(2)).await;
    let (b, _) = join(&http, LONG, "b", json!(2)).await;
    until(async || {
        if let Some(shard) = poll(&a, &Value::Null).await["shards"].get(0) {
            a.post(&format!("/v1/shards/fail/s?grant={}", shard["grant"]), json!({"error": "no disk"}))
                .await
                .ok();
        }
        poll(&b, &Value::Null).await["shards"].get(1).cloned()
    })
    .await;
    assert_eq!(a.post("/v1/shards/fail/s?grant=9999", json!({"error": ""})).await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn a_member_gets_all_of_its_shards_beyond_the_grant_limit_and_at_a_full_quota() {
    let world = World::in_memory(Cluster::dev(1), |limits| limits.session_grants = 2).await;
    let http = &world.http;
    http.put("/v1/shards/layout/s", 300).await.ok();
    world.cluster.replica(0).unwrap().replace_limits([(Limit::StateMemory, 1)]).unwrap();
    until(async || (http.put("/v1/values/value/v", 1).await.status == 507).then_some(())).await;
    let (member, _) = join(http, LONG, "a", json!(1)).await;
    let first = poll(&member, &Value::Null).await;
    let all = poll(&member, &first).await;
    assert_eq!((list(&all, "shards").len(), &all["shards"][299]["shard_count"]), (300, &json!(300)));
    release(&member, &all["shards"][0]).await;
    assert_eq!(poll(&member, &all).await["shards"][299]["shard"], 0);
}

#[tokio::test(start_paused = true)]
async fn a_join_is_checked_and_can_be_retried() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let member = session(&http, LONG).await.with("idempotency-key", "a");
    for (name, layout, status) in
        [("a", json!(0), 400), ("a", json!("x"), 400), ("", json!(2), 409), ("a", json!(3), 409)]
    {
        let reply = member.put(MEMBERS, json!({"name": name, "layout": layout})).await;
        assert_eq!((reply.status, &reply.json["effect"]), (status, &json!("not-done")), "{reply:?}");
    }
    let joining = json!({"name": "a", "layout": 2});
    member.put(MEMBERS, &joining).await.ok();
    member.put(MEMBERS, &joining).await.ok();
    assert_eq!(http.get("/v1/shards/status/s").await.ok()["members"][0]["standbys"], 0);
    assert_eq!(http.get("/v1/shards/layout/s").await.ok(), 2);
}

#[tokio::test(start_paused = true)]
async fn no_member_joins_until_the_upgrade_is_finished() {
    let cluster = Cluster::dev(1).registry(|registry| registry.as_of(Feature::HttpShards.name(), 0));
    let world = World::in_memory(cluster, |_| ()).await;
    let member = session(&world.http, LONG).await;
    let joined = member.put(MEMBERS, json!({"name": "a", "layout": 2})).await;
    for reply in [joined, member.post("/v1/shards/poll/s", "").await] {
        assert_eq!((reply.problem(), &reply.json["effect"]), ((501, "needs-upgrade"), &json!("not-done")));
    }
    assert_eq!(world.atomix.exists("/s").await.unwrap(), None);
    member.put("/v1/locks/holder/l", "").await.ok();
}

#[tokio::test(start_paused = true)]
async fn s13_a_restored_cluster_ends_the_membership_and_grants_no_shard_at_first() {
    let old = World::in_memory(Cluster::dev(1), |_| ()).await;
    let opened = old.http.post("/v1/sessions", json!({"ttl_ms": 10_000})).await.ok();
    let in_session = |http: &Http| http.with("atomix-session", opened["session"].as_str().unwrap());
    let joining = json!({"name": "a", "layout": 1});
    in_session(&old.http).put(MEMBERS, &joining).await.ok();
    // This leaves a watcher in the backup.
    let before = poll(&in_session(&old.http), &Value::Null).await;
    let (new, _folder) = super::across_gateways::restored(&old, Duration::ZERO).await;
    assert_eq!(in_session(&new.http).post("/v1/shards/poll/s", "").await.status, 410);
    let member = session(&new.http, LONG).await;
    assert_eq!(member.put(MEMBERS, &joining).await.json["reason"], "waiting-period");
    until(async || (member.put(MEMBERS, &joining).await.status == 200).then_some(())).await;
    let shard = until(async || poll(&member, &Value::Null).await["shards"].get(0).cloned()).await;
    assert!(shard["token"].as_u64() > before["shards"][0]["token"].as_u64());
}
