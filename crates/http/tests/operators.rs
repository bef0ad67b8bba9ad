//! Tests the routes that operators use to monitor and manage a cluster.

use atomix::{AccessToken, Atomix, ClientState, Cluster, Loss, Right, new_token};
use atomix_http::{Controls, Gateway};
use serde_json::{Value, json};

use crate::support::{Http, World, serve};

/// Starts a cluster whose gateway has controls.
pub(crate) async fn controlled(servers: usize) -> (Atomix, Controls, Http) {
    let cluster = Cluster::dev(servers).await.unwrap();
    let atomix = cluster.client().await.unwrap();
    let controls = Controls::new(cluster);
    let http = serve(Gateway::builder(&atomix).insecure().controls(controls.clone()).build().router()).await;
    (atomix, controls, http)
}

/// Returns the tokens of a manager, and of a client that may read `/shop`. Anonymous clients lose all rights.
pub(crate) async fn add_rules(atomix: &Atomix) -> [AccessToken; 2] {
    let permissions = atomix.permissions().await.unwrap();
    let tokens = [new_token().unwrap(), new_token().unwrap()];
    permissions.add_token("manager", &tokens[0]).await.unwrap();
    permissions.add_token("reader", &tokens[1]).await.unwrap();
    permissions.add("anonymous", &[Right::Manage], "/").await.unwrap();
    permissions.add("manager", &[Right::Manage], "/").await.unwrap();
    permissions.add("reader", &[Right::Read], "/shop").await.unwrap();
    // The change ends this session, maybe before its reply.
    let _ = permissions.remove("anonymous", &[Right::Manage], "/").await;
    tokens
}

