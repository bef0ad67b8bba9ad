//! Tests that the audit log records each operator action.

use std::collections::BTreeSet;
use std::fs::File;

use atomix_cli::cluster::{free_addresses, until};
use serde_json::Value;

use crate::support::process::{Process, spawn};
use crate::support::run::{WAIT, command};
use crate::support::servers::RELAXED_TIMING;
use crate::support::shell::Shell;

/// The commands that need no right `manage`, or that only read with it. A group stands for all its commands.
const UNAUDITED: &str = "demo, dev, map, set, multimap, value, long, ids, txn, lock, election, shards, group, \
    semaphore, barrier, latch, tasks, queue, topic, list, holders, exists, serve, config, doctor, status, restore, \
    rate-limiter, journal, completions, man, \
    log, etcd, cert, import, session list, session show, member list, member plan, upgrade status, permit list";

/// Each other command, its arguments, and the act, the object and the result of its first line. `OTHER` is the address
/// of a second server.
const AUDITED: &[[&str; 5]] = &[
    ["delete", "/users", "delete", "/users", "done"],
    ["delete", "/users --force", "delete-forced", "/users", "unchanged"],
    ["resume", "/kept", "resume", "/kept", "unchanged"],
    ["revoke", "/lock", "revoke", "/lock", "unchanged"],
    ["session end", "999999", "session-end", "session 999999", "unchanged"],
    ["permit add", "app write /app", "permit-add", "app write /app", "done"],
    ["permit remove", "app write /app", "permit-remove", "app write /app", "done"],
    [
        "permit remove",
        "alice manage / --force",
        "permit-remove",
        "alice manage /",
        "refused: this change would leave no client able to change the rules",
    ],
    ["permit token add", "bob", "permit-token-add", " of bob", "done"],
    ["permit token remove", "999999", "permit-token-remove", "token 999999", "unchanged"],
    ["upgrade hold", "", "upgrade-hold", "until an operator", "begun"],
    ["upgrade finish", "", "upgrade-finish", "", "begun"],
    ["backup", "nightly", "backup", "/", "begun"],
    ["export", "/kept --allow-incomplete", "backup", "/", "begun"],
    ["permit clear", "", "permit-clear", "alice manage /", "done"],
    ["member add", "OTHER", "member-change", "add 127.", "begun"],
    ["member demote", "2", "member-change", "make server 2 a learner", "begun"],
    ["member promote", "2", "member-change", "make server 2 a voter", "begun"],
    ["member transfer", "2", "member-transfer", "server 2", "begun"],
    ["member remove", "1", "member-change", "remove server 1", "begun"],
];

/// Starts a server that appends JSON to the file `log`.
fn serve(shell: &Shell, address: &str, options: &str) -> Process {
    let line =
        format!("serve --listen {address} --data-dir {address} --log-format json {RELAXED_TIMING} {options}");
    let mut server = command(&Vec::from_iter(line.split_whitespace()));
    let log = File::options().create(true).append(true).open(shell.path("log")).expect("a file");
    server.current_dir(shell.path("")).stderr(log);
    spawn(server)
}

fn records(shell: &Shell) -> Vec<Value> {
    let log = shell.read("log");
    let whole = log.split_inclusive('\n').filter(|line| line.starts_with('{') && line.ends_with('\n'));
    let lines = whole.map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    lines.filter(|line| line["target"] == "atomix::audit").collect()
}

/// Waits for a record of an act, after so many earlier records.
async fn record_of(shell: &Shell, act: &str, earlier: usize) -> Value {
    let find = async || records(shell).into_iter().skip(earlier).find(|record| record["act"] == act);
    until(act, WAIT, find).await.unwrap_or_else(|_| panic!("no `{act}` in {:#?}", records(shell)))
}

/// Returns the commands that the binary's help lists, but those that are not audited.
async fn commands(shell: &Shell) -> BTreeSet<String> {
    let (mut groups, mut leaves) = (vec![String::new()], BTreeSet::new());
    while let Some(group) = groups.pop() {
        let help = shell.out(&format!("{group} --help")).await;
        let list =
            if group.is_empty() { Some(&*help) } else { help.split_once("Commands:").map(|(_, list)| list) };
        let Some(list) = list else {
            leaves.insert(group);
            continue;
        };
        let rows = list
            .lines()
            .take_while(|line| !line.starts_with("Options"))
            .filter_map(|line| line.strip_prefix("  "));
        let names = rows.filter_map(|row| row.split(' ').next()).filter(|name| !["", "help"].contains(name));
        let names = names.map(|name| format!("{group} {name}").trim().to_owned());
        groups.extend(names.filter(|name| !UNAUDITED.split(", ").any(|other| other == name)));
    }
    leaves
}

