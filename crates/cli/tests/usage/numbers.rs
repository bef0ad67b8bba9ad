//! Tests that JSON output remains exact in languages that parse numbers as floats.
//!
//! These tests use a restored cluster, because its IDs exceed 2^53. The `--json` test in `options` applies
//! the same check to every client command.

use atomix_cli::cluster::{Cluster, free_addresses, until};
use atomix_http::json::MAX_EXACT;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use crate::support::http::{ask, open_session, send};
use crate::support::jobs::listed;
use crate::support::run::WAIT;
use crate::support::servers::cluster_with;
use crate::support::shell::Shell;

const SUBMISSION: &str = r#"{"then":[{"op":"tasks\u0020submit","path":"/t","value":7}]}"#;
const ELEMENTS: &str = r#"{"then":[{"op":"set add","path":"/sets","value":7,"ttl":"3650d"},
    {"op":"multimap put","path":"/multimaps","key":7,"value":7}]}"#;

/// Gives each resource a state, and each stream an event with a 7. A path is the noun of its routes.
const WRITES: [(&str, &str); 19] = [
    ("PUT /v1/maps/entry/maps?key=k&ttl_ms=18446744073709551615", "7"),
    ("PUT /v1/values/value/values?ttl_ms=18446744073709551615", "7"),
    ("POST /v1/transactions", ELEMENTS),
    ("POST /v1/ids/next/ids", ""),
    ("POST /v1/numbers/add/numbers", "7"),
    ("POST /v1/topics/messages/topics", "7"),
    ("POST /v1/journals/append/journals", "7"),
    ("PUT /v1/journals/reader/journals?reader=r", ""),
    ("POST /v1/queues/push/queues", "7"),
    ("POST /v1/tasks/submit/tasks", "7"),
    ("POST /v1/tasks/take/tasks?wait_ms=30000", ""),
    ("PUT /v1/locks/holder/locks?wait_ms=30000", ""),
    ("PUT /v1/semaphores/holder/semaphores?permits=2&wait_ms=30000", ""),
    ("PUT /v1/elections/leader/elections?wait_ms=30000", r#"{"data":7}"#),
    ("PUT /v1/groups/members/groups", r#"{"data":7}"#),
    ("PUT /v1/shards/members/shards?wait_ms=30000", r#"{"name":"a","layout":4}"#),
    ("POST /v1/shards/poll/shards", ""),
    ("POST /v1/transactions", SUBMISSION),
    ("PUT /v1/sessions/current", ""),
];

/// Starts a server from a backup, and returns a shell that uses it.
pub(super) async fn restored(flags: &[&str]) -> (Cluster, Shell) {
    let mut cluster = cluster_with(1, flags).await;
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", &cluster.addresses().join(","));
    shell.out("backup first").await;
    cluster.kill(0).await.expect("killed");
    std::fs::remove_dir_all(cluster.directory(0)).expect("removed");
    shell.out(&format!("restore first --data-dir {}", cluster.directory(0).display())).await;
    // Get the waiting period over with quickly, and then restart without the limit on sessions.
    cluster.start_server_under(0, &["env", "ATOMIX_LONGEST_SESSION_TIMEOUT=200ms"]).expect("a server");
    let has_begun = async || {
        // The start of the period follows the leader's no-op entry.
        let status = cluster.status(0).await?;
        (status.applied_index > status.snapshot_index.plus(1)).then_some(status.time)
    };
    let begun = until("a waiting period", WAIT, has_begun).await.expect("a leader");
    let is_over = async || cluster.status(0).await.filter(|it| it.time.since(begun).as_millis() > 300);
    until("the end of the waiting period", WAIT, is_over).await.expect("a leader");
    cluster.kill(0).await.expect("killed");
    cluster.start_server(0).expect("a server");
    cluster.leader(WAIT).await.expect("a leader");
    (cluster, shell)
}

/// Returns the digits of a number that is written as a number or as a string.
fn digits(number: &Value) -> String {
    number.as_str().map_or_else(|| number.to_string(), Into::into)
}

/// Checks that each integer fits into a float, and that each `_text` field repeats its number.
pub(super) fn assert_exact(place: &str, json: &Value) {
    match json {
        Value::Object(fields) => {
            for (name, value) in fields {
                if let Some(text) = fields.get(&format!("{name}_text")).and_then(Value::as_str) {
                    assert_eq!(text, digits(value), "{place}: {name}");
                }
                // Some file systems claim exabytes.
                if !name.starts_with("disk_") {
                    assert_exact(&format!("{place}: {name}"), value);
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| assert_exact(place, item)),
        _ => assert!(json.as_u64() <= Some(MAX_EXACT), "{place}: JavaScript rounds {json}"),
    }
}

/// Returns the JSON of a request that must succeed, after its check.
async fn checked(address: &str, request: &str, headers: &str, body: &str) -> Value {
    let reply = ask(address, request, headers, body).await;
    assert!(reply.starts_with("HTTP/1.1 2"), "{request}: {reply}");
    let (_, body) = reply.split_once("\r\n\r\n").expect("a body");
    let json: Value = if body.is_empty() { Value::Null } else { serde_json::from_str(body).expect(&reply) };
    assert_exact(request, &json);
    json
}

/// Returns a request for each route that reads.
fn reads(description: &Value) -> Vec<String> {
    let mut requests = Vec::new();
    for (path, item) in description["paths"].as_object().expect("routes") {
        if item["get"].is_null() {
            continue;
        }
        let noun = path.split('/').nth(2).expect("a noun");
        let query = match path.trim_end_matches("/{path}") {
            "/v1/maps/entry" | "/v1/maps/ttl" | "/v1/tasks/task" | "/v1/shards/owner" => "?key=k",
            "/v1/sets/value" | "/v1/sets/ttl" => "?value=7",
            "/v1/multimaps/entry" | "/v1/multimaps/ttl" => "?key=7&value=7",
            "/v1/rate-limiters/peek" => "?key=k&limit=9007199254740991&period_ms=1",
            "/v1/journals/reader" => "?reader=r",
            "/v1/tasks/outcome" | "/v1/tasks/status" | "/v1/tasks/history" | "/v1/tasks/events" => {
                "?id={task}"
            }
            "/v1/tasks/list" => "?state=waiting",
            "/v1/cluster/session" => "?id={session}",
            _ => "",
        };
        requests.push(format!("GET {}{query}", path.replace("{path}", noun)));
    }
    requests
}

#[tokio::test]
async fn each_read_and_stream_of_a_restored_cluster_is_exact() {
    let address = &free_addresses(1).expect("a port").remove(0);
    let (_cluster, shell) = restored(&["--http", address.as_str()]).await;
    shell.out("set add /cluster 7").await;
    shell.out("shards set /shards --shards 4").await;
    shell
        .out("journal create /journals --max-age 1h --max-bytes 18446744073709551615 --when-full reject")
        .await;
    let session = open_session(address, r#"{"ttl_ms":600000}"#).await;
    let reads = reads(&checked(address, "GET /v1/openapi.json", "", "").await);
    let submission = "POST /v1/tasks/submit/tasks?key=k&keep_outcome=true&delay_ms=18446744073709551615";
    let kept = checked(address, submission, "", "7").await;
    let task = kept["id"].as_str().expect("a large ID is a string");
    let reads = Vec::from_iter(reads.iter().map(|request| request.replace("{task}", task)));
    let mut streams = Vec::new();
    for request in reads.iter().filter(|request| request.contains("/events/")) {
        let mut lines = BufReader::new(send(address, request, "", "").await).lines();
        assert_eq!(lines.next_line().await.expect(request).as_deref(), Some("HTTP/1.1 200 OK"), "{request}");
        streams.push((request, lines));
    }
    for (request, body) in WRITES {
        let key = if request.contains("/take/") { "idempotency-key: 1\r\n" } else { "" };
        checked(address, request, &format!("atomix-session: {session}\r\n{key}"), body).await;
    }
    for (request, mut lines) in streams {
        loop {
            let line = timeout(WAIT, lines.next_line()).await.expect(request).expect("read").expect("a line");
            let Some(data) = line.strip_prefix("data: ") else { continue };
            assert_exact(request, &serde_json::from_str::<Value>(data).expect("JSON"));
            if data.contains('7') || data.contains(task) {
                break;
            }
        }
    }
    let lock = checked(address, "GET /v1/locks/holder/locks", "", "").await;
    let holder = lock["holders"][0]["session"].to_string();
    for request in reads.iter().filter(|request| !request.contains("/events/")) {
        let request = request.replace("{session}", &holder);
        checked(address, &request, &format!("atomix-session: {session}\r\n"), "").await;
    }
    // These show the token of the task in hand.
    for line in ["holders", "tasks status /tasks", &format!("session show {holder}")] {
        assert_exact(line, &shell.json(&format!("{line} --json")).await);
    }
}

#[tokio::test]
async fn the_text_of_an_id_names_one_task_of_a_batch() {
    let address = &free_addresses(1).expect("a port").remove(0);
    let (mut cluster, shell) = restored(&["--http", address.as_str()]).await;
    shell.write("lines", "a\nb\nc\nd\ne\n");
    shell.out("tasks submit /t --lines lines --attempts 1").await;
    let tasks = listed(&shell).await;
    assert!(digits(&tasks[0]["id"]).parse::<u64>().expect("an ID") > MAX_EXACT, "{tasks:?}");
    let id = |task: usize| tasks[task]["id_text"].as_str().expect("text");
    // This waits for the gateway.
    open_session(address, "{}").await;
    checked(address, &format!("POST /v1/tasks/cancel/t?id={}", id(1)), "", "").await;
    checked(address, &format!("POST /v1/tasks/cancel/t?id_text={}", id(2)), "", "").await;
    let cancel = json!({"then": [{"op": "tasks cancel", "path": "/t", "id": id(3)}]});
    checked(address, "POST /v1/transactions", "", &cancel.to_string()).await;
    shell.out(&format!("tasks cancel /t {}", id(4))).await;
    assert_eq!(shell.json("tasks list /t --json").await["task"], "a");

    shell.run("tasks run /t -- false").await;
    for line in [
        "tasks dead /t",
        "tasks dead /t --long",
        "tasks submit /t f --long",
        &format!("tasks show /t {}", id(0)),
        &format!("txn {SUBMISSION}"),
    ] {
        assert_exact(line, &shell.json(&format!("{line} -o json")).await);
    }
    assert!(shell.out(&format!("txn {SUBMISSION}")).await.contains("\ttrue\n"));
    assert!(shell.json("ids next /ids --json").await.is_string());
    assert!(shell.out("ids next /ids").await.trim().parse::<u64>().is_ok());

    cluster.kill(0).await.expect("killed");
    for verb in ["inspect", "dump"] {
        let printed = shell.out(&format!("log {verb} {} --json", cluster.directory(0).display())).await;
        for json in serde_json::Deserializer::from_str(&printed).into_iter::<Value>() {
            assert_exact(verb, &json.expect("JSON"));
        }
    }
}

/// Returns what a number becomes in a float: printed as JavaScript does, with all digits, and as Lua does.
fn rounded(number: &Value) -> [String; 3] {
    let float: f64 = digits(number).parse().expect("a number");
    let short: f64 = format!("{float:.13e}").parse().expect("a float");
    [float.to_string(), format!("{float:.0}"), short.to_string()]
}

// Rule: L17
#[tokio::test]
async fn a_rounded_token_names_no_task() {
    let address = &free_addresses(1).expect("a port").remove(0);
    let (_cluster, shell) = restored(&["--http", address.as_str()]).await;
    let session = open_session(address, r#"{"ttl_ms":600000}"#).await;
    shell.write("lines", "a\n".repeat(20));
    shell.out("tasks submit /t --lines lines").await;
    let reply = ask(address, &format!("POST /v1/tasks/cancel/t?id={}", 1u64 << 54), "", "").await;
    assert!(reply.contains("`id_text`"), "{reply}");
    for key in 0..2 {
        let headers = format!("atomix-session: {session}\r\nidempotency-key: {key}\r\n");
        let task = checked(address, "POST /v1/tasks/take/t?wait_ms=30000", &headers, "").await;
        assert!(task["task"].is_string() && task["token"].is_string(), "{task}");
        let done = |token: &str| format!(r#"{{"then":[{{"op":"tasks done","path":"/t","token":{token}}}]}}"#);
        // Otherwise tokens would fall when an earlier release restores a backup.
        let [id, token] =
            ["task", "token"].map(|field| digits(&task[field]).parse::<u64>().expect("a number"));
        assert!(token - id < 1_000_000, "the token does not follow the index");
        for token in rounded(&task["token"]) {
            let reply = ask(address, "POST /v1/transactions", "", &done(&token)).await;
            assert!(reply.contains("`token_text`"), "a rounded number names a task: {reply}");
        }
        // The Python package sends the exact number.
        let exact = [digits(&task["token"]), task["token_text"].to_string()];
        checked(address, "POST /v1/transactions", "", &done(&exact[key])).await;
    }
}
