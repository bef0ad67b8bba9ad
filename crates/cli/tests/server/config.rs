//! Tests the precedence and validation of server settings, and the examples in `docs/operations/deploy`.

use crate::support::shell::Shell;

const FILE: &str = "listen = '127.0.0.1:1'\nbootstrap = ['127.0.0.1:1', '127.0.0.1:2']\ndata-dir = 'dätä'\n";

#[track_caller]
fn has_rows(table: &str, rows: &[&str]) {
    for row in rows {
        assert!(
            table.lines().any(|line| line.split_whitespace().eq(row.split(' '))),
            "`{row}` is not in\n{table}"
        );
    }
}

#[tokio::test]
async fn later_layers_override_earlier_ones() {
    let mut shell = Shell::new();
    shell.write(
        "etc/a",
        format!("{FILE}heartbeat = '10ms'\nlease = '10ms'\nrequire-auth = true\nmax-connections = 1_000"),
    );
    let variables = [
        ("CONFIG", "etc/a"),
        ("HEARTBEAT", "20ms"),
        ("LEASE", "20ms"),
        ("LISTEN", ""),
        ("PORT", "tcp://127.0.0.1:1"),
    ];
    for (name, value) in variables.into_iter().chain([("JOIN", "127.0.0.1:2"), ("AS", "learner")]) {
        shell.export(&format!("ATOMIX_{name}"), value);
    }
    let table = shell.out("config check --lease 30ms --require-auth=false").await;
    has_rows(
        &table,
        &["listen etc/a:1 127.0.0.1:1", "data-dir etc/a:3 etc/dätä", "max-connections etc/a:7 1000"],
    );
    has_rows(
        &table,
        &["heartbeat ATOMIX_HEARTBEAT 20ms", "lease --lease 30ms", "require-auth --require-auth false"],
    );
    has_rows(&table, &["bootstrap default -", "election-timeout default 300ms..600ms"]);
    has_rows(
        &shell.out("config check --bootstrap 127.0.0.1:1").await,
        &["join default -", "as default voter"],
    );
    shell.export("ATOMIX_LEASE", "20");
    shell.run("serve").await.check(2, &["ATOMIX_LEASE", "needs a unit"]);
}

#[tokio::test]
async fn a_mistake_has_file_line_and_remedy() {
    let shell = Shell::new();
    for (line, remedy) in [
        ("hartbeat = '50ms'", "did you mean `heartbeat`"),
        ("heartbeat = 50", "duration with a unit"),
        ("heartbeat = 50ms", "quotes"),
        ("heartbeat = '1s'", "at most 150ms"),
        ("heartbeat = '0.5ms'", "whole milliseconds"),
        ("longest-session-timeout = '100ms'", "at least 200ms"),
        ("admin = 9701", "HOST:PORT"),
        ("admin = '127.0.0.1:1'", "a different port"),
        ("data_dir = 'b'", "already set at a.toml:3"),
        ("join = '127.0.0.1:2'", "remove one"),
        ("as = 'king'", "voter, learner, reserve"),
        ("require-auth = 'maybe'", "true, false"),
        ("max-client-sessions = 0", "set a higher limit"),
        ("max-client-bytes-in-flight = '16 megs'", "16MiB"),
        ("[tls]", "section"),
        ("tls-ca = 'ca.pem'", "`tls-cert` is missing"),
        ("tls-ca = 'x'\ntls-cert = 'y'\ntls-key = 'z'", "Check the path"),
        ("tls-ca-key = 'x'", "Check the path"),
        ("tls-cert = 'y'\ntls-ca-key = 'x'", "issues its own certificate"),
        ("insecure = true\nrequire-auth = true", "remove one"),
        ("token-file = '/dev/null'", "is empty"),
    ] {
        shell.write("a.toml", format!("{FILE}{line}"));
        shell.run("config check a.toml").await.check(2, &["a.toml:4", remedy]);
        shell.run("serve --config a.toml").await.check(2, &["a.toml:4", remedy]);
    }
    shell.write("a.toml", FILE);
    shell.run("config check a.toml --advertise 127.0.0.1:3").await.check(2, &["a.toml:2", "add 127.0.0.1:3"]);
    shell.run("config check b.toml").await.check(2, &["b.toml", "can't read"]);
}

