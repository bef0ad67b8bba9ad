//! Tests `atomix txn`.

use serde_json::{Value, json};

use crate::support::run::{Output, executable, run};
use crate::support::servers::served;
use crate::support::shell::Shell;

/// Exit code if a condition does not hold.
const UNMET: i32 = 10;

async fn txn(shell: &Shell, transaction: Value) -> Output {
    shell.write("t.json", transaction.to_string());
    shell.run("txn --file t.json --json").await
}

/// Returns the report of a transaction that must succeed.
async fn done(shell: &Shell, transaction: Value) -> Value {
    let ended = txn(shell, transaction).await;
    ended.check(0, &[]);
    serde_json::from_str(&ended.out).expect("JSON")
}

/// Returns a part with its further fields.
fn part(op: &str, path: &str, mut fields: Value) -> Value {
    fields["op"] = op.into();
    fields["path"] = path.into();
    fields
}

/// Writes a resource of each kind. Returns the version.
async fn fill(shell: &Shell) -> u64 {
    let then = json!([
        part("map put", "/map", json!({ "key": "ada", "value": "a\tb" })),
        part("map put", "/map", json!({ "key": 7, "value": null, "ttl": "1h" })),
        part("set add", "/set", json!({ "value": "ada", "ttl": "1h" })),
        part("multimap put", "/multi", json!({ "key": "web", "value": 80 })),
        part("value set", "/value", json!({ "value": { "a": 1, "b": u64::MAX } })),
        part("long set", "/long", json!({ "value": 5 })),
        part("long add", "/long", json!({ "value": -7 })),
        part("queue push", "/queue", json!({ "value": "first" })),
        part("topic publish", "/topic", json!({ "value": "news" })),
        part("tasks submit", "/tasks", json!({ "value": "mail", "key": "k", "priority": 3, "delay": "1h" })),
    ]);
    let report = done(shell, json!({ "then": then })).await;
    assert_eq!(report["then"][6], json!({ "value": -2 }));
    assert_eq!(report["then"][8], json!({ "subscriptions": 0 }));
    assert_eq!(report["then"][9]["added"], true);
    report["version"].as_u64().expect("a version")
}

fn reads() -> Value {
    json!([
        part("map get", "/map", json!({ "key": 7 })),
        part("map get", "/map", json!({ "key": "7" })),
        part("map list", "/map", json!({ "prefix": "a" })),
        part("set contains", "/set", json!({ "value": "ada" })),
        part("set list", "/set", json!({})),
        part("multimap get", "/multi", json!({ "key": "web" })),
        part("value get", "/value", json!({})),
        part("long get", "/long", json!({})),
        part("queue peek", "/queue", json!({})),
        part("queue length", "/queue", json!({})),
    ])
}

#[tokio::test]
async fn reads_show_the_state_before_the_effects() {
    let (_cluster, shell) = served().await;
    let version = fill(&shell).await;
    assert_eq!(shell.out("map get /map ada").await, "a\tb\n");
    let task = shell.json("tasks show /tasks --key k --json").await;
    assert!(
        task["task"] == "mail" && task["priority"] == 3 && task["due_in_ms"].as_u64() > Some(0),
        "{task}"
    );
    shell.write("t.json", json!({ "read": reads().as_array().expect("a list")[..4] }).to_string());
    let lines = format!("read[0]\tnull\t{version}\nread[2]\tada\ta\\tb\nread[3]\ttrue\n");
    assert_eq!(shell.out("txn --file t.json").await, lines);

    let then = json!([
        part("queue pop", "/queue", json!({})),
        part("tasks cancel", "/tasks", json!({ "key": "k" })),
        part("map remove", "/map", json!({ "key": 7 })),
        part("map clear", "/map", json!({})),
        part("set remove", "/set", json!({ "value": "ada" })),
        part("multimap remove", "/multi", json!({ "key": "web", "value": 80 })),
        part("value clear", "/value", json!({})),
        part("long add", "/long", json!({ "value": "2" })),
    ]);
    let report = done(&shell, json!({ "then": then, "read": reads() })).await;
    let before = json!([
        { "value": null, "version": version }, null, [{ "key": "ada", "value": "a\tb" }], { "value": true },
        [{ "value": "ada" }], [{ "value": 80 }], { "value": { "a": 1, "b": u64::MAX }, "version": version },
        { "value": -2 }, { "value": "first" }, { "value": 1 },
    ]);
    assert_eq!(report["read"], before);
    let results =
        json!([{ "value": "first" }, { "removed": true }, null, null, null, null, null, { "value": 0 }]);
    assert_eq!(report["then"], results);
    let after =
        json!([null, null, [], { "value": false }, [], [], null, { "value": 0 }, null, { "value": 0 }]);
    let expected = json!({ "done": true, "version": null, "read": after, "then": [] });
    assert_eq!(done(&shell, json!({ "read": reads() })).await, expected);
}

