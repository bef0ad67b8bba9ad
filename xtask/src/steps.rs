//! Runs the steps of `check`, `ci` and `campaign`. Each step is a Cargo command that you can also run by
//! hand.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use wait4::Wait4 as _;

use crate::command::{cargo, output, words};
use crate::task::Result;

/// One call of cargo.
#[derive(Clone)]
pub(crate) struct Step {
    name: &'static str,
    arguments: Vec<String>,
    /// Environment variables, whose values have no blanks.
    variables: BTreeMap<&'static str, String>,
}

/// How a series of steps shares the machine with others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Runs one step at a time, and prints each line immediately.
    Foreground,
    /// Runs this many steps at a time, and prints each step's output when it has ended.
    Parallel(usize),
    /// Runs one step at a time at the lowest priority, and prints its output when it has ended.
    Background,
}

/// The result of a step.
pub(crate) struct Outcome {
    name: &'static str,
    /// The command line that repeats the step.
    command: String,
    has_failed: bool,
    /// Why the step, or each part of it, was skipped.
    skips: Vec<String>,
    elapsed: Duration,
    /// The CPU time of the step's processes. Unlike the elapsed time, it hardly depends on the other lanes.
    cpu: Duration,
}

/// What a command has reported and used.
#[derive(Default)]
struct Execution {
    has_passed: bool,
    skips: Vec<String>,
    cpu: Duration,
}

impl Step {
    /// Returns a step whose arguments have no blanks.
    pub(crate) fn new(name: &'static str, line: &str) -> Self {
        let arguments = words(line).into_iter().map(Into::into).collect();
        Step { name, arguments, variables: BTreeMap::new() }
    }

    pub(crate) fn with(mut self, arguments: impl IntoIterator<Item = String>) -> Self {
        self.arguments.extend(arguments);
        self
    }

    pub(crate) fn env(mut self, variable: &'static str, value: impl ToString) -> Self {
        self.variables.insert(variable, value.to_string());
        self
    }

    pub(crate) fn run(&self, lane: Lane) -> Outcome {
        let name = self.name;
        let mut call = cargo(&[]);
        call.args(&self.arguments).envs(&self.variables).current_dir(crate::task::root());
        let variables =
            String::from_iter(self.variables.iter().map(|(name, value)| format!("{name}={value} ")));
        let command = format!("{variables}cargo {}", self.arguments.join(" "));

        let begin = Instant::now();
        let mut printed = Vec::new();
        let result = if lane == Lane::Foreground {
            println!("== {name}: {command}");
            execute(call, &mut std::io::stdout())
        } else {
            // If the step hangs, this line is all that the log shows of it.
            println!("== {name}: started");
            printed.extend(format!("== {name}: {command}\n").bytes());
            execute(if lane == Lane::Background { at_lowest_priority(call) } else { call }, &mut printed)
        };
        let Execution { has_passed, skips, cpu } = result.unwrap_or_else(|error| {
            printed.extend(format!("{error}\n").bytes());
            Execution::default()
        });
        let outcome =
            Outcome { name, command, has_failed: !has_passed, skips, elapsed: begin.elapsed(), cpu };
        println!("{}== {name}: {outcome}", String::from_utf8_lossy(&printed));
        outcome
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times = format!("{:.1} s, {:.1} s of CPU", self.elapsed.as_secs_f64(), self.cpu.as_secs_f64());
        match (self.has_failed, &self.skips[..]) {
            (true, _) => write!(f, "FAILED after {times}"),
            (false, []) => write!(f, "ok, {times}"),
            (false, skips) => write!(f, "{times}; skipped: {}", skips.join("; ")),
        }
    }
}

/// Starts steps in order, until a step of any lane has failed.
pub(crate) fn run_lane(steps: &[Step], lane: Lane, has_failed: &AtomicBool) -> Vec<Outcome> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut outcomes = Vec::new();
        while !has_failed.load(Ordering::Relaxed)
            && let Some(step) = steps.get(next.fetch_add(1, Ordering::Relaxed))
        {
            let outcome = step.run(lane);
            has_failed.fetch_or(outcome.has_failed, Ordering::Relaxed);
            outcomes.push(outcome);
        }
        outcomes
    };
    let width = if let Lane::Parallel(width) = lane { width } else { 1 };
    thread::scope(|scope| {
        let workers = Vec::from_iter((0..width).map(|_| scope.spawn(work)));
        workers.into_iter().flat_map(|worker| worker.join().expect("a step does not panic")).collect()
    })
}

/// Prints the outcomes of a task, and returns whether it has passed. `may_skip` judges the reason of a skip.
pub(crate) fn report(
    task: &str,
    outcomes: &[Outcome],
    begin: Instant,
    may_skip: &dyn Fn(&str) -> bool,
) -> bool {
    println!();
    for outcome in outcomes {
        println!("{:<12} {outcome}", outcome.name);
    }
    let cpu = outcomes.iter().map(|outcome| outcome.cpu.as_secs_f64()).sum::<f64>();
    println!("{:<12} {:.1} s, {cpu:.1} s of CPU", "total", begin.elapsed().as_secs_f64());
    let (has_passed, lines) = verdict(task, outcomes, may_skip);
    println!("{lines}");
    has_passed
}