#[tokio::test]
async fn the_check_rejects_what_only_the_server_validates() {
    let shell = Shell::new();
    let many = Vec::from_iter((1..=300).map(|port| format!("127.0.0.1:{port}"))).join(",");
    for (flags, words) in [
        (format!("--seeds 127.0.0.1:1 --zone {}", "z".repeat(129)), "zone name is 129 bytes"),
        (format!("--seeds {many}"), "300 seeds"),
    ] {
        for command in ["config check", "serve"] {
            shell
                .run(&format!("{command} --listen 127.0.0.1:1 --data-dir d {flags}"))
                .await
                .check(2, &[words]);
        }
    }
    assert!(!shell.path("d").exists());
}

#[tokio::test]
async fn a_variable_without_effect_is_named_before_the_failure_that_it_causes() {
    let mut shell = Shell::new();
    shell.write("a", FILE);
    for (name, value) in [("PORT", "tcp://127.0.0.1:1"), ("SERVICE_HOST", "127.0.0.1"), ("LOG", " ")] {
        shell.export(&format!("ATOMIX_{name}"), value);
    }
    assert!(!shell.run("config check a").await.err.contains("ATOMIX_PORT"));
    let listen = &shell.json("config check a --json").await["settings"][0];
    assert_eq!(*listen, serde_json::json!({ "setting": "listen", "source": "a:1", "value": "127.0.0.1:1" }));
    shell.export("ATOMIX_PRIORITY", "1");
    let forming = shell.run("config check a --bootstrap 127.0.0.1:1").await;
    forming.check(0, &["ATOMIX_PRIORITY has no effect together with --bootstrap"]);
    shell.export("ATOMIX_PRIORITY", "");
    shell.export("ATOMIX_LOG", "");
    shell.export("RUST_LOG", "debug");
    shell.run("config check a").await.check(0, &["RUST_LOG has no effect"]);
    shell.export("ATOMIX_DATADIR", "d");
    shell.export("ATOMIX_SERVERS", "127.0.0.1:1");
    let warning = "ATOMIX_DATADIR has no effect: did you mean ATOMIX_DATA_DIR?";
    shell.run("config check a").await.check(0, &[warning]);
    shell.run("serve --listen 127.0.0.1:1").await.check(2, &[warning, "`data-dir` is missing"]);
    shell.run("status").await.check(2, &["did you mean ATOMIX_CLUSTER?"]);
}

#[tokio::test]
async fn files_are_read_as_people_save_them() {
    let shell = Shell::new();
    let windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    shell.write("a", FILE);
    let expected = shell.out("config check a").await;
    let utf16 = |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(windows.encode_utf16().flat_map(bytes));
    let typed = FILE.replace("data-dir", "data_dir").replace("', '", ",").replace(['[', ']'], "");
    for saved in [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), typed.into(), windows.into()] {
        shell.write("a", saved);
        assert_eq!(shell.out("config check a").await, expected);
    }
}

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/deploy");

#[tokio::test]
async fn the_backup_commands_of_the_examples_run() {
    let (cluster, shell) = crate::support::servers::served().await;
    for file in ["atomix-backup.service", "compose.yaml", "backup-cronjob.yaml"] {
        let text = shell.read(&format!("{EXAMPLES}/{file}"));
        let line = text.lines().find(|line| line.contains("--keep")).expect("a command");
        let line =
            line[line.find("backup").expect("its name")..].replace([',', '"', ']'], "").replace(" /", " ");
        let directory = line.split(' ').nth(1).expect("a directory");
        std::fs::create_dir_all(shell.path(directory)).expect("a directory");
        assert!(shell.out(&line).await.contains("verified"), "{file}");
    }
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn the_examples_of_deployments_pass_the_check() {
    for file in ["atomix.toml", "compose.yaml", "kubernetes.yaml"] {
        let mut shell = Shell::new();
        shell.out("cert init prod --dir tls").await;
        let text = shell.read(&format!("{EXAMPLES}/{file}"));
        // The backup of Compose is a client, and the zone of a pod comes from its node.
        let text = text
            .split("\n  backup:")
            .next()
            .expect("a text")
            .replace("ATOMIX_ZONE\n", "ATOMIX_ZONE: \"a\"\n");
        let text = text.replace("/etc/atomix/", "").replace("$(POD)", "atomix-1").replace("$(NS)", "default");
        shell.write("a", if file == "atomix.toml" { &text } else { "" });
        let mut names = Vec::new();
        for line in text.lines().filter_map(|line| line.get(line.find("ATOMIX_")?..)) {
            let name = line.split([':', ',']).next().expect("a name");
            shell.export(name, line.split('"').nth(1).expect("a value"));
            names.push(name);
        }
        let table = shell.out("config check a").await;
        assert!(
            names.iter().all(|name| table.contains(&format!("{name} "))),
            "{file} has an unknown variable: {table}"
        );
    }
}
