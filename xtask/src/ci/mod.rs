//! `cargo xtask ci`: runs all checks that a change must pass. It never writes outside the target folder.
//!
//! Two compile profiles at most: `dev` for checks and the tasks, `test` for tests.

mod counts;

use std::io::{BufRead, BufReader};
use std::process::Command;
use std::time::Instant;

use crate::command::{cargo, output, words};
use crate::task::{End, Result};
use Reads::{Doctests, Nothing, Skips, Tests};
use counts::Counts;

/// What `ci` reads from the output of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reads {
    Nothing,
    Tests,
    Doctests,
    /// Whether this machine can run the step.
    Skips,
}

/// The steps with their arguments for cargo, in the order in which they fail fastest.
const STEPS: &[(&str, &str, Reads)] = &[
    ("format", "fmt --all --check", Nothing),
    ("layers", "xtask layers", Nothing),
    ("planted", "xtask layers --plant", Nothing),
    ("spec", "xtask spec", Nothing),
    ("licences", "xtask licences", Nothing),
    ("clippy", CLIPPY, Nothing),
    ("tests", "nextest run --workspace --locked", Tests),
    ("doctests", "test --doc --workspace --locked", Doctests),
    ("docs", DOCS, Nothing),
    ("packages", "xtask packages", Skips),
    ("examples", "xtask examples", Nothing),
    ("manual", "xtask manual", Nothing),
    ("old data", "xtask released data", Nothing),
    ("old users", "xtask released programs", Nothing),
    ("upgrade", "xtask released upgrade", Skips),
    ("sim", "xtask sim --seeds 0..600", Nothing),
    ("mutants", "xtask mutants --rotating", Nothing),
    ("kills", "xtask killpoints --points 30", Skips),
    ("eio", "xtask killpoints --eio", Skips),
    ("powercuts", "xtask powercut --cuts 40", Skips),
    ("full disks", "xtask full-disk --rounds 1", Skips),
    ("flips", "xtask flips --offsets 400", Nothing),
];

/// Clippy also checks the benchmarks' code for other systems, which the tests do not build.
const CLIPPY: &str = "clippy --workspace --all-targets --locked \
    --features bench/others,bench/openraft -- -D warnings";
/// The features are the same, so that cargo reuses the dependencies that it has checked for clippy.
const DOCS: &str = "doc --no-deps --workspace --locked --features bench/others,bench/openraft";
/// What `xtask` stands for. Cargo runs the tasks of this tool, because building the workspace may replace the
/// running binary.
const XTASK: &str = "run --quiet --locked --package xtask --";
/// The tests where cargo-nextest is not installed. Doctests are a step of their own.
const WITHOUT_NEXTEST: &str = "test --workspace --locked --lib --bins --tests --examples";

pub(crate) fn run() -> Result<End> {
    let mut counts = Counts::default();
    let mut times = String::new();
    let mut skipped = Vec::new();
    let start = Instant::now();
    let total = || format!("{:<10} {:.1} s", "total", start.elapsed().as_secs_f64());
    for &(name, line, reads) in STEPS {
        let no_nextest = reads == Tests && output(&mut cargo(&["nextest", "--version"])).is_err();
        let line = if no_nextest { WITHOUT_NEXTEST } else { line };
        let mut command = cargo(&words(&line.replace("xtask", XTASK)));
        let mut what = format!("cargo {line}");
        if name == "docs" {
            command.env("RUSTDOCFLAGS", "-D warnings");
            what.insert_str(0, "RUSTDOCFLAGS=\"-D warnings\" ");
        }
        println!("== {name}: {what}");
        let begin = Instant::now();
        let end = step(command, reads, &mut counts)?;
        let result = in_words(&end, begin.elapsed().as_secs_f64());
        println!("== {name}: {result}");
        times += &format!("{name:<10} {result}\n");
        if end == End::Failed {
            println!("\n{times}{}\nci failed in `{name}`; again with: {what}", total());
            return Ok(end);
        }
        skipped.extend(matches!(end, End::Skipped(_)).then_some(name));
    }
    println!("\n{times}{}\n{}\n{counts}", total(), passed(&skipped));
    Ok(End::Passed)
}

/// Runs a step, and prints its output.
fn step(mut command: Command, reads: Reads, counts: &mut Counts) -> Result<End> {
    if reads == Nothing {
        return Ok(command.status()?.success().into());
    }
    let (reader, writer) = std::io::pipe()?;
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command would keep the pipe open.
    drop(command);
    let mut end = End::Passed;
    for line in BufReader::new(reader).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        println!("{line}");
        match (reads, skipped(&line)) {
            (Tests, _) => counts.tests.add(&line),
            (Doctests, _) => counts.doctests.add(&line),
            (_, Some(why)) => end = End::Skipped(why.into()),
            (_, None) => {}
        }
    }
    let is_vacuous =
        (reads == Tests && counts.tests.is_zero()) || (reads == Doctests && counts.doctests.is_zero());
    if is_vacuous {
        println!("no test has passed, or the runner's summary can't be read");
    }
    Ok(if child.wait()?.success() && !is_vacuous { end } else { End::Failed })
}

/// Returns why a task was skipped, from a line such as `powercut: skipped: needs root`.
fn skipped(line: &str) -> Option<&str> {
    let (task, why) = line.split_once(": skipped: ")?;
    task.chars().all(|c| c.is_ascii_lowercase() || matches!(c, '-' | ' ')).then_some(why)
}

fn in_words(end: &End, seconds: f64) -> String {
    match end {
        End::Passed => format!("ok, {seconds:.1} s"),
        End::Skipped(why) => format!("skipped: {why}"),
        End::Failed | End::Code(_) => format!("FAILED after {seconds:.1} s"),
    }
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

    #[test]
    fn the_last_word_names_what_was_skipped() {
        let ends = [End::Passed, End::Skipped("needs root".into())];
        assert_eq!(ends.map(|end| in_words(&end, 2.0)), ["ok, 2.0 s", "skipped: needs root"]);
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
    fn a_step_that_skips_has_not_passed() {
        for (script, expected) in [
            ("echo killpoints: 30 points", End::Passed),
            ("echo powercut: skipped: needs root", End::Skipped("needs root".into())),
            ("echo killpoints --eio: skipped: no strace", End::Skipped("no strace".into())),
            ("echo powercut: skipped: x; exit 1", End::Failed),
            ("false", End::Failed),
        ] {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            assert_eq!(
                step(command, Skips, &mut Counts::default()).expect("it starts"),
                expected,
                "{script}"
            );
        }
    }

    #[test]
    fn a_step_without_tests_has_not_passed() {
        for reads in [Tests, Doctests] {
            for (passed, expected) in [(0, End::Failed), (1, End::Passed)] {
                let mut command = Command::new("echo");
                command.arg(format!("test result: ok. {passed} passed; 0 failed; 2 ignored;"));
                assert_eq!(step(command, reads, &mut Counts::default()).expect("it starts"), expected);
            }
        }
    }

    #[test]
    fn only_a_task_says_that_it_is_skipped() {
        assert_eq!(skipped("powercut: skipped: needs root"), Some("needs root"));
        for line in ["12 tests run: 9 passed, 4 skipped", "it said: x: skipped: y", "test a::b: skipped: c"] {
            assert_eq!(skipped(line), None, "{line}");
        }
    }
}
