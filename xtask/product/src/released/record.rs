//! `cargo xtask released record`: creates the directory for a new release, using that release's own binary.
//!
//! The directory starts as a copy of `recipe`, whose `fill.sh` script writes every kind of state. The
//! expected contents are then recorded by running the checks in [`data`], so recording and checking can't
//! drift apart.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use atomix_cli::cluster::free_addresses;
use harness::history::git;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::binaries::Binaries;
use super::data::{self, Case};
use super::kind::Kind;
use super::release::{self, Release};
use super::script::{Finished, Shell};
use super::servers::Servers;
use super::{interfaces, programs, report};
use crate::task::{Context as _, End, Result, root};
use crate::{copy, server};

const RECIPE: &str = "xtask/product/src/released/recipe";
/// The files of the Helm chart that define its values. `cargo xtask chart` and its tests read the copies.
const CHART_VALUES: [&str; 2] = ["chart/values.yaml", "chart/values.schema.json"];
const FILL: &str = "fill.sh";
/// Characters of the commit in the name of its folder.
const NAME_LENGTH: usize = 7;
const SERVERS: usize = 3;
/// Released data has ports below those that tests choose, which begin at 10,000.
const PORTS: std::ops::Range<u16> = 9_651..9_700;

pub(super) async fn run(revision: &str) -> Result<End> {
    let commit =
        git(root(), &["rev-parse", "--verify", &format!("{revision}^{{commit}}")])?.trim().to_owned();
    check_same_crates(&commit)?;
    let folder = release::home().join(&commit[..NAME_LENGTH]);
    let tracked = git(root(), &["ls-files", &folder.join(release::COMMIT).display().to_string()])?;
    ensure!(tracked.is_empty(), "{} is recorded already, and must not change", folder.display());
    let earlier = Release::find(&release::home(), |other| other != folder)?;
    let release = create(&folder, &commit, &earlier)?;

    let binaries = Binaries::build(&release)?;
    let shell = Shell::new(server::build()?).with_programs(&binaries);
    let mut servers = Servers::configured(&release, &shell.binary, &release.addresses).await?;
    let filled = record_data(&release, &shell, &mut servers).await;
    server::stop(servers.cluster, filled).await?;
    let (opened, restored) = tokio::try_join!(
        data::transcript(&release, &shell, Case::FirstStart),
        data::transcript(&release, &shell, Case::RestoredBackup),
    )?;
    release.write(data::EXPECTED, opened)?;
    release.write(data::EXPECTED_RESTORED, restored)?;
    interfaces::record(&release, &shell).await?;

    // A second reading shows that the files have nothing that differs from run to run.
    report(&release, data::check(&release, &shell, true).await)?;
    report(&release, interfaces::check(&release, &shell).await)?;
    report(&release, programs::check(&release, &binaries).await)?;
    println!("released: recorded {}; read {}, and commit the folder", folder.display(), data::EXPECTED);
    Ok(End::Passed)
}

/// Checks that this tree builds the release's own binary, and links programs with the release's own crates.
fn check_same_crates(commit: &str) -> Result<()> {
    let changed = git(root(), &["diff", "--name-only", commit, "--", "crates"])?;
    let added = git(root(), &["ls-files", "--others", "--exclude-standard", "--", "crates"])?;
    let Some(file) = changed.lines().chain(added.lines()).next() else { return Ok(()) };
    bail!("{file} differs from {commit}; record a commit before the crates change, or check it out")
}

/// Writes the files that need no server. Removes those of an earlier attempt, and keeps only the programs.
fn create(folder: &Path, commit: &str, earlier: &[Release]) -> Result<Release> {
    fs::create_dir_all(folder)?;
    let mut files = copy::read(folder)?;
    files.retain(|path, _| Path::new(path).starts_with(release::PROGRAMS));
    files.extend(copy::read(&root().join(RECIPE))?);
    files.extend(copy::read_some(&root().join("docs/operations/deploy"), &CHART_VALUES)?);
    let taken = Vec::from_iter(earlier.iter().flat_map(|release| &release.addresses));
    let free = PORTS.map(|port| format!("127.0.0.1:{port}")).filter(|address| !taken.contains(&address));
    let addresses = Vec::from_iter(free.take(SERVERS));
    ensure!(addresses.len() == SERVERS, "earlier releases have all ports of {PORTS:?}");
    files.insert(release::COMMIT.into(), format!("{commit}\n").into());
    files.insert(release::VERSION.into(), concat!(env!("CARGO_PKG_VERSION"), "\n").into());
    files.insert(release::CLUSTER.into(), format!("{}\n", addresses.join(",")).into());
    files.insert(release::KINDS.into(), Kind::list_all().into());
    copy::write(folder, &files)?;
    Release::read(folder)
}

/// Writes the archive and the backup. The state is written twice: into a snapshot, and into the log after it.
async fn record_data(release: &Release, shell: &Shell, servers: &mut Servers) -> Result<()> {
    let own_data = tempfile::tempdir()?;
    let fill = async |servers: &Servers, half: &str| -> Result<Finished> {
        let script = shell.script(release, FILL)?.against(servers).with("HALF", half);
        let script = script.with("OWN_DATA", own_data.path()).with("SPARE_ADDRESS", &free_addresses(1)?[0]);
        script.run().await.context(half)
    };
    servers.start_all().await?;
    // The clients that the script leaves hold their grants until the servers stop for the archive.
    let early = fill(servers, "early").await?;
    servers.find_token(release);
    servers.take_snapshots(&shell.binary).await?;
    servers.stop_all().await?;

    let before = snapshots(servers)?;
    servers.snapshot_log_bytes = "64MiB";
    servers.start_all().await?;
    let late = fill(servers, "late").await?;
    for server in 0..servers.cluster.size() {
        servers.cluster.caught_up(server, release::WAIT).await?;
    }
    servers.stop_all().await?;
    // After a slow restart, these clients would take new grants, and the backup would differ from the archive.
    drop((early, late));
    ensure!(snapshots(servers)? == before, "the late half is not only in the log: a server took a snapshot");
    release.write(data::ARCHIVE, pack(servers, own_data.path())?)?;

    // The leader takes a snapshot for a backup, so the backup comes after the directories.
    servers.start_all().await?;
    let backup = release.folder.join(data::BACKUP);
    servers.operator(&shell.binary).run("backup", &[&backup.display().to_string()]).await?;
    Ok(fs::set_permissions(backup, fs::Permissions::from_mode(0o644))?)
}

/// Returns the name of each server's newest snapshot.
fn snapshots(servers: &Servers) -> Result<Vec<String>> {
    let newest = |server| {
        let files = server::files(&servers.cluster.directory(server))?;
        Ok(files.into_keys().rfind(|name| name.ends_with(".snap")).ok_or("a server has no snapshot")?)
    };
    (0..servers.cluster.size()).map(newest).collect()
}

/// Returns the archive of the data directories.
fn pack(servers: &Servers, own_data: &Path) -> Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    // A segment's unwritten part must get its space again, as in the original directory.
    archive.sparse(false);
    for server in 0..servers.cluster.size() {
        archive.append_dir_all((server + 1).to_string(), servers.cluster.directory(server))?;
    }
    archive.append_dir_all(data::OWN_DATA, own_data)?;
    Ok(compress_to_vec(archive.into_inner()?.as_slice(), CompressionLevel::Fastest))
}
