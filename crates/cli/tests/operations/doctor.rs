//! Tests the output and exit codes of `atomix doctor`. The end-to-end tests cover its individual findings.

use atomix_cli::cluster::{free_addresses, until};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::run::WAIT;
use crate::support::servers::cluster;
use crate::support::shell::Shell;

/// Repeats a command until it exits with a code. Returns its output.
async fn exits(shell: &Shell, line: &str, code: i32) -> String {
    let run = async || Some(shell.run(line).await).filter(|ended| ended.code == Some(code));
    until(line, WAIT, run).await.expect("the exit code").out
}

#[tokio::test]
async fn the_exit_code_follows_the_worst_finding() {
    let (mut cluster, all) = cluster(3).await;
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", &format!("{all},{}", all.replace("127.0.0.1", "localhost")));
    shell.out("map put /users ada Lovelace").await;
    // On a busy machine, the doctor may advise on slow disks for a while.
    let without_slow_disks =
        async || Some(exits(&shell, "doctor", 0).await).filter(|it| !it.contains("is slow"));
    let text = until("fast syncs", WAIT, without_slow_disks).await.expect("a report");
    assert!(text.starts_with("no findings\n\nvoters that may fail now: 1\n"), "{text}");
    assert!(text.contains("\n/users "), "{text}");

    let report: Value =
        serde_json::from_str(&exits(&shell, "doctor --json --large-resource 1", 8).await).expect("JSON");
    let findings = report["findings"].as_array().expect("a list");
    assert!(findings.iter().any(|finding| finding["subject"] == "large-resource"), "{report}");
    assert_eq!(report["servers"].as_array().map(Vec::len), Some(3), "{report}");
    assert_eq!(report["largest_resources"][0]["path"], json!("/users"));
    assert!(report["servers"][0]["named_counters"]["disk_headroom_bytes"].is_u64(), "{report}");

    cluster.kill(2).await.expect("killed");
    let text = exits(&shell, "doctor", 9).await;
    assert!(text.starts_with("critical: ") && text.contains("\n  remedy: "), "{text}");
    assert_eq!(text.matches("is not responding").count(), 1, "{text}");

    cluster.kill_all().await.expect("killed");
    shell.run("doctor").await.check(3, &["no server could handle"]);
}

#[tokio::test]
async fn an_only_voter_with_a_mistyped_address_is_reported() {
    let addresses = free_addresses(3).expect("ports");
    let [voter, standby, mistyped] = &addresses[..] else { unreachable!() };
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", voter);
    let serve =
        |own, more: &str| format!("serve --listen {own} --seeds {voter} --voters 1 --data-dir {more}");
    let first = shell.start(&serve(voter, "0"));
    let second = shell.start(&serve(standby, "1"));
    let says = async |words: &str, code| {
        let has = async || exits(&shell, "doctor --json", code).await.contains(words).then_some(());
        until(words, WAIT, has).await.expect("the report");
    };
    let has_standby = async || shell.run("member list").await.out.contains("learner").then_some(());
    until("the standby", WAIT, has_standby).await.expect("it joins");
    let healthy = exits(&shell, "doctor", 0).await;
    assert!(!healthy.contains("only voter"), "{healthy}");

    first.signal(Signal::KILL);
    first.ended().await;
    let _first = shell.start(&serve(voter, &format!("0 --advertise {mistyped}")));
    says(&format!("advertises {mistyped}, but can't be reached there, so clients"), 8).await;
    drop(second);
    says(&format!("advertises {mistyped}, but can't be reached there from this machine"), 0).await;
}
