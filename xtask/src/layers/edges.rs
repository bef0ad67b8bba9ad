//! Checks the dependencies between our crates, and their dependencies on third-party crates.

use std::collections::{BTreeMap, BTreeSet};

use cargo_metadata::{Dependency, Metadata, Package};

use super::{Ours, Outside, Rule, TABLE, Violation, row_of, short};
use crate::command::words;
use crate::metadata::{folder, shipped};

/// Returns the number of dependencies between the crates.
pub(super) fn count(metadata: &Metadata) -> usize {
    metadata.packages.iter().flat_map(shipped).filter(|used| is_ours(metadata, &used.name)).count()
}

/// Compares the metadata with the table, and returns the violations.
pub(super) fn check(metadata: &Metadata) -> Vec<Violation> {
    let mut violations = Vec::new();
    let is_in = |package: &Package, top| folder(package).starts_with(metadata.workspace_root.join(top));
    // End-to-end tests and examples may use everything, as users do.
    for package in metadata.packages.iter().filter(|package| !is_in(package, "tests")) {
        let name = package.name.as_str();
        let Some(row) = row_of(name) else {
            violations
                .push((Rule::Row, format!("{name} is not in the crate table (xtask/src/layers/mod.rs)")));
            continue;
        };
        let problems = shipped(package).filter_map(|used| check_edge(metadata, row, used));
        violations.extend(problems.map(|(rule, problem)| (rule, format!("{name} -> {problem}"))));
        // With one binary in `crates/`, `cargo run` works without arguments.
        if let Some(second) =
            package.targets.iter().filter(|target| target.is_test()).map(|test| &test.name).nth(1)
        {
            let remedy = "each is linked anew, so make it a module of the first";
            violations
                .push((Rule::OneTest, format!("{name} has a second integration test, `{second}`: {remedy}")));
        }
        for binary in package.targets.iter().filter(|target| target.is_bin()).map(|binary| &binary.name) {
            if is_in(package, "crates") && (name != "atomix-cli" || binary != "atomix") {
                violations.push((
                    Rule::OneBinary,
                    format!("{name} has the binary `{binary}`: the only one is `atomix`"),
                ));
            }
        }
    }
    violations
}

fn is_ours(metadata: &Metadata, name: &str) -> bool {
    metadata.packages.iter().any(|package| package.name == name)
        || (name.starts_with("atomix") && row_of(name).is_some())
}

fn check_edge(metadata: &Metadata, (ours, outside): (Ours, Outside), used: &Dependency) -> Option<Violation> {
    let name = used.name.as_str();
    if is_ours(metadata, name) {
        let allowed = match ours {
            Ours::Only(names) => words(names).contains(&short(name)),
            Ours::AllBut(names) => !words(names).contains(&short(name)),
        };
        return (!allowed).then(|| (Rule::Edge, format!("{name}: not an edge of the crate table")));
    }
    if list_of(outside).is_some_and(|names| !words(names).contains(&name)) {
        return Some((Rule::OutsideCrate, format!("{name}: not in its list of outside crates")));
    }
    if matches!(outside, Outside::Small(_)) && name == "tokio" {
        let named = used.features.iter().map(String::as_str).find(|feature| *feature != "sync");
        let feature = named.or(used.uses_default_features.then_some("default"))?;
        return Some((Rule::TokioFeature, format!("tokio with feature `{feature}`: at most `sync`")));
    }
    None
}

fn list_of(outside: Outside) -> Option<&'static str> {
    match outside {
        Outside::Small(names) | Outside::Full(names) => Some(names),
        Outside::Any => None,
    }
}

/// Returns the rows of the table without a crate, and the permissions that no crate uses.
pub(super) fn unmatched(metadata: &Metadata) -> Vec<Violation> {
    let package = |row: &str| metadata.packages.iter().find(|package| short(&package.name) == row);
    let uses = |row: &str, name: &str| {
        package(row).is_some_and(|it| shipped(it).any(|used| short(&used.name) == name))
    };
    let mut stale = BTreeSet::new();
    for (row, ours, outside) in TABLE {
        if package(row).is_none() {
            stale.insert(format!("the row `{row}` has no crate"));
        }
        if let Ours::Only(names) = ours {
            let unused = words(names).into_iter().filter(|name| !uses(row, name));
            stale.extend(unused.map(|name| format!("{row} may use {name}, but does not")));
        }
        let sharing = TABLE.iter().filter(|(_, _, other)| list_of(*other) == list_of(*outside));
        let sharing = Vec::from_iter(sharing.map(|(row, ..)| *row));
        for name in words(list_of(*outside).unwrap_or_default()) {
            if !sharing.iter().any(|row| uses(row, name)) {
                stale.insert(format!("{} may use {name}, but does not", sharing.join(" or ")));
            }
        }
    }
    stale
        .iter()
        .map(|stale| (Rule::Unmatched, format!("{stale}; remove that from xtask/src/layers/mod.rs")))
        .collect()
}

/// Checks the features of tokio in the trees of the small crates.
pub(super) fn tokio(trees: &BTreeMap<String, String>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut has_sync = false;
    for (name, tree) in trees {
        let features =
            tree.lines().filter_map(|line| line.trim().strip_prefix("tokio feature \"")?.split('"').next());
        for feature in BTreeSet::from_iter(features) {
            has_sync |= feature == "sync";
            if !["sync", "default"].contains(&feature) {
                let message = format!("{name} brings tokio's feature `{feature}`; at most `sync` is allowed");
                violations.push((Rule::IndirectTokioFeature, message));
            }
        }
    }
    if !has_sync {
        violations.push((Rule::Unmatched, "no output of `cargo tree` names tokio's feature `sync`".into()));
    }
    violations
}

#[cfg(test)]
mod tests {
    use cargo_metadata::DependencyKind::{Build, Development, Normal};

    use super::*;
    use crate::layers::plants::add_dependency;

    /// The plants show that each rule can fail. This test also shows what the rules allow.
    #[test]
    fn a_new_dependency_is_judged_by_its_crate_kind_and_features() {
        let metadata = crate::metadata::workspace().expect("cargo runs");
        let before = check(&metadata);
        for (from, to, kind, features, expected) in [
            ("atomix-server", "atomix-engine", Normal, "", None),
            ("atomix", "atomix-server", Normal, "", None),
            ("atomix-raft", "atomix-storage", Normal, "", Some(Rule::Edge)),
            ("atomix-collections", "atomix-raft", Build, "", Some(Rule::Edge)),
            ("atomix-collections", "atomix-testkit", Development, "", None),
            ("atomix-collections", "atomix-testkit", Normal, "", Some(Rule::Edge)),
            ("atomix-raft", "bytes", Normal, "", None),
            ("atomix-raft", "tokio", Normal, "", Some(Rule::OutsideCrate)),
            ("atomix-session", "tokio", Normal, "sync", None),
            ("atomix-session", "tokio", Normal, "sync rt", Some(Rule::TokioFeature)),
            ("atomix-server", "tokio", Normal, "rt net", None),
            ("atomix-cli", "clap", Normal, "", None),
        ] {
            let mut changed = metadata.clone();
            let package = changed.packages.iter_mut().find(|package| package.name == from).expect(from);
            add_dependency(package, to, &words(features)).expect("it has dependencies").kind = kind;
            let found = check(&changed).into_iter().find(|violation| !before.contains(violation));
            assert_eq!(found.map(|(rule, _)| rule), expected, "{from} -> {to}");
        }
    }
}
