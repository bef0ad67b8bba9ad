//! `cargo xtask packages`: packages every published crate, and compiles clients for platforms on which no test runs.

use std::path::Path;
use std::process::Command;

use crate::command::{cargo, output, pass};
use crate::task::{End, Result};

/// Platforms on which programs can use the crate `atomix`: on Windows as clients only. The command line needs Linux.
const PLATFORMS: [&str; 2] = ["x86_64-pc-windows-gnu", "x86_64-apple-darwin"];

pub(crate) fn run() -> Result<End> {
    // The default members are the published crates. Cargo refuses a dependency without a version, and a missing file.
    pass(&mut cargo(&["package", "--no-verify", "--locked", "--allow-dirty", "--quiet"]))?;
    let (present, missing): (Vec<&str>, Vec<&str>) =
        PLATFORMS.iter().partition(|platform| is_installed(platform));
    for platform in present {
        println!("packages: compiling atomix for {platform}");
        pass(&mut cargo(&["check", "--quiet", "--locked", "--package", "atomix", "--target", platform]))?;
    }
    if missing.is_empty() {
        return Ok(End::Passed);
    }
    Ok(End::Skipped(format!("missing platforms: `rustup target add {}`", missing.join(" "))))
}

/// Whether rustc has the standard library of a platform.
fn is_installed(platform: &str) -> bool {
    let folder = output(Command::new("rustc").args(["--target", platform, "--print", "target-libdir"]));
    folder.is_ok_and(|folder| Path::new(folder.trim()).is_dir())
}
