//! The parts of the output of `cargo metadata` that the tasks use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::command::{cargo, output};
use crate::task::Result;

/// The workspace and its dependencies.
#[derive(Clone, Debug, Deserialize)]
pub struct Metadata {
    /// The workspace's packages and all dependencies.
    pub packages: Vec<Package>,
    /// Package ids of the workspace's members.
    pub workspace_members: BTreeSet<String>,
    /// Package ids of the members that cargo selects by default.
    pub workspace_default_members: BTreeSet<String>,
    /// Folder of the workspace.
    pub workspace_root: PathBuf,
    /// Folder in which cargo builds.
    pub target_directory: PathBuf,
}

/// One package.
#[derive(Clone, Debug, Deserialize)]
pub struct Package {
    /// Unique, with the source of the package.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
    /// An SPDX expression.
    pub license: Option<String>,
    /// Its `Cargo.toml`.
    pub manifest_path: PathBuf,
    /// Dependencies of all kinds, also optional ones.
    pub dependencies: Vec<Dependency>,
    /// Its features, each with what it enables.
    pub features: BTreeMap<String, Vec<String>>,
    /// Libraries, binaries, tests.
    pub targets: Vec<Target>,
}

/// One declared dependency.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Dependency {
    /// The name of the package.
    pub name: String,
    /// `None` for a normal one, else `dev` or `build`.
    pub kind: Option<String>,
    /// The features that it asks for.
    pub features: Vec<String>,
    /// Whether it asks for the default features too.
    pub uses_default_features: bool,
}

/// One thing to build.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct Target {
    /// Its name.
    pub name: String,
    /// `lib`, `bin`, `test`, …
    pub kind: Vec<String>,
    /// Whether `cargo test` runs it.
    pub test: bool,
    /// Whether `cargo test` runs the examples in its documentation.
    pub doctest: bool,
}

impl Metadata {
    /// Runs `cargo metadata`. Never changes the lock file.
    pub fn load() -> Result<Self> {
        Self::load_with(&[])
    }

    /// As `load`, but also lists the packages that only optional features need.
    pub fn with_all_features() -> Result<Self> {
        Self::load_with(&["--all-features"])
    }

    fn load_with(options: &[&str]) -> Result<Self> {
        let text = output(cargo(&["metadata", "--format-version", "1", "--locked"]).args(options))?;
        Ok(serde_json::from_str(&text)?)
    }

    /// The workspace's own packages.
    pub fn ours(&self) -> impl Iterator<Item = &Package> {
        self.packages.iter().filter(|package| self.is_ours(package))
    }

    /// Whether a package is a member of the workspace.
    pub fn is_ours(&self, package: &Package) -> bool {
        self.workspace_members.contains(&package.id)
    }
}

impl Package {
    /// The folder of its manifest.
    pub fn folder(&self) -> &Path {
        self.manifest_path.parent().unwrap_or(Path::new("."))
    }

    /// Its dependencies that are linked into what is shipped, or help to build it.
    pub fn shipped(&self) -> impl Iterator<Item = &Dependency> {
        self.dependencies.iter().filter(|dependency| dependency.kind.as_deref() != Some("dev"))
    }

    pub(crate) fn has_doctests(&self) -> bool {
        self.targets.iter().any(|target| target.doctest)
    }

    /// Returns the names of its targets of one kind, such as `bin`.
    pub fn targets_of(&self, kind: &str) -> impl Iterator<Item = &str> {
        let targets = self.targets.iter().filter(move |target| target.kind.iter().any(|own| own == kind));
        targets.map(|target| target.name.as_str())
    }
}
