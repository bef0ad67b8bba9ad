//! Tests `atomix revoke` and `atomix session end`.

use std::fs;

use atomix_cli::cluster::until;
use serde_json::Value;

use crate::support::jobs::{lock_run, status};
use crate::support::process::{Process, start};
use crate::support::run::{WAIT, run};
use crate::support::servers::{SHORT_SESSION, cluster};

const HANGS: &[&str] = &["sh", "-c", "echo begun; cat"];

/// Waits until a client waits at a lock or an election. Returns the status.
async fn awaited(all: &str, kind: &str, path: &str) -> Value {
    let look = async || {
        let status = run(&[kind, "status", path, "--json", "--cluster", all]).await;
        let status: Value = serde_json::from_str(&status.out).ok()?;
        (status["waiting"] == 1 || status["candidates"][0].is_u64()).then_some(status)
    };
    until("a waiting client", WAIT, look).await.expect("it waits")
}

fn names_both(text: &str) -> bool {
    text.contains("label nightly") && text.contains("label ticket-7")
}

async fn begun(arguments: &[&str]) -> Process {
    let mut process = start(arguments);
    assert_eq!(process.line().await, "begun");
    process
}

#[tokio::test]
async fn the_waiting_job_runs_after_a_revocation_and_after_the_end_of_a_session() {
    let (cluster, all) = cluster(1).await;
    let job = lock_run(&all, "/job", &[SHORT_SESSION, "--label", "nightly"], HANGS);
    run(&["revoke", "/job", "--cluster", &all]).await.check(1, &["no client holds /job"]);
    let first = begun(&job).await;
    let mut second = start(&job);
    let token = awaited(&all, "lock", "/job").await["holder"]["token"].to_string();

    let revoke =
        ["revoke", "/job", "--token", &token, "--grace", "1m", "--label", "ticket-7", "--cluster", &all];
    let revoked = run(&revoke).await;
    revoked.check(0, &[]);
    assert!(
        revoked.out.starts_with(&format!("revoked /job with token {token} from session ")),
        "{revoked:?}"
    );
    assert!(names_both(&revoked.out), "{revoked:?}");
    first.ended().await.check(5, &["an operator revoked it"]);
    assert_eq!(second.line().await, "begun");
    run(&revoke).await.check(1, &["has a different holder", "label nightly"]);

    let third = start(&lock_run(&all, "/job", &[], &["true"]));
    let session = awaited(&all, "lock", "/job").await["holder"]["session"].to_string();
    let end = ["session", "end", &session, "--json", "--label", "ticket-7", "--cluster", &all];
    let ended = run(&end).await;
    ended.check(0, &[]);
    let ended: Value = serde_json::from_str(&ended.out).expect("JSON");
    assert_eq!(ended["client"]["reported"]["label"], "nightly");
    assert_eq!(ended["operator"]["client"]["reported"]["label"], "ticket-7");
    second.ended().await.check(5, &["an operator has ended the session"]);
    third.ended().await.check(0, &[]);
    run(&end).await.check(1, &["is not open"]);
    assert_eq!(status(&all, "/job").await, "free, 0 waiting");

    let log = fs::read_to_string(cluster.log(0)).expect("a log");
    for words in ["an operator revoked a lock", "an operator ended a session"] {
        assert!(log.lines().any(|line| line.contains(words) && names_both(line)), "{log}");
    }
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn the_standby_leads_after_a_revocation_and_the_deposed_process_stands_again() {
    let (cluster, all) = cluster(1).await;
    let candidate = [&["election", "run", "/service", "--cluster", &all, "--"], HANGS].concat();
    let mut candidates = [begun(&candidate).await, start(&candidate)];
    // The first candidate is deposed in rounds 1 and 3, so it has to rejoin twice.
    for round in 1..=3 {
        let next = awaited(&all, "election", "/service").await["candidates"][0].clone();
        run(&["revoke", "/service", "--cluster", &all]).await.check(0, &[]);
        assert_eq!(candidates[round % 2].line().await, "begun", "round {round}");
        assert_eq!(awaited(&all, "election", "/service").await["leader"]["session"], next, "round {round}");
    }
    cluster.stop().await.expect("stopped");
}
