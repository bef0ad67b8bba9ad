//! Checks the dependencies between our crates, and their dependencies on third-party crates.

use std::collections::{BTreeMap, BTreeSet};

use super::{Ours, Outside, Rule, TABLE, Violation, row_of, short};
use crate::command::words;
use crate::metadata::{Dependency, Metadata, Package};

/// Returns the number of dependencies between the crates.
pub(super) fn count(metadata: &Metadata) -> usize {
    metadata.ours().flat_map(Package::shipped).filter(|used| is_ours(metadata, &used.name)).count()
}

/// Compares the metadata with the table, and returns the violations.
pub(super) fn check(metadata: &Metadata) -> Vec<Violation> {
    let mut violations = Vec::new();
    let is_in =
        |package: &Package, folder| package.folder().starts_with(metadata.workspace_root.join(folder));
    // End-to-end tests and examples may use everything, as users do.
    for package in metadata.ours().filter(|package| !is_in(package, "tests")) {
        let name = &package.name;
        let Some(row) = row_of(name) else {
            violations
                .push((Rule::Row, format!("{name} is not in the crate table (xtask/src/layers/mod.rs)")));
            continue;
        };
        let problems = package.shipped().filter_map(|used| check_edge(metadata, row, used));
        violations.extend(problems.map(|(rule, problem)| (rule, format!("{name} -> {problem}"))));
        // With one binary in `crates/`, `cargo run` works without arguments.
        if let Some(second) = package.targets_of("test").nth(1) {
            let remedy = "each is linked anew, so make it a module of the first";
            violations
                .push((Rule::OneTest, format!("{name} has a second integration test, `{second}`: {remedy}")));
        }
        for binary in package.targets_of("bin") {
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
    metadata.ours().any(|package| package.name == name)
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
    let package = |row: &str| metadata.ours().find(|package| short(&package.name) == row);
    let uses = |row: &str, name: &str| {
        package(row).is_some_and(|it| it.shipped().any(|used| short(&used.name) == name))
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
    use super::*;

    /// Name, kind, features.
    type Edge<'a> = (&'a str, Option<&'a str>, &'a [&'a str]);

    fn metadata(packages: &[(&str, &[Edge<'_>])]) -> Metadata {
        let id = |name: &str| format!("path+file:///w/{name}");
        Metadata {
            packages: packages
                .iter()
                .map(|(name, dependencies)| Package {
                    id: id(name),
                    name: (*name).into(),
                    version: "0.1.0".into(),
                    license: None,
                    manifest_path: format!("/w/crates/{name}/Cargo.toml").into(),
                    dependencies: dependencies
                        .iter()
                        .map(|(name, kind, features)| Dependency {
                            name: (*name).into(),
                            kind: kind.map(str::to_owned),
                            features: features.iter().map(|f| (*f).to_owned()).collect(),
                            uses_default_features: false,
                        })
                        .collect(),
                    features: [].into(),
                    targets: Vec::new(),
                })
                .collect(),
            workspace_members: packages.iter().map(|(name, _)| id(name)).collect(),
            workspace_default_members: [].into(),
            workspace_root: "/w".into(),
            target_directory: "/w/target".into(),
        }
    }

    #[track_caller]
    fn check_one(package: &str, dependency: Edge<'_>, expected: Option<&str>) {
        let found = check(&metadata(&[(package, &[dependency])]));
        match expected {
            None => assert_eq!(found, []),
            Some(words) => {
                assert_eq!(found.len(), 1, "{found:?}");
                assert!(found[0].1.contains(words), "{found:?}");
            }
        }
    }

    #[test]
    fn edges_of_the_table_pass() {
        check_one("atomix-raft", ("atomix-protocol", None, &[]), None);
        check_one("atomix-server", ("atomix-engine", None, &[]), None);
        check_one("atomix-cli", ("atomix", None, &[]), None);
        check_one("atomix", ("atomix-server", None, &[]), None);
    }

    #[test]
    fn a_planted_edge_fails() {
        check_one("atomix-raft", ("atomix-storage", None, &[]), Some("atomix-raft -> atomix-storage"));
        check_one(
            "atomix-collections",
            ("atomix-raft", Some("build"), &[]),
            Some("atomix-collections -> atomix-raft"),
        );
        check_one("atomix-testkit", ("atomix", None, &[]), Some("atomix-testkit -> atomix"));
    }

    #[test]
    fn tests_may_use_the_testkit() {
        check_one("atomix-collections", ("atomix-testkit", Some("dev"), &[]), None);
        check_one("atomix-collections", ("atomix-testkit", None, &[]), Some("not an edge"));
    }

    #[test]
    fn a_crate_outside_the_table_fails() {
        check_one("atomix-misc", ("bytes", None, &[]), Some("not in the crate table"));
    }

    #[test]
    fn outside_crates_and_features_are_bounded_where_purity_matters() {
        check_one("atomix-raft", ("bytes", None, &[]), None);
        check_one("atomix-raft", ("tokio", None, &[]), Some("outside crates"));
        check_one("atomix-session", ("tokio", None, &["sync"]), None);
        check_one("atomix-session", ("tokio", None, &["sync", "rt"]), Some("feature `rt`"));
        check_one("atomix-server", ("tokio", None, &["rt", "net"]), None);
        check_one("atomix-engine", ("tracing", None, &[]), Some("outside crates"));
        check_one("atomix-cli", ("clap", None, &[]), None);
    }

    #[test]
    fn a_second_binary_fails() {
        let mut metadata = metadata(&[("atomix-server", &[])]);
        metadata.packages[0].targets = vec![crate::metadata::Target {
            name: "atomixd".into(),
            kind: vec!["bin".into()],
            ..Default::default()
        }];
        assert_eq!(check(&metadata).len(), 1);
    }
}
