//! Tests that callers get the permissions that the ACL gives them, and never the gateway's own permissions.

use std::collections::BTreeSet;

use atomix::guests::Reception;
use atomix::{AccessToken, Atomix, Cluster, MemberKind, Replica, Right, new_token};
use atomix_http::Gateway;
use serde_json::json;

use crate::operators::add_rules;
use crate::support::{Http, World, sample, serve};

/// A cluster with rules, and a gateway over a client that may do everything.
struct Ruled {
    world: World,
    manager: Atomix,
    manager_token: AccessToken,
    router: axum::Router,
    http: Http,
}

impl Ruled {
    async fn new() -> Self {
        let world = World::new(1).await;
        let manager_token = new_token().unwrap();
        let rules = world.atomix.permissions().await.unwrap();
        rules.add_token("manager", &manager_token).await.unwrap();
        let builder = world.cluster.client_builder().token(manager_token.clone());
        let manager = builder.connect(world.cluster.addresses()).await.unwrap();
        manager.permissions().await.unwrap().add("manager", &[Right::Manage], "/").await.unwrap();
        let router = Gateway::builder(&manager).insecure().build().router();
        Ruled { world, manager, manager_token, http: serve(router.clone()).await, router }
    }

    /// Returns a caller with a new token, and the id of that token.
    async fn caller(&self, name: &str, rights: &[Right], prefix: &str) -> (Http, u64) {
        let token = new_token().unwrap();
        let rules = self.manager.permissions().await.unwrap();
        let id = rules.add_token(name, &token).await.unwrap();
        if !rights.is_empty() {
            rules.add(name, rights, prefix).await.unwrap();
        }
        (self.http.with_token(&token), id)
    }
}

/// Returns the paths of a router. axum lists them only in its debug output.
fn paths_of(router: &axum::Router) -> BTreeSet<String> {
    let debug = format!("{router:?}");
    let texts = debug.split('"').skip(1).step_by(2);
    texts.filter(|text| text.starts_with('/') && !text.contains("__private")).map(String::from).collect()
}

// Threat: A caller of the HTTP API uses the rights of the server.
#[tokio::test(start_paused = true)]
async fn a_caller_without_rights_is_refused_on_every_route() {
    let ruled = Ruled::new().await;
    let (api, files): (Vec<_>, Vec<_>) =
        paths_of(&ruled.router).into_iter().partition(|path| path.starts_with("/v1/"));
    let description = ruled.http.with_token(&ruled.manager_token).get("/v1/openapi.json").await.ok();
    let described = BTreeSet::from_iter(description["paths"].as_object().unwrap().keys().cloned());
    assert_eq!(BTreeSet::from_iter(api.iter().map(|path| path.replace("{*", "{"))), described);

    let callers = [
        (ruled.http.clone(), 401),
        (ruled.http.with_token(&new_token().unwrap()), 401),
        (ruled.http.with("authorization", "Basic bWFuYWdlcjo="), 401),
        (ruled.caller("without-a-rule", &[], "").await.0, 403),
    ];
    for path in &api {
        let uri = path.replace(['{', '}', '*'], "");
        for method in ["GET", "HEAD", "PUT", "POST", "DELETE", "PATCH"] {
            for (caller, status) in &callers {
                assert_eq!(caller.send(method, &uri, "").await.status, *status, "{method} {path}");
            }
        }
    }
    for path in &files {
        let reply = ruled.http.get(path).await;
        let is_static = ["text/html", "text/css", "text/javascript", "image/"];
        assert!(is_static.iter().any(|kind| reply.header("content-type").starts_with(kind)), "{path}");
    }
    println!("{} paths are refused; {} are files of the dashboard", api.len(), files.len());
}

