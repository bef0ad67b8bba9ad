//! `cargo xtask ci`: runs the checks that catch everyday mistakes. It never modifies the source tree.
//!
//! The steps that run code share the build of the tests. A check that needs a different build belongs in the
//! [campaign](crate::campaign).
//!
//! Clippy lints the workspace's crates while it compiles them for the tests, which saves a pass over all code.
//!
//! Many checks spend their time waiting for real servers, so several of them run at once. Another *lane* of
//! steps uses the remaining CPU time at the lowest priority. That lane has its own target directory, because
//! Cargo's lock on the directory would otherwise hold up the other steps.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::time::Instant;
use std::{fs, thread};

use cargo_metadata::Metadata;

use crate::metadata::workspace;
use crate::steps::{Lane, Step, report, run_lane};
use crate::task::{Context as _, End, Result, root};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Leave out plain `cargo test`, which the caller has run
    #[arg(long)]
    after_tests: bool,
    /// Fail if a check is skipped, unless its reason begins with a line of this file
    #[arg(long, value_name = "FILE")]
    allowed_skips: Option<PathBuf>,
}

/// The steps that fail fastest. Each has its name, and its arguments for cargo.
const FIRST: &[(&str, &str)] = &[
    ("format", "fmt --all --check"),
    ("layers", "xtask layers"),
    ("planted", "xtask layers --plant"),
    ("licenses", "xtask licenses"),
    ("spec", "xtask spec"),
];

/// The README's second command.
const TESTS: (&str, &str) = ("tests", "test --locked");

/// The steps with real servers that run alone. Browsers need both cores, and the script of the latest release must
/// read its sessions before they expire.
const DEMANDING: &[(&str, &str)] =
    &[("ignored", "xtask ignored"), ("last data", "xtask released data --latest")];

/// The other steps with real servers. The longest ones start first, so that none is left running alone at the
/// end. Keep `old data` and `old users` far apart, because they build in the same mirror.
const SERVERS: &[(&str, &str)] = &[
    ("old data", "xtask released data --older"),
    ("pytest", "xtask python --tests"),
    ("manual", "xtask manual"),
    ("upgrade", "xtask released upgrade"),
    ("kills", "xtask killpoints --points 30"),
    ("etcd", "xtask etcd faults --seconds 15"),
    ("schema", "xtask schema --seed 1"),
    ("node tests", "xtask typescript --tests"),
    ("powercuts", "xtask powercut --cuts 40"),
    ("full disks", "xtask full-disk --rounds 1"),
    ("old users", "xtask released programs"),
    ("eio", "xtask killpoints --eio"),
    ("examples", "xtask examples"),
    ("old API", "xtask released interfaces"),
];
/// How many of those steps run at once. With more, two cores would be too slow for the servers' timeouts.
const CONCURRENT_STEPS: usize = 3;

/// The steps whose results do not depend on time, and that need the build or the tools in the target directory.
const BACKGROUND: &[(&str, &str)] = &[
    ("javascript", "xtask javascript"),
    ("typescript", "xtask typescript"),
    ("python", "xtask python"),
    // `cargo xtask sim` would optimise, which takes longer than these seeds.
    ("sim", "run --quiet --package product-tasks -- sim --seeds 100..130"),
];

/// Selects all packages, including the benchmarks' code for other systems, which the tests do not build.
pub(crate) const EVERYTHING: &str = "--workspace --locked --features bench/etcd,bench/others";

/// Cargo compiles the workspace's crates with the program in this variable.
pub const LINTER_VARIABLE: &str = "RUSTC_WORKSPACE_WRAPPER";
const LINTER: &str = ".ci/lint";

