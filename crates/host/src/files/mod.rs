//! Helpers for file ownership and permissions. This module is for the other Atomix crates, and applications
//! shouldn't use it.

mod in_memory;
#[cfg(unix)]
mod obstacle;
#[cfg(unix)]
mod replacing;
mod secrets;
#[cfg(test)]
#[cfg(unix)]
mod tests;
#[cfg(unix)]
mod users;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

pub use in_memory::memory_file_system;
pub use secrets::{SECRET_AS_PATH, looks_like_secret};

/// The maximum number of symbolic links to follow, which is the same as on Linux.
const LINKS: usize = 40;
/// The name of the lock file, which exists in every data directory that a server or a restore has used.
const LOCK: &str = "lock";

/// The type of access that a process needs to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// Read a file.
    Read,
    /// Write to an existing file or pipe.
    Write,
    /// Create a file at the path, or rename another file to it.
    Replace,
    /// Read a data directory and its files.
    ReadDirectory,
    /// Create a data directory, or modify its files.
    WriteDirectory,
}

/// Finds the file or directory whose owner or mode prevents this process from accessing `path`.
///
/// Returns the path of that file or directory, and a message that explains the cause and how to fix it.
/// Returns `None` if no obstacle is found.
#[must_use]
pub fn obstacle(path: &Path, need: Need) -> Option<(PathBuf, String)> {
    #[cfg(unix)]
    return obstacle::find(path, need, &obstacle::Process::current());
    #[cfg(not(unix))]
    {
        let _ = (path, need);
        None
    }
}

/// Returns a message that explains the cause of a permission error and how to fix it.
///
/// Returns `None` if `error` isn't a permission error, or if [obstacle()] finds no cause.
#[must_use]
pub fn explain(error: &io::Error, path: &Path, need: Need) -> Option<String> {
    let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
    if is_denied { obstacle(path, need).map(|(_, text)| text) } else { None }
}

/// Returns the message of `error`, followed by the explanation from [`explain`] if there is one.
#[must_use]
pub fn explained(error: &io::Error, path: &Path, need: Need) -> String {
    explain(error, path, need).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

/// Returns `true` if a server or a restore has used `path` as its data directory.
#[must_use]
pub fn is_data_directory(path: &Path) -> bool {
    path.join(LOCK).is_file()
}

/// Follows the symbolic links at `path` and returns the absolute path of their target, even if the target
/// doesn't exist.
///
/// Renaming a file to the returned path leaves the links intact.
///
/// # Errors
/// Returns an error if the links form a loop, or if another user placed one of them in a world-writable
/// directory such as `/tmp`.
pub fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..LINKS {
        let Ok(next) = fs::read_link(&path) else { return Ok(path) };
        #[cfg(unix)]
        if replacing::is_planted(&path, &path.symlink_metadata()?) {
            let link = path.display();
            return Err(io::Error::other(format!(
                "{link} is another user's symbolic link in a world-writable directory; use the path of its \
                 target instead"
            )));
        }
        path = path.with_file_name(next);
    }
    Err(io::Error::other("its symbolic links form a loop"))
}

/// Copies the owner, group, mode and access control list of the regular file at `old` to the file `new`.
///
/// Does nothing if there is no regular file at `old`.
///
/// Only root can change a file's owner. If a user or group loses access because the ownership couldn't be
/// copied, this function returns a message that explains the cause and how to fix it. No other group gains
/// access in that case.
///
/// # Errors
/// Returns any other error that the operating system reports.
pub fn inherit(new: &File, old: &Path) -> io::Result<Option<String>> {
    #[cfg(unix)]
    return replacing::inherit(new, old);
    #[cfg(not(unix))]
    {
        let _ = (new, old);
        Ok(None)
    }
}
