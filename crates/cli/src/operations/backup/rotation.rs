//! `atomix backup DIRECTORY --keep NUMBER`: names for new backups, and the removal of old ones.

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

use super::{check, is_disk_full, not_written, note_set_aside, refused};
use crate::args::Backup;
use crate::client::session;
use crate::exit::{Result, bail, note, say};
use crate::signals;

/// The names of the files, with the time in UTC. Files with other names are never removed.
const NAME: &str = "atomix-%Y-%m-%dT%H-%M-%SZ.backup";
/// The name of a backup until it is verified. So runs whose verification keeps failing don't fill the disk.
const UNVERIFIED: &str = "atomix-unverified.backup";
/// Maximum wait for another run in the same directory.
const MAX_WAIT: Duration = Duration::from_secs(15 * 60);

pub(super) async fn run(
    args: &Backup,
    keep: NonZeroUsize,
    register: impl FnOnce(Registry) -> Registry,
) -> Result {
    let directory = &args.file;
    // A missing directory may be a volume that is not mounted.
    if !directory.is_dir() {
        bail!(
            Usage,
            "{} is not a directory, and --keep needs one: create it, or leave out --keep to write a single \
             file",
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

/// Writes the unverified backup. If the volume is full, removes the backups beyond `keep`, and tries once more.
/// That attempt may fail too, so the new backup does not count among those that stay.
async fn save(atomix: &Atomix, directory: &Path, keep: NonZeroUsize) -> Result<(Saved, ClusterId)> {
    let unverified = directory.join(UNVERIFIED);
    let mut saved = atomix.save_unreported(&unverified).await;
    if saved.as_ref().is_err_and(is_disk_full)
        && let Some(ours) = current_header(atomix).await
        && remove_older(directory, None, &ours, keep)? > 0
    {
        saved = atomix.save_unreported(&unverified).await;
    }
    saved.map_err(not_written)
}

/// Returns the header that a new backup would have, without using the disk.
async fn current_header(atomix: &Atomix) -> Option<Header> {
    let (reader, writer) = io::pipe().ok()?;
    let header = tokio::task::spawn_blocking(move || Header::read(reader));
    // The reader closes the pipe after the header, which ends the transfer with an error.
    let _ = atomix.stream_unreported(writer).await;
    header.await.ok()?.ok()
}

/// Locks the directory until the result is dropped, because runs share the name of the unverified file.
async fn lock_directory(directory: &Path) -> Result<File> {
    let lock = File::open(directory)?;
    let begin = Instant::now();
    // A file system without locks gives another error, and its runs go on.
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

/// Returns the path of a new backup. The job of another cluster may have run in the same second, so a name is
/// skipped unless the new backup supersedes its file.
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

/// Removes all but the latest backups, and returns how many it has removed. `ours` describes the new backup, and `new`
/// is its file, if that is written already.
///
/// Backups of other clusters stay: if the cluster has lost its state, they are the only copies. So does the latest one
/// of other members, because the new backup may be of a copy of the cluster.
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
    // The names would mislead after a jump of the clock.
    older.sort();
    let mut kept = usize::from(new.is_some());
    if kept + older.len() <= keep.get() {
        return Ok(0);
    }
    let mut removed = 0;
    let mut keeps_other_members = false;
    for (_, path, has_other_members) in &older {
        // A backup that was corrupted on the disk must not push a whole one out.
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
                    "{} was kept, but failed its check and doesn't count toward --keep: {error}",
                    path.display()
                )),
            }
            continue;
        }
        match fs::remove_file(path) {
            Ok(()) => say!("{}: removed", path.display()),
            // Another run has been faster.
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
