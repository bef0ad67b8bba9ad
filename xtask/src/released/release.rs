//! The released versions.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::task::{Context as _, Result, root};

/// Longest wait for a server or a program.
pub(super) const WAIT: Duration = Duration::from_secs(120);

/// The versions with the names of their folders, oldest first.
const RELEASES: [(Version, &str); 2] = [(Version::First, "277bec3"), (Version::Second, "86622e7")];

/// Selects the checks of a release. Each release has left other data, and knows other resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Version {
    /// Maps and locks.
    First,
    /// All further resources, rules and backups.
    Second,
}

/// A released version.
#[derive(Debug)]
pub(super) struct Release {
    pub(super) version: Version,
    /// Name of its folder: its abbreviated commit.
    pub(super) name: &'static str,
    pub(super) folder: PathBuf,
}

impl Release {
    /// Returns all releases. Fails if `tests/released` has a folder that no check would read.
    pub(super) fn all() -> Result<[Release; RELEASES.len()]> {
        let folder = root().join("tests/released");
        for entry in fs::read_dir(&folder)? {
            let path = entry?.path();
            let is_known = RELEASES.iter().any(|(_, name)| path.ends_with(name));
            ensure!(is_known || !path.is_dir(), "{} has no checks; add it in {}", path.display(), file!());
        }
        Ok(RELEASES.map(|(version, name)| Release { version, name, folder: folder.join(name) }))
    }

    /// Text of one of its files.
    pub(super) fn text(&self, file: &str) -> Result<String> {
        fs::read_to_string(self.folder.join(file)).context(file)
    }
}
