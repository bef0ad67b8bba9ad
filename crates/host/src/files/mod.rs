//! Owners and permissions of files, for the other crates of Atomix. Not an interface for programs.

#[cfg(unix)]
mod obstacle;
#[cfg(unix)]
mod replacing;
#[cfg(test)]
#[cfg(unix)]
mod tests;
#[cfg(unix)]
mod users;

use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Maximum number of symbolic links that are followed, as in Linux.
const LINKS: usize = 40;
/// The file that each data directory has, once a server or a restore has used it.
const LOCK: &str = "lock";
/// Words in each text of [`obstacle()`].
const RUNS_AS: &str = "this process runs as";

/// What a process wants to do at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// Read a file.
    Read,
    /// Write into an existing file or pipe.
    Write,
    /// Create a file, or rename another one to its name.
    Replace,
    /// Read a data directory and its files.
    ReadDirectory,
    /// Create a data directory, or change its files.
    WriteDirectory,
}

/// Returns the file or directory whose owner or mode is in the way, and a text with cause and remedy.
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

/// Returns cause and remedy, if the text of `error` reports a lack of permissions and there is an
/// [obstacle()].
#[must_use]
pub fn explain(error: &dyn Display, path: &Path, need: Need) -> Option<String> {
    // `EPERM` and `EACCES` have these numbers on every Unix.
    let text = error.to_string();
    let is_denied =
        [1, 13].iter().any(|code| text.contains(&io::Error::from_raw_os_error(*code).to_string()));
    if is_denied { obstacle(path, need).map(|(_, text)| text) } else { None }
}

/// Returns the text of `error`, followed by that of [`explain`] if there is one.
#[must_use]
pub fn explained(error: &dyn Display, path: &Path, need: Need) -> String {
    explain(error, path, need).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

/// Returns whether a message contains a text of [`explain`], and so needs no other remedy.
#[must_use]
pub fn is_explained(message: &str) -> bool {
    message.contains(RUNS_AS)
}

/// Returns whether a server or a restore has used a directory.
#[must_use]
pub fn is_data_directory(path: &Path) -> bool {
    path.join(LOCK).is_file()
}

/// Returns the absolute path to which symbolic links lead, even if no file is there. A rename to that path
/// leaves the links as they are.
///
/// # Errors
/// If the links form a loop, or another user has put one into a directory such as `/tmp`.
pub fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..LINKS {
        let Ok(next) = fs::read_link(&path) else { return Ok(path) };
        #[cfg(unix)]
        if replacing::is_planted(&path, &path.symlink_metadata()?) {
            let link = path.display();
            return Err(io::Error::other(format!(
                "{link} is another user's symbolic link in a directory that all users can write; name its target"
            )));
        }
        path = path.with_file_name(next);
    }
    Err(io::Error::other("its symbolic links form a loop"))
}

/// Gives a new file the owner, group, mode and access control list of the regular file at `old`, if there is
/// one.
///
/// Only root can give a file away. If a user or a group loses its access for that reason, the result is a
/// text with cause and remedy. No other group gains access then.
///
/// # Errors
/// Other errors of the operating system.
pub fn inherit(new: &File, old: &Path) -> io::Result<Option<String>> {
    #[cfg(unix)]
    return replacing::inherit(new, old);
    #[cfg(not(unix))]
    {
        let _ = (new, old);
        Ok(None)
    }
}
