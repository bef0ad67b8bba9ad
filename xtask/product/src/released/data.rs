//! Checks that a release's data directories open without loss, remain usable and survive a restart, and that
//! its backup can be restored.
//!
//! The release's `read.sh` script prints the cluster's contents, which must match what it printed with the
//! release's own binary.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::Path;

use atomix_cli::cluster::free_addresses;
use futures_util::future::try_join_all;
use ruzstd::decoding::StreamingDecoder;
use serde_json::Value;

use super::programs;
use super::release::{CONFIG, Release};
use super::script::Shell;
use super::servers::Servers;
use crate::server;
use crate::task::{Context as _, Result};

pub(super) const SCRIPT: &str = "read.sh";
/// Has the data directories `1`, `2`, …, and may have the folder [`OWN_DATA`].
pub(super) const ARCHIVE: &str = "data.tar.zst";
pub(super) const OWN_DATA: &str = "own";
pub(super) const BACKUP: &str = "atomix.backup";
pub(super) const EXPECTED: &str = "expected.txt";
/// Takes the place of [`EXPECTED`] after a restore, if the release has state that a restore discards.
pub(super) const EXPECTED_RESTORED: &str = "expected-restored.txt";
/// Begins a line of those files whose JSON may gain fields.
const EXTENSIBLE: &str = "at least: ";

/// Entries that are written between the first start and the new snapshots.
const NEW_ENTRIES: usize = 24;
const NEW_MAP: &str = "/more/entries";

/// How the servers have come to the state that a script reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Case {
    FirstStart,
    /// They first started under an upgrade hold. After the upgrade was finished, they took new writes and new
    /// snapshots, and were restarted.
    NewSnapshots,
    RestoredBackup,
    RestoredDirectory,
}

impl Case {
    /// Returns the value of the script's variable `CASE`.
    fn name(self) -> &'static str {
        match self {
            Case::FirstStart => "first-start",
            Case::NewSnapshots => "new-snapshots",
            Case::RestoredBackup => "restored-backup",
            Case::RestoredDirectory => "restored-directory",
        }
    }

    fn is_restored(self) -> bool {
        matches!(self, Case::RestoredBackup | Case::RestoredDirectory)
    }
}

/// Checks the first start and the backup. A thorough check covers the other cases too.
pub(super) async fn check(release: &Release, shell: &Shell, is_thorough: bool) -> Result<String> {
    if let Some(config) = release.optional(CONFIG) {
        offline(shell, &["config".as_ref(), "check".as_ref(), config.as_ref()]).await?;
    }
    let check = async |case: Case| {
        let has_own_file = case.is_restored() && release.has(EXPECTED_RESTORED);
        let file = if has_own_file { EXPECTED_RESTORED } else { EXPECTED };
        let found = transcript(release, shell, case).await?;
        compare(&release.text(file)?, &found).context(format!("{}: {file}", case.name()))
    };
    let mut cases = vec![Case::FirstStart];
    cases.extend(release.has(BACKUP).then_some(Case::RestoredBackup));
    if is_thorough {
        cases.extend([Case::NewSnapshots, Case::RestoredDirectory]);
    }
    // Reading empties the queues, so each case gets its own copy. Only restored servers can change addresses.
    let directories = async {
        for case in cases.iter().filter(|case| !case.is_restored()) {
            check(*case).await?;
        }
        Ok(())
    };
    let restores = cases.iter().copied().filter(|case| case.is_restored());
    tokio::try_join!(directories, try_join_all(restores.map(check)))?;
    let names = Vec::from_iter(cases.iter().map(|case| case.name()));
    Ok(format!("its data opens in full ({})", names.join(", ")))
}

