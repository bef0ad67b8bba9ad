//! Tests `atomix map watch`, which prints the changes to a map.

use atomix::{Atomix, DistributedMap};
use rustix::process::Signal;

use crate::support::process::start;
use crate::support::run::run;
use crate::support::servers::cluster;

async fn put(all: &str, key: &str, value: &str) {
    run(&["map", "put", "/m", key, value, "--cluster", all]).await.check(0, &[]);
}

#[tokio::test]
async fn every_change_is_a_line() {
    let (cluster, all) = cluster(1).await;
    put(&all, "a", "1").await;
    let mut json = start(&["map", "watch", "/m", "--current", "--json", "--cluster", &all]);
    let mut text = start(&["map", "watch", "/m", "b\tb", "--cluster", &all]);
    text.says("watching /m").await;
    let first: serde_json::Value = serde_json::from_str(&json.line().await).expect("JSON");
    assert_eq!((&first["kind"], &first["key"], &first["new"]), (&"current".into(), &"a".into(), &"1".into()));
    put(&all, "a", "2").await;
    put(&all, "b\tb", "3\n4").await;
    run(&["map", "remove", "/m", "b\tb", "--cluster", &all]).await.check(0, &[]);

    let mut version = first["version"].as_u64().expect("a version");
    for (kind, key, old, new) in [
        ("updated", "a", Some("1"), Some("2")),
        ("added", "b\tb", None, Some("3\n4")),
        ("removed", "b\tb", Some("3\n4"), None),
    ] {
        let line: serde_json::Value = serde_json::from_str(&json.line().await).expect("JSON");
        let found = [&line["kind"], &line["key"], &line["old"], &line["new"]].map(|field| field.as_str());
        assert_eq!(found, [Some(kind), Some(key), old, new]);
        assert!(line["version"].as_u64() > Some(version), "{line}");
        version = line["version"].as_u64().expect("a version");
    }
    let (added, removed) = (text.line().await, text.line().await);
    assert!(added.starts_with("added\tb\\tb\t\t3\\n4\t"), "{added}");
    assert_eq!(removed, format!("removed\tb\\tb\t3\\n4\t\t{version}"));

    text.signal(Signal::INT);
    text.ended().await.check(0, &[]);
    run(&["delete", "/m", "--cluster", &all]).await.check(0, &[]);
    json.ended().await.check(1, &["/m was deleted"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn sync_says_when_the_existing_entries_are_complete() {
    let (cluster, all) = cluster(1).await;
    put(&all, "a", "1").await;
    let mut map = start(&["map", "watch", "/m", "--sync", "--cluster", &all]);
    let mut key = start(&["map", "watch", "/m", "b", "--sync", "--json", "--cluster", &all]);
    let mut set = start(&["set", "watch", "/s", "--sync", "--cluster", &all]);
    assert_eq!(map.line().await, "restart\t\t\t\t");
    assert!(map.line().await.starts_with("current\ta\t\t1\t"));
    assert_eq!(map.line().await, "synced\t\t\t\t");
    for kind in ["restart", "synced"] {
        let line: serde_json::Value = serde_json::from_str(&key.line().await).expect("JSON");
        assert_eq!((line["kind"].as_str(), set.line().await.as_str()), (Some(kind), kind));
    }
    run(&["delete", "/m", "--cluster", &all]).await.check(0, &[]);
    map.ended().await.check(1, &["/m was deleted"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_slow_reader_is_told_that_changes_are_missing() {
    let (cluster, all) = cluster(1).await;
    let mut watch = start(&["map", "watch", "/m", "--cluster", &all]);
    watch.says("watching /m").await;
    let atomix = Atomix::connect(cluster.addresses()).await.expect("a client");
    let map: DistributedMap<String, String> = atomix.map("/m").await.expect("a map");
    // More than a pipe and the watch's own queue hold together.
    let value = "v".repeat(1_000_000);
    for number in 0..75 {
        map.put(&number.to_string(), &value).await.expect("put");
    }
    let ended = watch.ended().await;
    ended.check(1, &["changes were dropped", "--current"]);
    let seen = ended.out.lines().count();
    assert!(seen > 0 && seen < 75, "{seen} lines");
    for (number, line) in ended.out.lines().enumerate() {
        assert!(line.starts_with(&format!("added\t{number}\t")), "{line:.40}");
    }
    cluster.stop().await.expect("stopped");
}
