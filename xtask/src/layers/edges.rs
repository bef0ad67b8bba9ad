//! Checks the dependencies between the crates, and on outside crates.

use super::{Ours, Outside, row_of, short};
use crate::command::words;
use crate::metadata::{Dependency, Metadata, Package};
use crate::task::Result;

/// Returns the number of dependencies between the crates.
pub(super) fn count(metadata: &Metadata) -> usize {
    metadata.ours().flat_map(Package::shipped).filter(|used| is_ours(metadata, &used.name)).count()
}

/// Compares the metadata with the table, and returns the violations.
pub(super) fn check(metadata: &Metadata) -> Vec<String> {
    let mut violations = Vec::new();
    let is_in =
        |package: &Package, folder| package.folder().starts_with(metadata.workspace_root.join(folder));
    // End-to-end tests and examples may use everything, as users do.
    for package in metadata.ours().filter(|package| !is_in(package, "tests")) {
        let name = &package.name;
        let Some(row) = row_of(name) else {
            violations.push(format!("{name} is not in the crate table (xtask/src/layers.rs)"));
            continue;
        };
        let problems = package.shipped().filter_map(|used| check_edge(metadata, row, used).err());
        violations.extend(problems.map(|problem| format!("{name} -> {problem}")));
        // With one binary in `crates/`, `cargo run` works without arguments.
        for binary in package.binaries() {
            if is_in(package, "crates") && (name != "atomix-cli" || binary != "atomix") {
                violations.push(format!("{name} has the binary `{binary}`: the only one is `atomix`"));
            }
        }
    }
    violations
}

fn is_ours(metadata: &Metadata, name: &str) -> bool {
    metadata.ours().any(|package| package.name == name)
        || (name.starts_with("atomix") && row_of(name).is_some())
}

fn check_edge(metadata: &Metadata, (ours, outside): (Ours, Outside), used: &Dependency) -> Result<()> {
    let name = used.name.as_str();
    if is_ours(metadata, name) {
        let allowed = match ours {
            Ours::Only(names) => words(names).contains(&short(name)),
            Ours::AllBut(names) => !words(names).contains(&short(name)),
        };
        ensure!(allowed, "{name}: not an edge of the crate table");
    } else if let Outside::Small(names) | Outside::Full(names) = outside {
        ensure!(words(names).contains(&name), "{name}: not in its list of outside crates");
    }
    if matches!(outside, Outside::Small(_)) && name == "tokio" {
        for feature in &used.features {
            ensure!(feature == "sync", "tokio with feature `{feature}`: at most `sync`");
        }
        ensure!(!used.uses_default_features, "tokio with default features: at most `sync`");
    }
    Ok(())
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
                    targets: Vec::new(),
                })
                .collect(),
            workspace_members: packages.iter().map(|(name, _)| id(name)).collect(),
            workspace_root: "/w".into(),
            target_directory: "/w/target".into(),
        }
    }

    #[track_caller]
    fn check_one(package: &str, dependency: Edge<'_>, expected: Option<&str>) {
        let found = check(&metadata(&[(package, &[dependency])]));
        match expected {
            None => assert_eq!(found, Vec::<String>::new()),
            Some(words) => {
                assert_eq!(found.len(), 1, "{found:?}");
                assert!(found[0].contains(words), "{found:?}");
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
        metadata.packages[0].targets =
            vec![crate::metadata::Target { name: "atomixd".into(), kind: vec!["bin".into()] }];
        assert_eq!(check(&metadata).len(), 1);
    }
}
