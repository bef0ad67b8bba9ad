//! Tests common command-line conventions: global options, `--output`, shell completions and man pages.

use serde_json::json;

use crate::support::run::{ended, program, run};
use crate::support::servers::{cluster, served};
use crate::support::shell::Shell;

#[tokio::test]
async fn options_may_stand_before_the_command() {
    let (cluster, all) = cluster(1).await;
    let shell = Shell::new();
    shell.out(&format!("--cluster {all} --timeout 1m30s map put /users ada 1")).await;
    assert_eq!(shell.out(&format!("-o json map --cluster {all} get /users ada")).await, "\"1\"\n");
    shell.run(&format!("--cluster {all} --token-file missing status")).await.check(2, &["token file"]);
    for value in ["-o", "--output", "--output=json"] {
        shell.out(&format!("map put --cluster {all} /users option -- {value}")).await;
        assert_eq!(shell.out(&format!("map get /users option --cluster {all}")).await.trim(), value);
    }
    shell.out(&format!("--cluster {all} cert init prod")).await;
    shell.run(&format!("--cluster {all} dev")).await.check(2, &["--cluster"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn output_json_does_not_change_how_input_is_read() {
    let (cluster, shell) = served().await;
    for (line, expected) in [
        ("map put /m ada 5", ""),
        ("map put /m ada 6", "\"5\"\n"),
        ("map put /m 7 8 --json", ""),
        ("map get /m 7 --json", "8\n"),
        ("map remove /m 7 --json", "8\n"),
        ("map list /m", "{\"key\":\"ada\",\"value\":\"6\"}\n"),
        ("map remove /m ada", "\"6\"\n"),
        ("map put /m dash -oops", ""),
        ("map get /m dash", "\"-oops\"\n"),
        ("multimap put /mm web 80", ""),
        ("multimap get /mm web", "\"80\"\n"),
        ("value set /v 5", ""),
        ("value set /v ada", "\"5\"\n"),
        ("set add /s 5", ""),
        ("set list /s", "\"5\"\n"),
        ("queue push /q 5", ""),
        ("queue pop /q", "\"5\"\n"),
        ("long add /l 5", "5\n"),
    ] {
        assert_eq!(shell.out(&format!("--output json {line}")).await, expected, "{line}");
    }
    assert_eq!(shell.out("value get /v --output text").await, "ada\n");
    assert_eq!(shell.json("tasks submit /t ada --long -o json").await["added"], true);
    for (line, expected) in [
        ("set watch /s --current", json!({ "kind": "current", "value": "5" })),
        ("value watch /v", json!({ "kind": "value", "value": "ada" })),
    ] {
        let printed = shell.start(&format!("{line} -o json")).line().await;
        assert_eq!(serde_json::from_str(&printed).ok(), Some(expected), "{printed}");
    }
    for line in ["exists /v", "map get /m ada --raw", "backup backups --keep 1"] {
        shell.run(&format!("-o json {line}")).await.check(2, &["-o"]);
    }
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn each_shell_gets_completions_without_the_internal_commands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = run(&["completions", shell]).await.out;
        assert!(script.contains("count-down") && !script.contains("supervise"), "{shell}");
    }
}

#[tokio::test]
async fn bash_completes_a_command() {
    let shell = Shell::new();
    shell.write("script", shell.out("completion bash").await);
    let complete = "source ./script; COMP_WORDS=(atomix --cluster a map wa); COMP_CWORD=4; \
        _atomix atomix wa map; echo ${COMPREPLY[@]}";
    let bash = program("bash".as_ref(), &["-c", complete]).current_dir(shell.path("")).spawn();
    assert_eq!(ended(bash.expect("bash starts")).await.out, "watch\n");
}

#[tokio::test]
async fn each_visible_command_gets_a_man_page() {
    let shell = Shell::new();
    shell.out("man man/man1").await;
    assert!(shell.read("man/man1/atomix.1").contains("Exit codes"));
    assert!(shell.read("man/man1/atomix-map-put.1").contains("ttl"));
    assert!(!shell.path("man/man1/atomix-supervise.1").exists());
    shell.run("man man/man1/atomix.1").await.check(1, &["can't write", "atomix.1"]);
}

#[tokio::test]
async fn a_quota_may_be_none_or_have_a_unit_of_kubernetes() {
    let shell = Shell::new();
    let check = "config check --listen 127.0.0.1:1 --bootstrap 127.0.0.1:1 --data-dir data";
    shell.out(&format!("{check} --max-state-bytes 512Mi")).await;
    shell.out(&format!("{check} --max-state-bytes none")).await;
    for name in ["max-state-memory", "max-client-bytes-in-flight", "snapshot-log-bytes"] {
        shell.run(&format!("{check} --{name} 512")).await.check(0, &[name, "only 512 bytes", "512MiB"]);
    }
    assert!(!shell.run(&format!("{check} --max-connections 512")).await.err.contains("add a unit"));
    shell.run(&format!("{check} --max-connections none")).await.check(2, &["whole number"]);
}
