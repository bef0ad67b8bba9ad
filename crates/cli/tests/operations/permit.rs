//! Tests ACL rules, access tokens and client limits on clusters without TLS.

use atomix_cli::cluster::{free_addresses, until};
use serde_json::json;

use crate::support::process::Process;
use crate::support::run::WAIT;
use crate::support::servers::RELAXED_TIMING;
use crate::support::shell::Shell;

/// Starts a server whose manager is the user of the shell. The client `app` has its token in `app`.
async fn managed(options: &str) -> (Shell, String, Process) {
    let mut shell = Shell::new();
    let address = free_addresses(1).expect("a port").remove(0);
    let server = shell.start(&format!(
        "serve --listen {address} --bootstrap {address} --data-dir d {RELAXED_TIMING} {options}"
    ));
    shell.export("ATOMIX_CLUSTER", &address);
    let token = shell.out("permit token add operator --timeout 1m").await;
    shell.run("permit add opertor manage /").await.check(1, &["token add opertor", "--force"]);
    shell.run("permit add operator manage /").await.check(0, &["first rule", "ended this client's session"]);
    shell.export("ATOMIX_TOKEN", &token);
    shell.export("ATOMIX_TOKEN_FILE", "");
    shell.export("ATOMIX_TLS_CA", "");
    assert!(!shell.out("status --help").await.contains(token.trim()));
    let mistaken = shell.run(&format!("status --token-file={token}")).await;
    assert!(mistaken.code == Some(2) && !mistaken.err.contains(token.trim()), "{mistaken:?}");
    shell.write("app", shell.out("permit token add app").await);
    shell.out("permit add app write /app --and app own app/").await;
    (shell, address, server)
}

// Threat: Errors or logs reveal data.
#[tokio::test]
async fn denials_exit_with_1() {
    let (mut shell, _, _server) = managed("--superuser rescue").await;
    shell.out("map put /app/m k v --token-file app").await;
    shell.out("backup b").await;
    let backup = std::fs::read(shell.path("b")).expect("a backup");
    let token = shell.read("app");
    let backup = String::from_utf8_lossy(&backup);
    assert!(
        backup.contains("operator") && !backup.contains(token.trim()),
        "the state has names, but no secrets"
    );
    for line in ["map put /m k v", "map watch /m", "backup b", "member transfer", "permit list"] {
        shell.run(&format!("{line} --token-file app")).await.check(1, &["no rule allows"]);
    }
    for job in ["lock run", "election run", "group join", "tasks run"] {
        shell.run(&format!("{job} /x --token-file app -- true")).await.check(1, &["no rule allows"]);
    }
    shell.out("permit remove app write /app").await;
    shell.run("permit remove app write /app").await.check(1, &["no such permission"]);
    let listing = shell.json("permit list --json").await;
    assert_eq!(listing["rules"][0], json!({ "client": "app", "right": "own", "prefix": "/app" }));
    shell.write("rescue", shell.out("permit token add rescue").await);
    let remove_own = format!("permit token remove {}", listing["tokens"][0]["id"]);
    shell.run(&remove_own).await.check(1, &["--force"]);
    shell.out(&format!("{remove_own} --force")).await;
    shell.run("status").await.check(1, &["doesn't recognize this token"]);
    shell.export("ATOMIX_TOKEN", "");
    for line in ["status", "member list", "member remove 1", "list"] {
        shell.run(&format!("{line} --timeout 1h")).await.check(1, &["give a certificate or a token"]);
    }
    for line in ["delete /.atomix/permissions", "delete /.atomix --recursive --force"] {
        shell.run(&format!("{line} --token-file rescue")).await.check(1, &["`atomix permit clear`"]);
    }
    shell.out("permit clear --token-file rescue").await;
    assert!(shell.out("permit list").await.contains("no rules"));
}

