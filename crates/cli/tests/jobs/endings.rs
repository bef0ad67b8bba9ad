//! Tests how a command that runs under a lock is stopped, and what happens to the processes that it started.

use std::fs;
use std::path::Path;

use atomix_cli::cluster::until;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::jobs::{gone, lock_run, status};
use crate::support::process::{Process, spawn, start};
use crate::support::run::{WAIT, executable, program, run};
use crate::support::servers::{SHORT_SESSION, cluster};

/// Starts a daemon by a double fork in a session of its own, and prints its process id.
const DAEMON: &str = r#"setsid sh -c 'sleep 1000 >/dev/null 2>&1 & echo $!'"#;

/// Whether a process runs. A zombie does not.
fn runs(pid: &str) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty())
}

/// Starts `lock run` with a script whose first line on standard output is a daemon's process id.
async fn with_daemon(all: &str, options: &[&str], then: &str) -> (Process, String) {
    let script = format!("{DAEMON}; {then}");
    let mut holder = start(&lock_run(all, "/l", options, &["sh", "-c", &script]));
    let daemon = holder.line().await;
    (holder, daemon)
}

#[tokio::test]
async fn a_lost_lock_ends_daemons_too() {
    let (cluster, all) = cluster(1).await;
    let (mut holder, daemon) = with_daemon(&all, &[], "echo begun; cat").await;
    assert_eq!(holder.line().await, "begun");
    run(&["delete", "/l", "--force", "--cluster", &all]).await.check(0, &[]);
    assert!(!runs(&daemon), "it has ended before another can have the lock");
    holder.ended().await.check(5, &["/l was lost"]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_terminated_lock_run_ends_the_command_and_then_what_it_left() {
    let (cluster, all) = cluster(1).await;
    let command = "trap 'echo told; exit 3' TERM; echo begun; while :; do sleep 0.05; done";
    let (mut holder, daemon) = with_daemon(&all, &[], command).await;
    assert_eq!(holder.line().await, "begun");
    holder.signal(Signal::TERM);
    assert_eq!(holder.line().await, "told");
    holder.ended().await.check(130, &["interrupted"]);
    assert!(!runs(&daemon));

    // The command has ended, and its daemon has not.
    let (mut holder, daemon) = with_daemon(&all, &[], "exit 0").await;
    holder.says(&daemon).await;
    holder.signal(Signal::TERM);
    holder.ended().await.check(130, &["interrupted"]);
    assert!(!runs(&daemon));
    assert_eq!(status(&all, "/l").await, "free, 0 waiting");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_killed_lock_run_takes_daemons_with_it() {
    let (cluster, all) = cluster(1).await;
    let (holder, daemon) = with_daemon(&all, &[SHORT_SESSION], "cat").await;
    holder.signal(Signal::KILL);
    gone(&daemon).await;
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_command_that_kills_its_process_group_takes_daemons_with_it() {
    let (cluster, all) = cluster(1).await;
    let (holder, daemon) = with_daemon(&all, &[], "kill -9 0").await;
    holder.ended().await.check(137, &[]);
    assert!(!runs(&daemon));
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn processes_that_outlive_a_successful_command_are_waited_for_and_named() {
    let (cluster, all) = cluster(1).await;
    let script = "exec 3<&0; cat <&3 & echo $!";
    let mut holder = start(&lock_run(&all, "/l", &[], &["sh", "-c", script]));
    let left = holder.line().await;
    holder.says(&format!("cat ({left})")).await;
    assert!(status(&all, "/l").await.starts_with("held by"));
    holder.close_stdin();
    holder.ended().await.check(0, &[]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn with_command_only_a_daemon_lives_on_and_the_lock_is_free() {
    let (cluster, all) = cluster(1).await;
    let (holder, daemon) = with_daemon(&all, &["--command-only"], "exit 0").await;
    holder.ended().await.check(0, &[]);
    assert_eq!(status(&all, "/l").await, "free, 0 waiting");
    assert!(runs(&daemon));
    let pid = Pid::from_raw(daemon.parse().expect("a number")).expect("a process id");
    kill_process(pid, Signal::KILL).expect("a signal");

    let (holder, daemon) = with_daemon(&all, &["--command-only"], "cat").await;
    holder.signal(Signal::TERM);
    holder.ended().await.check(130, &["interrupted"]);
    assert!(!runs(&daemon), "the command did not end by itself");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_command_starts_although_the_binary_was_replaced_while_it_waited() {
    let (cluster, all) = cluster(1).await;
    let place = tempfile::tempdir().expect("a directory");
    let (binary, newer) = (place.path().join("atomix"), place.path().join("newer"));
    fs::copy(executable(), &binary).expect("copied");
    let mut holder = start(&lock_run(&all, "/l", &[], &["sh", "-c", "echo begun; cat"]));
    assert_eq!(holder.line().await, "begun");
    let waiter = spawn(program(&binary, &lock_run(&all, "/l", &[], &["echo", "done"])));
    one_waits(&all).await;
    replace(&binary, &newer);
    holder.close_stdin();
    holder.ended().await.check(0, &[]);
    let ended = waiter.ended().await;
    ended.check(0, &[]);
    assert_eq!(ended.out, "done\n");
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn a_hang_up_that_was_ignored_stays_ignored() {
    let (cluster, all) = cluster(1).await;
    let binary = executable();
    let script = "trap '' HUP; exec \"$0\" \"$@\"";
    let command = ["sh", "-c", "kill -HUP $PPID $$; echo begun; cat"];
    let arguments = lock_run(&all, "/l", &[], &command);
    let start = [&["-c", script, binary.to_str().expect("a name")], &arguments[..]].concat();
    let mut holder = spawn(program(Path::new("sh"), &start));
    assert_eq!(holder.line().await, "begun");
    holder.signal(Signal::HUP);
    holder.close_stdin();
    holder.ended().await.check(0, &[]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
async fn user_signals_are_passed_on_and_end_nothing() {
    let (cluster, all) = cluster(1).await;
    let script = "trap 'echo told; exit 3' USR1; echo begun; while :; do sleep 0.05; done";
    let mut holder = start(&lock_run(&all, "/l", &[], &["sh", "-c", script]));
    assert_eq!(holder.line().await, "begun");
    holder.signal(Signal::USR1);
    assert_eq!(holder.line().await, "told");
    holder.ended().await.check(3, &[]);
    cluster.stop().await.expect("stopped");
}

async fn one_waits(all: &str) {
    until("a waiter", WAIT, async || status(all, "/l").await.ends_with(" 1 waiting").then_some(()))
        .await
        .expect("a waiter");
}

/// As package managers do it: the name leads to another file, which is no program.
fn replace(binary: &Path, newer: &Path) {
    fs::write(newer, "newer").expect("written");
    fs::rename(newer, binary).expect("renamed");
}
