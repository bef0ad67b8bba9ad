//! `cargo xtask examples`: runs the example crates, starting real servers for those that need them. The
//! examples in the `atomix` crate are tests, so `cargo test` runs those instead.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use atomix_cli::cluster::Cluster;

use crate::command::{cargo, pass};
use crate::metadata::target_directory;
use crate::server;
use crate::task::{End, Result};

/// Longest wait for a leader.
const WAIT: Duration = Duration::from_secs(30);

pub(crate) fn run() -> Result<End> {
    // With the whole workspace, dependencies have the features that they have in tests. So cargo compiles
    // none again.
    let mut build = cargo(&["build", "--quiet", "--locked", "--workspace"]);
    pass(build.args(["--bin", "example-*", "--bin", "atomix"]))?;
    // This client must be built alone, because the workspace would turn on all features of `atomix`.
    pass(&mut cargo(&["build", "--quiet", "--locked", "--package", "example-map-client"]))?;
    let target = target_directory()?.join("debug");
    pass(&mut Command::new(target.join("example-own-storage")))?;
    server::run(async {
        let cluster = Cluster::start(&target.join("atomix"), 3, &[])?;
        let ended = run_clients(&cluster, &target).await;
        server::stop(cluster, ended).await
    })
}

async fn run_clients(cluster: &Cluster, target: &Path) -> Result<End> {
    cluster.leader(WAIT).await?;
    for client in ["example-lock-client", "example-map-client"] {
        pass(Command::new(target.join(client)).args(cluster.addresses()))?;
    }
    Ok(End::Passed)
}