#[tokio::test]
async fn a_denial_names_path_and_right_and_its_remedy_works() {
    let (shell, _, mut server) = managed("").await;
    shell.out("permit add app write /jobs").await;
    let refused = shell.run("lock run /jobs/nightly --token-file app -- true").await;
    refused.check(1, &["client app lacks the permission `own` at /jobs/nightly"]);
    server.says("lacks the permission `own` at /jobs/nightly").await;
    shell.run("backup b --token-file app").await.check(1, &[]);
    server.says("`atomix permit add app manage /`").await;
    shell.write("new", shell.out("permit token add new").await);
    shell.run("export /m --token-file new").await.check(1, &["CLIENT manage /`"]);
    shell.out("queue push /q item").await;
    for (line, right) in [
        ("queue clear /q --token-file app", "write"),
        ("lock run /jobs/nightly --token-file app -- true", "own"),
        ("semaphore run /s --permits 1 --token-file app -- true", "own"),
        ("election run /e --token-file app -- true", "own"),
        ("map put /m k v --token-file app", "write"),
        ("map list /n --token-file app", "read"),
        ("delete /m --token-file app", "manage"),
    ] {
        let refused = shell.run(line).await;
        let remedy = refused.err.split('`').find_map(|part| part.strip_prefix("atomix ")).expect("a command");
        assert!(remedy.starts_with(&format!("permit add app {right} /")), "{line}: {refused:?}");
        // The server refuses a client without rules before it names a path.
        let without_rules = shell.run(&line.replace("app", "new")).await;
        without_rules.check(1, &["no rule allows this client to access", &remedy.replace("app", "CLIENT")]);
        shell.out(remedy).await;
        shell.out(line).await;
    }
    for line in ["backup b", "backup -", "member transfer", "permit list"] {
        shell.run(&format!("{line} --token-file app")).await.check(1, &["`manage`", "at /:"]);
    }
    shell
        .run("status --token-file new")
        .await
        .check(1, &["no rule allows this client to access", "add a rule for this client"]);
}

#[tokio::test]
async fn a_denial_of_a_transaction_names_its_part() {
    let (shell, _, _server) = managed("").await;
    shell.out("permit add app read /prices").await;
    shell.out("map put /prices/fruit apple 3").await;
    let run = async |checked: &str, written: &str| {
        let absent = json!({ "op": "map absent", "path": checked, "key": "pear" });
        let put = |path| json!({ "op": "map put", "path": path, "key": "k", "value": 1 });
        shell.write("t", json!({ "if": [absent], "then": [put("/app/m"), put(written)] }).to_string());
        shell.run("txn --file t --token-file app").await
    };
    let remedy = "atomix permit add app write /prices/fruit";
    run("/prices/fruit", "/prices/fruit").await.check(1, &["then[1] (map put /prices/fruit)", remedy]);
    run("/secrets", "/app/n")
        .await
        .check(1, &["if[0] (map absent /secrets)", "the permission `read` at /secrets"]);
    run("/prices/nuts", "/app/n").await.check(1, &["if[0]", "/prices/nuts does not exist yet"]);
    shell.run("map get /app/m k").await.check(1, &["no key"]);
    run("/prices/fruit", "/app/n").await.check(0, &[]);
}

#[tokio::test]
async fn a_reader_finds_owners_and_leaders_and_can_change_nothing() {
    let (shell, _, _server) = managed("").await;
    shell.write("job", "echo started; exec sleep 600");
    shell.out("permit add app read /services").await;
    let mut running = ["shards run /services/s --shards 1 --member a", "election run /services/e"]
        .map(|line| shell.start(&format!("{line} --data 10.0.0.7:80 --session-timeout 1m -- sh job")));
    for job in &mut running {
        job.line().await;
    }
    for line in ["shards owner /services/s key", "shards status /services/s", "election status /services/e"] {
        let found = shell.out(&format!("{line} --token-file app")).await;
        assert!(found.contains("10.0.0.7:80"), "{line}: {found}");
    }
    for line in [
        "shards run /services/s --member b --token-file app -- true",
        "shards set /services/s --shards 2 --token-file app",
        "shards remove /services/s a --token-file app",
    ] {
        shell.run(line).await.check(1, &["the permission `own` at /services/s"]);
    }
}

#[tokio::test]
async fn running_commands_end_when_they_lose_their_rights() {
    let (shell, _, _server) = managed("").await;
    shell.write("job", "echo started; exec cat");
    let mut running = Vec::new();
    for (line, code) in [("election run /app/e", 1), ("group join /app/g", 5), ("lock run /app/l", 5)] {
        let mut job = shell.start(&format!("{line} --token-file app -- sh job"));
        job.line().await;
        running.push((job, code));
    }
    for line in ["map watch /app/m", "group watch /app/g", "topic follow /app/t"] {
        let mut watch = shell.start(&format!("{line} --token-file app"));
        watch.says("/app/").await;
        running.push((watch, 1));
    }
    shell.out("permit remove app write,own /app").await;
    for (command, code) in running {
        command.ended().await.check(code, &["permission to read"]);
    }
}

