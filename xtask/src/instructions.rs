//! `cargo xtask instructions`: builds the package in `xtask/instructions` for release, and runs it.

use std::ffi::OsString;
use std::fs;
use std::process::Command;

use crate::command::{cargo, output, pass, words};
use crate::task::{End, Result, root};

pub(crate) fn run(arguments: &[OsString]) -> Result<End> {
    if Command::new("valgrind").arg("--version").output().is_err() {
        return Ok(End::Skipped("needs valgrind".into()));
    }
    if arguments.iter().any(|argument| argument == "--check") {
        let recorded = fs::read_to_string(root().join("xtask/instructions/recorded.txt"))?;
        let recorded = recorded.lines().next().unwrap_or_default();
        let rustc = output(Command::new("rustc").arg("--version"))?;
        if recorded != format!("{} on {}", rustc.trim(), std::env::consts::ARCH) {
            return Ok(End::Skipped(format!("needs the recorded toolchain, {recorded}")));
        }
    }
    pass(cargo(&words("run --release --locked --package instructions --")).args(arguments))?;
    Ok(End::Passed)
}
