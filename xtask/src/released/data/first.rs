//! The data of the first release: two maps and a lock.

use std::path::Path;

use atomix_cli::cluster::{Cluster, until};

use super::{check_token, compare, oldest_snapshot, prepare, restart, start};
use crate::released::client::Client;
use crate::released::release::{Release, WAIT};
use crate::server;
use crate::task::{Context as _, Result};

/// Snapshots are taken after a few writes, as when the data was made.
const OPTIONS: [&str; 2] = ["--snapshot-log-bytes", "8192"];
/// New entries, together long enough for another snapshot.
const ENTRIES: usize = 24;
const ENTRY_BYTES: usize = 600;

pub(super) async fn check(release: &Release, binary: &Path) -> Result<String> {
    let mut cluster = prepare(release, binary, &OPTIONS).await?;
    let client = Client { executable: binary, servers: &cluster.addresses(), token_file: None };
    let checked = opened(release, &mut cluster, &client).await;
    server::stop(cluster, checked).await
}

async fn opened(release: &Release, cluster: &mut Cluster, client: &Client<'_>) -> Result<String> {
    start(cluster).await?;
    contents(release, client).await.context("after the first start")?;
    let token = client.lock("/jobs/nightly").await?;
    check_token(release, token)?;
    let snapshot = oldest_snapshot(cluster).await;
    let value = "y".repeat(ENTRY_BYTES);
    for entry in 0..ENTRIES {
        client.run("map put", &["/more", &entry.to_string(), &value]).await?;
    }
    until("a snapshot", WAIT, async || (oldest_snapshot(cluster).await > snapshot).then_some(())).await?;
    restart(cluster).await?;
    contents(release, client).await.context("after a restart")?;
    let kept = client.run("map list", &["/more"]).await?.lines().count();
    ensure!(kept == ENTRIES, "{kept} of {ENTRIES} new entries are there after a restart");
    Ok(format!("its data opens whole, token {token}, {ENTRIES} new entries kept"))
}

/// Compares the maps with the contents that the released version has printed.
async fn contents(release: &Release, client: &Client<'_>) -> Result<()> {
    let users = client.run("map list", &["/users"]).await?;
    compare(release, &format!("{users}== settings\n{}", client.run("map list", &["/settings"]).await?))
}
