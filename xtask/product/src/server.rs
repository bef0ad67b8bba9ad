//! The options, build step and checks shared by the tasks that start real server processes.

use std::path::PathBuf;

use atomix::Status;
use atomix_cli::cluster::Cluster;
pub(crate) use harness::server::{atomix, files, finish, run, stop, used};
use xtask::product::PROFILE;

use crate::command::{cargo, pass};
use crate::metadata::target_directory;
use crate::task::Result;

/// The folder of [`PROFILE`] below the target folder.
const PROFILE_FOLDER: &str = if cfg!(debug_assertions) { "debug" } else { "release" };

/// Options of tasks that start server processes.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Seed of all random choices
    #[arg(long, default_value_t = u64::from(std::process::id()), hide_default_value = true)]
    pub(crate) seed: u64,
    /// Server binary; built if not given
    #[arg(long, value_name = "BINARY")]
    with: Option<PathBuf>,
}

impl Options {
    /// Returns the server's binary.
    pub(crate) fn executable(&self) -> Result<PathBuf> {
        self.with.clone().map_or_else(build, Ok)
    }
}

/// Builds the server, and returns its path.
pub(crate) fn build() -> Result<PathBuf> {
    let mut build = cargo(&["build", "--quiet", "--locked", "--profile", PROFILE]);
    build.args(["--package", "atomix-cli", "--features", "atomix-cli/etcd", "--bin", "atomix"]);
    // Together with this tool, the server reuses the build of the tests. A release build is for measuring, so it
    // must not get their clock.
    if cfg!(debug_assertions) {
        build.args(["--package", xtask::product::PACKAGE]);
    }
    pass(&mut build)?;
    Ok(target_directory()?.join(PROFILE_FOLDER).join("atomix"))
}

/// Returns the number of a log's segment from the name of its file.
pub(crate) fn segment_number(file: &str) -> Option<u64> {
    u64::from_str_radix(file.strip_prefix("log-")?.strip_suffix(".seg")?, 16).ok()
}

/// Checks that no server reports corruption, since the servers were only interrupted. An interrupted write may
/// leave one of two copies incomplete: that is no corruption, since the other copy is whole.
pub(crate) async fn check_undamaged(cluster: &Cluster) -> Result<()> {
    for (server, status) in (1..).zip(cluster.statuses().await) {
        let Some(Status { damage, abstains_until, .. }) = status else { continue };
        let harmless = damage.iter().all(|damage| damage.contains("the other copy is "));
        ensure!(harmless, "server {server} reports corruption: {damage:?}");
        ensure!(abstains_until.is_none(), "server {server} does not vote before {abstains_until:?}");
    }
    Ok(())
}
