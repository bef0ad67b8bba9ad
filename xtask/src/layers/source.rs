//! Checks each crate's sources for `no_std`, the ban on I/O, clocks and threads, the file length limits, and
//! the workspace's shared lints.

use std::collections::BTreeMap;
use std::path::Path;

use cargo_metadata::Metadata;

use super::{Rule, Violation, Workspace};
use crate::copy;
use crate::metadata::folder;
use crate::task::{Context as _, Result};

pub(super) const BAN_LIST: &str = "#![deny(clippy::disallowed_methods, clippy::disallowed_types)]";
pub(super) const NO_STD: &str = "#![no_std]";

/// Files that decide. They need the ban list: no I/O, clocks or threads. `*` stands for any text.
const DECIDERS: [&str; 10] = [
    "crates/etcd/src/store/*",
    "crates/protocol/src/*",
    "crates/raft/src/*",
    "crates/session/src/*",
    "crates/engine/src/*",
    "crates/*/state.rs",
    "crates/*/state/*",
    "crates/resource/src/server/*",
    "crates/resource/src/wire/*",
    "crates/storage-file/src/recovery/*",
];
/// Roots of the crates that decide without an operating system.
const WITHOUT_STD: [&str; 2] = ["crates/protocol/src/lib.rs", "crates/raft/src/lib.rs"];
/// Maximum number of lines of a file, without its tests and comments. The first pattern that matches counts.
const LENGTHS: [(&str, usize); 2] = [("crates/raft/src/*", 350), ("*", 500)];
/// Files that hold only tests, by their paths below `src`. They may have any length.
const TESTS: [&str; 2] = ["*/tests.rs", "*/tests/*"];

/// Reads the manifests and sources of all members.
pub(super) fn read(metadata: &Metadata) -> Result<BTreeMap<String, String>> {
    let root = metadata.workspace_root.as_std_path();
    let mut files = BTreeMap::new();
    for package in &metadata.packages {
        let folder = folder(package).strip_prefix(root)?.display();
        for (path, bytes) in
            copy::read_some(root, &[&format!("{folder}/Cargo.toml"), &format!("{folder}/src")])?
        {
            if path.ends_with(".rs") || path.ends_with(".toml") {
                let text = String::from_utf8(bytes).context(&path)?;
                files.insert(path, text);
            }
        }
    }
    Ok(files)
}

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    let mut violations = unmatched(workspace);
    for (path, text) in &workspace.files {
        if path.ends_with("/Cargo.toml") && !inherits_lints(text) {
            violations.push((Rule::Lints, format!("{path} does not inherit the workspace's lints")));
        }
    }
    for (path, text) in sources(workspace) {
        if WITHOUT_STD.contains(&path) && !has_line(text, NO_STD) {
            violations.push((Rule::NoStd, format!("{path} lacks {NO_STD}")));
        }
        if DECIDERS.iter().any(|pattern| matches(pattern, path)) && !is_under_ban(workspace, path) {
            violations.push((
                Rule::BanList,
                format!("{path} decides, so it or a module around it needs {BAN_LIST}"),
            ));
        }
        let (lines, (_, most)) = (lines_without_tests(text), length_of(path));
        if lines > most && !holds_only_tests(path) {
            violations.push((
                Rule::Length,
                format!("{path} has {lines} lines without tests and comments; at most {most}"),
            ));
        }
    }
    violations
}

/// Returns pattern, lines and path of the longest file under each limit.
pub(super) fn longest(workspace: &Workspace) -> impl Iterator<Item = (&str, usize, &str)> {
    LENGTHS.into_iter().filter_map(|limit| {
        let files =
            sources(workspace).filter(|(path, _)| length_of(path) == limit && !holds_only_tests(path));
        files.map(|(path, text)| (limit.0, lines_without_tests(text), path)).max()
    })
}

/// Returns the patterns that match no file.
fn unmatched(workspace: &Workspace) -> Vec<Violation> {
    let is_unmatched = |pattern: &&str| !sources(workspace).any(|(path, _)| matches(pattern, path));
    let patterns = [&DECIDERS[..], &WITHOUT_STD, &LENGTHS.map(|(pattern, _)| pattern), &TESTS].concat();
    let message = |pattern| format!("`{pattern}` matches no file; correct it in {}", file!());
    patterns.into_iter().filter(is_unmatched).map(|pattern| (Rule::Unmatched, message(pattern))).collect()
}

