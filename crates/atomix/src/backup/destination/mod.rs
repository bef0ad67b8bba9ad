//! Replacing a backup file safely, even if other processes are writing backups to the same path.
//!
//! Each *run* (one attempt to save a backup) writes its own temporary file, called a *draft*, in the target's
//! directory. The run syncs the draft and reads it back to verify it. Then, while holding a lock file, it
//! compares the draft with the existing backup and renames the draft into place.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufReader, Seek};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use atomix_host::files::{follow_links, inherit};

use super::locked_file::LockedFile;
use super::{BackupError, Header};
use crate::Index;

/// The file name prefix of drafts and lock files.
const PREFIX: &str = ".atomix-backup-";
/// How long to wait before trying again to create a draft or a lock file.
const PAUSE: Duration = Duration::from_millis(10);

/// Describes the backup file that [`Atomix::save_backup`](crate::Atomix::save_backup) wrote, including any
/// warnings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Saved {
    index: Index,
    is_overtaken: bool,
    set_aside: Option<PathBuf>,
    lost_access: Option<String>,
}

impl Saved {
    /// Returns the index of the last log entry that the backup file includes.
    #[must_use]
    pub fn index(&self) -> Index {
        self.index
    }

    /// Returns `true` if a concurrent call wrote a newer backup of the same cluster to the file. In that
    /// case, the newer backup was kept.
    #[must_use]
    pub fn is_overtaken(&self) -> bool {
        self.is_overtaken
    }

    /// Returns the path to which the previous backup was moved to avoid overwriting it. Returns `None` if the
    /// file didn't contain a backup, or if that backup was safe to overwrite.
    ///
    /// A previous backup is kept under a new name if it might be the only copy of its data. This happens if
    /// any of the following is true:
    ///
    /// - It comes from a different cluster.
    /// - It includes log entries beyond the end of this cluster's log.
    /// - It lists none of the cluster's current members.
    #[must_use]
    pub fn set_aside(&self) -> Option<&Path> {
        self.set_aside.as_deref()
    }

    /// Returns a warning if the file's owner or group couldn't be preserved. The warning explains the cause
    /// and suggests a fix.
    ///
    /// This can happen because only root can transfer a file to another user.
    #[must_use]
    pub fn lost_access(&self) -> Option<&str> {
        self.lost_access.as_deref()
    }
}

/// The file that a backup replaces.
#[derive(Debug)]
pub(super) struct Target {
    /// The absolute path of the file, after following symbolic links.
    path: PathBuf,
    /// The header of the backup that was already in the file when we started, if there was one.
    before: Option<Header>,
    /// How long to wait for another run to release the lock file.
    limit: Duration,
}

impl Target {
    /// Checks that a backup can be written to `path`, and removes any drafts and lock files that killed runs
    /// left in its directory.
    pub(super) fn new(path: &Path, limit: Duration) -> io::Result<Target> {
        if path.as_os_str().as_bytes().ends_with(b"/") || path.is_dir() {
            return Err(io::Error::other(
                "the destination is a directory, not a regular file; add a file name to the path",
            ));
        }
        if path.exists() && !path.is_file() {
            return Err(io::Error::other(
                "the destination is not a regular file; choose a regular file, or write the backup to a \
                 stream",
            ));
        }
        let path = follow_links(path)?;
        if atomix_storage_file::is_reserved(&path) {
            return Err(io::Error::other(
                "this file name is reserved for a server's data directory; choose another name",
            ));
        }
        let target = Target { before: description(&path), path, limit };
        for item in fs::read_dir(target.directory())?.flatten() {
            if item.file_name().to_str().is_some_and(is_temporary) {
                LockedFile::remove_leftover(&item.path());
            }
        }
        Ok(target)
    }

    /// Creates an empty draft.
    pub(super) fn draft(&self) -> io::Result<LockedFile> {
        self.hold(|| format!("{PREFIX}{:016x}.partial", RandomState::new().hash_one(std::process::id())))
    }

