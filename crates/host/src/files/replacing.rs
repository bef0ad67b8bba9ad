//! Copies a file's owner, group and permissions to the file that will replace it.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use super::users::{group, user};

const GROUP_BITS: u32 = 0o070;
const OTHER_BITS: u32 = 0o007;
/// The mode bits of a directory such as `/tmp`: sticky and world-writable.
const PUBLIC_DIRECTORY: u32 = 0o1002;

/// Returns whether an untrusted user could have planted this file or link in a shared directory such as
/// `/tmp`.
///
/// Such a user must not get to choose who can read a key or a backup. Linux applies the same rule with
/// `fs.protected_symlinks`.
pub(super) fn is_planted(path: &Path, found: &Metadata) -> bool {
    let Ok(directory) = fs::metadata(path.with_file_name(".")) else { return false };
    let trusted = [0, directory.uid(), rustix::process::geteuid().as_raw()];
    directory.mode() & PUBLIC_DIRECTORY == PUBLIC_DIRECTORY && !trusted.contains(&found.uid())
}

pub(super) fn inherit(new: &File, path: &Path) -> io::Result<Option<String>> {
    let old = match fs::metadata(path) {
        Ok(old) if old.is_file() => old,
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => return Ok(None),
    };
    let shown = path.display();
    if is_planted(path, &old) {
        return Ok(Some(format!(
            "can't preserve the owner of {shown} ({}), because its directory is world-writable: use another \
             directory",
            user(old.uid())
        )));
    }
    let made = new.metadata()?;
    let keeps_group = made.gid() == old.gid() || is_done(fchown(new, None, Some(old.gid())))?;
    let mut mode = old.mode() & 0o777;
    let as_others = (mode & OTHER_BITS) << 3;
    let group_loses_access = !keeps_group && mode & GROUP_BITS & !as_others != 0;
    if keeps_group {
        copy_access_list(new, path)?;
    } else {
        // The new file belongs to a different group than the old one, so don't give that group more access
        // than other users have.
        mode = mode & !GROUP_BITS | as_others;
    }
    // Tolerate a rejection, because some file systems, such as FAT, don't support modes.
    is_done(new.set_permissions(Permissions::from_mode(mode)))?;
    // Change the owner last, because the process may not be allowed to modify the file afterward.
    let keeps_owner = made.uid() == old.uid() || is_done(fchown(new, Some(old.uid()), None))?;
    let own = || user(made.uid());
    Ok(if !keeps_owner {
        let owner = user(old.uid());
        let others = if old.uid() == 0 { "" } else { ", or as root" };
        Some(format!(
            "user {} can't preserve the owner of {shown} ({owner}): write the file as {owner}{others}",
            own()
        ))
    } else if group_loses_access {
        let group = group(old.gid());
        Some(format!(
            "user {} can't preserve the group of {shown} ({group}): add the user to that group",
            own()
        ))
    } else {
        None
    })
}

/// Returns whether a change succeeded, or `Ok(false)` if this user or file system can't make it.
///
/// `InvalidInput` is included because a user namespace returns it for an ID that it doesn't map.
fn is_done(change: io::Result<()>) -> io::Result<bool> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match change {
        Err(error) if matches!(error.kind(), PermissionDenied | Unsupported | InvalidInput) => Ok(false),
        change => change.map(|()| true),
    }
}

/// Copies the POSIX access control list (ACL) of `old` to `new`.
///
/// If a file has an ACL, the group bits of its mode are the ACL's mask. Copying only the mode would grant
/// those permissions to the file's group.
#[cfg(target_os = "linux")]
fn copy_access_list(new: &File, old: &Path) -> io::Result<()> {
    use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr};
    const NAME: &str = "system.posix_acl_access";
    /// The maximum size of an extended attribute.
    const BYTES: usize = 64 << 10;
    let mut list = vec![0; BYTES];
    match getxattr(old, NAME, &mut list[..]) {
        Ok(length) => Ok(fsetxattr(new, NAME, &list[..length], XattrFlags::empty())?),
        Err(_) => {
            // The old file has no readable ACL, so remove any that the new file inherited from its directory.
            let _ = fremovexattr(new, NAME);
            Ok(())
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn copy_access_list(_new: &File, _old: &Path) -> io::Result<()> {
    Ok(())
}
