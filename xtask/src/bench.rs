//! Benchmarks that are packages of their own, because they link the libraries of other systems.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use crate::command::{cargo, pass, words};
use crate::metadata::Metadata;
use crate::task::{End, Result};

/// Runs a task of `xtask/peers`. The program finds the server's binary beside its own.
pub(super) fn peers(task: &str, arguments: &[OsString]) -> Result<End> {
    let mut program = build("peer-bench", "--package atomix-cli --features peer-bench/others")?;
    Err(program.arg(task).args(arguments).exec().into())
}

/// Runs `xtask/consensus`.
pub(super) fn consensus(arguments: &[OsString]) -> Result<End> {
    Err(build("consensus-bench", "--features openraft")?.args(arguments).exec().into())
}

/// Builds a package in the release profile, and returns a call of its binary.
fn build(package: &str, options: &str) -> Result<Command> {
    pass(cargo(&["build", "--release", "--locked", "--package", package]).args(words(options)))?;
    Ok(Command::new(Metadata::load()?.target_directory.join("release").join(package)))
}
