//! Helpers for real server processes: running the `atomix` binary, inspecting data directories, and stopping
//! a cluster.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::SystemTime;

use atomix_cli::cluster::Cluster;
use tokio::process::Command;

use crate::task::{Context as _, End, Result};

/// Lines of a server's log that are shown after a failure.
const LOG_LINES: usize = 12;

/// Returns a call of the binary `atomix` as a client of these servers. The words of `line` have no blanks.
pub fn atomix(executable: &Path, servers: &[String], line: &str) -> Command {
    let mut command = Command::new(executable);
    command.args(line.split(' ')).env("ATOMIX_CLUSTER", servers.join(",")).stdin(Stdio::null());
    command
}

/// Runs a program. Returns its exit code, its output and its errors.
pub async fn finish(command: &mut Command) -> Result<(Option<i32>, String, String)> {
    let output = command.kill_on_drop(true).output().await;
    let Output { status, stdout, stderr } = output.context(command.as_std().get_program().display())?;
    Ok((status.code(), String::from_utf8_lossy(&stdout).into(), String::from_utf8_lossy(&stderr).into()))
}

/// Returns the length of a file's contents without the zeros at their end.
pub fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Runs a task until it ends or the user interrupts it. In both cases, what the task has started or mounted
/// is gone afterwards.
pub fn run(task: impl Future<Output = Result<End>>) -> Result<End> {
    tokio::runtime::Runtime::new()?.block_on(async {
        tokio::select! {
            ended = task => ended,
            _ = atomix_cli::signals::interrupted() => {
                eprintln!("interrupted");
                Ok(End::Code(130.into()))
            }
        }
    })
}

/// Stops a cluster, and returns how its task ended. After a failure, the status and the last log lines of
/// each server are added.
pub async fn stop<T>(cluster: Cluster, ended: Result<T>) -> Result<T> {
    let state = if ended.is_err() { state(&cluster).await } else { String::new() };
    let stopped = cluster.stop().await;
    let ended = ended.map_err(|problem| format!("{problem}\n{state}"))?;
    stopped?;
    Ok(ended)
}

/// Returns names, lengths and modification times of the files in a data directory.
pub fn files(directory: &Path) -> std::io::Result<BTreeMap<String, (u64, SystemTime)>> {
    let mut files = BTreeMap::new();
    for file in std::fs::read_dir(directory)? {
        let file = file?;
        // A running server may remove the file at any moment.
        if let Ok(metadata) = file.metadata() {
            files.insert(file.file_name().display().to_string(), (metadata.len(), metadata.modified()?));
        }
    }
    Ok(files)
}

/// Describes each server by its status and its last log lines.
async fn state(cluster: &Cluster) -> String {
    let mut text = String::new();
    for (server, status) in cluster.statuses().await.iter().enumerate() {
        let log = std::fs::read_to_string(cluster.log(server)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
        let number = server + 1;
        let size = cluster.size();
        text += &format!("-- server {number} of {size}: {status:?}; its log ends with\n{last}\n");
    }
    text
}
