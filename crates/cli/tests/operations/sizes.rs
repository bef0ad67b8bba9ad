//! Tests `atomix list --long`, and how an operator recovers from a full quota or a full volume.

use atomix_cli::cluster::{free_addresses, until};

use crate::support::namespace;
use crate::support::process::spawn;
use crate::support::run::WAIT;
use crate::support::servers::cluster_with;
use crate::support::shell::Shell;

#[tokio::test]
async fn the_largest_resource_is_found_and_removed_at_the_quota() {
    let cluster = cluster_with(1, &["--max-state-bytes", "250KiB"]).await;
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", &cluster.addresses().join(","));
    shell.write("value", "x".repeat(100_000));
    for line in ["tasks submit /jobs --lines value", "map put /m a --file value", "map put /m b --file value"]
    {
        shell.out(line).await;
    }
    shell.run("map put /m c v").await.check(1, &["max-state-bytes", "atomix list --sort bytes"]);
    shell.out("lock run /lock -- true").await;
    let remove = r#"{"op":"map remove","path":"/m","key":"c"}"#;
    shell.write("t", format!(r#"{{"then":[{remove},{{"op":"map put","path":"/m","key":"c","value":1}}]}}"#));
    shell.run("txn --file t").await.check(1, &["then[1] (map put /m)", "max-state-bytes"]);

    let all = shell.json("list --sort bytes --limit 2 --json").await;
    for (listed, path, entries) in [(&all[0], "/m", 2), (&all[1], "/jobs", 1)] {
        assert_eq!((listed["path"].as_str(), listed["entries"].as_u64()), (Some(path), Some(entries)));
        assert_eq!(listed["bytes"].as_u64().map(|bytes| bytes / 1_000), Some(entries * 100));
    }
    assert!(shell.out("list /m --long").await.ends_with("KiB\n"));
    assert_eq!(shell.out("list /m").await, "/m\tmap\n");
    assert_eq!(shell.json("list /m --json").await, serde_json::json!([{ "path": "/m", "kind": "map" }]));
    let gauges = &shell.json("status --json").await["servers"][0]["named_counters"];
    for name in ["state_bytes", "data_directory_bytes", "disk_free_bytes", "disk_total_bytes"] {
        assert!(gauges[name].as_u64() > Some(0), "{name}: {gauges}");
    }

    shell.out("map remove /m a").await;
    shell.out("map put /m c v").await;
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn a_full_volume_is_read_backed_up_and_freed_by_a_deletion() {
    let address = free_addresses(1).expect("an address").remove(0);
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", &address);
    shell.write("value", "x".repeat(1_000_000));
    let serve = ["serve", "--data-dir", "volume", "--listen", &address, "--bootstrap", &address];
    let mut command = namespace::after("mkdir volume; mount -t tmpfs -o size=32m none volume", &serve);
    command.current_dir(shell.path(""));
    let _server = spawn(command);
    // Data that stay need room for their snapshot.
    for key in 0..4 {
        shell.out(&format!("map put /kept {key} --file value --timeout 30s")).await;
    }
    for key in 0.. {
        let ended = shell.run(&format!("map put /runaway {key} --file value")).await;
        if ended.code != Some(0) {
            ended.check(1, &["full", "delete resources"]);
            break;
        }
        assert!(key < 32, "the volume does not fill");
    }
    for line in ["map get /kept 0", "backup all.backup", "backup verify all.backup", "delete /runaway"] {
        shell.out(line).await;
    }
    let write = async || (shell.run("map put /kept 9 --file value").await.code == Some(0)).then_some(());
    until("a write", WAIT, write).await.expect("room");
}
