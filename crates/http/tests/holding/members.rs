//! Tests elections and groups joined through an HTTP session.

use atomix::DistributedMembershipGroup;
use serde_json::json;

use super::{CURRENT, LONG, eventually, numbered_session, session, until, until_waiters};
use crate::support::World;

#[tokio::test(start_paused = true)]
async fn candidates_of_rust_and_of_http_take_turns() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let leader = "/v1/elections/leader/e";
    assert_eq!(http.get(leader).await.problem(), (404, "not-found"));
    let mut events = http.events("/v1/elections/events/e").await;
    events.expect("ready").await;
    assert_eq!(events.expect("leader").await, json!(null));

    let election = atomix.election("/e").await.unwrap();
    let mut candidacy = election.on_election_with("rust:1").await.unwrap();
    let leadership = candidacy.next().await.unwrap();
    assert_eq!(events.expect("leader").await["data"], "rust:1");
    let (candidate, number) = numbered_session(&http, LONG).await;
    assert_eq!(candidate.put(leader, "").await.problem(), (409, "held"));
    until_waiters(&atomix, "/e", 0).await;

    let resign = async {
        until_waiters(&atomix, "/e", 1).await;
        leadership.resign().await.unwrap();
    };
    let stand = candidate.put("/v1/elections/leader/e?wait_ms=30000", json!({"data": "python:2"}));
    let grant = tokio::join!(stand, resign).0.ok();
    let expected = json!({"session": number, "token": grant["token"], "data": "python:2"});
    assert_eq!(events.expect("leader").await, expected);
    assert_eq!(http.get(leader).await.ok(), expected);
    let found = election.leader_with_data().await.unwrap().unwrap();
    assert_eq!(found.data::<String>().unwrap().unwrap(), "python:2");

    candidate.delete(&format!("{leader}?grant={}", grant["grant"])).await.ok();
    drop(eventually(candidacy.next()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_member_joins_changes_is_removed_and_joins_again() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let members = "/v1/groups/members/g";
    let mut events = http.events("/v1/groups/events/g").await;
    events.expect("ready").await;
    assert_eq!(events.expect("members").await, json!({"members": []}));

    let member = session(&http, LONG).await;
    let first = member.put(members, json!({"id": "a", "data": 1})).await.ok();
    assert_eq!(
        events.expect("members").await,
        json!({"members": [{"id": "a", "is_alive": true, "data": 1}]})
    );
    let changed = member.put(members, json!({"id": "a", "data": 2})).await.ok();
    let late = member.delete(&format!("{members}?grant={}", first["grant"])).await;
    assert_eq!((late.status, &late.json["grant"]), (409, &changed["grant"]));
    let group: DistributedMembershipGroup<u32> = atomix.group("/g").await.unwrap();
    assert_eq!(group.members().await.unwrap()[0].data().unwrap(), 2);

    assert!(group.remove("a").await.unwrap());
    let lost = until(async || member.put(CURRENT, "").await.ok()["lost"].get(0).cloned()).await;
    assert_eq!(lost["cause"], "withdrawn");
    let second = member.put(members, json!({"data": 3})).await.ok();
    member.delete(&format!("{members}?grant={}", changed["grant"])).await.ok();
    assert_eq!(member.put(CURRENT, "").await.ok()["grants"][0]["member"], second["member"]);
    assert_eq!(http.get(members).await.ok()["members"][0]["id"], second["member"]);
    member.delete(&format!("{members}?grant={}", second["grant"])).await.ok();
    assert!(group.members().await.unwrap().is_empty());

    member.put(members, json!({"id": "b"})).await.ok();
    member.delete(CURRENT).await.ok();
    assert_eq!(
        http.get(members).await.ok(),
        json!({"members": [{"id": "b", "is_alive": false, "data": null}]})
    );
}
