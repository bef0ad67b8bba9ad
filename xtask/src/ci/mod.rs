//! `cargo xtask ci`: runs all checks that a change must pass. It never writes outside the target folder.
//!
//! The tests wait much for real servers. So a second lane compiles and simulates meanwhile, at the lowest
//! priority. Cargo's lock on the target folder keeps the two lanes from building at the same time.

mod counts;
mod step;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use crate::task::{End, Result};
use counts::Counts;
use step::Reads::{Doctests, Nothing, Skips, Tests};
use step::{Lane, Outcome, Step};

/// The steps that fail fastest. Each has its name, and its arguments for cargo.
const FIRST: &[Step] = &[
    Step("format", "fmt --all --check", Nothing),
    Step("layers", "xtask layers", Nothing),
    Step("planted", "xtask layers --plant", Nothing),
    Step("spec", "xtask spec", Nothing),
    Step("licences", "xtask licences", Nothing),
    Step("build", "test --no-run --workspace --locked --lib --bins --tests", Nothing),
];

/// The steps with real servers, which must get a core when they need one.
const FOREGROUND: &[Step] = &[
    Step("tests", "nextest run --workspace --locked", Tests),
    Step("doctests", "test --doc --workspace --locked", Doctests),
    Step("examples", "xtask examples", Nothing),
    Step("manual", "xtask manual", Nothing),
    Step("schema", "xtask schema --seed 1", Skips),
    Step("old data", "xtask released data", Nothing),
    Step("old users", "xtask released programs", Nothing),
    Step("old API", "xtask released interfaces", Nothing),
    Step("upgrade", "xtask released upgrade", Skips),
    Step("kills", "xtask killpoints --points 30", Skips),
    Step("eio", "xtask killpoints --eio", Skips),
    Step("powercuts", "xtask powercut --cuts 40", Skips),
    Step("full disks", "xtask full-disk --rounds 1", Skips),
    Step("etcd", "xtask etcd faults --seconds 15", Nothing),
    Step("flips", "xtask flips --offsets 400", Nothing),
];

/// The steps whose results do not depend on time.
const BACKGROUND: &[Step] = &[
    Step("clippy", CLIPPY, Nothing),
    Step("docs", DOCS, Nothing),
    Step("dashboard", "xtask dashboard", Skips),
    Step("python", "xtask python", Skips),
    Step("packages", "xtask packages", Skips),
    Step("mutants", "xtask mutants --rotating", Nothing),
    Step("sim", "xtask sim --seeds 0..600", Nothing),
];

/// Clippy also checks the benchmarks' code for other systems, which the tests do not build.
const CLIPPY: &str = "clippy --workspace --all-targets --locked \
    --features bench/others,bench/openraft -- -D warnings";
/// The features are the same, so that cargo reuses the dependencies that it has checked for clippy.
const DOCS: &str = "doc --no-deps --workspace --locked --features bench/others,bench/openraft";

pub(crate) fn run() -> Result<End> {
    let start = Instant::now();
    let has_failed = AtomicBool::new(false);
    let mut outcomes = run_lane(FIRST, Lane::Foreground, &has_failed);
    thread::scope(|scope| {
        let background = scope.spawn(|| run_lane(BACKGROUND, Lane::Background, &has_failed));
        outcomes.extend(run_lane(FOREGROUND, Lane::Foreground, &has_failed));
        outcomes.extend(background.join().expect("the background lane does not panic"));
    });

    println!();
    for outcome in &outcomes {
        println!("{:<10} {outcome}", outcome.name);
    }
    println!("{:<10} {:.1} s", "total", start.elapsed().as_secs_f64());
    if has_failed.into_inner() {
        for Outcome { name, command, .. } in outcomes.iter().filter(|outcome| outcome.has_failed()) {
            println!("ci failed in `{name}`; again with: {command}");
        }
        return Ok(End::Failed);
    }
    let skipped = outcomes.iter().filter(|outcome| matches!(outcome.end, End::Skipped(_)));
    let skipped: Vec<&str> = skipped.map(|outcome| outcome.name).collect();
    let count = |reads| outcomes.iter().find(|outcome| outcome.reads == reads).map(|outcome| outcome.count);
    let counts =
        Counts { tests: count(Tests).unwrap_or_default(), doctests: count(Doctests).unwrap_or_default() };
    println!("{}\n{counts}", passed(&skipped));
    Ok(End::Passed)
}

/// Runs steps in order, until a step of any lane has failed.
fn run_lane(steps: &[Step], lane: Lane, has_failed: &AtomicBool) -> Vec<Outcome> {
    let mut outcomes = Vec::new();
    for step in steps {
        if has_failed.load(Ordering::Relaxed) {
            break;
        }
        let outcome = step.run(lane);
        has_failed.fetch_or(outcome.has_failed(), Ordering::Relaxed);
        outcomes.push(outcome);
    }
    outcomes
}

/// Returns the last line of a run without failures. It names the skipped steps.
fn passed(skipped: &[&str]) -> String {
    match skipped {
        [] => "ci passed".into(),
        _ => format!("ci passed; skipped, since this machine can't do it: {}", skipped.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{cargo, output, words};

    #[test]
    fn the_last_word_names_what_was_skipped() {
        assert_eq!(passed(&[]), "ci passed");
        assert_eq!(passed(&["b"]), "ci passed; skipped, since this machine can't do it: b");
    }

    /// A dependency with other features is compiled twice, with all crates that use it. That costs CI
    /// minutes.
    #[test]
    fn this_tool_gives_its_dependencies_the_features_that_tests_give_them() {
        let tree = |selection: &str| -> std::collections::BTreeSet<String> {
            let line = format!("tree --locked --prefix none --format {{p}}[{{f}}] {selection}");
            let printed = output(&mut cargo(&words(&line))).expect("cargo runs");
            printed.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
        };
        let (tool, tests) = (tree("--package xtask --edges normal,build"), tree("--workspace"));
        let others: Vec<_> = tool.difference(&tests).collect();
        assert!(others.is_empty(), "{others:?} lack features; add them in xtask/Cargo.toml");
    }

    #[test]
    fn a_failed_step_ends_both_lanes() {
        let steps = [Step("good", "--version", Nothing), Step("bad", "--no-such-flag", Nothing)];
        let steps = [steps, steps].concat();
        let has_failed = AtomicBool::new(false);
        let outcomes = run_lane(&steps, Lane::Background, &has_failed);
        assert_eq!(outcomes.iter().map(Outcome::has_failed).collect::<Vec<_>>(), [false, true]);
        assert!(run_lane(&steps, Lane::Foreground, &has_failed).is_empty());
    }
}