pub(super) fn sources(workspace: &Workspace) -> impl Iterator<Item = (&str, &str)> {
    let sources = workspace.files.iter().filter(|(path, _)| path.ends_with(".rs"));
    sources.map(|(path, text)| (path.as_str(), text.as_str()))
}

fn matches(pattern: &str, path: &str) -> bool {
    let Some((beginning, pattern)) = pattern.split_once('*') else { return pattern == path };
    let Some(rest) = path.strip_prefix(beginning) else { return false };
    (0..=rest.len()).any(|skipped| rest.get(skipped..).is_some_and(|rest| matches(pattern, rest)))
}

fn length_of(path: &str) -> (&'static str, usize) {
    LENGTHS.into_iter().find(|(pattern, _)| matches(pattern, path)).unwrap_or_default()
}

pub(super) fn holds_only_tests(path: &str) -> bool {
    path.split_once("/src").is_some_and(|(_, below)| TESTS.iter().any(|pattern| matches(pattern, below)))
}

/// Whether a file, or a module that contains it, denies what the ban list names.
fn is_under_ban(workspace: &Workspace, path: &str) -> bool {
    let folders = Path::new(path).ancestors().skip(1).map(Path::display);
    let modules =
        folders.flat_map(|folder| [".rs", "/mod.rs", "/lib.rs"].map(|end| format!("{folder}{end}")));
    let has_ban = |path: String| workspace.files.get(&path).is_some_and(|text| has_line(text, BAN_LIST));
    modules.chain([path.to_owned()]).any(has_ban)
}

/// Counts all lines but comments and the lines of items that only tests compile.
fn lines_without_tests(text: &str) -> usize {
    without_tests(text).iter().filter(|line| !line.trim_start().starts_with("//")).count()
}

/// Returns all lines but those of items that only tests compile. It relies on rustfmt: an item ends at the
/// indentation of its attribute.
pub(super) fn without_tests(text: &str) -> Vec<&str> {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let mut lines = text.lines();
    let mut kept = Vec::new();
    while let Some(line) = lines.next() {
        if line.trim() == "#[cfg(test)]" || line.trim_start().starts_with("#[cfg(all(test,") {
            let code = |line: &str| line.split("//").next().unwrap_or_default().trim_end().to_owned();
            lines
                .find(|last| indentation(last) <= indentation(line) && code(last).ends_with([';', '}', ',']));
        } else {
            kept.push(line);
        }
    }
    kept
}

fn has_line(text: &str, wanted: &str) -> bool {
    text.lines().any(|line| line == wanted)
}

fn inherits_lints(manifest: &str) -> bool {
    let table = manifest.lines().map(str::trim).skip_while(|line| *line != "[lints]").skip(1);
    table.take_while(|line| !line.starts_with('[')).any(|line| line.replace(' ', "") == "workspace=true")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_counted_before_and_after_each_item_of_tests() {
        for item in [
            "#[cfg(test)]\nmod tests;",
            "#[cfg(test)]\nmod tests; // Tables.",
            "#[cfg(test)]\nmod tests {\n    use super::*;\n\n    fn a() {\n    }\n}",
            "#[cfg(all(test, feature = \"a\"))]\n/// One, two,\n#[path = \"a.rs\"]\nmod tests {\n}",
            "    #[cfg(test)]\n    fn a(\n        b: u8,\n    ) -> u8 {\n        b;\n    }",
            "    #[cfg(test)]\n    calls: u8,",
            "#[cfg(test)]\nuse a::{\n    b,\n};",
        ] {
            assert_eq!(lines_without_tests(&format!("a;\n{item}\nb;\n{item}\nc;\n")), 3, "{item}");
        }
        assert_eq!(lines_without_tests("//! A module.\n    /// An item.\na; // A reason.\n"), 1);
        assert_eq!(lines_without_tests("#[cfg(any(test, feature = \"a\"))]\nmod shipped;\n"), 2);
    }

    #[test]
    fn lints_must_be_inherited_in_their_own_table() {
        assert!(inherits_lints("[package]\n\n[lints]\nworkspace = true\n"));
        assert!(!inherits_lints("[package]\nedition.workspace = true\n"));
        assert!(!inherits_lints("[lints]\n[dependencies]\nworkspace = true\n"));
    }

    #[test]
    fn only_a_path_below_src_makes_a_file_of_tests() {
        assert!(holds_only_tests("crates/a/src/tests.rs") && holds_only_tests("crates/a/src/b/tests/c.rs"));
        assert!(!holds_only_tests("tests/src/cluster.rs") && !holds_only_tests("crates/a/src/contests.rs"));
    }
}
