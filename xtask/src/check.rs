//! `cargo xtask check`: quickly checks a change by testing only the affected crates, and linting the whole
//! workspace.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use cargo_metadata::{Metadata, Package, TargetKind};

use crate::command::output;
use crate::metadata::{folder, workspace};
use crate::steps::{Lane, Step, report, run_lane};
use crate::task::{End, Result, root, usage};
use crate::{copy, product};

/// Files that concern every crate.
const SHARED: [&str; 3] = ["Cargo.toml", "Cargo.lock", ".cargo/config.toml"];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Crates to test, such as `collections`; by default those with changed files
    crates: Vec<String>,
    /// Commit with which the files are compared; by default HEAD, or its parent if nothing differs from HEAD
    #[arg(long, value_name = "COMMIT", conflicts_with = "crates")]
    since: Option<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<End> {
    let begin = Instant::now();
    let metadata = workspace()?;
    let packages = if arguments.crates.is_empty() {
        concerned(&metadata, &changed_files(arguments.since.as_deref())?)?
    } else {
        named(&metadata, &arguments.crates)?
    };
    let names = Vec::from_iter(packages.iter().map(|package| package.name.to_string()));
    println!("check: tests of {}", if names.is_empty() { "no crate".into() } else { names.join(", ") });

    let mut steps = vec![Step::new("format", "fmt --all --check"), Step::new("layers", "xtask layers")];
    if !packages.is_empty() {
        steps.push(Step::new("tests", "test --quiet").with(test_targets(&packages)));
        steps.push(Step::new("ignored", "xtask ignored").with(names));
    }
    let has_doctests = |package: &&Package| package.targets.iter().any(|target| target.doctest);
    if packages.iter().any(has_doctests) {
        let documented = packages.iter().copied().filter(has_doctests);
        steps.push(Step::new("doctests", "test --quiet --doc").with(selection(documented)));
    }
    // All crates, because a change can break the users of its crate.
    steps.push(Step::new("clippy", "clippy --workspace --all-targets -- -D warnings"));
    let outcomes = run_lane(&steps, Lane::Foreground, &AtomicBool::new(false));
    Ok(report("check", &outcomes, begin, &|_| true).into())
}

/// Returns the arguments that select packages, with the features that they have in the whole workspace.
fn selection<'a>(packages: impl Iterator<Item = &'a Package>) -> Vec<String> {
    let names = BTreeSet::from_iter(packages.map(|package| package.name.as_str()).chain([product::PACKAGE]));
    names.into_iter().map(|name| format!("--package={name}")).collect()
}

/// Returns the arguments that select the unit and integration tests of these packages, and of no other.
pub(crate) fn test_targets(packages: &[&Package]) -> Vec<String> {
    let targets = packages.iter().flat_map(|package| &package.targets).filter(|target| target.test);
    let flags = BTreeSet::from_iter(targets.map(|target| match &target.kind[0] {
        kind @ (TargetKind::Bin | TargetKind::Example | TargetKind::Test) => {
            format!("--{kind}={}", target.name)
        }
        _ => "--lib".into(),
    }));
    // A package without tests is built. With no flag at all, cargo would test each selected package.
    let flags = if flags.is_empty() { BTreeSet::from(["--examples".into()]) } else { flags };
    selection(packages.iter().copied()).into_iter().chain(flags).collect()
}

/// Finds packages by their names, with or without `atomix-`, or by their folders.
pub(crate) fn named<'a>(metadata: &'a Metadata, names: &[String]) -> Result<Vec<&'a Package>> {
    let find = |written: &String| {
        let name = written.replace('_', "-");
        let path = metadata.workspace_root.join(written);
        let is_meant = |package: &&Package| {
            package.name == name || package.name == format!("atomix-{name}") || folder(package) == path
        };
        metadata.packages.iter().find(is_meant).ok_or_else(|| {
            let all = Vec::from_iter(metadata.packages.iter().map(|package| package.name.as_str()));
            usage(format!("there is no crate `{written}`; choose from {}", all.join(", ")))
        })
    };
    names.iter().map(find).collect()
}

