//! The output of `cargo metadata`, as far as the checks need it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::command::{cargo, output};
use crate::task::Result;

/// The workspace and its dependencies.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Metadata {
    /// The workspace's packages and all dependencies.
    pub(crate) packages: Vec<Package>,
    /// Package ids of the workspace's members.
    pub(crate) workspace_members: BTreeSet<String>,
    /// Folder of the workspace.
    pub(crate) workspace_root: PathBuf,
    /// Folder in which cargo builds.
    pub(crate) target_directory: PathBuf,
}

/// One package.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Package {
    /// Unique, with the source of the package.
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) version: String,
    /// An SPDX expression.
    pub(crate) license: Option<String>,
    /// Its `Cargo.toml`.
    pub(crate) manifest_path: PathBuf,
    /// Dependencies of all kinds, also optional ones.
    pub(crate) dependencies: Vec<Dependency>,
    /// Libraries, binaries, tests.
    pub(crate) targets: Vec<Target>,
}

/// One declared dependency.
#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// `None` for a normal one, else `dev` or `build`.
    pub(crate) kind: Option<String>,
    pub(crate) features: Vec<String>,
    pub(crate) uses_default_features: bool,
}

/// One thing to build.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Target {
    pub(crate) name: String,
    /// `lib`, `bin`, `test`, …
    pub(crate) kind: Vec<String>,
}

impl Metadata {
    /// Runs `cargo metadata`. Never changes the lock file.
    pub(crate) fn load() -> Result<Self> {
        Self::load_with(&[])
    }

    /// As `load`, but also lists the packages that only optional features need.
    pub(crate) fn with_all_features() -> Result<Self> {
        Self::load_with(&["--all-features"])
    }

    fn load_with(options: &[&str]) -> Result<Self> {
        let text = output(cargo(&["metadata", "--format-version", "1", "--locked"]).args(options))?;
        Ok(serde_json::from_str(&text)?)
    }

    /// The workspace's own packages.
    pub(crate) fn ours(&self) -> impl Iterator<Item = &Package> {
        self.packages.iter().filter(|package| self.is_ours(package))
    }

    /// Whether a package is a member of the workspace.
    pub(crate) fn is_ours(&self, package: &Package) -> bool {
        self.workspace_members.contains(&package.id)
    }
}

impl Package {
    /// The folder of its manifest.
    pub(crate) fn folder(&self) -> &Path {
        self.manifest_path.parent().unwrap_or(Path::new("."))
    }

    /// Its dependencies that are linked into what is shipped, or help to build it.
    pub(crate) fn shipped(&self) -> impl Iterator<Item = &Dependency> {
        self.dependencies.iter().filter(|dependency| dependency.kind.as_deref() != Some("dev"))
    }

    /// Its binaries.
    pub(crate) fn binaries(&self) -> impl Iterator<Item = &str> {
        self.targets.iter().filter(|t| t.kind.iter().any(|k| k == "bin")).map(|t| t.name.as_str())
    }
}
