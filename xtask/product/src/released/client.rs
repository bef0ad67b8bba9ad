//! Runs any version of the `atomix` binary as a client of a cluster.

use std::path::Path;
use std::process::{Output, Stdio};

use atomix_cli::cluster::until;
use serde_json::Value;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

use super::release::{Release, WAIT};
use crate::server::atomix;
use crate::task::{Context as _, Result};

/// Session timeout of a client that keeps a grant. After some starts, the servers let the next holder wait
/// this long.
const SESSION_TIMEOUT: &str = "10s";

/// Runs commands of the binary.
#[derive(Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) executable: &'a Path,
    pub(super) servers: &'a [String],
    pub(super) token_file: Option<&'a Path>,
}

impl Client<'_> {
    /// Runs a command such as `map put`, and returns its output. It must succeed, and print no errors.
    pub(super) async fn run(&self, command: &str, arguments: &[&str]) -> Result<String> {
        let Output { status, stdout, stderr } = self.outcome(command, arguments).await?;
        let errors = String::from_utf8_lossy(&stderr);
        // A command notes a long wait, which a slow disk can cause.
        let is_quiet = errors.lines().all(|line| line.starts_with("atomix: waiting for "));
        ensure!(status.success() && is_quiet, "`{command}` {arguments:?}: {status}: {errors}");
        Ok(String::from_utf8(stdout)?)
    }

    /// Runs a command that may fail.
    pub(super) async fn outcome(&self, command: &str, arguments: &[&str]) -> Result<Output> {
        let ended = self.start(command, arguments)?.wait_with_output();
        Ok(tokio::time::timeout(WAIT, ended).await.context(format!("`{command}` {arguments:?}"))??)
    }

    /// Starts a command, with pipes for its input and output. Dropping the process kills it.
    pub(super) fn start(&self, command: &str, arguments: &[&str]) -> Result<Child> {
        let mut command = atomix(self.executable, self.servers, &format!("{command} --timeout 60s"));
        command.envs(self.token_file.map(|file| ("ATOMIX_TOKEN_FILE", file)));
        unconfigured(&mut command);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.kill_on_drop(true).spawn().context(self.executable.display())
    }

    /// Waits until the upgrade has one of these states, and waits for no server. Returns that state.
    pub(super) async fn expect_upgrade(&self, states: &[&str]) -> Result<String> {
        let has_state = async || {
            let status: Value =
                serde_json::from_str(&self.run("upgrade status", &["--json"]).await.ok()?).ok()?;
            let state = status["state"].as_str()?;
            (states.contains(&state) && status["waiting_for"].as_array()?.is_empty())
                .then(|| state.to_owned())
        };
        Ok(until(&format!("the upgrade to be {}", states.join(" or ")), WAIT, has_state).await?)
    }

    /// Waits until `hold-upgrades` has had its effect on the upgrade from a release. Returns whether the
    /// upgrade is held.
    pub(super) async fn expect_hold(&self, release: &Release) -> Result<bool> {
        // A release with all features may still lack an operation.
        let states: &[&str] = if release.lacks_a_feature() { &["held"] } else { &["held", "finished"] };
        Ok(self.expect_upgrade(states).await? == "held")
    }

    /// Checks that `hold-upgrades` holds the upgrade from a release, and then finishes the upgrade.
    pub(super) async fn finish_held_upgrade(&self, release: &Release) -> Result<()> {
        self.expect_hold(release).await?;
        self.run("upgrade finish", &[]).await?;
        self.expect_upgrade(&["finished"]).await.map(drop)
    }

    /// Runs a job under a grant, and returns the number that the job finds in a variable.
    pub(super) async fn number(&self, command: &str, path: &str, variable: &str) -> Result<u64> {
        let printed = self.run(command, &[path, "--", "sh", "-c", &format!("echo ${variable}")]).await?;
        printed.trim().parse().context(format!("{variable} is `{}`", printed.trim()))
    }

    /// Takes a lock, and returns its fencing token.
    pub(super) async fn lock(&self, path: &str) -> Result<u64> {
        self.number("lock run", path, "ATOMIX_LOCK_TOKEN").await
    }

    /// Holds the grant of a command such as `lock run` during some work. Fails if the grant is lost
    /// meanwhile.
    pub(super) async fn holding(
        &self,
        command: &str,
        arguments: &[&str],
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let job = ["--session-timeout", SESSION_TIMEOUT, "--", "sh", "-c", "echo; cat"];
        let mut holder = self.start(command, &[arguments, &job].concat())?;
        let granted = holder.stdout.as_mut().ok_or("no output")?.read_u8();
        tokio::time::timeout(WAIT, granted).await?.context(format!("`{command}` got no grant"))?;
        work.await?;
        // Waiting closes the holder's standard input, which releases the grant.
        let output = holder.wait_with_output().await?;
        ensure!(
            output.status.success() && output.stderr.is_empty(),
            "`{command}` lost its grant: {output:?}"
        );
        Ok(())
    }
}

/// Withholds the developer's own settings, such as `ATOMIX_TOKEN`, from a command. Variables that the command
/// has set stay.
pub(super) fn unconfigured(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let is_set = command.as_std().get_envs().any(|(set, _)| set == name);
        if name.as_encoded_bytes().starts_with(b"ATOMIX_") && !is_set {
            command.env_remove(name);
        }
    }
}