fn verdict(task: &str, outcomes: &[Outcome], may_skip: &dyn Fn(&str) -> bool) -> (bool, String) {
    let mut failures = Vec::new();
    for Outcome { name, command, has_failed, skips, .. } in outcomes {
        if *has_failed {
            failures.push(format!("{task} failed in `{name}`; again with: {command}"));
        }
        let refused = skips.iter().filter(|why| !may_skip(why));
        failures
            .extend(refused.map(|why| format!("{task} failed in `{name}`, which may not be skipped: {why}")));
    }
    if !failures.is_empty() {
        return (false, failures.join("\n"));
    }
    let skipped = Vec::from_iter(outcomes.iter().filter(|step| !step.skips.is_empty()).map(|step| step.name));
    match skipped[..] {
        [] => (true, format!("{task} passed")),
        _ => (true, format!("{task} passed, but has skipped all or a part of: {}", skipped.join(", "))),
    }
}

/// Returns the same call through `nice`, if this machine has it.
fn at_lowest_priority(command: Command) -> Command {
    if output(Command::new("nice").arg("true")).is_err() {
        return command;
    }
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    if let Some(folder) = command.get_current_dir() {
        nice.current_dir(folder);
    }
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}

/// Runs a command, and copies its output to `out`.
fn execute(mut command: Command, out: &mut dyn Write) -> Result<Execution> {
    let (reader, writer) = std::io::pipe()?;
    let child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    // The command would keep the pipe open.
    drop(command);
    let mut skips = Vec::new();
    for line in BufReader::new(reader).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        writeln!(out, "{line}")?;
        skips.extend(skipped(&line).map(str::to_owned));
    }
    let ended = child.wait4()?;
    Ok(Execution { has_passed: ended.status.success(), skips, cpu: ended.rusage.utime + ended.rusage.stime })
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

    #[test]
    fn a_skip_passes_only_if_its_reason_is_allowed() {
        for (text, has_passed, last_line) in [
            ("echo killpoints: 30 points", true, "ci passed"),
            ("echo powercut: skipped: needs root", true, "ci passed, but has skipped all or a part of: a"),
            (
                "echo a: skipped: needs root; echo a: skipped: needs curl",
                false,
                "may not be skipped: needs curl",
            ),
            ("echo powercut: skipped: needs root; exit 1", false, "ci failed in `a`; again with: cargo a"),
        ] {
            let Execution { has_passed: is_success, skips, cpu } =
                execute(script(text), &mut Vec::new()).expect("the command starts");
            let (command, elapsed) = ("cargo a".into(), Duration::ZERO);
            let outcome = Outcome { name: "a", command, has_failed: !is_success, skips, elapsed, cpu };
            let found = verdict("ci", &[outcome], &|why| why == "needs root");
            assert!(found.0 == has_passed && found.1.ends_with(last_line), "{text}: {found:?}");
        }
    }

    #[test]
    fn a_parallel_lane_runs_each_step_once() {
        let names = ["a", "b", "c", "d", "e"];
        let steps = names.map(|name| Step::new(name, "--version"));
        let outcomes = run_lane(&steps, Lane::Parallel(3), &AtomicBool::new(false));
        let mut ran = Vec::from_iter(outcomes.iter().map(|outcome| outcome.name));
        ran.sort_unstable();
        assert_eq!(ran, names);
    }

    #[test]
    fn a_failed_step_ends_all_lanes() {
        let steps = [Step::new("good", "--version"), Step::new("bad", "--no-such-flag")];
        let steps = [steps.clone(), steps].concat();
        let has_failed = AtomicBool::new(false);
        let outcomes = run_lane(&steps, Lane::Background, &has_failed);
        assert_eq!(Vec::from_iter(outcomes.iter().map(|outcome| outcome.has_failed)), [false, true]);
        assert!(run_lane(&steps, Lane::Foreground, &has_failed).is_empty());
    }

    #[test]
    fn a_command_keeps_its_environment_at_the_lowest_priority() {
        let mut command = script(r#"test "$SET $HOME $(nice)" = "yes  19""#);
        command.env("SET", "yes").env_remove("HOME");
        assert!(
            execute(at_lowest_priority(command), &mut Vec::new()).expect("the command starts").has_passed
        );
    }

    #[test]
    fn only_a_task_says_that_it_is_skipped() {
        assert_eq!(skipped("powercut: skipped: needs root"), Some("needs root"));
        for line in ["12 tests run: 9 passed, 4 skipped", "it said: x: skipped: y", "test a::b: skipped: c"] {
            assert_eq!(skipped(line), None, "{line}");
        }
    }
}
