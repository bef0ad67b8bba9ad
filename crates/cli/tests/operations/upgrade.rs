//! `atomix upgrade`, and the setting `hold-upgrades`.

use serde_json::json;

use crate::support::servers::served;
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
