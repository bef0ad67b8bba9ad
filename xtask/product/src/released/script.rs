//! Runs a release's shell scripts. `prelude.sh` defines the functions that they can call, and lists the
//! variables that they receive.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;
use tokio::process::Command;

use super::binaries::Binaries;
use super::client::unconfigured;
use super::release::{OPERATOR_TOKEN, Release, WAIT};
use super::servers::Servers;
use crate::task::{Context as _, Result};

const PRELUDE: &str = include_str!("prelude.sh");

/// The programs that scripts can call.
pub(super) struct Shell {
    /// The binary `atomix` of this tree.
    pub(super) binary: PathBuf,
    programs: Option<PathBuf>,
}

/// A script that has not begun.
pub(super) struct Script {
    command: Command,
    name: String,
}

/// A script that has succeeded. Dropping it kills the processes that the script has left, and removes its
/// files.
pub(super) struct Finished {
    pub(super) output: String,
    _group: ProcessGroup,
    /// The script's working directory.
    pub(super) work: TempDir,
}

struct ProcessGroup(Pid);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // This fails if the script has left no process.
        let _ = kill_process_group(self.0, Signal::KILL);
    }
}

impl Shell {
    pub(super) fn new(binary: PathBuf) -> Shell {
        Shell { binary, programs: None }
    }

    /// Lets scripts call the programs of the latest release.
    pub(super) fn with_programs(self, binaries: &Binaries) -> Shell {
        Shell { programs: Some(binaries.folder()), ..self }
    }

    /// Prepares one of a release's scripts.
    pub(super) fn script(&self, release: &Release, name: &str) -> Result<Script> {
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let ours = self.binary.parent().into_iter().chain(self.programs.as_deref()).map(Path::to_owned);
        let mut command = Command::new("bash");
        unconfigured(&mut command);
        command.arg("-c").arg(format!("{PRELUDE}\n. \"$RELEASE/{name}\""));
        command.env("PATH", std::env::join_paths(ours.chain(std::env::split_paths(&inherited)))?);
        command.env("RELEASE", &release.folder).envs([("no_proxy", "*"), ("LC_ALL", "C")]);
        command.envs(release.optional(OPERATOR_TOKEN).map(|file| ("ATOMIX_TOKEN_FILE", file)));
        Ok(Script { command, name: name.into() })
    }
}

impl Script {
    pub(super) fn with(mut self, variable: &str, value: impl AsRef<OsStr>) -> Script {
        self.command.env(variable, value);
        self
    }

    /// Gives the script the addresses of servers, and of the first one's gateways.
    pub(super) fn against(mut self, servers: &Servers) -> Script {
        for (variable, addresses) in [("HTTP", &servers.gateways.http), ("ETCD", &servers.gateways.etcd)] {
            self.command.envs(addresses.first().map(|address| (variable, format!("http://{address}"))));
        }
        self.with("ATOMIX_CLUSTER", servers.addresses.join(","))
    }

    /// Runs the script in an empty directory. It must exit with 0, and print no errors.
    pub(super) async fn run(mut self) -> Result<Finished> {
        let work = tempfile::tempdir()?;
        // Pipes would stay open as long as the processes that the script leaves.
        let [output, errors] = [".output", ".errors"].map(|file| work.path().join(file));
        self.command.stdin(Stdio::null()).stdout(File::create(&output)?).stderr(File::create(&errors)?);
        let mut shell = self.command.current_dir(&work).process_group(0).spawn().context("bash")?;
        let id = shell.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let group = ProcessGroup(id.ok_or("bash has no process id")?);
        let status = tokio::time::timeout(3 * WAIT, shell.wait()).await.context(&self.name)??;
        let errors = fs::read_to_string(errors)?;
        ensure!(status.success() && errors.is_empty(), "{}: {status}: {errors}", self.name);
        Ok(Finished { output: fs::read_to_string(output)?, _group: group, work })
    }
}
