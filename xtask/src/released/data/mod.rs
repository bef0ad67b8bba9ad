//! The data of a released version opens whole, stays usable, and survives a restart.

mod first;
mod second;

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use atomix_cli::cluster::{Cluster, until};
use rustix::process::Signal;
use ruzstd::decoding::StreamingDecoder;

use super::binaries::Binaries;
use super::release::{Release, Version, WAIT};
use crate::server;
use crate::task::{Context as _, Result};

pub(super) async fn check(release: &Release, binary: &Path, binaries: &Binaries) -> Result<String> {
    match release.version {
        Version::First => first::check(release, binary).await,
        Version::Second => second::check(release, binary, binaries).await,
    }
}

/// Returns the servers of a release with copies of their data directories. None of them runs.
async fn prepare(release: &Release, binary: &Path, options: &[&str]) -> Result<Cluster> {
    let addresses: Vec<String> = release.text("cluster")?.trim().split(',').map(str::to_owned).collect();
    // The data contains the addresses, so other ones are impossible. Another run may still use them.
    let free = async || addresses.iter().all(|address| TcpListener::bind(address).is_ok()).then_some(());
    until(&format!("{} to be free", addresses.join(", ")), WAIT, free).await?;
    let cluster = Cluster::prepare_at(binary, addresses, options)?;
    let unpacked = unpack(release, &cluster)?;
    for server in 0..cluster.size() {
        fs::rename(unpacked.join((server + 1).to_string()), cluster.directory(server))?;
    }
    Ok(cluster)
}

/// Unpacks the data directories `1`, `2`, … beside those of a cluster. Returns their folder.
fn unpack(release: &Release, cluster: &Cluster) -> Result<PathBuf> {
    let folder = cluster.directory(0).with_file_name("unpacked");
    let archive = StreamingDecoder::new(File::open(release.folder.join("data.tar.zst"))?)?;
    tar::Archive::new(archive).unpack(&folder).context("cannot unpack the data")?;
    Ok(folder)
}

/// Starts all servers. None may report damage.
async fn start(cluster: &mut Cluster) -> Result<()> {
    for server in 0..cluster.size() {
        cluster.start_server(server)?;
    }
    for server in 0..cluster.size() {
        cluster.caught_up(server, WAIT).await?;
    }
    server::check_undamaged(cluster).await
}

/// Stops all servers, and starts them again.
async fn restart(cluster: &mut Cluster) -> Result<()> {
    for server in 0..cluster.size() {
        cluster.signal(server, Signal::TERM)?;
    }
    for server in 0..cluster.size() {
        cluster.ended(server, WAIT).await?;
    }
    start(cluster).await
}

/// Returns the least index of the servers' newest snapshots, or `None` if a server does not answer.
async fn oldest_snapshot(cluster: &Cluster) -> Option<u64> {
    let statuses = cluster.statuses().await;
    statuses.into_iter().map(|status| status.map(|status| status.snapshot_index.0)).min().flatten()
}

/// Compares contents with those that the released version has printed.
fn compare(release: &Release, found: &str) -> Result<()> {
    let expected = release.text("expected.txt")?;
    let first = expected.lines().zip(found.lines()).find(|(expected, found)| expected != found);
    ensure!(found == expected, "contents differ; the first unequal line, as expected and found: {first:?}");
    Ok(())
}

/// Checks that a fencing token is greater than the last one in the data.
fn check_token(release: &Release, token: u64) -> Result<()> {
    let before: u64 = release.text("token")?.trim().parse()?;
    ensure!(token > before, "the lock's token was {before}, and is {token} now");
    Ok(())
}