/// Polls the status until `holds` is true of it.
async fn status_when(http: &Http, holds: impl Fn(&Value) -> bool) -> Value {
    let mut status = Value::Null;
    for _ in 0..3_000 {
        status = http.get("/v1/cluster/status").await.json;
        if holds(&status) {
            return status;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    panic!("the status stays {status}");
}

fn members(status: &Value) -> &[Value] {
    status["members"].as_array().map_or(&[], Vec::as_slice)
}

fn answering(status: &Value) -> usize {
    members(status).iter().filter(|member| member["status"].is_object()).count()
}

fn is_whole(status: &Value) -> bool {
    answering(status) == 3 && members(status).iter().all(|member| member["status"]["ready"] == true)
}

fn change(server: impl std::fmt::Display, condition: &str) -> String {
    format!("/v1/dev/servers?server={server}&condition={condition}")
}

#[tokio::test(start_paused = true)]
async fn the_status_follows_each_fault_of_the_leader() {
    let (_atomix, controls, http) = controlled(3).await;
    for condition in ["killed", "frozen", "isolated"] {
        let before = status_when(&http, is_whole).await;
        assert!(
            members(&before).iter().all(|member| member["status"]["version"] == env!("CARGO_PKG_VERSION"))
        );
        let old = &before["leader"];
        http.put(&change(old, condition), "").await.ok();
        assert_eq!(controls.statuses().len(), 2);
        let has_failed_over =
            |now: &Value| answering(now) == 2 && now["leader"].is_u64() && now["leader"] != *old;
        let after = status_when(&http, has_failed_over).await;
        let lost = members(&after).iter().find(|member| member["server"] == *old).unwrap();
        assert!(lost["error"].is_string() && after["term"].as_u64() > before["term"].as_u64(), "{after}");
        http.put(&change(old, "running"), "").await.ok();
    }
    status_when(&http, is_whole).await;
    assert!(controls.statuses().iter().all(|statuses| statuses.has_changed().is_ok()));
    controls.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_server_that_has_stopped_by_itself_is_not_called_running() {
    let mut cluster = Cluster::dev(3).await.unwrap();
    let server = cluster.replica(2).unwrap().status().server.unwrap().0;
    cluster.stop(2).await.unwrap();
    // On an in-memory network, the server ends with the runtime on which it was started.
    let restarting = tokio::task::spawn_blocking(move || {
        tokio::runtime::Runtime::new().unwrap().block_on(cluster.restart(2)).unwrap();
        cluster
    });
    let cluster = restarting.await.unwrap();
    let atomix = cluster.client().await.unwrap();
    let http =
        serve(Gateway::builder(&atomix).insecure().controls(Controls::new(cluster)).build().router()).await;
    assert_eq!(http.get("/v1/dev/servers").await.ok()["servers"][2]["condition"], "killed");
    assert_eq!(http.put(&change(server, "running"), "").await.ok()["servers"][2]["condition"], "running");
    status_when(&http, is_whole).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_manager_controls_the_servers_also_without_a_majority() {
    let (atomix, controls, http) = controlled(3).await;
    let [manager, reader] = add_rules(&atomix).await.map(|token| http.with_token(&token));
    assert_eq!(manager.get("/v1/cluster/probe").await.ok()["manages"], true);
    assert_eq!(reader.get("/v1/cluster/probe").await.ok()["manages"], false);
    assert_eq!(reader.put(&change(1, "killed"), "").await.problem(), (403, "forbidden"));
    // The server that stays must know the rules.
    let applied = |member: &Value| member["status"]["applied_index"].as_u64();
    let ruled = members(&status_when(&manager, is_whole).await).iter().filter_map(applied).max();
    status_when(&manager, |status| members(status).iter().all(|member| applied(member) >= ruled)).await;

    manager.put(&change(1, "killed"), "").await.ok();
    manager.put(&change(2, "frozen"), "").await.ok();
    assert_eq!(manager.put(&change(3, "isolated"), "").await.problem(), (409, "refused"));
    assert_eq!(manager.put(&change(1, "frozen"), "").await.problem(), (409, "refused"));
    assert_eq!(manager.put(&change(9, "frozen"), "").await.problem(), (404, "not-found"));
    status_when(&reader, |status| answering(status) == 1 && status["leader"].is_null()).await;
    assert_eq!(reader.put(&change(1, "running"), "").await.problem(), (403, "forbidden"));
    assert_eq!(reader.get("/v1/dev/servers").await.problem(), (403, "forbidden"));
    let servers = manager.put(&change(1, "running"), "").await.ok();
    let running = servers["servers"].as_array().unwrap().iter().filter(|it| it["condition"] == "running");
    assert_eq!(running.count(), 2);
    status_when(&manager, |status| status["leader"].is_u64()).await;
    controls.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_restarted_server_without_rules_neither_locks_the_manager_out_nor_lets_a_reader_in() {
    let (atomix, controls, http) = controlled(5).await;
    let [manager, reader] = add_rules(&atomix).await.map(|token| http.with_token(&token));
    let applied = |member: &Value| member["status"]["applied_index"].as_u64();
    let ruled = members(&status_when(&manager, |status| answering(status) == 5).await)
        .iter()
        .filter_map(applied)
        .max();
    status_when(&reader, |status| {
        answering(status) == 5 && members(status).iter().all(|it| applied(it) >= ruled)
    })
    .await;
    // The server that has applied most must stay, so the kills of some are refused.
    let mut killed = Vec::new();
    for server in 1..=5 {
        if manager.put(&change(server, "killed"), "").await.status == 200 {
            killed.push(server);
        }
    }
    let survivor = (1..=5).find(|server| !killed.contains(server)).unwrap();
    manager.put(&change(killed[0], "running"), "").await.ok();
    assert_ne!(reader.put(&change(killed[1], "running"), "").await.status, 200);
    if killed.len() == 4 {
        // If the survivor still leads, the restarted server may have learned the rules from it by now.
        let reply = manager.put(&change(survivor, "killed"), "").await;
        if reply.status != 200 {
            assert_eq!(reply.problem(), (409, "refused"));
        }
        assert_ne!(reader.put(&change(killed[1], "running"), "").await.status, 200);
    }
    manager.put(&change(killed[1], "running"), "").await.ok();
    controls.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn polling_opens_no_connections_and_causes_no_denials() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    assert_eq!(http.get("/v1/dev/servers").await.problem(), (404, "no-route"));
    let [_, reader] = add_rules(&atomix).await.map(|token| http.with_token(&token));
    // The anonymous client that added the rules causes denials until it gives up.
    atomix.states().wait_for(|state| *state == ClientState::Ended).await.unwrap();
    assert_eq!(reader.get("/v1/cluster/probe").await.ok()["manages"], false);
    let gauge = |status: &Value, name: &str| status["members"][0]["status"]["gauges"][name].as_u64().unwrap();
    let first = status_when(&reader, |status| answering(status) == 1).await;
    let queries = |status: &Value| status["members"][0]["status"]["counters"]["queries_answered"].as_u64();
    let mut last = first.clone();
    for _ in 0..3 {
        reader.get("/v1/cluster/probe").await.ok();
        last = status_when(&reader, |status| queries(status) > queries(&last)).await;
    }
    assert_eq!((&last["controls"], &last["members"][0]["status"]["version"]), (&json!(false), &Value::Null));
    assert_eq!(gauge(&last, "requests_denied_total"), gauge(&first, "requests_denied_total"));
    assert!(gauge(&last, "connections") <= gauge(&first, "connections"));
    assert_eq!(reader.get("/v1/cluster/resources").await.problem(), (403, "forbidden"));
    assert_eq!(reader.get("/v1/cluster/resources?under=/shop/").await.ok()["resources"], json!([]));
    assert_eq!(reader.delete("/v1/cluster/session?id=1").await.problem(), (403, "forbidden"));
    assert_eq!(reader.post("/v1/cluster/revoke/shop/a?token=1", "").await.problem(), (403, "forbidden"));
    assert_eq!(reader.delete("/v1/cluster/resource/shop/a").await.problem(), (403, "forbidden"));
}

#[tokio::test(start_paused = true)]
async fn a_revocation_hits_only_the_named_grant() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let guard = atomix.lock("/jobs/nightly").await.unwrap().lock().await.unwrap();
    let listed = http.get("/v1/cluster/participants?under=/jobs").await.ok();
    let holder = &listed["participants"][0];
    let token = u64::from(guard.token());
    assert_eq!(
        (&holder["role"], &holder["token"], &listed["total"]),
        (&json!("holder"), &json!(token), &json!(1))
    );

    let revoke = |query: String| format!("/v1/cluster/revoke/jobs/nightly?{query}");
    assert_eq!(http.post(&revoke(String::new()), "").await.problem(), (400, "malformed"));
    assert_eq!(
        http.post(&revoke(format!("token={}", token + 1)), "").await.problem(),
        (412, "condition-failed")
    );
    assert_eq!(http.delete("/v1/cluster/resource/jobs/nightly").await.problem(), (409, "refused"));
    assert_eq!(guard.loss(), None);
    let revoked = http.post(&revoke(format!("token={token}&grace_ms=60000")), "").await.ok();
    assert_eq!(revoked["holders"][0]["session"], holder["session"]);
    guard.lost().await;
    assert_eq!(guard.loss(), Some(Loss::Revoked));
}

#[tokio::test(start_paused = true)]
async fn sessions_are_listed_and_ended() {
    let World { atomix, http, cluster, .. } = World::new(1).await;
    let guard = atomix.lock("/lock").await.unwrap().lock().await.unwrap();
    let id = atomix.session().await.unwrap().id();
    let first = http.get("/v1/cluster/sessions?limit=1").await.ok();
    assert_eq!((&first["sessions"][0]["session"], &first["total"]), (&json!(id.0), &json!(2)));
    let second = http.get(&format!("/v1/cluster/sessions?page={}", first["next"])).await.ok();
    let own = &second["sessions"][0];
    assert_eq!((&own["own"], &second["next"]), (&json!(true), &Value::Null));
    assert_eq!(http.get("/v1/cluster/doctor").await.ok()["survives"], 0);

    let uri = format!("/v1/cluster/session?id={id}");
    assert_eq!(http.get(&uri).await.ok()["participants"][0]["path"], "/lock");
    assert_eq!(http.delete(&uri).await.status, 202);
    guard.lost().await;
    assert_eq!(http.delete("/v1/cluster/session?id=999999").await.problem(), (404, "not-found"));

    // The only session that an operator can't end is the one that carries nothing but such actions.
    let acting =
        cluster.client().await.unwrap().sessions().await.unwrap().into_iter().map(|session| session.client);
    let is_acting = |client: &atomix::overview::ClientInfo| {
        client.reported.as_ref().is_some_and(|it| it.label.contains("operator"))
    };
    let acting = Vec::from_iter(acting.filter(is_acting));
    assert_eq!(http.delete(&format!("/v1/cluster/session?id={}", acting[0].session)).await.problem().0, 409);
    assert_eq!(http.delete(&format!("/v1/cluster/session?id={}", own["session"])).await.status, 202);
}

#[tokio::test(start_paused = true)]
async fn resources_are_paged_sampled_and_deleted() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    atomix.set::<u32>("/a").await.unwrap().add(&7).await.unwrap();
    atomix.multimap::<String, u32>("/a/b").await.unwrap().put("key", &8).await.unwrap();
    http.put("/v1/numbers/value/a/c", 1).await.ok();
    http.put("/v1/numbers/value/ab", 1).await.ok();
    let mut paths = Vec::new();
    let mut next = json!("");
    while let Some(page) = next.as_str() {
        let page = http.get(&format!("/v1/cluster/resources?under=a&limit=1&page={page}")).await.ok();
        paths.push(page["resources"][0]["path"].clone());
        next = page["next"].clone();
    }
    assert_eq!(paths, ["/a", "/a/b", "/a/c"]);
    assert_eq!(http.get("/v1/cluster/resources?under=a//b").await.problem(), (400, "malformed"));

    assert_eq!(http.get("/v1/cluster/sample/a").await.ok()["elements"], json!([{"value": 7}]));
    assert_eq!(
        http.get("/v1/cluster/sample/a/b").await.ok()["elements"],
        json!([{"key": "key", "value": 8}])
    );
    assert_eq!(http.get("/v1/cluster/sample/a/c").await.problem(), (409, "wrong-kind"));
    assert_eq!(http.delete("/v1/cluster/resource/a").await.status, 204);
    assert_eq!(http.delete("/v1/cluster/resource/a").await.problem(), (404, "not-found"));
    assert_eq!(http.get("/v1/cluster/sample/a").await.problem(), (404, "not-found"));
}
