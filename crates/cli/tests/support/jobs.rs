//! Runs commands under locks or as tasks, and inspects their state.

use std::fs;

use atomix_cli::cluster::until;
use serde_json::Value;

use crate::support::run::{WAIT, run};
use crate::support::shell::Shell;

/// The arguments of `lock run`.
pub(crate) fn lock_run<'a>(
    all: &'a str,
    path: &'a str,
    options: &[&'a str],
    command: &[&'a str],
) -> Vec<&'a str> {
    [&["lock", "run", path, "--cluster", all], options, &["--"], command].concat()
}

/// Returns what `atomix lock status` prints.
pub(crate) async fn status(all: &str, path: &str) -> String {
    let ended = run(&["lock", "status", path, "--cluster", all]).await;
    ended.check(0, &[]);
    ended.out.trim_end().to_owned()
}

/// Waits until a process has ended. It may stay as a zombie.
pub(crate) async fn gone(pid: &str) {
    until("a process to be gone", WAIT, async || {
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.is_empty().then_some(())
    })
    .await
    .expect("it ends");
}

/// Returns all tasks of the queue `/t`.
pub(crate) async fn listed(shell: &Shell) -> Vec<Value> {
    let lines = shell.out("tasks list /t --json").await;
    lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}
