//! `cargo xtask examples`: runs the example crates, starting real servers for those that need them. The
//! examples in the `atomix` crate are tests, so `cargo test` runs those instead.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use atomix_cli::cluster::Cluster;

use crate::command::{cargo, pass};
use crate::metadata::Metadata;
use crate::server;
use crate::task::{End, Result};

/// Longest wait for a leader.
const WAIT: Duration = Duration::from_secs(30);
/// The example without a server.
const LOCK_CLIENT: &str = "example-lock-client";

pub(crate) fn run() -> Result<End> {
    // With the whole workspace, dependencies have the features that they have in tests. So cargo compiles
    // none again.
    let mut build = cargo(&["build", "--quiet", "--locked", "--workspace"]);
    pass(build.args(["--bin", "example-*", "--bin", "atomix"]))?;
    let target = Metadata::load()?.target_directory.join("debug");
    pass(&mut Command::new(target.join("example-own-storage")))?;
    server::run(async {
        let cluster = Cluster::start(&target.join("atomix"), 3, &[])?;
        let ended = lock_client(&cluster, &target.join(LOCK_CLIENT)).await;
        server::stop(cluster, ended).await
    })
}

async fn lock_client(cluster: &Cluster, example: &Path) -> Result<End> {
    cluster.leader(WAIT).await?;
    pass(Command::new(example).args(cluster.addresses()))?;
    Ok(End::Passed)
}

/// Prints how long the lock-only client takes to build from nothing, and its dependencies.
pub(crate) fn build_from_nothing() -> Result<End> {
    let target = tempfile::tempdir()?;
    let begin = Instant::now();
    let mut build = cargo(&["build", "--quiet", "--locked", "--package", LOCK_CLIENT]);
    pass(build.env("CARGO_TARGET_DIR", target.path()))?;
    println!("{LOCK_CLIENT}: built from nothing in {:.1} s", begin.elapsed().as_secs_f64());
    pass(&mut cargo(&["tree", "--locked", "--package", LOCK_CLIENT, "--edges", "normal", "--depth", "2"]))?;
    Ok(End::Passed)
}
