//! Tests `atomix upgrade` and the `hold-upgrades` setting.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use crate::support::servers::{cluster, served};
use crate::support::shell::Shell;

#[tokio::test]
async fn a_hold_is_shown_until_it_is_finished() {
    let (cluster, shell) = served().await;
    let finished = json!({"state": "finished", "hold": null, "setting": null, "pending": [], "waiting_for": [], "switched_on": []});
    assert_eq!(shell.json("upgrade status --json").await, finished);
    assert!(shell.out("upgrade hold").await.contains("at `atomix upgrade finish`"));
    let held = shell.json("upgrade hold --for 2h --json").await;
    assert!(held["state"] == "next-is-held" && held["hold"]["left_ms"].as_u64() > Some(3_600_000), "{held}");
    assert_eq!(shell.json("upgrade finish --json").await, finished);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn the_setting_is_a_duration_or_manual() {
    let mut shell = Shell::new();
    for (value, code, words) in
        [("manual", 0, ""), ("Manual", 0, ""), ("24h", 0, ""), ("yes", 2, "or write `manual`")]
    {
        shell.export("ATOMIX_HOLD_UPGRADES", value);
        let ended = shell.run("config check --listen 127.0.0.1:1 --bootstrap 127.0.0.1:1 --data-dir d").await;
        ended.check(code, &[words]);
    }
}

#[tokio::test]
async fn a_request_that_a_leader_without_a_majority_has_taken_has_an_unknown_outcome() {
    let (cluster, _) = cluster(3).await;
    let shell = Shell::new();
    let signal = |leader, signal| {
        (0..3).filter(|server| *server != leader).for_each(|server| cluster.signal(server, signal).unwrap());
    };
    // On a busy machine, the leader may step down before the request arrives. Then nothing was done.
    for _ in 0..10 {
        let leader = cluster.leader(Duration::from_secs(60)).await.unwrap();
        let at = format!("--cluster {}", cluster.addresses()[leader]);
        shell.out(&format!("upgrade status {at}")).await;
        signal(leader, Signal::STOP);
        let ended = shell.run(&format!("upgrade hold --timeout 2s {at}")).await;
        signal(leader, Signal::CONT);
        if ended.code != Some(3) {
            ended.check(4, &["may or may not have taken effect", "upgrade status"]);
            return cluster.stop().await.expect("stopped");
        }
    }
    panic!("the outcome was never unknown");
}
