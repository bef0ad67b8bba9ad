//! Sets the data of a removed member aside, so that its directory counts as empty.
//!
//! The files stay in the directory under other names. A marker makes the step atomic: a directory with some of
//! its files would look corrupt.

use atomix_storage::StorageError;

use crate::Disk;
use crate::disk::{failed, remove};
use crate::names::{self, SET_ASIDE, SETTING_ASIDE};

fn list(disk: &mut dyn Disk) -> Result<Vec<String>, StorageError> {
    let files = disk.list().map_err(failed("list", "the data directory"))?;
    Ok(files.into_iter().map(|(name, _)| name).collect())
}

fn sync(disk: &mut dyn Disk) -> Result<(), StorageError> {
    disk.sync_dir().map_err(failed("sync", "the data directory"))
}

/// Removes what an earlier call has set aside, and creates the marker. [`finish`] must follow.
pub(crate) fn begin(disk: &mut dyn Disk) -> Result<(), StorageError> {
    for name in list(disk)? {
        if name.strip_suffix(SET_ASIDE).is_some_and(names::has_data) {
            remove(disk, &name)?;
        }
    }
    sync(disk)?;
    disk.allocate(SETTING_ASIDE, 0).map_err(failed("create", SETTING_ASIDE))?;
    disk.sync(SETTING_ASIDE).map_err(failed("sync", SETTING_ASIDE))?;
    sync(disk)
}

/// Renames the files with data and removes the others, if the directory has the marker.
pub(crate) fn finish(disk: &mut dyn Disk) -> Result<(), StorageError> {
    let files = list(disk)?;
    if !files.iter().any(|name| name == SETTING_ASIDE) {
        return Ok(());
    }
    for name in files {
        if names::has_data(&name) {
            disk.rename(&name, &format!("{name}{SET_ASIDE}")).map_err(failed("rename", &name))?;
        } else if names::is_ours(&name) && name != SETTING_ASIDE {
            remove(disk, &name)?;
        }
    }
    sync(disk)?;
    remove(disk, SETTING_ASIDE)?;
    sync(disk)
}
