//! Builds the test programs of the latest release as additional members of a [`Mirror`] of this workspace.

use std::path::PathBuf;
use std::process::Command;

use xtask::breaks;

use super::release::{PROGRAMS, Release};
use crate::command::{cargo, output, pass, words};
use crate::copy::{self, Files};
use crate::metadata::target_directory;
use crate::mirror::Mirror;
use crate::task::{Context as _, Result};

/// Outside crates that the programs get as this workspace declares them. With other features, cargo would
/// compile their users again.
const SHARED: [&str; 4] = ["bytes", "serde", "thiserror", "tokio"];
/// Default features of the crate `atomix` in the release.
const DEFAULT_FEATURES: [&str; 6] = ["collections", "coordination", "file", "messaging", "tcp", "variables"];

/// All programs, built.
pub(super) struct Binaries {
    mirror: Mirror,
    pub(super) programs: Vec<Program>,
}

/// One package of the release.
pub(super) struct Program {
    /// Name of the package and of its binary.
    pub(super) name: String,
    /// Its folder in the release.
    pub(super) folder: String,
    pub(super) has_tests: bool,
}

impl Binaries {
    /// Updates the mirror, and builds all programs.
    pub(super) fn build(release: &Release) -> Result<Binaries> {
        let mirror = Mirror::new(&target_directory()?, "released/mirror");
        let mut binaries = Binaries { mirror, programs: Vec::new() };
        binaries.add(release).context(&release.name)?;
        binaries.mirror.write_root(&format!("programs/{}/*", release.name))?;
        let mut build = binaries.cargo("build --quiet", &binaries.programs);
        pass(build.args(binaries.programs.iter().flat_map(|program| ["--bin", &program.name])))?;
        Ok(binaries)
    }

    /// Returns the folder with the binaries of all programs.
    pub(super) fn folder(&self) -> PathBuf {
        self.mirror.binary("")
    }

    /// Builds and runs the tests of programs.
    pub(super) fn test<'a>(&self, programs: impl IntoIterator<Item = &'a Program>) -> Result<()> {
        pass(&mut self.cargo("test --quiet --test *", programs))
    }

    /// Checks that a program gets the released default features. The build can't show that, because other
    /// members enable them too.
    pub(super) fn check_features(&self, program: &Program) -> Result<()> {
        let mut tree =
            cargo(&words("tree --edges normal --depth 1 --prefix none --format {p},{f} --package"));
        let tree = output(tree.arg(&program.name).current_dir(self.mirror.folder()))?;
        let line = tree.lines().find(|line| line.starts_with("atomix ")).ok_or("it does not use `atomix`")?;
        for feature in DEFAULT_FEATURES {
            ensure!(line.split(',').any(|named| named == feature), "`{feature}` is no default feature");
        }
        Ok(())
    }

    /// Returns a call of cargo for some programs. This tool is selected too, because it gives all crates the
    /// features of the tests.
    fn cargo<'a>(&self, arguments: &str, programs: impl IntoIterator<Item = &'a Program>) -> Command {
        let mut command = self.mirror.cargo(arguments);
        command.args(["--package", xtask::product::PACKAGE]);
        command.args(programs.into_iter().flat_map(|program| ["--package", &program.name]));
        command
    }

    /// Copies the programs, and makes the upgrade steps of the deliberate breaks in the copy. The manifests
    /// get the declarations of their own workspace.
    fn add(&mut self, release: &Release) -> Result<()> {
        let mut files: Files = copy::read(&release.folder.join(PROGRAMS))?;
        breaks::edit_programs(&breaks::load()?, &mut files)?;
        let workspace = String::from_utf8(files.remove("Cargo.toml").ok_or("no programs/Cargo.toml")?)?;
        // From `programs/RELEASE/PROGRAM` to the root of the mirror.
        let workspace = workspace.replace("ATOMIX/", "../../../");
        let folders = files.keys().filter_map(|path| path.strip_suffix("/Cargo.toml"));
        for folder in Vec::from_iter(folders.map(str::to_owned)) {
            let path = format!("{folder}/Cargo.toml");
            let manifest = with_declarations(str::from_utf8(&files[&path])?, &workspace);
            let name = manifest.lines().find_map(|line| line.strip_prefix("name = ")).ok_or("no name")?;
            let has_tests = files.keys().any(|path| path.starts_with(&format!("{folder}/tests/")));
            let (name, folder) = (name.replace('"', ""), format!("{PROGRAMS}/{folder}"));
            self.programs.push(Program { name, folder, has_tests });
            files.insert(path, manifest.into_bytes());
        }
        Ok(copy::write(&self.mirror.folder().join("programs").join(&release.name), &files)?)
    }
}

/// Replaces each line `NAME.workspace = true` of a manifest by the declaration of that name in `workspace`.
fn with_declarations(manifest: &str, workspace: &str) -> String {
    let declaration = |line: &str| {
        let name = line.strip_suffix(".workspace = true").filter(|name| !SHARED.contains(name))?;
        workspace.lines().find(|declared| declared.starts_with(&format!("{name} = ")))
    };
    manifest.lines().map(|line| format!("{}\n", declaration(line).unwrap_or(line))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_asks_for_the_features_that_its_release_named() {
        let workspace = "atomix-cli = { path = \"c\" }\natomix = { features = [\"tls\"] }\ntokio = \"1\"\n";
        assert_eq!(
            with_declarations("[dependencies]\natomix.workspace = true\ntokio.workspace = true\n", workspace),
            "[dependencies]\natomix = { features = [\"tls\"] }\ntokio.workspace = true\n"
        );
    }
}