pub(crate) fn run(arguments: &Arguments) -> Result<End> {
    let read = |file: &PathBuf| fs::read_to_string(file).context(file.display());
    let allowed = arguments.allowed_skips.as_ref().map(read).transpose()?;
    let metadata = workspace()?;
    let linter = root().join(LINTER).canonicalize()?;
    let step = |name, line: &str| Step::new(name, line).env(LINTER_VARIABLE, linter.display());
    let steps =
        |table: &[(&'static str, &str)]| Vec::from_iter(table.iter().map(|(name, line)| step(name, line)));

    let tests: &[_] = if arguments.after_tests { &[] } else { &[TESTS] };
    let mut first = steps(&[FIRST, tests].concat());
    first.push(step("other tests", TESTS.1).with(other_packages(&metadata)));
    first.extend(steps(DEMANDING));
    let checks = [
        // These two cover the code that the tests don't build.
        step("clippy", &format!("check {EVERYTHING} --lib --bins --examples")),
        step("bench lints", &format!("check {EVERYTHING} --bin bench --profile test")),
        step("api", "xtask api --check"),
        step("packages", "xtask packages"),
    ];
    let checks = checks.map(|step| step.env("CARGO_TARGET_DIR", metadata.target_directory.join("checks")));
    let background = [checks.into(), steps(BACKGROUND)].concat();

    let begin = Instant::now();
    let has_failed = AtomicBool::new(false);
    let outcomes = thread::scope(|scope| {
        let background = scope.spawn(|| run_lane(&background, Lane::Background, &has_failed));
        let mut outcomes = run_lane(&first, Lane::Foreground, &has_failed);
        outcomes.extend(run_lane(&steps(SERVERS), Lane::Parallel(CONCURRENT_STEPS), &has_failed));
        outcomes.extend(background.join().expect("the background lane does not panic"));
        outcomes
    });
    let may_skip = |why: &str| allowed.as_ref().is_none_or(|list| is_listed(list, why));
    Ok(report("ci", &outcomes, begin, &may_skip).into())
}

/// Returns the arguments that select the packages that plain `cargo test` leaves out. The package of the shared
/// features has no test, and lets the others reuse the build.
pub(crate) fn other_packages(metadata: &Metadata) -> Vec<String> {
    let others =
        metadata.packages.iter().filter(|package| !metadata.workspace_default_members.contains(&package.id));
    let names = others.map(|package| package.name.as_str()).chain(["shared-features"]);
    names.map(|name| format!("--package={name}")).collect()
}

/// Returns whether a reason begins with a line of a list. `#` begins a comment.
fn is_listed(list: &str, why: &str) -> bool {
    let lines = list.trim_start_matches('\u{feff}').lines();
    let mut entries = lines.filter_map(|line| line.split('#').next()).map(str::trim);
    entries.any(|entry| !entry.is_empty() && why.starts_with(entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_empty_lines_allow_no_skip() {
        let list = "\u{feff}needs root  # why\r\n\n# needs curl\n";
        assert!(is_listed(list, "needs root, for a::b"));
        assert!(!is_listed(list, "needs curl"));
    }

    /// `test = false` saves building an empty executable, but cargo would also leave out a later test silently.
    #[test]
    fn a_package_builds_unit_tests_exactly_if_it_has_some() {
        for package in &workspace().expect("cargo runs").packages {
            let sources = crate::copy::read(package.manifest_path.with_file_name("src").as_std_path())
                .expect("readable");
            let is_test = |line: &str| line.trim() == "#[test]" || line.trim().starts_with("#[tokio::test");
            let has_tests = sources.values().any(|bytes| String::from_utf8_lossy(bytes).lines().any(is_test));
            let builds_tests = package.targets.iter().any(|target| target.test && !target.is_test());
            assert_eq!(builds_tests, has_tests, "correct `test = false` in {}", package.manifest_path);
        }
    }

    #[test]
    fn the_readme_and_the_script_of_ci_have_the_same_test_command() {
        let read = |file| fs::read_to_string(root().join(file)).expect("readable");
        assert!(read(".ci/run").contains(&format!(" cargo {}\n", TESTS.1)));
        assert!(read(".ci/run").contains(&format!("export {LINTER_VARIABLE}=$(pwd -P)/{LINTER}\n")));
        let command = format!("cargo {}", TESTS.1.trim_end_matches(" --locked"));
        assert!(
            read("README.md").lines().any(|line| line.split('#').next().map(str::trim) == Some(&command))
        );
    }
}
