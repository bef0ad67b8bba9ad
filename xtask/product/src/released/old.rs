//! Builds a released version's server from the git history.

use std::fs;
use std::path::{Path, PathBuf};

use harness::history::{check_out, copy_profiles};

use super::release::{COMMIT, Release};
use crate::command::{cargo, pass, words};
use crate::copy;
use crate::metadata::target_directory;
use crate::task::{Result, root};

/// Places of source and binary in the target folder of a release.
const SOURCE: &str = "source";
const BINARY: &str = "debug/atomix";

/// Checks out the source of a release, unless an earlier run has built it.
pub(super) fn fetch(release: &Release) -> Result<()> {
    let target = target(release)?;
    if target.join(BINARY).exists() {
        return Ok(());
    }
    check_out(root(), release.text(COMMIT)?.trim(), &target.join(SOURCE))
}

/// Builds the binary `atomix` from the fetched source, unless an earlier run has built it.
pub(super) fn build(release: &Release) -> Result<PathBuf> {
    let target = target(release)?;
    let source = target.join(SOURCE);
    let binary = target.join(BINARY);
    if !binary.exists() {
        // The old crates get a version of their own, so that cargo does not confuse them with those of this
        // tree.
        let mut manifest = fs::read_to_string(source.join("Cargo.toml"))?;
        let version = manifest.lines().find(|line| line.starts_with("version = ")).ok_or("no version")?;
        let own = format!("\n{}+{}\"", version.trim_end_matches('"'), release.name);
        manifest = manifest.replace(&format!("\n{version}"), &own);
        fs::write(source.join("Cargo.toml"), manifest)?;
        // With other profiles, cargo would compile the dependencies again.
        copy_profiles(root(), &source)?;
        leave_unoptimized(&source)?;
        println!("released: building the server of {}", release.name);
        share_dependencies(&source)?;
        let shared = target_directory()?;
        let folders = [("CARGO_BUILD_BUILD_DIR", &shared), ("CARGO_TARGET_DIR", &target)];
        let mut build = cargo(&words("build --quiet --workspace --bin atomix"));
        // A release can't follow new lints.
        pass(build.current_dir(source).envs(folders).env_remove(xtask::LINTER_VARIABLE))?;
    }
    Ok(binary)
}

/// Removes the optimization of the release's own crates, which would take longer than its servers run.
fn leave_unoptimized(source: &Path) -> Result<()> {
    let manifest = fs::read_to_string(source.join("Cargo.toml"))?;
    let is_kept = |line: &&str| !(line.starts_with("atomix-") && line.contains(".opt-level"));
    Ok(fs::write(
        source.join("Cargo.toml"),
        String::from_iter(manifest.split_inclusive('\n').filter(is_kept)),
    )?)
}

/// Gives the dependencies in `source` the versions and features that they have in this tree, so that cargo
/// compiles none of them again.
///
/// A further member depends on this tool. Cargo does not build that member, but it unifies the features of
/// all members.
fn share_dependencies(source: &Path) -> Result<()> {
    let tool = env!("CARGO_MANIFEST_DIR");
    let manifest = format!(
        "[package]\nname = \"present\"\nedition = \"2024\"\n[dependencies]\nproduct-tasks.path = {tool:?}\n"
    );
    let files = [("Cargo.toml".into(), manifest.into_bytes()), ("src/lib.rs".into(), Vec::new())];
    copy::write(&source.join("xtask/present"), &files.into())?;
    let workspace = fs::read_to_string(source.join("Cargo.toml"))?;
    fs::write(
        source.join("Cargo.toml"),
        workspace.replace("\nmembers = [", "\nmembers = [\"xtask/present\", "),
    )?;
    fs::copy(root().join("Cargo.lock"), source.join("Cargo.lock"))?;
    Ok(())
}

/// Returns the folder in which the server of a release is built.
fn target(release: &Release) -> Result<PathBuf> {
    Ok(target_directory()?.join("released").join(&release.name))
}
