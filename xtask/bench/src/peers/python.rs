//! Runs a script that uses this checkout's Python or TypeScript client, and exchanges lines of JSON with it.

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
    /// Starts a script from `python/tools`.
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
        Self::spawn(&mut command).context(python.display())
    }

    /// Builds the TypeScript package, and starts a script from `typescript/tools`.
    #[cfg(feature = "others")]
    pub(super) async fn start_node(name: &str, argument: &str, variables: &[(&str, String)]) -> Result<Self> {
        let mut build = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../typescript/check"));
        let built = build.arg("build").stdout(Stdio::piped()).spawn()?.wait_with_output().await?;
        ensure!(built.status.success(), "can't build the TypeScript package, which needs Node.js and npm");
        let script = format!("{}/build/tools/{name}.js", String::from_utf8(built.stdout)?.trim());
        Self::spawn(Command::new("node").arg(script).arg(argument).envs(variables.iter().cloned()))
    }

    fn spawn(command: &mut Command) -> Result<Self> {
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let lines = BufReader::new(process.stdout.take().ok_or("the script has no output")?).lines();
        Ok(Script { process, lines })
    }

    pub(super) async fn read<T: DeserializeOwned>(&mut self) -> Result<T> {
        let line = self.lines.next_line().await?.ok_or("the script has failed")?;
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
        ensure!(self.process.wait().await?.success(), "the script has failed");
        Ok(())
    }
}
