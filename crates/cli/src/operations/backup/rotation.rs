//! `atomix backup DIRECTORY --keep NUMBER`, which writes a timestamped backup and removes old ones.
//!
//! A job that connects to a clone by mistake keeps one backup of the original, because their members differ.
//! That fails if the clone has the same addresses, or once it has replaced all of its own members. Keeping
//! every backup with other members would fill the disk where each deployment replaces all servers, and
//! backups don't record the cluster's name. Operators can pass `--cluster-name` to reject a clone.

use std::cmp::Reverse;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, ErrorKind};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use atomix::backup::{Header, Saved};
use atomix::resource::Registry;
use atomix::{Atomix, ClusterId};
use jiff::Timestamp;
use jiff::civil::DateTime;

use super::{check, not_written, note_set_aside, refused};
use crate::args::Backup;
use crate::client::session;
use crate::exit::{Result, bail, note, say};
use crate::signals;

/// The format of backup file names, with the time in UTC. Files with other names are never removed.
const NAME: &str = "atomix-%Y-%m-%dT%H-%M-%SZ.backup";
/// The name of a new backup until it is verified. Every run reuses this name, so repeated verification
/// failures can't fill the disk.
const UNVERIFIED: &str = "atomix-unverified.backup";
/// How long to wait for another run that is using the same directory.
const MAX_WAIT: Duration = Duration::from_secs(15 * 60);

pub(super) async fn run(
    args: &Backup,
    keep: NonZeroUsize,
    register: impl FnOnce(Registry) -> Registry,
) -> Result {
    let directory = &args.file;
    // Don't create the directory, because its absence may mean that a volume isn't mounted.
    if !directory.is_dir() {
        bail!(
            Usage,
            "{} is not a directory, but --keep requires one: create it, or leave out --keep to write a \
             single file",
            directory.display()
        );
    }
    let _turn = lock_directory(directory).await?;
    let unverified = directory.join(UNVERIFIED);
    let begin = Timestamp::now();
    let saved = session::with(&args.cluster, async |atomix| {
        signals::unless_interrupted(save(atomix, directory, keep)).await
    });
    let (saved, cluster) = saved.await?;
    note_set_aside(&saved);
    check(&unverified, args.allow_unknown_kinds, register)?;
    let ours = Header::read(File::open(&unverified)?).map_err(|error| refused(&unverified, error))?;
    let new = path_for(&ours, directory, begin);
    fs::rename(&unverified, &new)?;
    File::open(directory)?.sync_all()?;
    say!("{}: saved the state through entry {}, verified", new.display(), saved.index());
    remove_older(directory, Some(&new), &ours, keep)?;
    let reported = session::with(&args.cluster, async |atomix| {
        atomix.report_backup(cluster).await;
        Ok(())
    });
    if let Err(failure) = reported.await {
        note(&format!(
            "the backup is complete, but the cluster couldn't record when it was taken: {failure}"
        ));
    }
    Ok(())
}

/// Writes a new backup under the `UNVERIFIED` name. If the disk is full, calls `remove_older`, and tries once
/// more if that removed any backups. The new backup doesn't count toward `keep` at that point, because the
/// retry may fail too.
async fn save(atomix: &Atomix, directory: &Path, keep: NonZeroUsize) -> Result<(Saved, ClusterId)> {
    let unverified = directory.join(UNVERIFIED);
    let mut saved = atomix.save_unreported(&unverified).await;
    if saved.as_ref().is_err_and(|failed| failed.is_disk_full)
        && let Some(ours) = current_header(atomix).await
        && remove_older(directory, None, &ours, keep)? > 0
    {
        saved = atomix.save_unreported(&unverified).await;
    }
    saved.map_err(not_written)
}

/// Returns the header that a new backup would have, without writing anything to disk.
async fn current_header(atomix: &Atomix) -> Option<Header> {
    let (reader, writer) = io::pipe().ok()?;
    let header = tokio::task::spawn_blocking(move || Header::read(reader));
    // The reader closes the pipe after the header, so the transfer is expected to fail.
    let _ = atomix.stream_unreported(writer).await;
    header.await.ok()?.ok()
}

