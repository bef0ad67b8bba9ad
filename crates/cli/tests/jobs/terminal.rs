//! Tests `atomix lock run` in a terminal. The `script` tool from util-linux creates the terminal and forwards
//! the test's keystrokes to it.

use std::path::Path;

use crate::support::jobs::lock_run;
use crate::support::process::{Process, spawn};
use crate::support::run::{executable, program};
use crate::support::servers::cluster;

const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";

/// Runs a script at a terminal. There `$run` is `atomix lock run` with a command, which is a script too, and
/// `$go` a file.
fn at_a_terminal(all: &str, script: &str, command: &str, go: &Path) -> Process {
    let mut terminal =
        program(Path::new("script"), &["--quiet", "--return", "--command", script, "/dev/null"]);
    let binary = executable();
    let run = [&[binary.to_str().expect("a name")], &lock_run(all, "/l", &[], &["sh", "-c"])[..]].concat();
    terminal.env("SHELL", "/bin/sh").env("run", run.join(" ")).env("command", command).env("go", go);
    spawn(terminal)
}

/// Reads lines until one holds some words: a terminal also shows what is typed, and what shells say.
async fn shows(running: &mut Process, words: &str) {
    while !running.line().await.contains(words) {}
}

#[tokio::test]
#[ignore = "needs script"]
async fn a_command_reads_from_the_terminal_and_ctrl_c_reaches_it() {
    let (cluster, all) = cluster(1).await;
    let command = r#"trap 'echo told; exit 3' INT; read line; echo "read $line"; read line"#;
    let mut terminal = at_a_terminal(
        &all,
        r#"$run "$command"; echo "code $?"; read line; echo "then $line""#,
        command,
        Path::new(""),
    );
    terminal.type_in("one\n").await;
    shows(&mut terminal, "read one").await;
    terminal.type_in(CTRL_C).await;
    shows(&mut terminal, "told").await;
    shows(&mut terminal, "code 3").await;
    // The terminal is the script's again.
    terminal.type_in("two\n").await;
    shows(&mut terminal, "then two").await;
    terminal.ended().await.check(0, &[]);
    cluster.stop().await.expect("stopped");
}

#[tokio::test]
#[ignore = "needs script"]
async fn ctrl_c_reaches_a_command_that_does_not_read() {
    let (cluster, all) = cluster(1).await;
    let command = "trap 'echo told; exit 3' INT; echo begun; while :; do sleep 0.05; done";
    let mut terminal =
        at_a_terminal(&all, r#"trap : INT; $run "$command"; echo "code $?""#, command, Path::new(""));
    shows(&mut terminal, "begun").await;
    terminal.type_in(CTRL_C).await;
    shows(&mut terminal, "told").await;
    shows(&mut terminal, "code 130").await;
    terminal.ended().await.check(0, &[]);
    cluster.stop().await.expect("stopped");
}

/// A shell with job control gets the terminal back, and lets the command go on.
#[tokio::test]
#[ignore = "needs script"]
async fn ctrl_z_stops_a_command_and_fg_continues_it() {
    let (cluster, all) = cluster(1).await;
    let script = r#"set -m; $run "$command"; echo "stopped"; read line; touch "$go"; fg; echo "code $?""#;
    for command in [
        // It has the terminal, or not yet.
        r#"read line; echo "began"; read line; echo "read $line""#,
        r#"echo "began"; until [ -e "$go" ]; do sleep 0.05; done; read line; echo "read $line""#,
    ] {
        let place = tempfile::tempdir().expect("a directory");
        let mut terminal = at_a_terminal(&all, script, command, &place.path().join("go"));
        if command.starts_with("read") {
            terminal.type_in("one\n").await;
        }
        shows(&mut terminal, "began").await;
        terminal.type_in(CTRL_Z).await;
        shows(&mut terminal, "stopped").await;
        terminal.type_in("go on\n").await;
        terminal.type_in("two\n").await;
        shows(&mut terminal, "read two").await;
        shows(&mut terminal, "code 0").await;
        terminal.ended().await.check(0, &[]);
    }
    cluster.stop().await.expect("stopped");
}
