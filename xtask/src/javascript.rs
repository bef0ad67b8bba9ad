//! `cargo xtask javascript`: checks the types, lints and format of the dashboard and the BullMQ benchmark.
//!
//! The tools run on a copy in the target directory, so they leave no files in the source tree.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::command::{output, pass};
use crate::copy;
use crate::metadata::target_directory;
use crate::task::{End, Result, root};

const PACKAGES: [&str; 2] = ["crates/http/dashboard", "xtask/bullmq"];
const SETTINGS: [&str; 4] = ["package.json", "package-lock.json", "tsconfig.json", "biome.json"];

pub(crate) fn run() -> Result<End> {
    if output(Command::new("npm").arg("--version")).is_err() {
        return Ok(End::Skipped("needs Node.js and npm".into()));
    }
    let copies = target_directory()?.join("javascript");
    let mut has_passed = true;
    for package in PACKAGES {
        has_passed &= check(&root().join(package), &copies.join(package))?;
    }
    Ok(has_passed.into())
}

fn check(source: &Path, folder: &Path) -> Result<bool> {
    copy::write(&folder.join("src"), &copy::read(&source.join("src"))?)?;
    for name in SETTINGS {
        fs::copy(source.join(name), folder.join(name))?;
    }
    let npm = |arguments: &[&str]| pass(Command::new("npm").args(arguments).current_dir(folder));
    npm(&["ci", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund"])?;
    let has_passed = npm(&["run", "--silent", "check"]).is_ok();
    if !has_passed {
        println!("javascript: to fix the format, run `npm ci && npm run fix` in {}", source.display());
    }
    Ok(has_passed)
}
