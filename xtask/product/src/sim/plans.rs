//! Prints the trace of one seed or saved plan, or shrinks it to a smaller plan that fails in the same way.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use atomix_testkit::sim::{self, Options, Plan, Report, Violation};

use crate::task::{Context as _, End, Result};

/// Folder of plans that have failed once. Tests run all of them.
const REGRESSIONS: &str = "crates/testkit/regressions";
/// Greatest number of runs, and longest time, for making a plan smaller.
const RUNS: u64 = 400;
const TIME_LIMIT: Duration = Duration::from_secs(180);

/// Reads a plan from a file.
pub(super) fn read(path: &Path) -> Result<Plan> {
    fs::read_to_string(path).context(path.display())?.parse().context(path.display())
}

/// Prints the trace of a run and its end. Returns whether it had no violation. `plan` is the file from which
/// the run came.
pub(super) fn print(report: Report, plan: Option<&Path>) -> bool {
    // An error means that the reader has closed its end of the pipe.
    if report.trace.iter().any(|line| writeln!(std::io::stdout(), "{line}").is_err()) {
        return false;
    }
    let seconds = report.elapsed.as_secs_f64();
    let faults = report.plan.faults();
    let hash = report.hash;
    println!("{} events, {seconds:.3} s simulated, {faults} faults, hash {hash:016x}", report.events);
    let Some(mut violation) = report.violation else {
        println!("0 violations");
        return true;
    };
    if let Some(plan) = plan {
        violation.replay = violation.replay.replace("FILE", &plan.display().to_string());
    }
    print_violation(&violation);
    false
}

/// Prints a violation, and how to learn more about it.
pub(super) fn print_violation(violation: &Violation) {
    println!("{violation}");
    println!("  With --all in place of --trace, it prints each message and each write.");
    println!("  With --shrink --stdout, it finds the faults that the violation needs.");
}

/// Leaves out the faults that the violation does not need, and writes the rest to a file.
pub(super) fn shrink(report: &Report, mutant: Option<&str>, to_stdout: bool) -> Result<End> {
    let Some(first) = &report.violation else {
        println!("seed {} shows no violation", report.seed);
        return Ok(End::Passed);
    };
    println!("{first}");
    let begin = Instant::now();
    let mut runs = 0;
    let fails = |plan: &Plan| {
        let options = Options { explain: false, ..Options::of_plan(plan) };
        sim::run(plan.seed(), &options).violation.filter(|found| found.invariant == first.invariant)
    };
    let smallest = sim::shrink(&report.plan, |plan| {
        if runs >= RUNS || begin.elapsed() >= TIME_LIMIT {
            return None;
        }
        runs += 1;
        Some(fails(plan).is_some())
    });
    // The simulator has an error if the plan that it has recorded does not repeat the run.
    let violation = fails(&smallest).ok_or("the recorded plan does not repeat the violation")?;
    let left = smallest.faults();
    let all = report.plan.faults();
    let seconds = begin.elapsed().as_secs_f64();
    println!("{left} of {all} faults are left, after {runs} runs in {seconds:.1} s");
    let Violation { invariant, detail, at, profile, seed, .. } = violation;
    let planted = |before: &str| mutant.map_or(String::new(), |mutant| format!("{before}{mutant}"));
    let mut text =
        format!("# {invariant} at {at:?}{}: {}\n", planted(" with mutant "), detail.replace('\n', " "));
    for fault in smallest.timeline() {
        text += &format!("# {fault}\n");
    }
    text += &smallest.to_string();
    if to_stdout {
        print!("{text}");
        return Ok(End::Failed);
    }
    let subject = mutant.unwrap_or(invariant.name());
    let path = format!("{REGRESSIONS}/{subject}-{}-{seed}.txt", profile.as_str());
    fs::write(&path, text).context(format!("cannot write {path}"))?;
    println!("replay: cargo xtask sim --plan {path} --trace{}", planted(" --mutant "));
    Ok(End::Failed)
}
