//! Tests which features Cargo enables in dependencies. `tests/features` explains why this matters.

use std::collections::BTreeSet;

use crate::command::{cargo, output, words};
use crate::metadata::workspace;
use crate::task::root;

/// Leaves out the dependencies of tests, as `cargo build` and `cargo run` do.
pub(crate) const WITHOUT_TESTS: &str = "--edges normal,build";

/// Returns each package of a build, with its features.
fn tree(selection: &str) -> BTreeSet<String> {
    let line = format!("tree --locked --prefix none --format {{p}}[{{f}}] {selection}");
    let printed = output(cargo(&words(&line)).current_dir(root())).expect("cargo runs");
    printed.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Asserts that each package has the same features as in `cargo test --workspace`.
#[track_caller]
pub(crate) fn assert_shared(selection: &str) {
    let others = &tree(selection) - &tree("--workspace");
    assert!(others.is_empty(), "{others:?} lack features; add them in tests/features/Cargo.toml");
}

#[test]
fn the_tests_reuse_the_whole_build_of_the_demo() {
    assert_shared(WITHOUT_TESTS);
}

#[test]
fn both_test_commands_of_ci_share_the_build_of_the_workspace() {
    assert_shared("");
    let metadata = workspace().expect("cargo runs");
    assert_shared(&crate::ci::other_packages(&metadata).join(" "));
}

#[test]
fn binaries_benchmarks_and_users_programs_lack_the_clock_for_tests() {
    let has_clock = |selection: &str| {
        let packages = tree(&format!("{WITHOUT_TESTS} --all-features {selection}"));
        packages.iter().any(|line| line.starts_with("tokio ") && line.contains("test-util"))
    };
    assert!(has_clock("--package atomix-sim"), "the check can't see the feature");
    // The command line links each other crate that a program uses outside its tests.
    assert!(!has_clock("--package atomix-cli --package atomix --package atomix-storage-redb"));
    assert!(!has_clock("--package bench --package instructions"));
}

#[test]
fn a_map_client_builds_neither_the_server_nor_the_queues() {
    let unwanted = |selection: &str| {
        let packages = tree(&format!("{WITHOUT_TESTS} --package example-map-client {selection}"));
        let parts = ["atomix-raft ", "atomix-engine ", "atomix-server ", "queues]"];
        parts.map(|part| packages.iter().any(|line| line.contains(part)))
    };
    assert_eq!(unwanted(""), [false; 4]);
    assert_eq!(unwanted("--features atomix/default"), [true; 4]);
}
