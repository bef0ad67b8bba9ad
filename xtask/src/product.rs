//! Forwards a task to the package in `xtask/product`, which links Atomix's own crates.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::os::unix::process::CommandExt as _;

use crate::command::cargo;
use crate::task::{End, Result};

/// The package in `xtask/product`. It gives each of its dependencies the features that it has in the tests
/// of the whole workspace. So a call of cargo that also selects this package compiles nothing twice.
pub const PACKAGE: &str = "product-tasks";

/// The profile of most tasks, and of the servers that they build. They share it with the tests, unless the
/// launcher is a release build.
pub const PROFILE: &str = if cfg!(debug_assertions) { "dev" } else { "release" };
/// The profile of the tasks that compute more than they wait. Its folder has the same name.
pub const OPTIMISED_PROFILE: &str = if cfg!(debug_assertions) { "campaign" } else { "release" };
const COMPUTING_TASKS: [&str; 3] = ["sim", "mutants", "flips"];
/// The environment that gives the tests their full size.
pub const FULL_SIZE: [(&str, &str); 2] = [("TEST_SIZE", "full"), ("PROPTEST_CASES", "256")];

/// Name and description of each task of that package.
pub const TASKS: [(&str, &str); 12] = [
    ("spec", "Check that each rule and each threat has a test"),
    ("sim", "Simulate clusters, one for each seed"),
    ("mutants", "Search for deliberate bugs, each of which a checker must find"),
    ("powercut", "Cut the power of a file system under real servers (needs root, a loop device and ext4)"),
    ("killpoints", "Kill real servers at any system call (needs strace)"),
    ("flips", "Flip bits in the files of servers: each must be detected and repaired, and never be served"),
    ("full-disk", "Fill the disks of real servers, and make room again (needs root, a loop device and ext4)"),
    (
        "released",
        "Check that data, servers and programs of released versions still work (needs bash and curl)",
    ),
    ("etcd", "Check etcd's API with real clients, beside etcd, under faults, or at its limits"),
    ("examples", "Run the example crates"),
    (
        "manual",
        "Run the commands in the README and the manual, and check their links (needs curl and openssl)",
    ),
    ("schema", "Compare the replies of the HTTP API with its description (needs schemathesis)"),
];

/// Returns whether the arguments run one of these tasks, or ask for its help.
pub(crate) fn is_meant(arguments: &[OsString]) -> bool {
    let name = arguments.iter().take(2).find(|word| *word != "help");
    name.is_some_and(|name| TASKS.iter().any(|(task, _)| name == task))
}

/// Builds the package, and replaces this process by it.
pub(crate) fn launch(arguments: &[OsString]) -> Result<End> {
    let computes = arguments.first().is_some_and(|name| COMPUTING_TASKS.iter().any(|task| name == task));
    let asks_for_help = arguments.iter().any(|word| word == "--help" || word == "-h" || word == "--list");
    let profile = if computes && !asks_for_help { OPTIMISED_PROFILE } else { PROFILE };
    let mut run = cargo(&["run", "--package", PACKAGE, "--profile", profile]);
    // A person sees the progress of the build.
    if !std::io::stderr().is_terminal() {
        run.arg("--quiet");
    }
    // `exec` returns only if it fails.
    Err(run.arg("--").args(arguments).exec().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::words;
    use crate::features::{WITHOUT_TESTS, assert_shared};

    #[test]
    fn only_its_own_tasks_go_to_the_product() {
        for (line, expected) in
            [("sim --seed 1", true), ("help sim", true), ("help", false), ("check sim", false)]
        {
            assert_eq!(
                is_meant(&Vec::from_iter(words(line).into_iter().map(Into::into))),
                expected,
                "{line}"
            );
        }
    }

    /// A dependency with other features is compiled twice, with all crates that use it. That costs minutes.
    #[test]
    fn the_package_gives_its_dependencies_the_features_that_tests_give_them() {
        assert_shared(&format!("--package {PACKAGE} {WITHOUT_TESTS}"));
    }
}
