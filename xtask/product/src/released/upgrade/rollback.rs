//! Checks when an upgrade can be rolled back.
//!
//! A held upgrade can be rolled back (M12). Once an upgrade is finished, the release must reject the data if
//! it doesn't support one of the features (M2). An upgrade that adds no features isn't held, and can
//! be rolled back at any time.

use std::fs;
use std::path::Path;
use std::process::Output;

use atomix_cli::cluster::free_addresses;

use super::turns::Turns;
use super::{MAP, Versions, Writer, make_leader, progress};
use crate::released::client::Client;
use crate::released::programs;
use crate::released::release::{Release, WAIT};
use crate::released::servers::Servers;
use crate::task::{Context as _, Result};

/// What the release prints when a snapshot has a feature or a part that it doesn't know.
const REFUSAL: &str = "this server can't read the snapshot";

/// Upgrades all servers with a hold, uses the new version, and puts the old one back on all servers. Returns
/// whether there was anything to hold.
pub(super) async fn take_back(
    release: &Release,
    servers: &mut Servers,
    versions: &Versions<'_>,
    writers: &[Writer<'_>],
    turns: &mut Turns<'_>,
) -> Result<bool> {
    let new = &writers[1].client;
    servers.holds_upgrades = true;
    deploy(servers, versions.new, writers).await?;
    let is_held = new.expect_hold(release).await?;
    turns.take().await.context("during the hold")?;
    // The old servers will start from snapshots that the new ones have written.
    servers.take_snapshots(versions.new).await?;
    let verified = verify_backup(servers, new, versions.old).await?;
    ensure!(verified.status.success(), "the release refuses a backup from the hold: {verified:?}");
    deploy(servers, versions.old, writers).await?;
    turns.take().await.context("after the rollback")?;
    Ok(is_held)
}

/// Restarts all servers with an executable. The first one leads the others.
async fn deploy(servers: &mut Servers, executable: &Path, writers: &[Writer<'_>]) -> Result<()> {
    servers.cluster.set_executable(executable);
    for server in 0..servers.cluster.size() {
        servers.restart(server).await?;
        make_leader(&servers.cluster, 0, &writers[1].client).await?;
        progress(writers).await?;
    }
    Ok(())
}

/// Makes a backup with `client`, and returns what `reader` says about it.
async fn verify_backup(servers: &Servers, client: &Client<'_>, reader: &Path) -> Result<Output> {
    let file = servers.cluster.directory(0).with_file_name("atomix.backup");
    client.outcome("backup", &[&file.display().to_string()]).await?;
    ensure!(file.exists(), "no backup was made");
    let verified = programs::call(reader).args(["backup", "verify"]).arg(&file).output().await?;
    fs::remove_file(file)?;
    Ok(verified)
}

/// A server of the release becomes no member of the upgraded cluster, even if an operator adds it.
async fn check_joiner(servers: &Servers, new: &Client<'_>, old: &Path) -> Result<()> {
    let address = &free_addresses(1)?[0];
    let log = servers.cluster.directory(0).with_file_name("joiner.log");
    let mut joiner = programs::call(old);
    joiner.args(["serve", "--listen", address, "--join", &servers.addresses.join(","), "--data-dir"]);
    joiner.arg(servers.cluster.directory(0).with_file_name("joiner")).stderr(fs::File::create(&log)?);
    let _joiner = joiner.kill_on_drop(true).spawn()?;
    let added = new.outcome("member add", &[address]).await?;
    // The refused server prints the reason itself and ends, so the command may not reach it.
    let said = [String::from_utf8_lossy(&added.stderr).into_owned(), fs::read_to_string(log)?].concat();
    ensure!(said.contains("the cluster uses features of Atomix"), "no reason for the refusal: {said}");
    let members = new.run("member list", &[]).await?;
    ensure!(!members.contains(address), "an old server was added: {added:?}");
    Ok(())
}

/// Starts a server of the upgraded cluster with the release. Afterwards its data must still be whole.
pub(super) async fn check_refusal(servers: &mut Servers, versions: &Versions<'_>) -> Result<()> {
    let addresses = servers.addresses.clone();
    let new = Client { executable: versions.new, servers: &addresses, token_file: None };
    // A server stops at a committed feature. Without peers, only a snapshot tells it of that.
    servers.take_snapshots(versions.new).await?;
    let verified = verify_backup(servers, &new, versions.old).await?;
    ensure!(!verified.status.success(), "the release accepts a backup of the upgraded cluster");
    check_joiner(servers, &new, versions.old).await?;

    let entries = new.run("map list", &[MAP]).await?;
    servers.stop_all().await?;
    fs::remove_file(servers.cluster.log(0))?;
    servers.cluster.set_executable(versions.old);
    servers.start(0)?;
    let code = servers.cluster.ended(0, WAIT).await.context("the release")?;
    let log = fs::read_to_string(servers.cluster.log(0))?;
    let is_refusal = code.is_some_and(|code| code != 0) && log.contains(REFUSAL) && !log.contains("panicked");
    ensure!(is_refusal, "the release ended with {code:?}: {log}");
    servers.cluster.set_executable(versions.new);
    servers.start_all().await?;
    ensure!(new.run("map list", &[MAP]).await? == entries, "the release has changed the data");
    Ok(())
}

/// Puts the release back on all servers, after an upgrade that has switched nothing on.
pub(super) async fn check_return(servers: &mut Servers, versions: &Versions<'_>) -> Result<()> {
    let verified = verify_backup(servers, &servers.operator(versions.new), versions.old).await?;
    ensure!(verified.status.success(), "the release refuses a backup: {verified:?}");
    let entries = servers.operator(versions.new).run("map list", &[MAP]).await?;
    servers.stop_all().await?;
    servers.cluster.set_executable(versions.old);
    servers.start_all().await?;
    let found = servers.operator(versions.old).run("map list", &[MAP]).await?;
    ensure!(found == entries, "the release shows other entries");
    servers.check_copies_and_logs(versions.old).await
}
