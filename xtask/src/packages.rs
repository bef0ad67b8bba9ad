//! `cargo xtask packages`: packages every published crate, and compiles the configurations that no test
//! builds. These are the command-line tool without optional features, and clients for other platforms.

use std::path::Path;
use std::process::Command;

use crate::command::{cargo, output, pass};
use crate::metadata::workspace;
use crate::task::{End, Result};

/// Platforms on which programs can use the crate `atomix`: on Windows as clients only. The command line needs
/// Linux.
const PLATFORMS: [&str; 2] = ["x86_64-pc-windows-gnu", "x86_64-apple-darwin"];

pub(crate) fn run(verify: bool) -> Result<End> {
    // Cargo refuses a dependency without a version, and a missing file.
    let metadata = workspace()?;
    let published = metadata.workspace_root.join("crates");
    let packages = metadata.packages.iter().filter(|package| package.manifest_path.starts_with(&published));
    for package in packages.clone() {
        let licence = package.manifest_path.with_file_name("LICENSE");
        ensure!(licence.is_file(), "a package needs its licence: `ln -s ../../LICENSE {}`", licence);
    }
    let mut package = cargo(&["package", "--locked", "--allow-dirty", "--quiet"]);
    package.args((!verify).then_some("--no-verify"));
    pass(package.args(packages.map(|package| format!("--package={}", package.name))))?;
    // All other steps build the command line with the feature `etcd`.
    pass(&mut cargo(&["clippy", "--quiet", "--locked", "--package", "atomix-cli", "--", "-D", "warnings"]))?;
    let (present, missing): (Vec<&str>, Vec<&str>) =
        PLATFORMS.iter().partition(|platform| is_installed(platform));
    for platform in present {
        println!("packages: compiling atomix for {platform}");
        pass(&mut cargo(&["check", "--quiet", "--locked", "--package", "atomix", "--target", platform]))?;
    }
    if missing.is_empty() {
        return Ok(End::Passed);
    }
    Ok(End::Skipped(format!("needs further platforms: `rustup target add {}`", missing.join(" "))))
}

/// Whether rustc has the standard library of a platform.
fn is_installed(platform: &str) -> bool {
    let folder = output(Command::new("rustc").args(["--target", platform, "--print", "target-libdir"]));
    folder.is_ok_and(|folder| Path::new(folder.trim()).is_dir())
}
