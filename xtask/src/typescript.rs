//! `cargo xtask typescript`: checks or tests the TypeScript package with `typescript/check`.
//!
//! The suite that all clients share is part of the Python package's tests.

use std::process::Command;

use crate::command::{cargo, output, pass};
use crate::metadata::target_directory;
use crate::product;
use crate::task::{End, Result, root};

pub(crate) fn is_installed() -> bool {
    output(Command::new("npm").arg("--version")).is_ok()
}

/// Builds the server, and runs the package's own tests against it.
pub(crate) fn test() -> Result<End> {
    if is_installed() {
        let packages =
            ["atomix-cli", "atomix-tests", product::PACKAGE].map(|name| format!("--package={name}"));
        pass(cargo(&["build", "--quiet", "--locked", "--bin", "atomix"]).args(packages))?;
    }
    check(&["test"])
}

/// Runs an action of `typescript/check`, which installs its own tools.
pub(crate) fn check(arguments: &[&str]) -> Result<End> {
    if !is_installed() {
        return Ok(End::Skipped("needs Node.js and npm".into()));
    }
    let target = target_directory()?;
    let mut check = Command::new(root().join("typescript/check"));
    pass(check.args(arguments).env("ATOMIX", target.join("debug/atomix")).env("CARGO_TARGET_DIR", target))?;
    Ok(End::Passed)
}
