//! The server of a released version, built from history.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::release::{Release, with_our_profiles};
use crate::command::output;
use crate::task::{Context as _, Result, root};

/// Places of source and binary in the target folder of a release.
const SOURCE: &str = "source";
const BINARY: &str = "debug/atomix";

/// Checks out the source of a release, unless an earlier run has built it. Takes it from this clone, or else from the clone's origin.
pub(super) fn fetch(release: &Release) -> Result<()> {
    if release.target.join(BINARY).exists() {
        return Ok(());
    }
    let folder = release.target.join(SOURCE);
    fs::create_dir_all(&folder)?;
    git(&folder, &["init", "--quiet"])?;
    let fetch = |from: &str| git(&folder, &["fetch", "--quiet", "--depth", "1", from, &release.commit]);
    fetch(&root().display().to_string())
        .or_else(|_| fetch(git(root(), &["remote", "get-url", "origin"])?.trim()))
        .context("the commit is neither in this clone nor at its origin; try `git fetch --unshallow`")?;
    git(&folder, &["checkout", "--quiet", "--force", "--detach", "FETCH_HEAD"]).map(drop)
}

/// Builds the binary `atomix` from the fetched source, unless an earlier run has built it.
pub(super) fn build(release: &Release) -> Result<PathBuf> {
    let (source, binary) = (release.target.join(SOURCE), release.target.join(BINARY));
    if !binary.exists() {
        // The old crates get a version of their own, so that cargo does not confuse them with those of this tree.
        let mut manifest = fs::read_to_string(source.join("Cargo.toml"))?;
        let version = manifest.lines().find(|line| line.starts_with("version = ")).ok_or("no version")?;
        let own = format!("\n{}+{}\"", version.trim_end_matches('"'), release.name);
        manifest = manifest.replace(&format!("\n{version}"), &own);
        fs::write(source.join("Cargo.toml"), with_our_profiles(&manifest, Vec::new())?)?;
        println!("released: building the server of {}", release.name);
        // As in the earlier steps of `ci`, dependencies get the features of the whole workspace.
        release.cargo(&source, "build --quiet --workspace --bin atomix")?;
    }
    Ok(binary)
}

/// Runs git in a folder, and returns its output.
fn git(folder: &Path, arguments: &[&str]) -> Result<String> {
    let mut git = Command::new("git");
    // A hook that runs this task has set these variables for its own repository.
    git.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
    output(git.arg("-C").arg(folder).args(arguments))
}
