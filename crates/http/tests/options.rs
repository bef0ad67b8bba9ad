//! Tests each shared option on every route that accepts it.
//!
//! The list of routes comes from the OpenAPI description, so new routes are covered automatically. When the
//! tests run at full size, each route is also tried with every combination of its other options.

use atomix::collections::queue::op::SetUndoHandler;
use atomix::collections::queue::{Queue, TaskOptions};
use atomix::resource::{Handle, Sharing};
use atomix::{Atomix, Fencing as _, FencingToken, QueueSettings};
use serde_json::{Value, json};

use crate::support::{Http, Reply, World, sample};

/// One way to call a route.
#[derive(Clone, Debug)]
struct Request {
    method: String,
    /// The resource is named after the route's tag.
    uri: String,
    header: Option<(&'static str, &'static str)>,
    body: String,
}

impl Request {
    async fn send(&self, http: &Http) -> Reply {
        let http = match self.header {
            Some((name, CURRENT)) => http.with(name, http.get(&self.entry()).await.header("etag")),
            Some((name, value)) => http.with(name, value),
            None => http.clone(),
        };
        http.send(&self.method, &self.uri, self.body.clone()).await
    }

    /// Returns the URI of the entry or value that the request writes.
    fn entry(&self) -> String {
        let write_options =
            ["&ttl_ms=600000", "&keep_ttl=true", "&keep_ttl=false", "&keep_types=true", "&keep_types=false"];
        write_options.iter().fold(self.uri.clone(), |uri, option| uri.replace(option, ""))
    }
}

/// Stands for the present `ETag`.
const CURRENT: &str = "current";

/// Returns each route that has a parameter, with all ways to call it without that parameter.
async fn routes_with(http: &Http, option: &str) -> Vec<Vec<Request>> {
    let description = http.get("/v1/openapi.json").await.ok();
    let position = prepare_journal(http).await;
    let mut routes = Vec::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let parameters = operation["parameters"].as_array().map_or(&[][..], Vec::as_slice);
            let has = |name: &str| parameters.iter().any(|parameter| parameter["name"] == name);
            // The tests in `holding` have the routes that need a session. Those in `rate_limiters` have the
            // routes that recognize a retry without replaying its response, and a step needs a task too.
            let is_special =
                ["/v1/rate-limiters/acquire", "/v1/tasks/begin-step/"].iter().any(|it| path.starts_with(it));
            if !has(option) || has("Atomix-Session") || is_special {
                continue;
            }
            let mut uris = vec![path.replace("{path}", operation["tags"][0].as_str().unwrap()) + "?"];
            for parameter in parameters.iter().filter(|one| one["in"] == "query" && one["name"] != option) {
                let name = parameter["name"].as_str().unwrap();
                // The middleware handles this parameter, so it can't interact with a route's own options.
                if name == "tagged" {
                    continue;
                }
                let value = if name.ends_with("_ms") {
                    json!(600_000)
                } else if path.starts_with("/v1/journals/") && name != "reader" {
                    position.clone()
                } else {
                    sample(&description, &parameter["schema"])
                };
                let with =
                    uris.iter().map(|uri| format!("{uri}&{name}={}", value.to_string().trim_matches('"')));
                let with = Vec::from_iter(with);
                uris = if parameter["required"] == true { with } else { [uris, with].concat() };
            }
            let mut headers = vec![None];
            if has("If-Match") && !option.starts_with("If-") {
                headers.extend([("if-match", CURRENT), ("if-match", "*"), ("if-none-match", "*")].map(Some));
            }
            let mut requests = Vec::new();
            for (uri, body) in
                uris.iter().flat_map(|uri| bodies(&description, operation).map(move |body| (uri, body)))
            {
                let request = |header: &_| Request {
                    method: method.to_uppercase(),
                    uri: uri.clone(),
                    header: *header,
                    body: body.clone(),
                };
                requests.extend(headers.iter().map(request));
            }
            routes.push(requests);
        }
    }
    assert!(routes.len() > 1, "{option} is not shared");
    routes
}

fn bodies(description: &Value, operation: &Value) -> impl Iterator<Item = String> + use<> {
    let bodies = match operation.pointer("/requestBody/content/application~1json/schema") {
        None => return vec![String::new()].into_iter(),
        Some(schema) => match schema["$ref"].as_str().and_then(|name| name.rsplit('/').next()) {
            Some("Lifetime") => vec![json!({"ttl_ms": 600_000}), json!({"ttl_ms": null})],
            Some("Transaction") => {
                vec![json!({"then": [{"op": "long add", "path": "/numbers", "value": 1}]})]
            }
            Some("JournalRetention") => {
                vec![json!({"max_age_ms": 86_400_000, "max_bytes": 2 << 20, "when_full": "reject"})]
            }
            // The prepared state has the number 1.
            _ => vec![Some(sample(description, schema)).filter(|body| *body != 1).unwrap_or(json!(2))],
        },
    };
    Vec::from_iter(bodies.iter().map(Value::to_string)).into_iter()
}