/// Starts servers with a copy of the data, and returns what the release's script prints.
pub(super) async fn transcript(release: &Release, shell: &Shell, case: Case) -> Result<String> {
    let addresses = if case.is_restored() { free_addresses(1)? } else { release.addresses.clone() };
    let mut servers = Servers::configured(release, &shell.binary, &addresses).await?;
    let read = async {
        let unpacked = servers.cluster.directory(0).with_file_name("unpacked");
        unpack(release, &unpacked).await.context("cannot unpack the data")?;
        install(release, shell, case, &unpacked, &servers).await?;
        servers.holds_upgrades = case == Case::NewSnapshots;
        servers.start_all().await?;
        if servers.holds_upgrades {
            servers.operator(&shell.binary).finish_held_upgrade(release).await.context("under a hold")?;
        }
        // Some calls fail until the leader has enabled the features that the data lacks.
        servers.operator(&shell.binary).expect_upgrade(&["finished"]).await?;
        if case == Case::NewSnapshots {
            write_and_restart(&mut servers, &shell.binary).await?;
        }
        let script = shell.script(release, SCRIPT)?.against(&servers).with("CASE", case.name());
        Ok(script.with("OWN_DATA", unpacked.join(OWN_DATA)).run().await?.output)
    };
    let read = read.await;
    server::stop(servers.cluster, read).await.context(case.name())
}

/// Unpacks the archive on another thread. That takes seconds, in which other cases must go on.
async fn unpack(release: &Release, folder: &Path) -> Result<()> {
    let (archive, folder) = (File::open(release.folder.join(ARCHIVE))?, folder.to_owned());
    tokio::task::spawn_blocking(|| Ok(tar::Archive::new(StreamingDecoder::new(archive)?).unpack(folder)?))
        .await?
}

/// Fills the data directories of the servers.
async fn install(release: &Release, shell: &Shell, case: Case, unpacked: &Path, to: &Servers) -> Result<()> {
    if case.is_restored() {
        let source =
            if case == Case::RestoredBackup { release.folder.join(BACKUP) } else { unpacked.join("2") };
        let new = to.cluster.directory(0);
        // The expected contents must not depend on how long ago the release was recorded.
        let [restore, keep_ttls, data_dir] = ["restore", "--keep-ttls", "--data-dir"].map(AsRef::as_ref);
        return offline(shell, &[restore, source.as_ref(), keep_ttls, data_dir, new.as_ref()]).await;
    }
    for server in 0..to.cluster.size() {
        let directory = to.cluster.directory(server);
        fs::rename(unpacked.join((server + 1).to_string()), &directory)?;
        if case == Case::FirstStart {
            offline(shell, &["log".as_ref(), "verify".as_ref(), directory.as_ref()]).await?;
        }
    }
    Ok(())
}

/// Writes new entries, and restarts the servers from snapshots of their own. The entries must be kept.
async fn write_and_restart(servers: &mut Servers, binary: &Path) -> Result<()> {
    let mut written = String::new();
    for entry in 0..NEW_ENTRIES {
        let (key, value) = (format!("{entry:02}"), "y".repeat(600));
        servers.operator(binary).run("map put", &[NEW_MAP, &key, &value]).await?;
        written += &format!("{key}\t{value}\n");
        if entry == NEW_ENTRIES / 2 {
            servers.take_snapshots(binary).await?;
        }
    }
    // One server begins with its new snapshot, and the others still have the state from the released data.
    servers.restart(0).await?;
    servers.check_copies_and_logs(binary).await?;
    servers.stop_all().await?;
    servers.start_all().await?;
    compare(&written, &servers.operator(binary).run("map list", &[NEW_MAP]).await?).context("the new entries")
}

/// Runs a command that needs no cluster. It must succeed.
async fn offline(shell: &Shell, arguments: &[&OsStr]) -> Result<()> {
    programs::run(programs::call(&shell.binary).args(arguments)).await.context(format!("{arguments:?}"))
}

/// Fails if two texts differ, and names the first line that does. The JSON of a line that begins with
/// [`EXTENSIBLE`] may have gained fields, and the entries of `map list` may be in another order.
fn compare(expected: &str, found: &str) -> Result<()> {
    let [mut expected, mut found] = [expected, found].map(|text| with_sorted_maps(text).into_iter());
    for line in 1_usize.. {
        match (expected.next(), found.next()) {
            (None, None) => break,
            (Some(expected), Some(found)) if is_extended(expected, found) => {}
            (expected, found) => {
                ensure!(expected == found, "line {line} is {found:?} instead of {expected:?}")
            }
        }
    }
    Ok(())
}

