//! Builds the *planted binary*, which is this tool compiled from a copy of the source with all patches
//! applied.
//!
//! An environment variable selects the active bug in each process, so one build is enough for all mutants.
//! The copy is kept in the target directory. Only files that differ are rewritten, so that Cargo recompiles
//! only what changed.

use std::path::{Path, PathBuf};
use std::process::Command;

use xtask::product::{FULL_SIZE, OPTIMISED_PROFILE};

use super::hunt::{Effort, Found};
use super::list::{Mutant, Test};
use super::patch;
use crate::command::{cargo, output, pass};
use crate::copy;
use crate::metadata::target_directory;
use crate::task::{Context as _, End, Result};

/// The package and binary of the copy.
const PACKAGE: &str = "xtask-mutants";
/// The environment variable that selects the bug of a process.
const SWITCH: &str = "ATOMIX_MUTANT";
const BROKEN: &str = "the source with all mutants does not compile";
/// Files and folders that are copied.
const COPIED: [&str; 6] = ["Cargo.toml", "Cargo.lock", "crates", "docs", "tests", "xtask"];

/// Whether this process is the planted binary.
pub(crate) fn is_planted() -> bool {
    env!("CARGO_PKG_NAME") == PACKAGE
}

/// Runs this task again with a deliberate bug, in the planted binary. Returns `None` in that binary itself.
pub(crate) fn elsewhere(mutant: &str) -> Result<Option<End>> {
    if is_planted() {
        return Ok(None);
    }
    let mutants = Mutant::all(crate::task::root())?;
    Mutant::named(&mutants, mutant)?;
    let task: Vec<String> = std::env::args().skip(1).collect();
    let planted = PlantedCopy::copy(&mutants)?;
    planted.build()?;
    let code = planted.command(mutant).args(task).status()?.code().unwrap_or(1);
    Ok(Some(End::Code(u8::try_from(code).unwrap_or(1).into())))
}

/// A copy of the source with all bugs in it, each behind its switch.
pub(super) struct PlantedCopy {
    folder: PathBuf,
    /// The target folder of the original, which has the dependencies already.
    target: PathBuf,
}

impl PlantedCopy {
    /// Updates the copy.
    pub(super) fn copy(mutants: &[Mutant]) -> Result<PlantedCopy> {
        let target = target_directory()?;
        let folder = target.join("mutants");
        let files = source(crate::task::root(), mutants)?;
        copy::write(&folder, &files).context(folder.display())?;
        Ok(PlantedCopy { folder, target })
    }

    /// Returns a call of cargo that selects the planted binary. So all calls share their features.
    fn cargo(&self, task: &str) -> Command {
        let mut command = cargo(&[task, "--quiet", "--offline", "--package", PACKAGE, "--target-dir"]);
        command.arg(&self.target).current_dir(&self.folder);
        command
    }

    /// Builds the binary, with optimisation.
    pub(super) fn build(&self) -> Result<()> {
        pass(self.cargo("build").args(["--profile", OPTIMISED_PROFILE])).context(BROKEN)
    }

    /// Checks that the copy compiles.
    pub(super) fn check(&self) -> Result<()> {
        pass(&mut self.cargo("check")).context(BROKEN)
    }

    /// Builds and runs a test at its full size, with one bug or none. Returns the report of its panic, if it fails.
    pub(super) fn test(&self, test: &Test, mutant: Option<&Mutant>) -> Result<Option<String>> {
        let mut cargo_test = self.cargo("test");
        cargo_test.args(["--profile", "campaign"]).envs(FULL_SIZE);
        test.run(cargo_test.env(SWITCH, mutant.map_or("", |mutant| &mutant.name)))
    }

    /// Searches for a mutant, in a process with that bug.
    pub(super) fn search(&self, mutant: &Mutant, effort: Effort) -> Result<Found> {
        let Effort { seeds, jobs } = effort;
        let args = ["mutants", &mutant.name, "--seeds", &seeds.to_string(), "--jobs", &jobs.to_string()];
        let found = output(self.command(&mutant.name).args(args))?;
        serde_json::from_str(&found).map_err(|error| format!("{}: no result: {error}", mutant.name).into())
    }

    /// Returns a call of the binary with one bug.
    fn command(&self, mutant: &str) -> Command {
        let mut command = Command::new(self.target.join(OPTIMISED_PROFILE).join(PACKAGE));
        command.env(SWITCH, mutant);
        command
    }
}

/// Returns all files of the copy.
fn source(root: &Path, mutants: &[Mutant]) -> Result<copy::Files> {
    let mut files = copy::read_some(root, &COPIED)?;
    let text = |path: &str| {
        let bytes = files.get(path).ok_or(format!("there is no {path}"))?;
        String::from_utf8(bytes.clone()).map_err(|_| format!("{path} is no text"))
    };
    let patches = mutants.iter().map(|mutant| (mutant.name.as_str(), mutant.hunks.as_slice()));
    let changed = patch::apply(patches, text).map_err(|problems| problems.join("\n"))?;
    files.extend(changed.into_iter().map(|(path, text)| (path, text.into_bytes())));
    for (path, bytes) in &mut files {
        if Path::new(path).ends_with("Cargo.toml") {
            *bytes = manifest(path, &String::from_utf8_lossy(bytes)).into_bytes();
        }
    }
    let switch = "[package]\nname = \"mutant\"\nedition.workspace = true\n";
    files.insert("crates/mutant/Cargo.toml".into(), switch.into());
    files.insert("crates/mutant/src/lib.rs".into(), include_str!("switch.rs.txt").into());
    Ok(files)
}

/// Returns a manifest of the copy, in which each crate can use the switch. Versions and the name of this tool
/// differ from the original, so that cargo does not confuse the binaries of the two sources.
fn manifest(path: &str, text: &str) -> String {
    let rewrite = |line: &str| match line {
        "name = \"product-tasks\"" => format!("name = \"{PACKAGE}\"\n"),
        "product-tasks.opt-level = 0" => format!("{PACKAGE}.opt-level = 0\n"),
        "[dependencies]" if path.starts_with("crates/") => format!("{line}\nmutant.path = \"../mutant\"\n"),
        _ if line.starts_with("version = \"") => format!("{}+mutants\"\n", line.trim_end_matches('"')),
        _ => format!("{line}\n"),
    };
    text.lines().map(rewrite).collect()
}
