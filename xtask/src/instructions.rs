//! `cargo xtask instructions`: makes an optimized build of the package in `xtask/instructions`, and runs it.
//!
//! With `--check`, the task also builds the latest release's version of that package with the same settings,
//! to serve as the baseline.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use harness::history::{check_out, copy_profiles};

use crate::command::{cargo, pass};
use crate::metadata::target_directory;
use crate::task::{Context as _, End, Result, root};

pub(crate) fn run(arguments: &[OsString]) -> Result<End> {
    if Command::new("valgrind").arg("--version").output().is_err() {
        return Ok(End::Skipped("needs valgrind".into()));
    }
    let mut count = optimised("run");
    count.arg("--");
    if arguments.iter().any(|argument| argument == "--check") {
        let commit = last_release()?;
        // In a shared folder, cargo would confuse the crates of both trees while they have the same version.
        let target = target_directory()?.join("instructions");
        let source = target.join("source");
        if let Err(problem) = check_out(root(), &commit, &source) {
            return Ok(End::Skipped(problem.to_string()));
        }
        println!("instructions: building the last release, {commit}");
        copy_profiles(root(), &source)?;
        let mut build = optimised("build");
        build.envs([("CARGO_BUILD_BUILD_DIR", &target), ("CARGO_TARGET_DIR", &target)]);
        pass(build.current_dir(source))?;
        count.arg("--baseline").arg(target.join("dist/instructions"));
    }
    pass(count.args(arguments))?;
    Ok(End::Passed)
}

/// Returns a call of cargo for the package.
fn optimised(action: &str) -> Command {
    let mut command = cargo(&[action, "--profile", "dist", "--locked", "--package", "instructions"]);
    // Callgrind finds the functions that it leaves out by their names, and fat LTO may inline them.
    command.env("CARGO_PROFILE_DIST_LTO", "thin");
    command
}

/// Returns the commit of the recorded release with the highest version.
fn last_release() -> Result<String> {
    let read = |file: &Path| fs::read_to_string(file).context(file.display());
    let mut commits = BTreeMap::new();
    for entry in fs::read_dir(root().join("tests/released"))? {
        let folder = entry?.path();
        if folder.join("commit").exists() {
            let version = read(&folder.join("version"))?;
            let version: Vec<u32> = version.trim().split('.').map(str::parse).collect::<Result<_, _>>()?;
            commits.insert(version, read(&folder.join("commit"))?);
        }
    }
    let (_, commit) = commits.pop_last().ok_or("tests/released has no release")?;
    Ok(commit.trim().to_owned())
}