/// Starts a server whose manager `alice` is the user of the shell.
async fn managed(address: &str, options: &str) -> (Shell, Process) {
    let mut shell = Shell::new();
    let server = serve(&shell, address, &format!("--bootstrap {address} {options}"));
    shell.export("ATOMIX_CLUSTER", address);
    shell.write("token", shell.out("permit token add alice --timeout 1m").await);
    shell.export("ATOMIX_TOKEN_FILE", "token");
    shell.out("permit add alice manage /").await;
    shell.out("map put /users ada a-private-value").await;
    record_of(&shell, "permit-add", 0).await;
    (shell, server)
}

#[tokio::test]
async fn each_managing_command_has_a_record_with_its_operator() {
    let [address, other] = &free_addresses(2).expect("ports")[..] else { panic!("two addresses") };
    let (mut shell, _server) = managed(address, "").await;
    assert_eq!(commands(&shell).await, AUDITED.iter().map(|row| row[0].to_owned()).collect());
    shell.out("map put /kept k v").await;
    let _other = serve(&shell, other, &format!("--bootstrap {address},{other}"));
    shell.export("ATOMIX_CLUSTER", &format!("{address},{other}"));
    let mut secrets = vec![shell.read("token"), "a-private-value".into()];
    for [name, arguments, act, object, result] in AUDITED {
        let earlier = records(&shell).len();
        let ended = shell.run(&format!("{name} {} --timeout 1m", arguments.replace("OTHER", other))).await;
        assert!(matches!(ended.code, Some(0 | 1)), "{name}: {ended:?}");
        secrets.extend((*name == "permit token add").then_some(ended.out));
        let record = record_of(&shell, act, earlier).await;
        let text = |field: &str| record[field].as_str().unwrap_or_default();
        assert!(text("object").contains(object) && text("result").starts_with(result), "{name}: {record}");
        assert!(text("operator") == "alice" && text("address").starts_with("127."), "{name}: {record}");
    }
    let log = shell.read("log");
    assert!(secrets.iter().all(|secret| !log.contains(secret.trim())));
}

#[tokio::test]
async fn emptying_a_resource_has_a_record_unless_nothing_is_removed() {
    let address = free_addresses(1).expect("a port").remove(0);
    let (shell, _server) = managed(&address, "").await;
    let earlier = records(&shell).len();
    let lines = [
        r#"{"type":"task","path":"/q","value":1}"#,
        r#"{"type":"task","path":"/q","value":2,"dead":true}"#,
        r#"{"type":"long","path":"/n","value":1}"#,
    ];
    shell.write("input", lines.join("\n"));
    let clear = r#"{"op":"map clear","path":"/users"}"#;
    let overflow = r#"{"op":"long add","path":"/n","value":9223372036854775807}"#;
    shell.write("undone", format!(r#"{{"then":[{clear},{overflow}]}}"#));
    shell.write("done", format!(r#"{{"then":[{clear}]}}"#));
    shell.out("import input").await;
    shell.run("txn --file undone").await.check(1, &["then[1]"]);
    for line in ["txn --file done", "queue clear /q", "queue clear /q", "tasks discard /q --all"] {
        shell.out(line).await;
    }
    record_of(&shell, "discard-all", earlier).await;
    let found = records(&shell).split_off(earlier);
    let found =
        found.iter().map(|record| ["act", "object"].map(|field| record[field].as_str().expect("text")));
    assert_eq!(Vec::from_iter(found), [["clear", "/users"], ["clear", "/q"], ["discard-all", "/q"]]);
}

#[tokio::test]
async fn a_restart_repeats_no_record() {
    let address = free_addresses(1).expect("a port").remove(0);
    let (shell, server) = managed(&address, "").await;
    shell.out("delete /users").await;
    server.signal(rustix::process::Signal::TERM);
    server.ended().await.check(0, &[]);
    let _server = serve(&shell, &address, &format!("--bootstrap {address}"));
    shell.out("permit clear --timeout 1m").await;
    record_of(&shell, "permit-clear", 0).await;
    let acts = Vec::from_iter(records(&shell).iter().map(|record| record["act"].clone()));
    assert_eq!(acts, ["permit-token-add", "permit-add", "delete", "permit-clear"]);
}

#[tokio::test]
#[ignore = "needs curl"]
async fn a_record_has_the_address_of_an_http_caller() {
    let [address, http] = &free_addresses(2).expect("ports")[..] else { panic!("two addresses") };
    let (shell, _server) = managed(address, &format!("--http {http}")).await;
    shell.write(
        "headers",
        format!("Authorization: Bearer {}X-Forwarded-For: 192.0.2.7\n", shell.read("token")),
    );
    for (act, request) in [
        ("delete", "DELETE /resource/users"),
        ("revoke", "POST /revoke/lock?token=1"),
        ("session-end", "DELETE /session?id=999999"),
    ] {
        let request = request.replace(' ', &format!(" http://{http}/v1/cluster"));
        let answer = shell.curl(&format!("-H @headers -X {request}")).await;
        assert!(answer.0 < 500, "{answer:?}");
        let record = record_of(&shell, act, 0).await;
        let reported = record["reported"].as_str().unwrap_or_default();
        assert!(record["operator"] == "alice" && reported.contains("192.0.2.7 via 127."), "{record}");
    }
}
