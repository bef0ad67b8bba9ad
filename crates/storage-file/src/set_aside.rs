//! Sets the data of a removed member aside, so that its directory counts as empty.
//!
//! The files stay in the directory under other names. A marker makes the step atomic: a directory with some of
//! its files would look corrupt.
//!
//! A directory keeps its first set of such files, and its last two. So a wrong removal that repeats does not push
//! out the data from before it, and a server that is removed each night does not fill its disk.

use atomix_storage::StorageError;

use crate::Disk;
use crate::disk::{failed, remove};
use crate::names::{self, MANIFESTS, SETTING_ASIDE};

fn list(disk: &mut dyn Disk) -> Result<Vec<(String, u64)>, StorageError> {
    disk.list().map_err(failed("list", "the data directory"))
}

fn sync(disk: &mut dyn Disk) -> Result<(), StorageError> {
    disk.sync_dir().map_err(failed("sync", "the data directory"))
}

fn create_empty(disk: &mut dyn Disk, name: &str) -> Result<(), StorageError> {
    disk.allocate(name, 0).map_err(failed("create", name))?;
    disk.sync(name).map_err(failed("sync", name))?;
    sync(disk)
}

/// Removes the sets between the first and the last, and creates the marker. [`finish`] must follow.
pub(crate) fn begin(disk: &mut dyn Disk) -> Result<(), StorageError> {
    let files = list(disk)?;
    // An interrupted call leaves an empty file, which is no set.
    let sets = || files.iter().filter(|(_, length)| *length > 0).filter_map(|(name, _)| names::set_of(name));
    let first = sets().min().unwrap_or(0);
    let last = sets().max().unwrap_or(0);
    for (name, _) in &files {
        if names::set_of(name).is_some_and(|set| set != first && set != last) {
            remove(disk, name)?;
        }
    }
    // This name tells `finish` the number of the set, also after a crash.
    create_empty(disk, &names::set_aside(MANIFESTS[0], last + 1))?;
    create_empty(disk, SETTING_ASIDE)
}

/// Renames the files with data and removes the others, if the directory has the marker (U4).
pub(crate) fn finish(disk: &mut dyn Disk) -> Result<(), StorageError> {
    let files = list(disk)?;
    if !files.iter().any(|(name, _)| name == SETTING_ASIDE) {
        return Ok(());
    }
    let set = files.iter().filter_map(|(name, _)| names::set_of(name)).max().unwrap_or(1);
    for (name, _) in files {
        if names::has_data(&name) {
            disk.rename(&name, &names::set_aside(&name, set)).map_err(failed("rename", &name))?;
        } else if names::is_ours(&name) && name != SETTING_ASIDE {
            remove(disk, &name)?;
        }
    }
    sync(disk)?;
    remove(disk, SETTING_ASIDE)?;
    sync(disk)
}