/// Returns the files that differ from a commit, or that git does not know.
fn changed_files(since: Option<&str>) -> Result<Vec<String>> {
    let git = |arguments: &[&str]| -> Result<Vec<String>> {
        let printed = output(Command::new("git").args(arguments).current_dir(root())).map_err(|error| {
            format!("git can't tell what has changed, so name the crates: `cargo xtask check raft`; {error}")
        })?;
        Ok(printed.split_terminator('\0').map(Into::into).collect())
    };
    let differing = |commit| git(&["diff", "-z", "--name-only", "--no-renames", "--relative", commit, "--"]);
    let mut files = differing(since.unwrap_or("HEAD"))?;
    files.extend(git(&["ls-files", "-z", "--others", "--exclude-standard"])?);
    if files.is_empty() && since.is_none() { differing("HEAD~") } else { Ok(files) }
}

/// Returns the packages that contain one of the files, or include it in their code.
fn concerned<'a>(metadata: &'a Metadata, files: &[String]) -> Result<Vec<&'a Package>> {
    if files.iter().any(|file| SHARED.contains(&file.as_str())) {
        return Ok(metadata.packages.iter().collect());
    }
    let owner = |file: &str| {
        let file = metadata.workspace_root.join(file);
        let owners = metadata.packages.iter().filter(|package| file.starts_with(folder(package)));
        owners.max_by_key(|package| folder(package).as_os_str().len())
    };
    let mut concerned = Vec::from_iter(files.iter().filter_map(|file| owner(file)));
    // The tests of the tasks check that each planted bug applies.
    if files.iter().any(|file| Path::new(file).starts_with("xtask/mutants")) {
        concerned.extend(metadata.packages.iter().filter(|package| package.name == product::PACKAGE));
    }
    let pages =
        Vec::from_iter(files.iter().filter(|file| owner(file).is_none()).map(|file| format!("../{file}\")")));
    if !pages.is_empty() {
        for (path, bytes) in copy::read_some(metadata.workspace_root.as_std_path(), &["crates", "tests"])? {
            let text = String::from_utf8_lossy(&bytes);
            if pages.iter().any(|page| text.contains(page)) {
                concerned.extend(owner(&path));
            }
        }
    }
    concerned.sort_by_key(|package| &package.name);
    concerned.dedup_by_key(|package| &package.name);
    Ok(concerned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(packages: Result<Vec<&Package>>) -> Vec<&str> {
        packages.expect("found").into_iter().map(|package| package.name.as_str()).collect()
    }

    #[test]
    fn a_file_concerns_its_innermost_crate_and_those_that_include_it() {
        let metadata = workspace().expect("cargo runs");
        let of = |file: &str| names(concerned(&metadata, &[file.into()]));
        assert_eq!(of("crates/storage-file/src/removed.rs"), ["atomix-storage-file"]);
        assert_eq!(of("tests/programs/tests/main.rs"), ["atomix-programs"]);
        assert_eq!(of("xtask/mutants/new.patch"), ["product-tasks", "xtask"]);
        assert!(of("docs/guide/task-queues.md").contains(&"atomix-programs"));
        assert_eq!(of("LICENSE"), [""; 0]);
        assert_eq!(of("Cargo.lock").len(), metadata.packages.len());
    }

    #[test]
    fn a_crate_is_named_as_people_write_it() {
        let metadata = workspace().expect("cargo runs");
        for name in ["storage-file", "atomix-storage-file", "atomix_storage_file", "crates/storage-file/"] {
            assert_eq!(names(named(&metadata, &[name.into()])), ["atomix-storage-file"]);
        }
        let error = named(&metadata, &["rafts".into()]).expect_err("no such crate").to_string();
        assert!(error.contains("there is no crate `rafts`") && error.contains("atomix-raft"), "{error}");
    }

    #[test]
    fn only_the_tests_of_the_named_crates_are_selected() {
        let metadata = workspace().expect("cargo runs");
        let packages = named(&metadata, &["raft".into()]).expect("found");
        assert_eq!(
            test_targets(&packages),
            ["--package=atomix-raft", "--package=product-tasks", "--lib", "--test=rules"]
        );
    }
}
