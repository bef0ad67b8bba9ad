//! Tests the memory quota, and that a server returns memory to the operating system after a deletion.

use std::fmt::Display;
use std::time::Duration;

use atomix::resource::idempotency::{Keyable, KeyedRequest};
use atomix::{Atomix, QueueSettings, Transaction};
use atomix_cli::cluster::{Cluster, free_addresses};

use crate::support::http::{ask, open_session};
use crate::support::run::WAIT;
use crate::support::servers::cluster_with;
use crate::support::shell::Shell;

type Test = Result<(), Box<dyn std::error::Error>>;

const DAY: Duration = Duration::from_secs(86_400);

async fn server(flags: &[&str]) -> (Cluster, Atomix) {
    let cluster = cluster_with(1, flags).await;
    let atomix =
        Atomix::builder().session_timeout(WAIT).connect(cluster.addresses()).await.expect("a client");
    (cluster, atomix)
}

#[track_caller]
fn is_refused<T>(result: Result<T, impl Display>) -> bool {
    result.err().inspect(|error| assert!(error.to_string().contains("quota"), "{error}")).is_some()
}

/// Asks a server to let a member with an id join a group, in a new session of the HTTP API.
async fn joins_over_http(address: &str, path: &str) -> bool {
    let header = format!("atomix-session: {}\r\n", open_session(address, "{}").await);
    let answer = ask(address, &format!("PUT /v1/groups/members{path}"), &header, r#"{"id": "a"}"#).await;
    let has_joined = answer.starts_with("HTTP/1.1 2");
    assert!(has_joined || answer.contains("quota"), "{answer}");
    has_joined
}

#[tokio::test]
async fn only_the_memory_quota_refuses_small_things_that_outlast_their_session() -> Test {
    for (quota, refuses) in [("--max-state-memory", true), ("--max-state-bytes", false)] {
        let http = free_addresses(1)?.remove(0);
        let (cluster, atomix) = server(&[quota, "100KiB", "--http", &http]).await;
        let own = QueueSettings::default().attempts(3);
        atomix.task_queue::<u32>("/known/tasks", own).await?;
        _ = atomix.group::<String>("/known/group").await?.join_as("a", &"short".into()).await?;
        let map = atomix.map::<u32, String>("/map").await?;
        let keyed = |key: u8| map.keyed(&KeyedRequest::new(&[&[key]], &[]));
        keyed(0).put(&0, "x").await?;
        map.put(&1, &"x".repeat(200_000)).await?;

        let group = atomix.group::<String>("/new/group").await?;
        let plain = atomix.task_queue::<u32>("/new/plain", QueueSettings::default()).await?;
        let refused = [
            is_refused(group.join_as("a", &String::new()).await),
            !joins_over_http(&http, "/new/http").await,
            is_refused(atomix.task_queue::<u32>("/new/tasks", own).await),
            is_refused(plain.pause().await),
            is_refused(keyed(1).put(&0, "y").await),
        ];
        assert_eq!(refused, [refuses; 5], "{quota}");

        let known = atomix.task_queue::<u32>("/known/tasks", own).await?;
        known.pause().await?;
        _ = atomix.group::<String>("/known/group").await?.join_as("a", &"a longer address".into()).await?;
        _ = atomix.group::<()>("/temporary").await?.join().await?;
        drop(atomix.lock("/lock").await?.lock().await?);
        keyed(0).put(&0, "x").await?;
        map.put(&0, "z").await?;
        map.remove(&1).await?;
        atomix.task_queue::<u32>("/later", own).await?;
        cluster.stop().await?;
    }
    Ok(())
}

#[tokio::test]
async fn at_the_memory_quota_fewer_bytes_pass_only_if_they_take_less_memory() -> Test {
    let (cluster, atomix) = server(&["--max-state-memory", "100KiB"]).await;
    let map = atomix.map::<u32, String>("/map").await?;
    map.put(&0, &"x".repeat(100)).await?;
    map.put(&1, &"x".repeat(1_000)).await?;
    map.put(&2, &"x".repeat(200_000)).await?;
    assert!(is_refused(map.put_for(&0, "", DAY).await));
    for (entries, refuses) in [(20, true), (2, false)] {
        let txn = Transaction::new();
        map.within(&txn).remove(&1);
        (10..10 + entries).for_each(|key| _ = map.within(&txn).put_for(&key, "", DAY));
        assert_eq!(is_refused(txn.commit().await), refuses);
    }
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", &cluster.addresses().join(","));
    let report = shell.run("doctor").await;
    assert!(report.code == Some(9) && report.out.contains("raise `max-state-memory`"), "{report:?}");
    Ok(cluster.stop().await?)
}

#[tokio::test]
async fn at_the_memory_quota_a_renewal_passes_only_if_the_entry_has_a_deadline() -> Test {
    let (cluster, atomix) = server(&["--max-state-memory", "100KiB"]).await;
    let map = atomix.map::<u32, String>("/map").await?;
    map.put(&0, "").await?;
    map.put_for(&1, "", DAY).await?;
    map.put(&2, &"x".repeat(200_000)).await?;
    assert!(is_refused(map.renew(&0, DAY).await));
    assert!(map.renew(&1, DAY).await?);
    assert!(!map.renew(&3, DAY).await?);
    Ok(cluster.stop().await?)
}

#[tokio::test]
async fn at_the_memory_quota_a_request_with_an_idempotency_key_can_free_memory() -> Test {
    let http = free_addresses(1)?.remove(0);
    let (cluster, atomix) = server(&["--max-state-memory", "100KiB", "--http", &http]).await;
    open_session(&http, "{}").await;
    let map = atomix.map::<String, String>("/map").await?;
    map.put("small", "x").await?;
    map.put("large", &"x".repeat(200_000)).await?;
    let keyed = |key: &str| format!("idempotency-key: {key}\r\n");
    let missing = ask(&http, "DELETE /v1/maps/entry/missing?key=k", &keyed("a"), "").await;
    assert!(missing.starts_with("HTTP/1.1 404"), "{missing}");
    for (removed, status) in [("small", 507), ("large", 200)] {
        let body = serde_json::json!({"then": [
            {"op": "map remove", "path": "/map", "key": removed},
            {"op": "map put", "path": "/map", "key": "new", "value": ""},
        ]});
        let answer = ask(&http, "POST /v1/transactions", &keyed(removed), &body.to_string()).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{answer}");
    }
    Ok(cluster.stop().await?)
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[tokio::test]
async fn memory_returns_to_the_system_after_a_deletion() -> Test {
    let (cluster, atomix) = server(&[]).await;
    let resident = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid(0)?)).ok()?;
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse().ok())
    };
    let idle: u64 = resident().ok_or("no memory")?;
    let (large, small) =
        (atomix.map::<u32, String>("/large").await?, atomix.map::<u32, u32>("/small").await?);
    let value = "x".repeat(20_000);
    for first in (0..4_000).step_by(40) {
        futures_util::future::try_join_all((first..first + 40).map(|key| large.set(&key, &value))).await?;
        // These entries lie between the others on the heap, and stay.
        small.put(&first, &0).await?;
    }
    let full = resident().ok_or("no memory")?;
    atomix.delete("/large").await?;
    let has_returned = async || resident().filter(|now| *now < idle.midpoint(full));
    atomix_cli::cluster::until("less memory", WAIT, has_returned).await?;
    Ok(cluster.stop().await?)
}