const TEXT_KEY: &str = "maps?key=1&json_key=false";
const JSON_KEY: &str = "maps?key=1&json_key=true";

/// Creates a journal and a reader, or restores their settings. Returns the reader's position.
async fn prepare_journal(http: &Http) -> Value {
    let retention = json!({"max_age_ms": 86_400_000, "max_bytes": 1 << 20, "when_full": "reject"});
    http.post("/v1/journals/create/journals", &retention).await.ok();
    http.put("/v1/journals/retention/journals", &retention).await.ok();
    http.put("/v1/journals/reader/journals?reader=1", "").await.ok()["position"].take()
}

/// Gives each kind of data a value, or removes the values.
async fn prepare(http: &Http, has_values: bool) {
    for uri in [
        format!("/v1/maps/entry/{TEXT_KEY}"),
        format!("/v1/maps/entry/{JSON_KEY}"),
        "/v1/values/value/values".into(),
    ] {
        http.put(&uri, 1).await.ok();
        if !has_values {
            http.delete(&uri).await.ok();
        }
    }
    let [of_set, of_multimap] = if has_values { ["add", "put"] } else { ["remove"; 2] };
    let elements = json!({"then": [
        {"op": format!("set {of_set}"), "path": "/sets", "value": 1},
        {"op": format!("multimap {of_multimap}"), "path": "/multimaps", "key": 1, "value": 1},
    ]});
    http.post("/v1/transactions", elements).await.ok();
    http.put("/v1/semaphores/permits/semaphores", 1).await.ok();
    http.post("/v1/tasks/schedule/tasks?name=1&every_ms=9007199254740991", 1).await.ok();
    http.put("/v1/numbers/value/numbers", 1).await.ok();
    http.post("/v1/queues/push/queues", 1).await.ok();
    http.put("/v1/tasks/settings/tasks", json!({})).await.ok();
    prepare_journal(http).await;
}

/// Returns all that the routes can change, with versions.
async fn state(http: &Http) -> Value {
    let mut state = json!({});
    for uri in [
        format!("/v1/maps/entry/{TEXT_KEY}"),
        format!("/v1/maps/entry/{JSON_KEY}"),
        "/v1/values/value/values".into(),
        "/v1/numbers/value/numbers".into(),
        "/v1/multimaps/entries/multimaps".into(),
        "/v1/semaphores/permits/semaphores".into(),
        "/v1/journals/latest/journals?limit=1".into(),
        "/v1/queues/counts/queues".into(),
        "/v1/tasks/counts/tasks".into(),
    ] {
        let mut reply = http.get(&uri).await;
        for changing_with_time in ["longest_wait_ms", "resumes_in_ms", "items"] {
            reply.json.as_object_mut().and_then(|fields| fields.remove(changing_with_time));
        }
        assert!(reply.status == 200 || !uri.contains("counts"), "{uri}: {reply:?}");
        state[uri] = json!([reply.json, reply.headers.get("etag").map(|tag| tag.to_str().unwrap())]);
    }
    state
}

async fn has_lifetime(http: &Http, entry: &str) -> bool {
    let lifetime = http.get(&entry.replace("/entry/", "/ttl/").replace("/value/", "/ttl/")).await;
    !lifetime.ok()["ttl_ms"].is_null()
}

