//! The data directories of a released version open whole, stay usable, and survive a restart.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::Path;

use atomix::Index;
use atomix_cli::cluster::{Cluster, until};
use rustix::process::Signal;
use ruzstd::decoding::StreamingDecoder;

use super::client::Client;
use super::release::{Release, WAIT};
use crate::server;
use crate::task::{Context as _, Result};

/// Snapshots are taken after a few writes, as when the data was made.
const OPTIONS: [&str; 2] = ["--snapshot-log-bytes", "8192"];
/// New entries, together long enough for another snapshot.
const ENTRIES: usize = 24;
const ENTRY_BYTES: usize = 600;

pub(super) async fn check(release: &Release, binary: &Path) -> Result<String> {
    let addresses: Vec<String> = release.text("cluster")?.trim().split(',').map(str::to_owned).collect();
    // The data contains the addresses, so other ones are impossible. Another run may still use them.
    let free = async || addresses.iter().all(|address| TcpListener::bind(address).is_ok()).then_some(());
    until(&format!("{} to be free", addresses.join(", ")), WAIT, free).await?;
    let client = Client { executable: binary, servers: &addresses };
    let mut cluster = Cluster::prepare_at(binary, addresses.clone(), &OPTIONS)?;
    let checked = opened(release, &mut cluster, &client).await;
    server::stop(cluster, checked).await
}

/// Makes the folders `1`, `2`, … of an archive the data directories of the servers.
fn unpack(archive: &Path, cluster: &Cluster) -> Result<()> {
    let unpacked = cluster.directory(0).with_file_name("unpacked");
    tar::Archive::new(StreamingDecoder::new(File::open(archive)?)?).unpack(&unpacked)?;
    for server in 0..cluster.size() {
        fs::rename(unpacked.join((server + 1).to_string()), cluster.directory(server))?;
    }
    Ok(())
}

async fn opened(release: &Release, cluster: &mut Cluster, client: &Client<'_>) -> Result<String> {
    unpack(&release.folder.join("data.tar.zst"), cluster).context("cannot unpack the data")?;
    start(cluster).await?;
    contents(release, client).await.context("after the first start")?;
    let token = client.lock("/jobs/nightly").await?;
    let before: u64 = release.text("token")?.trim().parse()?;
    ensure!(token > before, "the lock's token was {before}, and is {token} now");
    let snapshot = oldest_snapshot(cluster).await;
    let value = "y".repeat(ENTRY_BYTES);
    for entry in 0..ENTRIES {
        client.run("map put", &["/more", &entry.to_string(), &value]).await?;
    }
    until("a snapshot", WAIT, async || (oldest_snapshot(cluster).await > snapshot).then_some(())).await?;
    (0..cluster.size()).try_for_each(|server| cluster.signal(server, Signal::TERM))?;
    for server in 0..cluster.size() {
        cluster.ended(server, WAIT).await?;
    }
    start(cluster).await?;
    contents(release, client).await.context("after a restart")?;
    let kept = client.run("map list", &["/more"]).await?.lines().count();
    ensure!(kept == ENTRIES, "{kept} of {ENTRIES} new entries are there after a restart");
    Ok(format!("its data opens whole, token {token}, {ENTRIES} new entries kept"))
}

/// Starts all servers. None may report damage.
async fn start(cluster: &mut Cluster) -> Result<()> {
    (0..cluster.size()).try_for_each(|server| cluster.start_server(server))?;
    for server in 0..cluster.size() {
        cluster.caught_up(server, WAIT).await?;
    }
    server::check_undamaged(cluster).await
}

/// Returns the least index of the servers' newest snapshots, or `None` if a server does not answer.
async fn oldest_snapshot(cluster: &Cluster) -> Option<Index> {
    let statuses = cluster.statuses().await;
    statuses.into_iter().map(|status| status.map(|status| status.snapshot_index)).min().flatten()
}

/// Compares the maps with the contents that the released version has printed.
async fn contents(release: &Release, client: &Client<'_>) -> Result<()> {
    let expected = release.text("expected.txt")?;
    let users = client.run("map list", &["/users"]).await?;
    let found = format!("{users}== settings\n{}", client.run("map list", &["/settings"]).await?);
    let first = expected.lines().zip(found.lines()).find(|(expected, found)| expected != found);
    ensure!(found == expected, "contents differ; the first unequal line, as expected and found: {first:?}");
    Ok(())
}
