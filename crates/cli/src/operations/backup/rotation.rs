//! `atomix backup DIRECTORY --keep NUMBER`: names for new backups, and the removal of old ones.

use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use atomix::backup::Header;
use jiff::Timestamp;
use jiff::civil::DateTime;

use super::refused;
use crate::exit::{Result, bail, failure, note, say};

/// The names of the files, with the time in UTC. Files with other names are never removed.
const NAME: &str = "atomix-%Y-%m-%dT%H-%M-%SZ.backup";

pub(super) fn new_file(directory: &Path) -> Result<PathBuf> {
    // A missing directory may be a volume that is not mounted.
    if !directory.is_dir() {
        bail!(Usage, "{} is no directory: create it, or name a file without --keep", directory.display());
    }
    Ok(directory.join(Timestamp::now().strftime(NAME).to_string()))
}

/// Removes the backups beside a new one, but for the latest ones. Those of other clusters stay: if the cluster has lost
/// its state, they are the only copies.
pub(super) fn remove_older(new: &Path, keep: NonZeroUsize) -> Result {
    let ours = Header::read(File::open(new)?).map_err(|error| refused(new, error))?;
    let mut older = Vec::new();
    for entry in fs::read_dir(new.parent().unwrap_or(new))? {
        let entry = entry?;
        let path = entry.path();
        let has_our_name =
            entry.file_name().to_str().is_some_and(|name| DateTime::strptime(NAME, name).is_ok());
        if !has_our_name || !path.is_file() || path == new {
            continue;
        }
        match File::open(&path).map_err(Into::into).and_then(Header::read) {
            Ok(theirs) if theirs.cluster() != ours.cluster() => {
                note(&format!("{} stays, because it is a backup of another cluster", path.display()));
            }
            Ok(theirs) if theirs.index() > ours.index() => {
                note(&format!("{} stays, because it reaches further than the new backup", path.display()));
            }
            Ok(theirs) => older.push((Reverse(theirs.index()), path)),
            Err(error) => note(&format!("{} stays, because it can't be read: {error}", path.display())),
        }
    }
    // The names would mislead after a jump of the clock.
    older.sort();
    for (_, path) in older.iter().skip(keep.get() - 1) {
        match fs::remove_file(path) {
            Ok(()) => say!("{}: removed", path.display()),
            // Another run has been faster.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                let path = path.display();
                return Err(failure!(
                    "the backup is complete, but {path} can't be removed: {error}; check its permissions"
                ));
            }
        }
    }
    Ok(())
}
