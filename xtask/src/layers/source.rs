//! Checks the sources: `no_std`, the ban list, the length of files, and the common lints.

use std::fs;
use std::path::Path;

use super::{DECIDERS, WITHOUT_STD, short};
use crate::copy;
use crate::metadata::{Metadata, Package};
use crate::task::Result;

const BAN_LIST: &str = "#![deny(clippy::disallowed_methods, clippy::disallowed_types)]";
const NO_STD: &str = "#![no_std]";

/// Most lines of a file, without its tests.
const FILE_LINES: usize = 500;
/// The same in the consensus core.
const RAFT_FILE_LINES: usize = 350;

#[derive(Debug, Default)]
pub(crate) struct Source {
    pub(crate) files: usize,
    /// Lines and path of the longest files.
    pub(crate) longest_in_raft: (usize, String),
    pub(crate) longest: (usize, String),
    pub(crate) violations: Vec<String>,
}

/// Reads the sources of all members.
pub(crate) fn check(metadata: &Metadata) -> Result<Source> {
    let mut found = Source::default();
    for package in metadata.ours() {
        check_package(metadata, package, &mut found)?;
    }
    Ok(found)
}

fn check_package(metadata: &Metadata, package: &Package, found: &mut Source) -> Result<()> {
    if !inherits_lints(&fs::read_to_string(&package.manifest_path)?) {
        found.violations.push(format!("{} does not inherit the workspace's lints", package.name));
    }
    let root = fs::read_to_string(package.folder().join("src/lib.rs")).unwrap_or_default();
    for (crates, line) in [(&WITHOUT_STD[..], NO_STD), (&DECIDERS, BAN_LIST)] {
        if crates.contains(&short(&package.name)) && !has_line(&root, line) {
            found.violations.push(format!("{} lacks {line} in its root", package.name));
        }
    }
    let sources = package.folder().join("src");
    let files = if sources.is_dir() { copy::read(&sources)? } else { copy::Files::new() };
    for (path, text) in files.into_iter().filter(|(path, _)| path.ends_with(".rs")) {
        let (path, text) = (sources.join(path), String::from_utf8(text)?);
        let name = path.strip_prefix(&metadata.workspace_root).unwrap_or(&path).display().to_string();
        found.files += 1;
        if decides(package, &path) && !has_line(&root, BAN_LIST) && !has_line(&text, BAN_LIST) {
            found.violations.push(format!("{name} decides, so it or its root needs {BAN_LIST}"));
        }
        if !path.iter().any(|part| part == "tests" || part == "tests.rs") {
            check_length(package, name, lines_without_tests(&text), found);
        }
    }
    Ok(())
}

fn check_length(package: &Package, name: String, lines: usize, found: &mut Source) {
    let raft = package.name == "atomix-raft";
    let (most, longest) =
        if raft { (RAFT_FILE_LINES, &mut found.longest_in_raft) } else { (FILE_LINES, &mut found.longest) };
    if lines > most {
        found.violations.push(format!("{name} has {lines} lines without its tests; at most {most}"));
    }
    if lines > longest.0 {
        *longest = (lines, name);
    }
}

/// Whether a file decides, in a crate that also does I/O: the state of a resource, or the recovery of the log.
fn decides(package: &Package, path: &Path) -> bool {
    let file = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let in_folder = path.parent().is_some_and(|folder| folder != package.folder().join("src"));
    let resource = package.folder().parent().is_some_and(|crates| crates.ends_with("crates"));
    let recovery = package.name == "atomix-storage-file" && file.starts_with("recover");
    (resource && in_folder && file == "state.rs") || recovery
}

/// Lines before the first test module.
fn lines_without_tests(text: &str) -> usize {
    text.lines().take_while(|line| line.trim() != "#[cfg(test)]").count()
}

fn has_line(text: &str, wanted: &str) -> bool {
    text.lines().any(|line| line.trim() == wanted)
}

fn inherits_lints(manifest: &str) -> bool {
    let table = manifest.lines().map(str::trim).skip_while(|line| *line != "[lints]").skip(1);
    table.take_while(|line| !line.starts_with('[')).any(|line| line.replace(' ', "") == "workspace=true")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_counted_up_to_the_tests() {
        assert_eq!(lines_without_tests("a\nb\n    #[cfg(test)]\nmod tests {\n}\n"), 2);
        assert_eq!(lines_without_tests("a\nb\n"), 2);
    }

    #[test]
    fn lints_must_be_inherited_in_their_own_table() {
        assert!(inherits_lints("[package]\n\n[lints]\nworkspace = true\n"));
        assert!(!inherits_lints("[package]\nedition.workspace = true\n"));
        assert!(!inherits_lints("[lints]\n[dependencies]\nworkspace = true\n"));
    }

    #[test]
    fn a_file_that_is_too_long_is_found() {
        let package = |name: &str| Package {
            id: name.into(),
            name: name.into(),
            version: "0.1.0".into(),
            license: None,
            manifest_path: format!("/w/crates/{name}/Cargo.toml").into(),
            dependencies: Vec::new(),
            targets: Vec::new(),
        };
        for (name, lines, violations) in [
            ("atomix-raft", 350, 0),
            ("atomix-raft", 351, 1),
            ("atomix-engine", 500, 0),
            ("atomix-engine", 501, 1),
        ] {
            let mut found = Source::default();
            check_length(&package(name), "x.rs".into(), lines, &mut found);
            assert_eq!(found.violations.len(), violations, "{name} {lines}");
        }
    }

    #[test]
    fn states_of_resources_and_the_recovery_decide() {
        let package = |name: &str| Package {
            id: name.into(),
            name: name.into(),
            version: "0.1.0".into(),
            license: None,
            manifest_path: format!("/w/crates/{}/Cargo.toml", name.trim_start_matches("atomix-")).into(),
            dependencies: Vec::new(),
            targets: Vec::new(),
        };
        let collections = package("atomix-collections");
        assert!(decides(&collections, Path::new("/w/crates/collections/src/map/state.rs")));
        assert!(!decides(&collections, Path::new("/w/crates/collections/src/map/handle.rs")));
        assert!(decides(
            &package("atomix-storage-file"),
            Path::new("/w/crates/storage-file/src/recovery.rs")
        ));
    }
}
