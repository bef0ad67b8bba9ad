//! Tests the output of `atomix journal`. The suite for all clients covers its guarantees.

use serde_json::{Value, json};

use crate::support::servers::served;

#[tokio::test]
async fn a_script_reads_long_journals_and_sees_each_readers_lag() {
    let (_cluster, shell) = served().await;
    shell.run("journal append /j early").await.check(1, &["atomix journal create"]);
    shell.run("journal create /j --max-age 0s --max-bytes 1MiB --when-full reject").await.check(2, &["age"]);
    shell.out("journal create /j --max-age 1d --max-bytes 1MiB --when-full reject").await;
    let other = "journal create /j --max-age 2d --max-bytes 1MiB --when-full reject";
    shell.run(other).await.check(1, &["atomix journal set"]);
    let start = shell.out("journal reader /j billing").await;
    // These need more than one page.
    let append = json!({"op": "journal append", "path": "/j", "value": "x".repeat(100_000)});
    shell.write("items.json", json!({"then": vec![append; 4]}).to_string());
    shell.out("txn --file items.json").await;
    let large = "340282366920938463463374607431768211455";
    let position = shell.out(&format!("journal append /j {large} --json")).await;

    assert_eq!(shell.out("journal read /j --limit 4").await.lines().count(), 4);
    let items = shell.out("journal read /j --ago 1h").await;
    assert_eq!(items.lines().nth(4), Some(&*format!("{}\t{large}", position.trim())));
    let items = shell.out(&format!("journal read /j --after {start} --json")).await;
    assert!(items.ends_with(&format!("\"value\":{large}}}\n")));
    let first: Value = serde_json::from_str(items.lines().next().unwrap()).unwrap();
    assert_eq!(
        shell.out(&format!("journal trim /j --through {}", first["position"].as_str().unwrap())).await,
        "1\n"
    );

    shell.run(&format!("journal read /j --after {start}")).await.check(1, &["dropped"]);
    let status = shell.out("journal status /j").await;
    assert!(status.lines().any(|line| line.starts_with("billing") && line.ends_with("dropped")), "{status}");
    shell.out("journal rewind /j billing --after beginning").await;
    shell.out("journal set /j --max-age 1h --max-bytes 2MiB --when-full drop-oldest").await;
    let status = shell.json("journal status /j --json").await;
    assert_eq!([&status["readers"][0]["lag"], &status["retention"]["max_bytes"]], [4, 2 << 20]);
    shell.out("journal remove-reader /j billing").await;
    shell.run("journal remove-reader /j billing").await.check(1, &["no reader"]);
}
