//! One step of CI: a call of cargo, and what its output says.

use std::fmt;
use std::io::{BufRead, BufReader, Write};
use std::process::Command;
use std::time::{Duration, Instant};

use super::counts::Count;
use crate::command::{cargo, output, words};
use crate::task::{End, Result};

/// What `xtask` stands for. Cargo runs the tasks of this tool, because building the workspace may replace the
/// running binary.
const XTASK: &str = "run --quiet --locked --package xtask --";
/// The tests where cargo-nextest is not installed. Doctests are a step of their own.
const WITHOUT_NEXTEST: &str = "test --workspace --locked --lib --bins --tests --examples";

/// Name of a step, its arguments for cargo, and what its output says.
#[derive(Clone, Copy)]
pub(super) struct Step(pub(super) &'static str, pub(super) &'static str, pub(super) Reads);

/// What `ci` reads from the output of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reads {
    Nothing,
    Tests,
    Doctests,
    /// Whether this machine can run the step.
    Skips,
}

/// One of the two series of steps that run side by side.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Prints each line at once.
    Foreground,
    /// Has the lowest priority, and prints when a step has ended.
    Background,
}

/// The result of a step.
pub(super) struct Outcome {
    pub(super) name: &'static str,
    pub(super) reads: Reads,
    /// The command line that repeats the step.
    pub(super) command: String,
    pub(super) end: End,
    /// The tests that the step has run.
    pub(super) count: Count,
    elapsed: Duration,
}

impl Step {
    pub(super) fn run(self, lane: Lane) -> Outcome {
        let Step(name, line, reads) = self;
        let lacks_nextest = reads == Reads::Tests && output(&mut cargo(&["nextest", "--version"])).is_err();
        let line = if lacks_nextest { WITHOUT_NEXTEST } else { line };
        let mut cargo = cargo(&words(&line.replace("xtask", XTASK)));
        let mut command = format!("cargo {line}");
        if name == "docs" {
            cargo.env("RUSTDOCFLAGS", "-D warnings");
            command.insert_str(0, "RUSTDOCFLAGS=\"-D warnings\" ");
        }

        let begin = Instant::now();
        let mut printed = Vec::new();
        let result = if lane == Lane::Foreground {
            println!("== {name}: {command}");
            execute(cargo, reads, &mut std::io::stdout())
        } else {
            printed.extend(format!("== {name}: {command}\n").bytes());
            execute(at_lowest_priority(cargo), reads, &mut printed)
        };
        let (end, count) = result.unwrap_or_else(|error| {
            printed.extend(format!("{error}\n").bytes());
            (End::Failed, Count::default())
        });
        let outcome = Outcome { name, reads, command, end, count, elapsed: begin.elapsed() };
        println!("{}== {name}: {outcome}", String::from_utf8_lossy(&printed));
        outcome
    }
}

impl Outcome {
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.end, End::Failed | End::Code(_))
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.elapsed.as_secs_f64();
        match &self.end {
            End::Passed => write!(f, "ok, {seconds:.1} s"),
            End::Skipped(why) => write!(f, "skipped: {why}"),
            End::Failed | End::Code(_) => write!(f, "FAILED after {seconds:.1} s"),
        }
    }
}

/// Returns the same call through `nice`, if this machine has it.
fn at_lowest_priority(command: Command) -> Command {
    if output(Command::new("nice").arg("true")).is_err() {
        return command;
    }
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}

/// Runs a command, and copies its output to `out`.
fn execute(mut command: Command, reads: Reads, out: &mut dyn Write) -> Result<(End, Count)> {
    let (reader, writer) = std::io::pipe()?;
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command would keep the pipe open.
    drop(command);
    let counts_tests = matches!(reads, Reads::Tests | Reads::Doctests);
    let mut end = End::Passed;
    let mut count = Count::default();
    for line in BufReader::new(reader).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        writeln!(out, "{line}")?;
        if counts_tests {
            count.add(&line);
        } else if reads == Reads::Skips
            && let Some(why) = skipped(&line)
        {
            end = End::Skipped(why.into());
        }
    }
    let is_vacuous = counts_tests && count.is_zero();
    if is_vacuous {
        writeln!(out, "no test has passed, or the runner's summary can't be read")?;
    }
    let has_passed = child.wait()?.success() && !is_vacuous;
    Ok((if has_passed { end } else { End::Failed }, count))
}

/// Returns why a task was skipped, from a line such as `powercut: skipped: needs root`.
fn skipped(line: &str) -> Option<&str> {
    let (task, why) = line.split_once(": skipped: ")?;
    task.chars().all(|c| c.is_ascii_lowercase() || matches!(c, '-' | ' ')).then_some(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(text: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", text]);
        command
    }

    fn end_of(command: Command, reads: Reads) -> End {
        execute(command, reads, &mut Vec::new()).expect("the command starts").0
    }

    #[test]
    fn a_step_that_skips_has_not_passed() {
        for (text, expected) in [
            ("echo killpoints: 30 points", End::Passed),
            ("echo powercut: skipped: needs root", End::Skipped("needs root".into())),
            ("echo killpoints --eio: skipped: no strace", End::Skipped("no strace".into())),
            ("echo powercut: skipped: x; exit 1", End::Failed),
            ("false", End::Failed),
        ] {
            assert_eq!(end_of(script(text), Reads::Skips), expected, "{text}");
        }
    }

    #[test]
    fn a_step_without_tests_has_not_passed() {
        for reads in [Reads::Tests, Reads::Doctests] {
            for (passed, expected) in [(0, End::Failed), (1, End::Passed)] {
                let text = format!("echo 'test result: ok. {passed} passed; 0 failed; 2 ignored;'");
                assert_eq!(end_of(script(&text), reads), expected);
            }
        }
    }

    #[test]
    fn a_command_keeps_its_environment_at_the_lowest_priority() {
        let mut command = script(r#"test "$SET $HOME $(nice)" = "yes  19""#);
        command.env("SET", "yes").env_remove("HOME");
        assert_eq!(end_of(at_lowest_priority(command), Reads::Nothing), End::Passed);
    }

    #[test]
    fn only_a_task_says_that_it_is_skipped() {
        assert_eq!(skipped("powercut: skipped: needs root"), Some("needs root"));
        for line in ["12 tests run: 9 passed, 4 skipped", "it said: x: skipped: y", "test a::b: skipped: c"] {
            assert_eq!(skipped(line), None, "{line}");
        }
    }
}
