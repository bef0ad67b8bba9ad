//! Checks docs/internals/known-bugs.md: bugs of other projects, and the tests and checkers that would catch
//! them here.

use super::tree::Tree;

pub(super) const PAGE: &str = "docs/internals/known-bugs.md";
/// Folder of tests, each of which the page must name.
pub(super) const TESTS: &str = "crates/raft/tests/known_bugs";
/// Marks a row whose bug nothing catches so far.
const NOT_YET: &str = "not built yet";

/// One row.
pub(super) struct Bug {
    name: String,
    not_yet: bool,
    /// Tests, texts, checkers and mutants that catch it.
    caught_by: Vec<String>,
}

/// Reads the rows of the page's tables: bug, what broke, caught by.
pub(super) fn parse(page: &str) -> Vec<Bug> {
    let bugs = page.lines().filter_map(|line| {
        let cells: Vec<&str> = line.strip_prefix("| ")?.trim_end_matches(" |").split(" | ").collect();
        let [name, _, caught] = cells[..] else { return None };
        let caught_by = caught.split('`').skip(1).step_by(2).map(Into::into).collect();
        (name != "bug").then(|| Bug { name: name.into(), not_yet: caught.contains(NOT_YET), caught_by })
    });
    bugs.collect()
}

impl Bug {
    /// Whether anything catches it.
    pub(super) fn is_shown(&self) -> bool {
        !self.caught_by.is_empty()
    }
}

/// Adds problems: names on the page that do not exist, and tests that the page does not name.
pub(super) fn check(bugs: &[Bug], tree: &Tree, documented: &[String], problems: &mut Vec<String>) {
    for bug in bugs {
        if !bug.is_shown() && !bug.not_yet {
            problems.push(format!("{PAGE}: {}: nothing catches it", bug.name));
        }
        for name in &bug.caught_by {
            let test = name.contains("::") || name.contains('/');
            let there = if test { tree.has_test(name) } else { documented.contains(name) };
            if !there {
                problems.push(format!("{PAGE}: {}: there is no {name}", bug.name));
            }
        }
    }
    let names = bugs.iter().flat_map(|bug| &bug.caught_by);
    let named = |test: &str| names.clone().any(|name| name.rsplit("::").next() == Some(test));
    for test in tree.tests_below(TESTS).into_iter().filter(|test| !named(test)) {
        problems.push(format!("{PAGE}: {TESTS} has {test}, and no bug is caught by it"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_there_is_found() {
        let tree =
            Tree::of([("crates/raft/tests/known_bugs/log.rs", "#[test]\nfn a() {}\n#[test]\nfn b() {}\n")]);
        let page = "| bug | what broke | caught by |\n|---|---|---|\n\
                    | x#1 | it | `raft::a`, `lost_write` |\n| x#2 | it | `raft::c`, `stale_read` |\n\
                    | x#3 | it | luck |\n| x#4 | it | not built yet: disks |\n";
        let bugs = parse(page);
        assert_eq!((bugs.len(), bugs.iter().filter(|bug| bug.is_shown()).count()), (4, 2));
        let mut problems = Vec::new();
        check(&bugs, &tree, &["lost_write".into()], &mut problems);
        assert_eq!(
            problems,
            [
                "docs/internals/known-bugs.md: x#2: there is no raft::c",
                "docs/internals/known-bugs.md: x#2: there is no stale_read",
                "docs/internals/known-bugs.md: x#3: nothing catches it",
                "docs/internals/known-bugs.md: crates/raft/tests/known_bugs has b, and no bug is caught by it",
            ]
        );
    }
}
