//! Checks out the source of older commits from git.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::command::output;
use crate::task::{Context as _, Result};

/// Checks out a commit into `folder`. Takes the commit from `clone`, or else from the clone's origin.
pub fn check_out(clone: &Path, commit: &str, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    git(folder, &["init", "--quiet"])?;
    let fetch = |from: &str| git(folder, &["fetch", "--quiet", "--depth", "1", from, commit]);
    fetch(&clone.display().to_string())
        .or_else(|_| fetch(git(clone, &["remote", "get-url", "origin"])?.trim()))
        .context(
            "needs git history, which neither this clone nor its origin has; try `git fetch --unshallow`",
        )?;
    git(folder, &["checkout", "--quiet", "--force", "--detach", "FETCH_HEAD"]).map(drop)
}

/// Gives the workspace in `folder` the compile profiles of that in `clone`. Both manifests end with their profiles.
pub fn copy_profiles(clone: &Path, folder: &Path) -> Result<()> {
    const PROFILES: &str = "\n[profile.";
    let ours = fs::read_to_string(clone.join("Cargo.toml"))?;
    let theirs = fs::read_to_string(folder.join("Cargo.toml"))?;
    let (_, profiles) = ours.split_once(PROFILES).ok_or("Cargo.toml has no profile")?;
    let rest = theirs.split_once(PROFILES).map_or(theirs.as_str(), |(rest, _)| rest);
    Ok(fs::write(folder.join("Cargo.toml"), format!("{rest}{PROFILES}{profiles}"))?)
}

/// Runs git in a folder, and returns its output.
pub fn git(folder: &Path, arguments: &[&str]) -> Result<String> {
    let mut git = Command::new("git");
    // A hook that runs this task has set these variables for its own repository.
    git.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
    output(git.arg("-C").arg(folder).args(arguments))
}
