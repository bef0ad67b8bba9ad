//! A released version, and builds of its sources.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::command::{cargo, pass, words};
use crate::metadata::Metadata;
use crate::task::{Context as _, Result};

/// Longest wait for a server or a program.
pub(super) const WAIT: Duration = Duration::from_secs(120);

/// A released version.
#[derive(Debug)]
pub(super) struct Release {
    /// Name of its folder: its abbreviated commit.
    pub(super) name: String,
    pub(super) commit: String,
    pub(super) folder: PathBuf,
    /// Where its sources and binaries are built.
    pub(super) target: PathBuf,
}

impl Release {
    pub(super) fn all() -> Result<Vec<Release>> {
        let folder = crate::task::root().join("tests/released");
        let target = Metadata::load()?.target_directory.join("released");
        let mut releases = Vec::new();
        for entry in fs::read_dir(&folder)? {
            let folder = entry?.path();
            if folder.is_dir() {
                let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
                let commit = fs::read_to_string(folder.join("commit")).context(&name)?.trim().into();
                releases.push(Release { target: target.join(&name), name, commit, folder });
            }
        }
        releases.sort_by(|a, b| a.name.cmp(&b.name));
        ensure!(!releases.is_empty(), "nothing in {}", folder.display());
        Ok(releases)
    }

    /// Runs cargo in a copy of sources. Its binaries lie in a folder of their own. It shares the compiled dependencies of this
    /// tree, as far as versions and features are equal.
    pub(super) fn cargo(&self, sources: &Path, arguments: &str) -> Result<()> {
        let shared = Metadata::load()?.target_directory;
        let folders = [("CARGO_BUILD_BUILD_DIR", &shared), ("CARGO_TARGET_DIR", &self.target)];
        pass(cargo(&words(arguments)).current_dir(sources).envs(folders))
    }

    /// Text of one of its files.
    pub(super) fn text(&self, file: &str) -> Result<String> {
        fs::read_to_string(self.folder.join(file)).context(file)
    }
}

/// Returns a workspace's manifest with the compile profiles of this tree. So cargo does not compile dependencies again. The crates of this
/// project and `programs` are not optimised, since that takes longer than they run.
pub(super) fn with_our_profiles(manifest: &str, mut programs: Vec<String>) -> Result<String> {
    const PROFILES: &str = "\n[profile.";
    let ours = fs::read_to_string(crate::task::root().join("Cargo.toml"))?;
    let ours = ours.split_once(PROFILES).map_or("", |(_, profiles)| profiles);
    let rest = manifest.split_once(PROFILES).map_or(manifest, |(rest, _)| rest);
    for folder in fs::read_dir(crate::task::root().join("crates"))? {
        let folder = folder?.file_name().to_string_lossy().into_owned();
        programs.push(if folder == "atomix" { folder } else { format!("atomix-{folder}") });
    }
    let unoptimised = |package| format!("\n[profile.dev.package.{package}]\nopt-level = 0\n");
    Ok(format!("{rest}{PROFILES}{ours}{}", programs.into_iter().map(unoptimised).collect::<String>()))
}
