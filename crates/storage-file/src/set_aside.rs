//! Sets a removed member's data aside, so that its directory counts as empty.
//!
//! The files remain in the directory under different names. A directory with only some of its files renamed
//! would look corrupt, so a marker file makes the operation atomic: if the marker exists, recovery finishes
//! the renaming.
//!
//! The files from one removal form a numbered *set*. The directory keeps its first set and its two newest
//! ones. Repeated removals by mistake therefore can't destroy the original data, and a server that is removed
//! every night doesn't fill its disk.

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

/// Starts setting the data aside by creating the marker file. First deletes the files that were set aside
/// earlier, except for the oldest and newest sets. [`finish`] must be called next.
pub(crate) fn begin(disk: &mut dyn Disk) -> Result<(), StorageError> {
    let files = list(disk)?;
    // Ignore empty files. An interrupted call can leave one behind, and it must not be mistaken for a set of
    // data files.
    let sets = || files.iter().filter(|(_, length)| *length > 0).filter_map(|(name, _)| names::set_of(name));
    let first = sets().min().unwrap_or(0);
    let last = sets().max().unwrap_or(0);
    for (name, _) in &files {
        if names::set_of(name).is_some_and(|set| set != first && set != last) {
            remove(disk, name)?;
        }
    }
    // Record the new set's number in the name of an empty file, so that `finish` can find it even after a
    // crash.
    create_empty(disk, &names::set_aside(MANIFESTS[0], last + 1))?;
    create_empty(disk, SETTING_ASIDE)
}

/// Finishes setting the data aside, if the marker file shows that this was started. Renames the files that
/// contain data, and deletes the server's other files (U4).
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
