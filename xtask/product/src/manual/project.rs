//! A stand-in for `cargo` in the manual's scripts. It builds a page's project inside a [`Mirror`] of this
//! workspace, which takes only seconds.
//!
//! The real Cargo also resolves the project's unmodified manifest, so a wrong path, version or feature is
//! detected. However, a feature that is missing from the manifest goes unnoticed if another workspace member
//! enables it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{cargo, output, pass, words};
use crate::copy;
use crate::mirror::{Mirror, link};
use crate::task::{End, Result, root};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Target folder of the workspace
    target: PathBuf,
    /// Arguments for cargo
    #[arg(last = true)]
    words: Vec<String>,
}

/// Returns the script that stands in for cargo. It calls [`run`] in the binary `xtask`.
pub(super) fn stand_in(xtask: &Path, target: &Path) -> String {
    let [xtask, target] = [xtask, target].map(|path| path.display().to_string().replace('\'', r"'\''"));
    format!("#!/bin/sh\nexec '{xtask}' manual-cargo '{target}' -- \"$@\"\n")
}

/// Does what a call of cargo does, in the current directory.
pub(crate) fn run(arguments: &Arguments) -> Result<End> {
    // Without this variable, the name `cargo` would lead back to the stand-in.
    ensure!(std::env::var_os("CARGO").is_some(), "run this task as `cargo xtask manual`");
    let line: Vec<&str> = arguments.words.iter().map(String::as_str).collect();
    match line[..] {
        ["new", _] => pass(&mut cargo(&line))?,
        // In the repository, this builds `atomix`, which is on the `PATH` already.
        ["build", "--bin", "atomix"] if std::env::current_dir()? == root().canonicalize()? => {}
        ["build"] => _ = Project::read(&arguments.target)?.build()?,
        ["run"] => pass(&mut Command::new(Project::read(&arguments.target)?.build()?))?,
        ["test"] => Project::read(&arguments.target)?.cargo("test")?,
        _ => bail!("pages can't call `cargo {}`; see xtask/product/src/manual/project.rs", line.join(" ")),
    }
    Ok(End::Passed)
}

/// The project in the current directory, and a mirror that has a copy of it.
struct Project {
    name: String,
    mirror: Mirror,
}

impl Project {
    fn read(target: &Path) -> Result<Project> {
        // With the versions of the workspace, cargo needs no network.
        fs::copy(root().join("Cargo.lock"), "Cargo.lock")?;
        let tree = output(&mut cargo(&words("tree --offline --depth 0")))?;
        let name = tree.split(' ').next().unwrap_or_default().to_owned();

        let mut files = copy::read_some(Path::new("."), &["src"])?;
        files.insert("Cargo.toml".into(), as_member(&fs::read_to_string("Cargo.toml")?).into_bytes());
        let mirror = Mirror::new(target, &format!("manual/{name}"));
        copy::write(&mirror.folder().join(&name), &files)?;
        mirror.write_root(&name)?;
        Ok(Project { name, mirror })
    }

    fn cargo(&self, task: &str) -> Result<()> {
        // With the whole workspace, all crates have the features with which CI has compiled them.
        pass(self.mirror.cargo(task).args(["--offline", "--workspace", "--bin", &self.name]))
    }

    /// Builds the binary, and returns the path at which the reader of the page expects it.
    fn build(&self) -> Result<PathBuf> {
        self.cargo("build")?;
        fs::create_dir_all("target/debug")?;
        let binary = Path::new("target/debug").join(&self.name);
        link(&self.mirror.binary(&self.name), &binary)?;
        Ok(binary)
    }
}

/// Returns the manifest of a project as a member of the mirror. It gets outside crates as the workspace
/// declares them: with their default features, cargo would compile all their users again.
fn as_member(manifest: &str) -> String {
    let rewrite = |line: &str| {
        let versioned = line.split_once("{ version = \"");
        match versioned.and_then(|(name, rest)| Some((name, rest.split_once('"')?.1))) {
            Some((name, features)) => format!("{name}{{ workspace = true{features}\n"),
            None => line.replace("\"../atomix/", "\"../") + "\n",
        }
    };
    manifest.lines().map(rewrite).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_uses_the_crates_of_the_mirror() {
        let page = "version = \"1\"\na = { path = \"../atomix/crates/a\" }\nb = { version = \"1\", features = [] }\n";
        let member =
            "version = \"1\"\na = { path = \"../crates/a\" }\nb = { workspace = true, features = [] }\n";
        assert_eq!(as_member(page), member);
    }
}