/// Splits a transcript into lines, and sorts the entries that each `atomix map list` printed.
///
/// Releases up to 0.1.6 sorted the entries as text, but the command now prints them in key order so that it
/// doesn't have to load the whole map. The two orders differ for keys that aren't strings, and for the maps
/// of 0.1.0, which put shorter keys first. All other lines keep their order.
fn with_sorted_maps(transcript: &str) -> Vec<&str> {
    let is_entry = |line: &str| line.starts_with(r#"{"key":"#) || line.contains('\t');
    // The oldest recording doesn't show its commands, but it contains only maps.
    let has_only_maps = !transcript.contains("$ atomix ");
    let mut is_in_map = has_only_maps;
    let mut lines = Vec::from_iter(transcript.split_inclusive('\n'));
    // Each chunk is either a run of entries or one other line.
    for chunk in lines.chunk_by_mut(|line, next| is_entry(line) && is_entry(next)) {
        if is_in_map {
            chunk.sort_unstable();
        }
        is_in_map = has_only_maps || chunk[0].starts_with("$ atomix map list ");
    }
    lines
}

fn is_extended(expected: &str, found: &str) -> bool {
    let json = |line: &str| serde_json::from_str(line.strip_prefix(EXTENSIBLE)?).ok();
    json(expected)
        .zip(json(found))
        .is_some_and(|(expected, found)| contains(&found, &with_quoted_id(expected)))
}

/// Releases up to 0.2.0 printed a task's ID as a number, even if a JSON parser would round it.
fn with_quoted_id(mut line: Value) -> Value {
    if let Some(id) = line.get_mut("id").filter(|id| id.as_u64().is_some_and(|id| id >= 1 << 53)) {
        *id = id.to_string().into();
    }
    line
}

/// Returns whether two values are equal but for further fields of `found`, at any depth.
fn contains(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => expected
            .iter()
            .all(|(name, expected)| found.get(name).is_some_and(|found| contains(found, expected))),
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len()
                && found.iter().zip(expected).all(|(found, expected)| contains(found, expected))
        }
        _ => found == expected,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_a_missing_and_a_further_line_are_found() {
        assert!(compare("a\nb\n", "a\nb\n").is_ok());
        for (found, line) in [("a\nc\n", "line 2"), ("a\n", "line 2"), ("a\nb\nc\n", "line 3")] {
            assert!(compare("a\nb\n", found).unwrap_err().to_string().starts_with(line), "{found:?}");
        }
    }

    #[test]
    fn only_the_entries_of_one_map_may_change_their_order() {
        let [map, other] = ["$ atomix map list /m --json\n", "$ atomix multimap list /m --json\n"];
        let [nine, ten] = ["{\"key\":9,\"value\":1}\n", "{\"key\":10,\"value\":1}\n"];
        let is_same =
            |expected: &[&str], found: &[&str]| compare(&expected.concat(), &found.concat()).is_ok();
        assert!(is_same(&[map, ten, nine], &[map, nine, ten]));
        assert!(!is_same(&[map, ten, nine], &[map, nine, nine]));
        assert!(!is_same(&[map, ten, map, nine], &[map, nine, map, ten]));
        assert!(!is_same(&[map, ten, "a\n", "b\n"], &[map, ten, "b\n", "a\n"]));
        assert!(!is_same(&[other, ten, nine], &[other, nine, ten]));
        assert!(is_same(&["10\ta\n", "9\tb\n", "==\n"], &["9\tb\n", "10\ta\n", "==\n"]));
        assert!(!is_same(&["10\ta\n", "==\n", "9\tb\n"], &["9\tb\n", "==\n", "10\ta\n"]));
    }

    #[test]
    fn only_marked_json_may_gain_fields() {
        let expected = r#"at least: {"a":[{"b":null}]}"#;
        assert!(compare(expected, r#"at least: {"c":1,"a":[{"b":null,"d":2}]}"#).is_ok());
        for found in [r#"{"a":[{}]}"#, r#"{"a":[{"b":1}]}"#, r#"{"a":[{"b":null},{}]}"#, "{"] {
            assert!(compare(expected, &format!("{EXTENSIBLE}{found}")).is_err(), "{found}");
        }
        assert!(compare(r#"{"a":1}"#, r#"{"a":1,"b":2}"#).is_err());
    }
}
