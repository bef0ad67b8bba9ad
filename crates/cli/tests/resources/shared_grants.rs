//! Tests `atomix lock run --shared`, `atomix semaphore`, `atomix barrier` and `atomix latch`.

use atomix_cli::cluster::until;
use rustix::process::Signal;

use crate::support::jobs::{lock_run, status};
use crate::support::process::{Process, start};
use crate::support::run::{WAIT, command, ended, run};
use crate::support::servers::cluster;

/// Says that it has begun, and ends when its standard input is closed.
const TILL_STDIN_CLOSES: &[&str] = &["sh", "-c", "echo begun; cat"];

async fn begun(arguments: &[&str]) -> Process {
    let mut command = start(arguments);
    assert_eq!(command.line().await, "begun");
    command
}

/// How many parties wait at the barrier.
async fn waiting(all: &str) -> u32 {
    let atomix = atomix::Atomix::connect(all.split(',')).await.expect("a session");
    let barrier = atomix.barrier("/upgrade", 2).await.expect("a barrier");
    barrier.inspect().await.expect("an answer").waiting
}

async fn end(mut command: Process) {
    command.close_stdin();
    command.ended().await.check(0, &[]);
}

#[tokio::test]
async fn commands_share_a_lock_and_exclude_one_that_wants_it_alone() {
    let (cluster, all) = cluster(1).await;
    let echo = lock_run(&all, "/config", &["--shared"], &["sh", "-c", "echo \"token: $ATOMIX_LOCK_TOKEN\""]);
    let nested = command(&echo).env("ATOMIX_LOCK_TOKEN", "7").spawn().expect("it starts");
    assert_eq!(ended(nested).await.out, "token: \n", "a share has no token");
    let shared = lock_run(&all, "/config", &["--shared"], TILL_STDIN_CLOSES);
    let (one, other) = (begun(&shared).await, begun(&shared).await);
    assert_eq!(status(&all, "/config").await, "shared by 2, 0 waiting");
    let alone = lock_run(&all, "/config", &["--no-wait"], &["true"]);
    run(&alone).await.check(1, &["/config is held by another"]);
    end(one).await;
    run(&alone).await.check(1, &["/config is held by another"]);
    end(other).await;

    let alone = begun(&lock_run(&all, "/config", &[], TILL_STDIN_CLOSES)).await;
    let late = lock_run(&all, "/config", &["--shared", "--wait", "50ms"], &["true"]);
    run(&late).await.check(1, &["/config is held by another client after 50 ms"]);
    end(alone).await;
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn as_many_commands_run_as_there_are_permits() {
    let (cluster, all) = cluster(1).await;
    let semaphore = |options: &[&'static str], command: &[&'static str]| {
        let all: &str = &all;
        [&["semaphore", "run", "/downloads", "--cluster", all], options, &["--"], command].concat()
    };
    let unused = run(&["semaphore", "status", "/downloads", "--cluster", &all]).await;
    assert_eq!(unused.out, "unused\n");
    let two = begun(&semaphore(&["--permits", "3", "--take", "2"], TILL_STDIN_CLOSES)).await;
    let one = begun(&semaphore(&["--permits", "3"], TILL_STDIN_CLOSES)).await;
    run(&semaphore(&["--permits", "3", "--no-wait"], &["true"])).await.check(1, &["is held by another"]);
    let status = run(&["semaphore", "status", "/downloads", "--json", "--cluster", &all]).await;
    let status: serde_json::Value = serde_json::from_str(&status.out).expect("JSON");
    assert_eq!((&status["available"], &status["waiting"]), (&0.into(), &0.into()), "{status}");
    assert_eq!(status["holders"].as_array().map(Vec::len), Some(2), "{status}");
    end(one).await;
    run(&semaphore(&["--permits", "3", "--no-wait"], &["true"])).await.check(0, &[]);
    run(&semaphore(&["--permits", "4"], &["true"])).await.check(1, &["created with the configuration 3"]);
    run(&semaphore(&["--permits", "3", "--take", "4"], &["true"])).await.check(1, &["more permits"]);
    end(two).await;
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn the_number_of_permits_changes_while_commands_run() {
    let (cluster, all) = cluster(1).await;
    let job = |options: &[&'static str], command: &[&'static str]| {
        let all: &str = &all;
        [&["semaphore", "run", "/downloads", "--permits", "1", "--cluster", all], options, &["--"], command]
            .concat()
    };
    let set =
        async |path, permits| run(&["semaphore", "set", path, "--permits", permits, "--cluster", &all]).await;
    let status = async |path| run(&["semaphore", "status", path, "--cluster", &all]).await.out;

    let first = begun(&job(&[], TILL_STDIN_CLOSES)).await;
    let mut second = start(&job(&[], TILL_STDIN_CLOSES));
    assert_eq!(set("/downloads", "2").await.out, "1\n");
    assert_eq!(second.line().await, "begun");
    assert_eq!(set("/downloads", "1").await.out, "2\n");
    assert!(status("/downloads").await.starts_with("0 of 1 permits free, 0 waiting\n"));
    end(first).await;
    run(&job(&["--no-wait"], &["true"])).await.check(1, &["is held by another"]);
    end(second).await;
    set("/downloads", "0").await.check(0, &[]);
    run(&job(&[], &["true"])).await.check(1, &["more permits"]);

    assert_eq!(set("/new", "4").await.out, "4\n");
    assert_eq!(status("/new").await, "4 of 4 permits free, 0 waiting\n");
    set("/new", "many").await.check(2, &["--permits"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn parties_wait_for_each_other_at_a_barrier_and_for_a_latch() {
    let (cluster, all) = cluster(1).await;
    let wait = ["barrier", "wait", "/upgrade", "--parties", "2", "--cluster", &all];
    let ended = tokio::join!(run(&wait), run(&wait));
    let mut said = [ended.0.out, ended.1.out];
    said.sort_unstable_by_key(String::len);
    let round = said[0].trim_end();
    assert!(round.starts_with("round "), "{said:?}");
    assert_eq!(said[1], format!("{round}, last to arrive\n"));
    let alone = run(&[&wait[..], &["--wait", "50ms"]].concat()).await;
    alone.check(1, &["not all 2 parties of /upgrade arrived in time"]);

    // A party that is interrupted leaves at once: the next one does not pass alone.
    let party = start(&wait);
    // It has arrived: otherwise the signal would end it before it listens.
    until("a party", WAIT, async || (waiting(&all).await == 1).then_some(())).await.expect("a party");
    party.signal(Signal::TERM);
    party.ended().await.check(130, &["interrupted"]);
    run(&[&wait[..], &["--wait", "50ms"]].concat()).await.check(1, &["arrived in time"]);

    let latch = |command| ["latch", command, "/migrated", "--count", "2", "--cluster", &all];
    let mut waiting = start(&latch("wait"));
    waiting.close_stdin();
    let counted = async || {
        let counted = run(&latch("count-down")).await;
        counted.check(0, &[]);
        counted.out
    };
    assert_eq!((counted().await, counted().await), ("1\n".into(), "0\n".into()));
    waiting.ended().await.check(0, &[]);
    let exists =
        async || (run(&["exists", "/migrated", "--cluster", &all]).await.out == "latch\n").then_some(());
    until("the latch stays", WAIT, exists).await.expect("it stays");
    cluster.stop().await.expect("stopped");
}
