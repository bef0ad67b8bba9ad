//! Queries about the workspace's packages, answered by `cargo metadata`.

use std::path::{Path, PathBuf};

use cargo_metadata::{Dependency, DependencyKind, Metadata, MetadataCommand, Package};

use crate::task::Result;

/// Describes the workspace's own packages.
pub(crate) fn workspace() -> Result<Metadata> {
    Ok(MetadataCommand::new().no_deps().exec()?)
}

/// Returns the directory in which Cargo builds.
pub fn target_directory() -> Result<PathBuf> {
    Ok(workspace()?.target_directory.into())
}

/// Returns the directory of a package's manifest.
pub(crate) fn folder(package: &Package) -> &Path {
    package.manifest_path.as_std_path().parent().unwrap_or(Path::new("."))
}

/// Returns a package's dependencies, apart from those of its tests.
pub(crate) fn shipped(package: &Package) -> impl Iterator<Item = &Dependency> {
    package.dependencies.iter().filter(|dependency| dependency.kind != DependencyKind::Development)
}
