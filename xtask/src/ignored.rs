//! `cargo xtask ignored`: runs the tests that `cargo test` ignores.
//!
//! A Rust test can't report at run time that it was skipped. Any test that needs more than Rust and a C
//! compiler is therefore marked `#[ignore]`, and this task runs it if the machine meets its requirements. The
//! reason given in `#[ignore]` must have one of two forms:
//!
//! | Example | Meaning |
//! |---|---|
//! | `needs curl and python3` | The test needs programs on the `PATH`, or `root`, `namespaces` or `ACLs`. |
//! | `takes minutes` | The test is too slow for CI, and runs only with `--long`. |

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use crate::command::{cargo, output, pass, words};
use crate::metadata::workspace;
use crate::task::{End, Result};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Also run the tests that take long, and run all optimised and at their full size
    #[arg(long)]
    long: bool,
    /// Crates whose tests run; by default all
    crates: Vec<String>,
}

/// An ignored test.
#[derive(Debug, PartialEq)]
struct Test {
    name: String,
    /// What the test needs. Nothing, if it takes long.
    needs: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<End> {
    let mut selection: Vec<String> = if arguments.crates.is_empty() {
        words("--workspace --tests").into_iter().map(Into::into).collect()
    } else {
        crate::check::test_targets(&crate::check::named(&workspace()?, &arguments.crates)?)
    };
    if arguments.long {
        selection.push("--profile=campaign".into());
    }
    let test = |options: &str| {
        // Otherwise one failure would hide the tests of all later crates.
        let mut command = cargo(&["test", "--locked", "--no-fail-fast"]);
        command.args(&selection).arg("--").args(words(options));
        if arguments.long {
            command.envs(crate::product::FULL_SIZE);
        }
        command
    };
    // This call builds the tests, and shows its progress.
    pass(cargo(&["test", "--locked", "--no-run"]).args(&selection).arg("--quiet"))?;
    let listed = output(&mut test("--list --ignored"))?;
    let names = BTreeSet::from_iter(listed.lines().filter_map(|line| line.strip_suffix(": test")));
    // Without names, a call would run all tests.
    if names.is_empty() {
        return Ok(End::Passed);
    }
    // Only a run tells the reasons.
    let mut tests = parse(&output(test("--exact --color never --format pretty").args(&names))?)?;
    ensure!(
        tests.len() >= names.len(),
        "{} tests are ignored, but {} give a reason",
        names.len(),
        tests.len()
    );
    tests.retain(|test| arguments.long || !test.needs.is_empty());

    let needs = BTreeSet::from_iter(tests.iter().flat_map(|test| &test.needs));
    let mut missing: BTreeMap<_, Vec<&str>> =
        needs.into_iter().filter(|need| !is_present(need)).map(|need| (need, Vec::new())).collect();
    let mut chosen = Vec::new();
    for test in &tests {
        let mut lacks = missing.iter_mut().filter(|(need, _)| test.needs.contains(need)).peekable();
        if lacks.peek().is_none() {
            chosen.push(&test.name);
        }
        lacks.for_each(|(_, skipped)| skipped.push(&test.name));
    }
    if !chosen.is_empty() {
        pass(test("--ignored --exact").args(&chosen))?;
    }
    for (need, skipped) in missing {
        println!("ignored: skipped: needs {need}, for {}", skipped.join(", "));
    }
    println!("ignored: {} of {} tests have run", chosen.len(), tests.len());
    Ok(End::Passed)
}

/// Reads lines such as `test a::b ... ignored, needs curl`.
fn parse(printed: &str) -> Result<Vec<Test>> {
    let lines = printed.lines().filter_map(|line| line.strip_prefix("test ")?.split_once(" ... ignored"));
    let test = |(name, reason): (&str, &str)| {
        let needs = match reason.strip_prefix(", needs ") {
            Some(needs) => needs.split(" and ").flat_map(with_probe).map(Into::into).collect(),
            None if reason.starts_with(", takes ") => Vec::new(),
            None => {
                bail!("no task would run {name}: begin the reason of `#[ignore]` with `needs` or `takes`")
            }
        };
        Ok(Test { name: name.into(), needs })
    };
    lines.map(test).collect()
}

/// Returns a need, and the program that tells whether the machine meets it. A script can install that
/// program, so its absence must not look like a limit of the machine.
fn with_probe(need: &str) -> Vec<&str> {
    match need {
        "namespaces" => vec!["unshare", need],
        "ACLs" => vec!["setfacl", need],
        _ => vec![need],
    }
}

fn is_present(need: &str) -> bool {
    let probe = match need {
        "root" => r#"test "$(id -u)" = 0"#,
        "namespaces" => "unshare -rmpf --mount-proc true",
        "ACLs" => r#"file=$(mktemp) && setfacl -m u:1:r "$file"; status=$?; rm -f "$file"; exit $status"#,
        _ => r#"command -v "$0""#,
    };
    output(Command::new("sh").args(["-c", probe, need])).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_names_needs_or_a_duration() {
        let printed =
            "test a::b ... ignored, needs curl and root\ntest c ... ignored, takes minutes\ntest d ... ok\n";
        let test = |name: &str, needs: &[&str]| Test {
            name: name.into(),
            needs: needs.iter().map(ToString::to_string).collect(),
        };
        assert_eq!(parse(printed).expect("readable"), [test("a::b", &["curl", "root"]), test("c", &[])]);
        for printed in ["test e ... ignored\n", "test e ... ignored, flaky\n"] {
            assert!(parse(printed).expect_err(printed).to_string().starts_with("no task would run e"));
        }
    }

    #[test]
    fn a_program_is_present_if_the_path_has_it() {
        assert!(is_present("sh") && !is_present("no-such-program"));
    }
}