/// Locks the directory until the returned file is dropped. Concurrent runs would otherwise write to the same
/// unverified file.
async fn lock_directory(directory: &Path) -> Result<File> {
    let lock = File::open(directory)?;
    let begin = Instant::now();
    // A file system that doesn't support locks returns a different error, and we continue without the lock.
    while let Err(TryLockError::WouldBlock) = lock.try_lock() {
        if begin.elapsed() > MAX_WAIT {
            bail!(
                "another `atomix backup` is still using {} after {MAX_WAIT:?}: wait for it to finish, or \
                 stop it if it is stuck",
                directory.display()
            );
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(lock)
}

/// Chooses the path for a new backup.
///
/// A backup of another cluster may have been taken in the same second. If the name is in use, the timestamp
/// is therefore advanced, unless the new backup supersedes the existing file.
fn path_for(ours: &Header, directory: &Path, mut time: Timestamp) -> PathBuf {
    loop {
        let path = directory.join(time.strftime(NAME).to_string());
        let theirs = File::open(&path).map_err(Into::into).and_then(Header::read);
        let is_superseded =
            theirs.is_ok_and(|theirs| ours.may_continue(&theirs) && ours.shares_member(&theirs));
        if is_superseded || !path.exists() {
            return path;
        }
        time += Duration::from_secs(1);
    }
}

/// Removes all but the newest `keep` backups, and returns the number removed. `ours` is the new backup's
/// header, and `new` is its path if it has already been written.
///
/// Backups of other clusters are always kept. If the servers lost their state and formed a new cluster, those
/// backups are the only copies of the old data. The newest backup that has no member in common with `ours` is
/// also kept, because the new backup may have come from a clone of the cluster. Backups that can't be read or
/// that have newer log entries than `ours` are never removed either.
fn remove_older(directory: &Path, new: Option<&Path>, ours: &Header, keep: NonZeroUsize) -> Result<usize> {
    let mut older = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let has_our_name =
            entry.file_name().to_str().is_some_and(|name| DateTime::strptime(NAME, name).is_ok());
        if !has_our_name || !path.is_file() || Some(path.as_path()) == new {
            continue;
        }
        match File::open(&path).map_err(Into::into).and_then(Header::read) {
            Ok(theirs) if theirs.cluster() != ours.cluster() => {
                note(&format!("{} was kept, because it is a backup of another cluster", path.display()));
            }
            Ok(theirs) if !ours.may_continue(&theirs) => {
                note(&format!(
                    "{} was kept, because it has newer log entries than the new backup",
                    path.display()
                ));
            }
            Ok(theirs) => older.push((Reverse(theirs.index()), path, !ours.shares_member(&theirs))),
            Err(error) => note(&format!("{} was kept, because it can't be read: {error}", path.display())),
        }
    }
    // Sort by log index, newest first. The timestamps in the names would be misleading after a clock jump.
    older.sort();
    let mut kept = usize::from(new.is_some());
    if kept + older.len() <= keep.get() {
        return Ok(0);
    }
    let mut removed = 0;
    let mut keeps_other_members = false;
    for (_, path, has_other_members) in &older {
        // Verify each backup that we keep, so that a corrupt one can't displace an intact one.
        if kept < keep.get() || (*has_other_members && !keeps_other_members) {
            match File::open(path)
                .map_err(Into::into)
                .and_then(|file| Header::read_checked(BufReader::new(file)))
            {
                Ok(_) => {
                    kept += 1;
                    keeps_other_members |= *has_other_members;
                    if kept > keep.get() {
                        note(&format!(
                            "{} was kept, because it is the newest backup from a different set of servers",
                            path.display()
                        ));
                    }
                }
                Err(error) => note(&format!(
                    "{} was kept, but it failed verification and doesn't count toward --keep: {error}",
                    path.display()
                )),
            }
            continue;
        }
        match fs::remove_file(path) {
            Ok(()) => say!("{}: removed", path.display()),
            // Another run removed the file first.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                let path = path.display();
                let outcome = if new.is_some() {
                    "the backup is complete, but"
                } else {
                    "there is no space for a new backup, and"
                };
                bail!("{outcome} {path} can't be removed: {error}; check its permissions");
            }
        }
        removed += 1;
    }
    Ok(removed)
}
