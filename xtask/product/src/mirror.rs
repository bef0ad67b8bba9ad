//! Creates a *mirror*, which is a second root for this workspace that has additional members.
//!
//! The mirror contains symlinks to this workspace's directories. Cargo identifies a member by its path
//! relative to the root, so it reuses the crates that it already compiled for the tests, and compiles only
//! the additional members. Putting those members in a separate workspace would recompile every crate.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{cargo, words};
use crate::task::{Context as _, Result, root};

/// Folders with the members of this workspace.
const LINKED: [&str; 3] = ["crates", "tests", "xtask"];

pub(crate) struct Mirror {
    folder: PathBuf,
    /// The target folder of this tree, which has the compiled crates.
    shared: PathBuf,
}

impl Mirror {
    /// Returns the mirror in a folder below the target folder. Writes nothing.
    pub(crate) fn new(target: &Path, folder: &str) -> Mirror {
        Mirror { folder: target.join(folder), shared: target.into() }
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Writes the manifest, the lock file and the links. The pattern `members` finds the further packages.
    pub(crate) fn write_root(&self, members: &str) -> Result<()> {
        let ours = fs::read_to_string(root().join("Cargo.toml"))?;
        let manifest = ours.replace("\nmembers = [", &format!("\nmembers = [\"{members}\", "));
        fs::write(self.folder.join("Cargo.toml"), manifest)?;
        fs::copy(root().join("Cargo.lock"), self.folder.join("Cargo.lock"))?;
        for folder in LINKED {
            link(&root().join(folder), &self.folder.join(folder))?;
        }
        Ok(())
    }

    /// Returns a call of cargo in the mirror. The arguments have no blanks.
    pub(crate) fn cargo(&self, arguments: &str) -> Command {
        let mut command = cargo(&words(arguments));
        command.current_dir(&self.folder);
        command
            .env("CARGO_BUILD_BUILD_DIR", &self.shared)
            .env("CARGO_TARGET_DIR", self.folder.join("target"));
        command
    }

    /// Returns the path of a binary that was built in the mirror.
    pub(crate) fn binary(&self, name: &str) -> PathBuf {
        self.folder.join("target/debug").join(name)
    }
}

/// Makes a symbolic link. It replaces an earlier link, since this tree may have moved.
pub(crate) fn link(original: &Path, link: &Path) -> Result<()> {
    if link.is_symlink() {
        fs::remove_file(link)?;
    }
    symlink(original, link).context(link.display())
}