#[tokio::test]
#[ignore = "needs namespaces"]
async fn the_default_quota_is_a_third_of_the_limit_once_the_state_is_below_it() -> Test {
    let address = free_addresses(1)?.remove(0);
    let mut shell = Shell::new();
    shell.export("ATOMIX_CLUSTER", &address);
    shell.write("value", "x".repeat(600_000));
    let limit = "mount -t tmpfs none /sys/fs/cgroup; mkdir /sys/fs/cgroup/memory
        echo 3000000 | tee /sys/fs/cgroup/memory.high >/sys/fs/cgroup/memory/memory.limit_in_bytes";
    let serve = |options: &str| {
        let line = format!("serve --listen {address} --bootstrap {address} --data-dir data {options}");
        let mut command = crate::support::namespace::after(limit, &Vec::from_iter(line.split_whitespace()));
        command.current_dir(shell.path(""));
        crate::support::process::spawn(command)
    };
    let server = serve("--max-state-memory off");
    for key in 0..3 {
        shell.out(&format!("map put /m {key} --file value --timeout 1m")).await;
    }
    server.signal(rustix::process::Signal::KILL);
    server.ended().await;

    let _server = serve("");
    shell.out("map put /m 3 --file value --timeout 1m").await;
    let report = shell.run("doctor").await.out;
    assert!(report.contains(&address) && report.contains("hasn't enabled"), "{report}");
    shell.out("delete /m").await;
    for key in 0..2 {
        shell.out(&format!("map put /m {key} --file value")).await;
    }
    shell.run("map put /m 2 --file value").await.check(1, &["quota"]);
    Ok(())
}