// Threat: A caller of the HTTP API uses the rights of the server.
#[tokio::test(start_paused = true)]
async fn rights_at_another_prefix_open_no_resource() {
    let ruled = Ruled::new().await;
    let (caller, _) = ruled.caller("neighbour", &[Right::Manage], "/elsewhere").await;
    let description = caller.get("/v1/openapi.json").await.ok();
    let session = caller.post("/v1/sessions", json!({"ttl_ms": 60_000})).await;
    let caller = caller.with("atomix-session", session.json["session"].as_str().unwrap());
    let mut wrong = Vec::new();
    for (path, item) in
        description["paths"].as_object().unwrap().iter().filter(|(path, _)| path.contains("{path}"))
    {
        for (method, operation) in item.as_object().unwrap() {
            let mut uri = path.replace("{path}", "secret?");
            for parameter in operation["parameters"].as_array().unwrap() {
                let is_needed = parameter["required"] == true
                    || ["id", "grant", "every_ms"].contains(&parameter["name"].as_str().unwrap())
                    || (parameter["name"] == "after" && path.contains("/rewind/"));
                if parameter["in"] == "query" && is_needed {
                    let value = sample(&description, &parameter["schema"]).to_string();
                    uri += &format!("&{}={}", parameter["name"].as_str().unwrap(), value.trim_matches('"'));
                }
            }
            let body = operation.pointer("/requestBody/content/application~1json/schema");
            let body = body.map(|schema| sample(&description, schema).to_string()).unwrap_or_default();
            let body = if path.contains("/exchange/") { json!({"take": ["1"]}).to_string() } else { body };
            let caller =
                if path.contains("/take/") { caller.with("idempotency-key", "1") } else { caller.clone() };
            let reply = caller.send(&method.to_uppercase(), &uri, body).await;
            // A release needs no right, and the session has got no grant that it could name.
            let reports =
                ["/done/", "/extend/", "/tasks/fail/", "/postpone/", "/shards/fail/", "/queues/release/"];
            let is_report = reports.iter().any(|step| path.contains(step));
            if reply.status != if uri.contains("&grant=") && !is_report { 404 } else { 403 } {
                wrong.push(format!("{method} {uri}: {}", reply.json));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(ruled.manager.exists("/secret").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_reader_reads_and_learns_which_right_it_lacks() {
    let ruled = Ruled::new().await;
    let (writer, _) = ruled.caller("writer", &[Right::Write], "/shop").await;
    let (reader, _) = ruled.caller("reader", &[Right::Read], "/shop").await;
    let entry = "/v1/maps/entry/shop/prices?key=tea";
    writer.put(entry, 3).await.ok();
    assert_eq!(reader.get(entry).await.ok(), 3);
    let refused = reader.put(entry, 0).await;
    assert_eq!(refused.problem(), (403, "forbidden"));
    assert!(refused.json["detail"].as_str().unwrap().contains("write"), "{refused:?}");
    assert_eq!(reader.get(entry).await.ok(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_removed_token_ends_streams_and_opens_nothing() {
    let ruled = Ruled::new().await;
    let (caller, token) = ruled.caller("leaver", &[Right::Write], "/").await;
    caller.put("/v1/maps/entry/m?key=k", 1).await.ok();
    let mut events = caller.events("/v1/maps/events/m").await;
    events.expect("ready").await;
    ruled.manager.permissions().await.unwrap().remove_token(token).await.unwrap();
    ruled.manager.map::<String, u8>("/m").await.unwrap().put("k", &2).await.unwrap();
    events.expect("end").await;
    assert_eq!(caller.get("/v1/maps/entry/m?key=k").await.problem(), (401, "unauthenticated"));
    assert_eq!(caller.get("/v1/maps/events/m").await.problem(), (401, "unauthenticated"));
}

// Threat: A caller of the HTTP API uses the rights of the server.
#[tokio::test]
async fn a_token_inside_the_programs_transport_is_not_lent() {
    let ruled = Ruled::new().await;
    let transport = atomix::Credentials::new().token(ruled.manager_token.clone()).transport().unwrap();
    let atomix =
        Atomix::builder().transport(transport).connect(ruled.world.cluster.addresses()).await.unwrap();
    let http = serve(Gateway::builder(&atomix).insecure().build().router()).await;
    assert_eq!(http.put("/v1/values/value/v", 1).await.problem(), (401, "unauthenticated"));
}

#[tokio::test(start_paused = true)]
async fn a_caller_whose_rule_returns_streams_again_after_a_gap() {
    let ruled = Ruled::new().await;
    let (caller, _) = ruled.caller("returner", &[Right::Write], "/").await;
    let mut events = caller.events("/v1/topics/events/t").await;
    events.expect("ready").await;
    let rules = ruled.manager.permissions().await.unwrap();
    rules.remove("returner", &[Right::Write], "/").await.unwrap();
    events.expect("end").await;
    rules.add("returner", &[Right::Write], "/").await.unwrap();
    let mut events = caller.with("last-event-id", &events.last_id).events("/v1/topics/events/t").await;
    events.expect("gap").await;
    caller.post("/v1/topics/messages/t", 1).await.ok();
    assert_eq!(events.expect("message").await, 1);
}

/// Stops a cluster of three servers, and starts only the first one again.
pub(crate) async fn restart_without_a_leader(cluster: &mut Cluster) {
    let applied = (0..3).map(|server| cluster.replica(server).unwrap().status().applied_index).max();
    let mut first = cluster.replica(0).unwrap().statuses();
    first.wait_for(|status| Some(status.applied_index) >= applied).await.unwrap();
    cluster.stop(0).await.unwrap();
    for server in [1, 2] {
        cluster.kill(server).await.unwrap();
    }
    cluster.restart(0).await.unwrap();
}

/// Checks that no route gives a caller anything but the problem that asks it to retry or to sign in.
async fn check_unconfirmed(world: &World, caller: &Http) {
    for path in paths_of(&world.gateway.router()).iter().filter(|path| path.starts_with("/v1/")) {
        let reply = caller.get(&path.replace(['{', '}', '*'], "")).await;
        assert_eq!((reply.status, &reply.json["reason"]), (503, &json!("credentials-unconfirmed")), "{path}");
    }
}

// Threat: A caller of the HTTP API uses the rights of the server.
#[tokio::test(start_paused = true)]
async fn a_restarted_server_applies_the_rules_before_there_is_a_leader() {
    let mut world = World::new(3).await;
    let [manager, _] = add_rules(&world.atomix).await;
    restart_without_a_leader(&mut world.cluster).await;
    check_unconfirmed(&world, &world.http).await;
    check_unconfirmed(&world, &world.http.with_token(&new_token().unwrap())).await;
    assert!(world.http.with_token(&manager).get("/v1/cluster/status").await.ok()["leader"].is_null());
    let address = world.cluster.addresses().remove(0);
    assert!(atomix::cluster_status_over(world.cluster.transport(), address).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_restarted_cluster_without_rules_shows_its_status_before_there_is_a_leader() {
    let mut world = World::new(3).await;
    restart_without_a_leader(&mut world.cluster).await;
    assert!(world.http.get("/v1/cluster/status").await.ok()["leader"].is_null());
}

#[tokio::test(start_paused = true)]
async fn a_reserve_member_lets_a_caller_in_only_if_the_voters_do() {
    let cluster = Cluster::dev(1).await.unwrap();
    let data = tempfile::tempdir().unwrap();
    let reserve = Replica::builder("reserve:1").transport(cluster.transport()).host(cluster.host());
    let reserve = reserve
        .data_dir(data.path())
        .member_kind(MemberKind::Reserve)
        .join(cluster.addresses())
        .await
        .unwrap();
    reserve.statuses().wait_for(|status| status.members.len() == 2).await.unwrap();
    let status = async || {
        let reception = Reception::new(cluster.client_builder(), ["reserve:1"]).unwrap();
        serve(Gateway::builder(reception).insecure().build().router())
            .await
            .get("/v1/cluster/status")
            .await
            .status
    };
    assert_eq!(status().await, 200);
    add_rules(&cluster.client().await.unwrap()).await;
    assert_eq!(status().await, 401);
}

#[tokio::test(start_paused = true)]
async fn a_reader_can_neither_resize_nor_schedule_nor_change_a_multimap() {
    let ruled = Ruled::new().await;
    let (owner, _) = ruled.caller("owner", &[Right::Write, Right::Own], "/shop").await;
    let (reader, _) = ruled.caller("reader", &[Right::Read], "/shop").await;
    // A transaction would need the permission to create these resources.
    for absent in ["sets/value/shop/s?value=1", "multimaps/entry/shop/m?key=1&value=1"] {
        assert_eq!(reader.get(&format!("/v1/{absent}")).await.problem(), (404, "not-found"));
    }
    let put = json!({"op": "multimap put", "path": "/shop/m", "key": 1, "value": 1});
    owner.post("/v1/transactions", json!({"then": [put]})).await.ok();
    for (method, write, read) in [
        ("PUT", "semaphores/permits/shop/p", "semaphores/permits/shop/p"),
        ("DELETE", "multimaps/entries/shop/m?key=1", "multimaps/count/shop/m"),
        ("POST", "tasks/schedule/shop/t?name=n&every_ms=1", "tasks/schedules/shop/t"),
    ] {
        let uri = format!("/v1/{write}");
        owner.with("idempotency-key", write).send(method, &uri, "1").await.ok();
        // Let the schedule become due.
        std::thread::sleep(std::time::Duration::from_millis(2));
        assert_eq!(reader.send(method, &uri, "1").await.problem(), (403, "forbidden"), "{uri}");
        reader.get(&format!("/v1/{read}")).await.ok();
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_with_several_rate_limits_needs_the_right_for_each() {
    let ruled = Ruled::new().await;
    let (caller, _) = ruled.caller("writer", &[Right::Write], "/own").await;
    let rate = atomix::Rate::per_hour(1);
    let _other = ruled.manager.rate_limiter("/other", rate).await.unwrap();
    let limit = |path| json!({"path": path, "key": "k", "limit": 1, "period_ms": 3_600_000});
    let route = "/v1/rate-limiters/acquire-all";
    let denied = caller.post(route, json!({"limits": [limit("/own"), limit("/other")]})).await;
    assert_eq!(denied.problem(), (403, "forbidden"));
    assert_eq!(caller.post(route, json!({"limits": [limit("/own")]})).await.ok()["permitted"], true);
}