#[tokio::test(start_paused = true)]
async fn each_write_refuses_the_fence_of_an_earlier_holder() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let lock = atomix.lock("/lock").await.unwrap();
    let fenced = |FencingToken { lock, token }| http.with("atomix-fence", &format!("{}.{}", lock.0, token.0));
    let guard = lock.lock().await.unwrap();
    let earlier = fenced(guard.fencing_token());
    guard.unlock().await.unwrap();
    let guard = lock.lock().await.unwrap();
    let present = fenced(guard.fencing_token());
    for route in routes_with(&http, "Atomix-Fence").await {
        let mut successes = 0;
        for request in &route {
            prepare(&http, request.header.is_none_or(|(name, _)| name == "if-match")).await;
            let before = state(&http).await;
            let refused = request.send(&earlier).await;
            assert_eq!(state(&http).await, before, "{request:?}");
            assert!(refused.status >= 400, "{request:?}: {refused:?}");
            if request.send(&present).await.status < 300 {
                assert_eq!(refused.problem(), (409, "fenced"), "{request:?}");
                successes += 1;
            }
        }
        assert!(successes > 0, "{route:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_write_checks_all_of_its_fences_and_responds_as_it_does_with_one() {
    let world = World::new(1).await;
    let (http, other) = (&world.http, &world.other_gateway().await);
    let (outer, inner) = (world.atomix.lock("/a").await.unwrap(), world.atomix.lock("/b").await.unwrap());
    let earlier = inner.lock().await.unwrap();
    let stale = earlier.fencing_token();
    earlier.unlock().await.unwrap();
    let guards = [outer.lock().await.unwrap(), inner.lock().await.unwrap()];
    let [a, b] = guards.each_ref().map(|guard| guard.fencing_token());
    let mut keys = 0..;
    for route in routes_with(http, "Atomix-Fence").await {
        // The small size samples a route with many combinations. A step of 5 still varies each option.
        let step = if route.len() > 16 { test_sizes::pick(5, 1) } else { 1 };
        for (request, has_values) in route.iter().step_by(step).flat_map(|it| [(it, true), (it, false)]) {
            let is_current = request.header.is_some_and(|(_, value)| value == CURRENT);
            let is_submission = request.uri.contains("/submit/");
            if !has_values && (is_current || is_submission) {
                continue;
            }
            prepare(http, has_values).await;
            let expected = request.send(&http.with("atomix-fence", &a.to_string())).await;
            prepare(http, has_values).await;
            let before = state(http).await;
            for fences in [format!("{a},{stale}"), format!("{stale}, {a}")] {
                let refused = request.send(&http.with("atomix-fence", &fences)).await;
                assert!(expected.status >= 400 || refused.problem() == (409, "fenced"), "{request:?}");
            }
            assert_eq!(state(http).await, before, "{request:?}");

            let key = keys.next().unwrap().to_string();
            let fenced =
                |http: &Http| http.with("idempotency-key", &key).with("atomix-fence", &format!("{a}, {b}"));
            let first = request.send(&fenced(http)).await;
            // The earlier submission may have used the task's key.
            let is_duplicate = is_submission && (expected.status, first.status) == (201, 200);
            assert!(first.status == expected.status || is_duplicate, "{request:?}: {first:?}, {expected:?}");
            if !is_current {
                let after = state(http).await;
                let repeat = request.send(&fenced(other)).await;
                assert_eq!((repeat.status, &repeat.json), (first.status, &first.json), "{request:?}");
                assert_eq!(state(http).await, after, "{request:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_write_with_a_key_takes_effect_once() {
    let world = World::new(1).await;
    let (http, other) = (&world.http, &world.other_gateway().await);
    let mut keys = 0..;
    for route in routes_with(http, "Idempotency-Key").await {
        let mut successes = 0;
        // A repeat has the headers of its first request, and the present `ETag` changes.
        let requests =
            route.iter().filter(|request| request.header.is_none_or(|(_, value)| value != CURRENT));
        // The small size samples a route with many combinations. A step of 5 still varies each option.
        let step = if route.len() > 16 { test_sizes::pick(5, 1) } else { 1 };
        for request in requests.step_by(step) {
            prepare(http, true).await;
            let request = Request { uri: with_task(&world.atomix, &request.uri).await, ..request.clone() };
            let key = keys.next().unwrap().to_string();
            let first = request.send(&http.with("idempotency-key", &key)).await;
            let after = state(http).await;
            let repeat = request.send(&other.with("idempotency-key", &key)).await;
            assert_eq!((repeat.status, &repeat.json), (first.status, &first.json), "{request:?}");
            assert_eq!(state(http).await, after, "{request:?}");
            if first.status < 300 {
                assert_eq!(repeat.header("idempotent-replayed"), "true", "{request:?}");
                successes += 1;
            }
        }
        assert!(successes > 0, "{route:?}");
    }
}

/// If a URI names a task by its id, creates a task that fits the route. Returns the URI with that id.
async fn with_task(atomix: &Atomix, uri: &str) -> String {
    if uri.contains("/undo-handler/") {
        add_undo_handler(atomix, "/tasks").await;
    }
    let Some(uri) = uri.strip_suffix("&id=1") else { return uri.into() };
    let path = format!("/tasks-{}", uri.split('/').nth(3).unwrap());
    let tasks = atomix.task_queue::<u8>(&path, QueueSettings::default().attempts(1)).await.unwrap();
    let id = tasks.submit_with(&1, TaskOptions::new()).await.unwrap().id;
    if uri.contains("/skip-undo/") {
        add_undo_handler(atomix, &path).await;
    }
    if ["/revive/", "/discard/", "/skip-undo/"].iter().any(|action| uri.contains(action)) {
        tasks.take().await.unwrap().fail("a test").await.unwrap();
    }
    format!("{}&id={}", uri.replace("/tasks?", &format!("{path}?")), id.0)
}

async fn add_undo_handler(atomix: &Atomix, path: &str) {
    let session = atomix.session().await.unwrap();
    let queue = Handle::<Queue>::open(&session, path, &None, Sharing::Shared).await.unwrap();
    queue.command(&SetUndoHandler { is_on: true }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_write_checks_its_condition() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    for (option, header) in [("If-Match", ("if-match", "\"1\"")), ("If-None-Match", ("if-none-match", "*"))] {
        let requests = routes_with(&http, option).await.into_iter().flatten();
        for request in requests.filter(|request| request.method != "GET") {
            prepare(&http, true).await;
            let before = state(&http).await;
            let refused = Request { header: Some(header), ..request.clone() }.send(&http).await;
            assert_eq!(refused.status, 412, "{request:?} with {header:?}");
            assert_eq!(state(&http).await, before, "{request:?} with {header:?}");
            Request { header: Some(("if-match", CURRENT)), ..request.clone() }.send(&http).await.ok();
            assert_ne!(state(&http).await, before, "{request:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_write_sets_its_time_to_live() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    for request in routes_with(&http, "ttl_ms").await.into_iter().flatten() {
        for lifetime in ["&ttl_ms=600000", ""] {
            let exists = request.header.is_none_or(|(name, _)| name == "if-match");
            prepare(&http, exists).await;
            let stays_permanent = exists && request.uri.contains("keep_ttl=true");
            let written =
                Request { uri: request.uri.clone() + lifetime, ..request.clone() }.send(&http).await;
            // `If-Match` of a value takes no `*`.
            if written.status != 400 || request.header != Some(("if-match", "*")) {
                written.ok();
                let expires = !lifetime.is_empty() && !stays_permanent;
                assert_eq!(has_lifetime(&http, &request.entry()).await, expires, "{request:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_route_with_a_key_in_json_leaves_the_text_key_alone() {
    let World { http, cluster: _cluster, .. } = World::new(1).await;
    let requests = routes_with(&http, "json_key").await.into_iter().flatten();
    let names_entry = |request: &Request| request.uri.contains("&key=") && !request.uri.contains("/events/");
    for request in requests.filter(|request| names_entry(request) && request.header.is_none()) {
        prepare(&http, true).await;
        http.delete(&format!("/v1/maps/entry/{TEXT_KEY}")).await.ok();
        Request { uri: request.uri.clone() + "&json_key=true", ..request.clone() }.send(&http).await.ok();
        assert_eq!(http.get(&format!("/v1/maps/entry/{TEXT_KEY}")).await.status, 404, "{request:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_stream_resumes_at_each_of_its_ids_without_a_loss() {
    let World { atomix, http, cluster: _cluster, .. } = World::new(1).await;
    let election = atomix.election("/elections").await.unwrap();
    let group = atomix.group::<()>("/groups").await.unwrap();
    let set = atomix.set::<i32>("/sets").await.unwrap();
    let multimap = atomix.multimap::<u8, i32>("/multimaps").await.unwrap();
    let mut candidacy = None;
    for route in routes_with(&http, "Last-Event-ID").await {
        let uri = &route[0].uri;
        // A task's stream starts over with its current status instead.
        if uri.starts_with("/v1/tasks/") {
            continue;
        }
        let mut first = http.events(uri).await;
        first.expect("ready").await;
        let mut ids = vec![first.last_id.clone()];
        let mut events = Vec::new();
        for number in 2..7 {
            match uri.split('/').nth(2).unwrap() {
                "maps" => {
                    // One log entry with two events.
                    let put = |key| json!({"op": "map put", "path": "/maps", "key": key, "value": number});
                    http.post("/v1/transactions", json!({"then": [put("a"), put("b")]})).await.ok();
                    events.push(first.next_of_resource().await);
                    ids.push(first.last_id.clone());
                }
                "sets" => _ = set.add(&number).await.unwrap(),
                "multimaps" => _ = multimap.put(&1, &number).await.unwrap(),
                "values" => _ = http.put("/v1/values/value/values", number).await.ok(),
                "numbers" => _ = http.put("/v1/numbers/value/numbers", number).await.ok(),
                "topics" => _ = http.post("/v1/topics/messages/topics", number).await.ok(),
                // An item's age differs between reads, so the tests in `journals` resume these streams.
                "journals" => break,
                "elections" if candidacy.take().is_some() => {}
                "elections" => candidacy = Some(election.on_election().await.unwrap()),
                "groups" if number % 2 == 0 => _ = group.join().await.unwrap(),
                "groups" => _ = group.leave().await.unwrap(),
                other => panic!("add a change that causes an event of {other}"),
            }
            events.push(first.next_of_resource().await);
            ids.push(first.last_id.clone());
        }
        for (position, id) in ids.iter().enumerate() {
            let mut resumed = http.with("last-event-id", id).events(uri).await;
            resumed.expect("ready").await;
            for event in &events[position..] {
                assert_eq!(&resumed.next_of_resource().await, event, "{uri} after {id}");
            }
        }
    }
}
