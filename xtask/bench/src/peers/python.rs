//! Runs a script from `python/tools` with this checkout's Python client, and exchanges lines of JSON with it.

use std::path::Path;
use std::process::Stdio;

use harness::task::{Context as _, Result};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// A running script. Dropping it kills the process.
pub(super) struct Script {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Script {
    pub(super) fn start(
        python: &Path,
        name: &str,
        argument: &str,
        variables: &[(&str, String)],
    ) -> Result<Self> {
        let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../python");
        let mut command = Command::new(python);
        command.args(["-B", "-m", &format!("tools.{name}"), argument]).envs(variables.iter().cloned());
        command.env("PYTHONPATH", std::env::join_paths([package.join("src"), package])?);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().context(python.display())?;
        let lines = BufReader::new(process.stdout.take().ok_or("the script has no output")?).lines();
        Ok(Script { process, lines })
    }

    pub(super) async fn read<T: DeserializeOwned>(&mut self) -> Result<T> {
        let line = self.lines.next_line().await?.ok_or("the Python script has failed")?;
        Ok(serde_json::from_str(&line)?)
    }

    /// Sends a request, and returns the script's response.
    #[cfg(feature = "others")]
    pub(super) async fn ask<T: DeserializeOwned>(&mut self, request: &impl serde::Serialize) -> Result<T> {
        use tokio::io::AsyncWriteExt as _;

        let input = self.process.stdin.as_mut().ok_or("the script has no input")?;
        input.write_all((serde_json::to_string(request)? + "\n").as_bytes()).await?;
        self.read().await
    }

    /// Closes the script's input, and waits for it to exit.
    pub(super) async fn finish(mut self) -> Result<()> {
        ensure!(self.process.wait().await?.success(), "the Python script has failed");
        Ok(())
    }
}