#[tokio::test]
async fn each_condition_can_stop_the_effects() {
    let (_cluster, shell) = served().await;
    let version = fill(&shell).await;
    // The fields with which a condition holds, and those with which it does not.
    let conditions = [
        ("map present", "/map", json!({ "key": 7 }), json!({ "key": "7" })),
        ("map absent", "/map", json!({ "key": "7" }), json!({ "key": 7 })),
        ("map equals", "/map", json!({ "key": 7, "value": null }), json!({ "key": 8, "value": null })),
        ("map version", "/map", json!({ "key": 7, "version": version }), json!({ "key": 7, "version": 1 })),
        ("set present", "/set", json!({ "value": "ada" }), json!({ "value": "bob" })),
        ("set absent", "/set", json!({ "value": "bob" }), json!({ "value": "ada" })),
        (
            "multimap present",
            "/multi",
            json!({ "key": "web", "value": 80 }),
            json!({ "key": "web", "value": 1 }),
        ),
        (
            "multimap absent",
            "/multi",
            json!({ "key": "web", "value": 1 }),
            json!({ "key": "web", "value": 80 }),
        ),
        (
            "value equals",
            "/value",
            json!({ "value": { "a": 1.0, "b": u64::MAX } }),
            json!({ "value": { "a": 1 } }),
        ),
        ("value version", "/value", json!({ "version": version }), json!({ "version": version + 1 })),
        ("long equals", "/long", json!({ "value": -2 }), json!({ "value": 2 })),
    ];
    let mut holding =
        Vec::from_iter(conditions.iter().map(|(op, path, holds, _)| part(op, path, holds.clone())));
    holding.push(part("value absent", "/none", json!({})));
    let failing = conditions.map(|(op, path, _, fails)| part(op, path, fails));
    let then = json!([part("long add", "/count", json!({ "value": 1 }))]);
    for (position, fails) in
        failing.into_iter().chain([part("value absent", "/value", json!({}))]).enumerate()
    {
        let mut all = holding.clone();
        all[position] = fails;
        let ended = txn(&shell, json!({ "if": all, "then": then })).await;
        ended.check(UNMET, &[&format!("if[{position}] ("), "does not hold"]);
        assert_eq!(ended.out, format!("{{\"done\":false,\"unmet\":\"if[{position}]\"}}\n"));
    }
    assert_eq!(done(&shell, json!({ "if": holding, "then": then })).await["then"][0]["value"], 1);

    shell.out(r#"map put /map "k" {"b":2,"a":1} --json"#).await;
    let reordered = part("map equals", "/map", json!({ "key": "k", "value": { "a": 1, "b": 2 } }));
    done(&shell, json!({ "if": [reordered] })).await;
}

#[tokio::test]
async fn a_refusal_names_its_part_and_leaves_nothing_behind() {
    let (_cluster, shell) = served().await;
    shell.out("long set /full 9223372036854775807").await;
    shell.out("tasks configure /bounded --capacity 1").await;
    let listed = shell.out("list").await;
    let put = part("map put", "/new", json!({ "key": 1, "value": 1 }));
    let push = part("queue push", "/bounded", json!({ "value": 1 }));
    for (last, words) in [
        (part("long add", "/full", json!({ "value": 1 })), "then[2] (long add /full): not done"),
        (push.clone(), "then[2] (queue push /bounded): not done"),
        (
            part("set add", "/full", json!({ "value": 1 })),
            "then[2] (set add /full): /full is a long, not a set",
        ),
        (part("map clear", "/users/", json!({})), "then[2] (map clear /users/): not a path"),
        (
            part("value set", "/v", json!({ "value": "x".repeat(1 << 20) })),
            "then[2] (value set /v): not done",
        ),
    ] {
        txn(&shell, json!({ "read": reads(), "then": [put, push, last] })).await.check(1, &[words]);
    }
    let present = part("set present", "/set", json!({ "value": 1 }));
    txn(&shell, json!({ "if": [present], "then": [put] })).await.check(UNMET, &["if[0]"]);
    done(&shell, json!({ "read": reads() })).await;
    assert_eq!(shell.out("list").await, listed);
    assert_eq!(shell.out("queue status /bounded").await, "0 ready, 0 in hand, 0 dead\n");
}

#[tokio::test]
async fn a_job_writes_only_while_it_has_its_grant() {
    let (_cluster, shell) = served().await;
    let job = r#"printf '{"if": [{"op": "%s held", "path": "/%s", "token": "%s"}], "then": [%s]}' "$1" "$1" \
        "$ATOMIX_LOCK_TOKEN$ATOMIX_EPOCH$ATOMIX_TASK_TOKEN" '{"op": "long add", "path": "/n", "value": 1}' >"$1"
        exec "$2" txn <"$1""#;
    shell.write("job", job);
    // A further task keeps the queue.
    shell.write("lines", "a\nb\n");
    shell.out("tasks submit /tasks --lines lines").await;
    for kind in ["lock", "election", "tasks"] {
        shell.out(&format!("{kind} run /{kind} -- sh job {kind} {}", executable().display())).await;
        shell
            .run(&format!("txn --file {kind}"))
            .await
            .check(UNMET, &[&format!("if[0] ({kind} held /{kind})")]);
    }
    assert_eq!(shell.out("long get /n").await, "3\n");
}

#[tokio::test]
async fn the_source_and_the_encoding_change_nothing() {
    let (cluster, shell) = served().await;
    let text = r#"{
        "then": [{"op": "multimap put", "path": "m", "key": "zoë", "value": N}]
    }"#;
    let numbered = |number: u8| text.replace('N', &number.to_string()).replace('\n', "\r\n");
    let marked = |number| format!("\u{feff}{}", numbered(number));
    let utf16 =
        |number, unit: fn(u16) -> [u8; 2]| Vec::from_iter(marked(number).encode_utf16().flat_map(unit));
    for bytes in [marked(1).into_bytes(), utf16(2, u16::to_le_bytes), utf16(3, u16::to_be_bytes)] {
        shell.write("t.json", bytes);
        shell.out("txn --file t.json").await;
    }
    run(&["txn", &numbered(4), "--cluster", &cluster.addresses()[0]]).await.check(0, &[]);
    let mut piped = shell.start("txn -");
    piped.type_in(&marked(5)).await;
    piped.close_stdin();
    piped.ended().await.check(0, &[]);

    shell.run("txn t.json").await.check(2, &["--file t.json"]);
    shell.run("txn --file missing.json").await.check(1, &["can't read missing.json"]);
    shell.write("t.json", numbered(6).replacen('{', r#"{"iff": [],"#, 1));
    shell.run("txn --file t.json").await.check(2, &["did you mean \"if\"?"]);
    assert_eq!(shell.out("multimap get /m zoë").await, "1\n2\n3\n4\n5\n");
}

#[tokio::test]
async fn many_resources_are_opened_together_and_the_first_failure_is_reported() {
    let (_cluster, shell) = served().await;
    let add = |number| part("long add", &format!("/usage/{number}"), json!({ "value": 1 }));
    let mut then = Vec::from_iter((0..300).map(add));
    let syncs = async || shell.json("status --json").await["servers"][0]["counters"]["syncs"].as_u64();
    let before = syncs().await.expect("a number");
    done(&shell, json!({ "then": then })).await;
    assert!(syncs().await.expect("a number") - before < 150);

    for position in [280, 270] {
        then[position] = part("set add", "/usage/0", json!({ "value": 1 }));
    }
    let refused = txn(&shell, json!({ "then": then })).await;
    assert!(refused.err.contains("then[270]"), "{}", refused.err);
    assert_eq!(shell.out("long get /usage/299").await, "1\n");
}
