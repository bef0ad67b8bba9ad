//! Tests `atomix shards`.

use atomix_cli::cluster::until;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::process::Process;
use crate::support::run::WAIT;
use crate::support::servers::served;
use crate::support::shell::Shell;

/// Logs its start and its end. Its end takes a moment, so an early handover would show in the log.
const COMMAND: &str = r#"
trap 'sleep 0.1; echo "end $ATOMIX_MEMBER_ID" >> "log-$ATOMIX_SHARD"; exit' TERM
echo "start $ATOMIX_MEMBER_ID" >> "log-$ATOMIX_SHARD"
echo "$ATOMIX_SHARD $ATOMIX_SHARD_COUNT $ATOMIX_SHARDS_PATH $ATOMIX_SHARD_TOKEN"
sleep 600 & wait
"#;

fn member(shell: &Shell, options: &str) -> Process {
    let times = "--session-timeout 1m --grace 15s --restart-grace 1h";
    shell.start(&format!("shards run /s --shards 2 {times} {options} -- sh command"))
}

async fn stop(member: Process) {
    member.signal(Signal::TERM);
    member.ended().await.check(0, &[]);
}

#[tokio::test]
async fn commands_follow_their_shards() {
    let (cluster, shell) = served().await;
    shell.write("command", COMMAND);
    let mut first = member(&shell, "--member a --data 80");
    first.line().await;
    first.line().await;
    let mut second = member(&shell, r#"--member b --data {"port":80} --json --hand-over"#);
    let line = second.line().await;
    let token = line.strip_prefix("1 2 /s ").expect("the variables");
    assert_eq!(shell.read("log-1"), "start a\nend a\nstart b\n");
    assert_eq!(shell.out("shards owner /s --shard 1").await, format!("1\tb\t{token}\t{{\"port\":80}}\n"));
    assert_eq!(shell.json("shards owner /s --shard 0 --json").await["data"], "80");
    let holders = shell.out("holders /s").await;
    assert!(holders.contains("shard 1 as b"), "{holders}");

    shell.out(&format!("revoke /s --token {token}")).await;
    assert_ne!(second.line().await, line);
    assert_eq!(shell.read("log-1"), "start a\nend a\nstart b\nend b\nstart b\n");

    stop(first).await;
    let status = shell.out("shards status /s").await;
    assert!(status.starts_with("1 of 2 shards owned, 0 stopping\nwithout an owner: 0 (a)\n"), "{status}");
    shell.run("shards owner /s --shard 0").await.check(1, &["shard 0 currently has no owner"]);
    let mut first = member(&shell, "--member a");
    assert!(first.line().await.starts_with("0 "));
    stop(second).await;
    assert!(first.line().await.starts_with("1 "));
    assert_eq!(shell.read("log-0"), "start a\nend a\nstart a\n");
    assert_eq!(shell.json("shards owner /s any-key --json").await["member"], "a");

    let mut standby = member(&shell, "--member a");
    standby.says("another process is using this member name").await;
    shell.out("shards remove /s a").await;
    for member in [first, standby] {
        member.ended().await.check(1, &["removed this member"]);
    }
    shell.run("shards remove /s a").await.check(1, &["no member `a`"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn mistakes_are_named_and_the_layout_can_change() {
    let (cluster, shell) = served().await;
    shell.run("shards run /s --member a -- true").await.check(1, &["--shards or --names"]);
    shell.run("shards run /s --shards 0 --member a -- true").await.check(1, &["between 1 and 16384"]);
    shell
        .run("shards run /s --shards 2 --member a --command-only -- true")
        .await
        .check(2, &["--command-only"]);
    shell.run("shards status /s").await.check(1, &["no shards at /s"]);
    shell.run("shards run /s --names eu,us --member a -- ./missing").await.check(2, &["can't be started"]);
    shell.run("shards run /s --shards 3 --member a -- true").await.check(1, &["atomix shards set"]);
    shell.run("shards owner /s moon").await.check(1, &["no such shard"]);

    let mut failing = shell.start("shards run /s --member a -- false");
    failing.says("the command exited with code 1").await;
    shell.out("shards set /s --names moon").await;
    let has_only_moon = async || {
        let status = shell.json("shards status /s --json").await;
        (status["unowned"] == json!([{ "shard": "moon", "member": "a" }])).then_some(status)
    };
    let status = until("the new layout", WAIT, has_only_moon).await.expect("in time");
    assert_eq!((&status["shards"], &status["members"][0]["data"]), (&json!(1), &Value::Null));
    shell.out("delete /s --force").await;
    failing.ended().await.check(1, &["deleted"]);
    cluster.stop().await.expect("stopped");
}
