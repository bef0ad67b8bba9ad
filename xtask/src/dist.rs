//! `cargo xtask dist`: builds a tarball, a Debian package and Python wheels of `atomix` for this machine's
//! platform, and the npm package of the TypeScript client.
//!
//! The task arranges all files as they would be installed under `/usr/local`. `tar` archives that directory,
//! and `cargo deb` picks up the same files using the list in `crates/cli/Cargo.toml`. The server's wheel
//! contains the binary and its licenses.
//!
//! Removing the Debian package stops the server. Even purging it keeps the data directory and the backups.

use std::collections::BTreeSet;
use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::Path;
use std::process::Command;

use cargo_metadata::{Metadata, MetadataCommand};

use crate::command::{cargo, output, pass, words};
use crate::task::{Context as _, End, Result, root};
use crate::{python, typescript};

/// The package and the features of the binary.
const BINARY: &str = "--locked --package atomix-cli --features etcd";

/// Files of the repository, and their places in the tarball.
const FILES: [(&str, &str); 7] = [
    ("docs/operations/deploy/atomix.service", "lib/systemd/system/atomix.service"),
    ("docs/operations/deploy/atomix-backup.service", "lib/systemd/system/atomix-backup.service"),
    ("docs/operations/deploy/atomix-backup.timer", "lib/systemd/system/atomix-backup.timer"),
    ("docs/operations/deploy/atomix.sysusers", "lib/sysusers.d/atomix.conf"),
    ("docs/operations/deploy/atomix.toml", "share/doc/atomix/atomix.toml"),
    ("CHANGELOG.md", "share/doc/atomix/changelog"),
    ("LICENSE", "share/doc/atomix/LICENSE"),
];

/// Shells, and the places of their completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/atomix"),
    ("zsh", "share/zsh/site-functions/_atomix"),
    ("fish", "share/fish/vendor_completions.d/atomix.fish"),
];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Cargo's profile; `dev` is quick, for trying the packages out
    #[arg(long, default_value = "dist", value_parser = ["dist", "release", "dev"])]
    profile: String,
    /// Maintainer of the Debian package, as `Name <address>`
    #[arg(long)]
    maintainer: Option<String>,
}

pub(crate) fn run(Arguments { profile, maintainer }: &Arguments) -> Result<End> {
    let has_cargo_deb = output(&mut cargo(&["deb", "--version"])).is_ok();
    ensure!(has_cargo_deb, "needs cargo-deb 3.8 or later: `cargo install --locked cargo-deb`");
    let metadata =
        MetadataCommand::new().other_options(["--all-features".into(), "--locked".into()]).exec()?;
    let target = metadata.target_directory.as_std_path();
    pass(cargo(&["build", "--profile", profile]).args(words(BINARY)))?;
    let built = target.join(if profile == "dev" { "debug" } else { profile });
    // `cargo deb` looks here, whichever profile has built the binary.
    let release = target.join("release");
    let prefix = release.join("prefix");
    lay_out(&prefix, &built.join("atomix"), &metadata)?;

    let packages = target.join("packages");
    fs::create_dir_all(&packages)?;
    let name = format!("atomix-{}-{ARCH}-{OS}", env!("CARGO_PKG_VERSION"));
    let tarball = packages.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(words("--create --gzip --sort=name --owner=0 --group=0 --numeric-owner --mode=u+rw,go=rX"));
    tar.arg(format!("--transform=s,^prefix,{name},")).arg("--file").arg(&tarball);
    pass(tar.arg("--directory").arg(&release).arg("prefix"))?;
    println!("{}", tarball.display());

    // The symbols stay, so that backtraces name their functions.
    let mut deb = cargo(&["deb", "--no-build", "--no-strip"]);
    deb.args(words(BINARY)).arg("--output").arg(&packages);
    deb.args(maintainer.iter().flat_map(|name| ["--maintainer", name]));
    pass(deb.args((profile == "dev").then_some("--fast")))?;

    let mut missing = Vec::new();
    if typescript::is_installed() {
        typescript::check(&["pack", &packages.to_string_lossy()])?;
    } else {
        missing.push("the npm package, which needs Node.js 20 or later and npm");
    }
    if python::is_installed() {
        pass(Command::new(root().join("python/server/build")).arg(&prefix).arg(&packages))?;
    } else {
        missing.push("the wheels, which need Python 3.10 or later, with venv");
    }
    Ok(if missing.is_empty() {
        End::Passed
    } else {
        End::Skipped(format!("only {}", missing.join(", and ")))
    })
}

/// Makes `prefix` a folder with all files of an installation.
fn lay_out(prefix: &Path, binary: &Path, metadata: &Metadata) -> Result<()> {
    if prefix.exists() {
        fs::remove_dir_all(prefix)?;
    }
    let place = |path: &str| -> Result<_> {
        let path = prefix.join(path);
        fs::create_dir_all(path.parent().unwrap_or(prefix))?;
        Ok(path)
    };
    fs::copy(binary, place("bin/atomix")?)?;
    for (source, path) in FILES {
        fs::copy(root().join(source), place(path)?).context(source)?;
    }
    for (shell, path) in COMPLETIONS {
        fs::write(place(path)?, output(Command::new(binary).args(["completions", shell]))?)?;
    }
    pass(Command::new(binary).arg("man").arg(place("share/man/man1")?))?;
    // Debian's policy asks for it, and cargo-deb compresses nothing that is below `target`.
    let mut gzip = Command::new("gzip");
    pass(
        gzip.args(words("-9 --no-name --recursive share/man share/doc/atomix/changelog")).current_dir(prefix),
    )?;
    Ok(fs::write(place("share/doc/atomix/THIRD-PARTY")?, notices(metadata)?)?)
}

/// Returns the licences of the crates in the binary. Most of them require their text in each copy.
fn notices(metadata: &Metadata) -> Result<String> {
    let tree = output(cargo(&words("tree --edges normal,no-proc-macro --prefix none")).args(words(BINARY)))?;
    let linked = BTreeSet::from_iter(tree.lines().map(|line| line.trim_end_matches(" (*)")));
    let mut text =
        String::from("The binary `atomix` contains these crates. Their sources are on crates.io.\n");
    // The lines of our own crates have a path too, so they do not match.
    for package in &metadata.packages {
        let name = format!("{} v{}", package.name, package.version);
        if !linked.contains(name.as_str()) {
            continue;
        }
        text += &format!("\n==== {name}: {}\n", package.license.as_deref().unwrap_or_default());
        let entries = fs::read_dir(package.manifest_path.with_file_name(""))?.flatten();
        for file in BTreeSet::from_iter(entries.map(|entry| entry.path())) {
            let name = file.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
            if file.is_file() && ["LICEN", "COPY", "NOTICE"].iter().any(|start| name.starts_with(start)) {
                text += &format!("\n{}", String::from_utf8_lossy(&fs::read(&file)?));
            }
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// CI does not build the packages, so a renamed file would otherwise go unnoticed.
    #[test]
    fn each_file_exists_and_is_in_the_debian_package() {
        let manifest = fs::read_to_string(root().join("crates/cli/Cargo.toml")).unwrap();
        for (source, _) in FILES {
            assert!(root().join(source).is_file(), "{source}");
        }
        // cargo-deb finds these two by their names.
        let needs_entry =
            |source: &str| !source.ends_with("/atomix.service") && !source.ends_with(".sysusers");
        for (_, path) in FILES.into_iter().chain(COMPLETIONS).filter(|(source, _)| needs_entry(source)) {
            assert!(manifest.contains(&format!("\"target/release/prefix/{path}")), "{path}");
        }
    }
}
