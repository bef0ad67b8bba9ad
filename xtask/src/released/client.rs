//! The binary `atomix` of some version, as a client of a cluster.

use std::path::Path;
use std::process::Stdio;

use tokio::io::AsyncReadExt;

use crate::server::{atomix, finish};
use crate::task::{Context as _, Result};

/// Session timeout of a client that keeps a lock. After some starts, the servers let the next holder wait this long.
const SESSION_TIMEOUT: &str = "10s";

/// Runs commands of the binary.
pub(super) struct Client<'a> {
    pub(super) executable: &'a Path,
    pub(super) servers: &'a [String],
}

impl Client<'_> {
    /// Runs a command such as `map put`, and returns its output. It must succeed, and print no errors.
    pub(super) async fn run(&self, command: &str, arguments: &[&str]) -> Result<String> {
        let mut command = atomix(self.executable, self.servers, &format!("{command} --timeout 60s"));
        let (code, out, err) = finish(command.args(arguments)).await?;
        ensure!(code == Some(0) && err.is_empty(), "{:?} ended with {code:?}: {err}", command.as_std());
        Ok(out)
    }

    /// Takes a lock, and returns its fencing token.
    pub(super) async fn lock(&self, path: &str) -> Result<u64> {
        let printed = self.run("lock run", &[path, "--", "sh", "-c", "echo $ATOMIX_LOCK_TOKEN"]).await?;
        printed.trim().parse().context(format!("`{}` is no token", printed.trim()))
    }

    /// Holds a lock during some work. Fails if the lock is lost meanwhile.
    pub(super) async fn holding(&self, path: &str, work: impl Future<Output = Result<()>>) -> Result<()> {
        let line = format!("lock run --timeout 60s --session-timeout {SESSION_TIMEOUT} {path} -- sh -c");
        let mut command = atomix(self.executable, self.servers, &line);
        command.arg("echo; cat").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut holder = command.kill_on_drop(true).spawn()?;
        holder.stdout.as_mut().ok_or("no output")?.read_u8().await.context("the lock was not granted")?;
        work.await?;
        // Waiting closes the holder's standard input, which releases the lock.
        let output = holder.wait_with_output().await?;
        ensure!(output.status.success() && output.stderr.is_empty(), "a client lost its lock: {output:?}");
        Ok(())
    }
}