    /// Verifies a draft and renames it to the target, unless a concurrent run already put a newer backup
    /// there.
    pub(super) fn publish(&self, draft: &LockedFile) -> io::Result<Saved> {
        let lost_access = inherit(&draft.file, &self.path)?;
        draft.file.sync_all()?;
        let ours = verify(&draft.file).map_err(|error| {
            io::Error::other(format!(
                "the file failed verification after it was written, so the disk may be faulty: {error}"
            ))
        })?;
        let name = crc32c::crc32c(self.path.file_name().unwrap_or_default().as_bytes());
        let lock = self.hold(|| format!("{PREFIX}{name:016x}.lock"))?;
        let saved = self.replace(draft, &ours)?;
        drop(lock);
        File::open(self.directory())?.sync_all()?;
        Ok(Saved { lost_access: lost_access.filter(|_| !saved.is_overtaken), ..saved })
    }

    /// Renames the draft to the target. The caller must hold the lock file.
    ///
    /// An intact backup that the draft doesn't supersede is set aside instead of being overwritten. There are
    /// two exceptions if a concurrent run wrote that backup. If the backup comes from another cluster, this
    /// method fails. If it is newer than the draft, it remains in place and the draft isn't used.
    fn replace(&self, draft: &LockedFile, ours: &Header) -> io::Result<Saved> {
        let mut saved =
            Saved { index: ours.index(), is_overtaken: false, set_aside: None, lost_access: None };
        if let Some(theirs) = description(&self.path) {
            let is_new = self.before.as_ref() != Some(&theirs);
            if is_new && theirs.cluster() != ours.cluster() {
                let reason = "another backup job saved a different cluster's backup to this file; use a \
                     separate file for each cluster";
                return Err(io::Error::other(reason));
            }
            let is_superseded = ours.may_continue(&theirs) && ours.shares_member(&theirs);
            if !is_superseded && verify(&File::open(&self.path)?).is_ok() {
                if is_new && theirs.index() > ours.index() {
                    return Ok(Saved { index: theirs.index(), is_overtaken: true, ..saved });
                }
                saved.set_aside = Some(self.set_aside(&theirs, ours)?);
            }
        }
        fs::rename(&draft.path, &self.path)?;
        Ok(saved)
    }

    /// Durably preserves the existing backup under another name, and returns its new path.
    fn set_aside(&self, theirs: &Header, ours: &Header) -> io::Result<PathBuf> {
        let aside = self.path.with_added_extension(if ours.may_continue(theirs) {
            // The existing backup has no members in common with ours, which can happen after every
            // deployment. Use a fixed name, so that such backups overwrite each other instead of filling the
            // disk.
            "other-members".into()
        } else {
            // Including the checksum keeps the name from colliding with that of a different backup.
            format!("entry-{}-{:08x}", theirs.index(), theirs.meta.checksum)
        });
        // Prefer a hard link to a rename, so that the target still holds a backup if the run is killed at
        // this point. Creating a link fails if the name exists, so remove any old file first.
        let _ = fs::remove_file(&aside);
        // Fall back to a rename on file systems that don't support hard links.
        fs::hard_link(&self.path, &aside).or_else(|_| fs::rename(&self.path, &aside))?;
        File::open(self.directory())?.sync_all()?;
        Ok(aside)
    }

    /// Creates and locks a file in the target's directory, retrying for up to `limit` while another run holds
    /// a file with that name.
    fn hold(&self, name: impl Fn() -> String) -> io::Result<LockedFile> {
        let begin = Instant::now();
        loop {
            let path = self.directory().join(name());
            LockedFile::remove_leftover(&path);
            if let Some(held) = LockedFile::create(path.clone())? {
                return Ok(held);
            }
            if begin.elapsed() > self.limit {
                let path = path.display();
                return Err(io::Error::other(format!(
                    "another backup job holds the lock file {path}. If that job is still writing a \
                     backup, let it finish; otherwise, stop the job or remove the lock file"
                )));
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }
}

/// Returns `true` if `name` is the name of a draft or a lock file.
fn is_temporary(name: &str) -> bool {
    let parts = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.'));
    matches!(parts, Some((number, "partial" | "lock")) if number.len() == 16 && u64::from_str_radix(number, 16).is_ok())
}

/// Returns the header of the backup at `path`, or `None` if the file isn't a backup or can't be read.
fn description(path: &Path) -> Option<Header> {
    Header::read(File::open(path).ok()?).ok()
}

fn verify(mut file: &File) -> Result<Header, BackupError> {
    file.rewind()?;
    Header::read_checked(BufReader::with_capacity(1 << 20, file))
}

#[cfg(test)]
mod tests;