#[tokio::test]
async fn a_prefix_with_stray_characters_is_rejected_but_can_be_removed() {
    let (shell, _, _server) = managed("").await;
    let permit = async |words: &[&str]| shell.start_words(&[&["permit"], words].concat()).ended().await;
    for prefix in [
        "/shop\r",
        "/shop ",
        " /shop",
        "/shop /",
        "/shop\u{a0}",
        "\u{feff}/shop",
        "/\t",
        "'/shop'",
        "\u{202a}/shop",
        "/shop\u{2069}",
    ] {
        permit(&["add", "app", "write", prefix]).await.check(2, &["the prefix", "nothing was changed"]);
        permit(&["add", "app", "read", "/a", "--and", "app", "write", prefix])
            .await
            .check(2, &["the prefix"]);
    }
    permit(&["remove", "app", "write", "/shop\r"]).await.check(1, &["no such permission"]);
    permit(&["add", "app", "write", "/ada's café/"]).await.check(0, &[]);
}

#[tokio::test]
async fn a_limit_is_named_and_counted() {
    let (shell, _, _server) = managed("--max-client-resources 1 --max-client-bytes-in-flight 16MiB").await;
    shell.out("map put /app/a k v --token-file app").await;
    shell.run("map put /app/b k v --token-file app").await.check(1, &["`max-client-resources`"]);
    let text = shell.out("status").await;
    assert!(
        text.contains("max_client_resources_refusals_total") && !text.contains("max_connections"),
        "{text}"
    );
    assert_eq!(
        shell.json("status --json").await["servers"][0]["named_counters"]["max_connections_refusals_total"],
        0
    );
}

#[tokio::test]
async fn servers_enter_a_cluster_with_rules() {
    let ((mut shell, first, _server), addresses) = (managed("").await, free_addresses(2).expect("ports"));
    let [joins, waits] = &addresses[..] else { unreachable!() };
    shell.write("operator", shell.out("permit token add operator").await);
    shell.export("ATOMIX_TOKEN", "");
    let _joins = shell.start(&format!(
        "serve --listen {joins} --join {first} --as learner --data-dir j --token-file operator {RELAXED_TIMING}"
    ));
    let _waits = shell
        .start(&format!("serve --listen {waits} --bootstrap {first},{waits} --data-dir w {RELAXED_TIMING}"));
    shell.export("ATOMIX_TOKEN_FILE", "operator");
    until("the join", WAIT, async || shell.out("member list").await.contains("learner").then_some(()))
        .await
        .expect("joined");
    assert!(shell.out(&format!("member add {waits} --learner --timeout 40s")).await.contains(waits));
}

#[tokio::test]
async fn an_open_server_refuses_unless_it_is_insecure() {
    // The socket reserves its port on all addresses, and lets the server listen beside it.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).and_then(|()| socket.bind(([0; 4], 0).into())).expect("bound");
    let mut shell = Shell::new();
    let port = socket.local_addr().expect("an address").port();
    let serve = format!(
        "serve --listen 0.0.0.0:{port} --advertise 127.0.0.1:{port} --bootstrap 127.0.0.1:{port} --data-dir d"
    );
    shell.run(&format!("{serve} --require-auth")).await.check(2, &["authentication is required", "tls-ca"]);
    shell.run(&serve).await.check(2, &["--listen", "To secure a new cluster"]);
    let mut server = shell.start(&format!("{serve} --insecure"));
    server.says("without TLS").await;
    shell.export("ATOMIX_CLUSTER", &format!("127.0.0.1:{port}"));
    shell.out("map put /m k v").await;
    assert!(shell.out("status").await.contains("warning: neither TLS nor access rules"));
    assert_eq!(shell.json("status --json").await["servers"][0]["ready"], true);
    shell.run(&serve).await.check(2, &["To keep this cluster running", "ATOMIX_INSECURE=true"]);
}
