//! Runs other programs.

use std::process::{Command, Output};

use crate::task::{Context as _, Result};

/// Returns a call of the cargo that runs this task.
pub fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments);
    // `cargo run` or CI's test runner has set these variables. If a build script watches them, cargo would
    // build its crate and all users again.
    command.env_remove("RUSTC_BOOTSTRAP");
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command, which must succeed. It prints to the output of this task.
pub fn pass(command: &mut Command) -> Result<()> {
    let status = command.status().context(format_args!("{command:?}"))?;
    ensure!(status.success(), "{command:?}: {status}");
    Ok(())
}

/// Splits a command line whose words have no blanks.
pub fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs a command, which must succeed, and returns what it prints.
pub fn output(command: &mut Command) -> Result<String> {
    let Output { status, stdout, stderr } = command.output().context(format_args!("{command:?}"))?;
    ensure!(status.success(), "{command:?}: {status}: {}", String::from_utf8_lossy(&stderr).trim());
    Ok(String::from_utf8_lossy(&stdout).into_owned())
}
