//! Runs the cases of a simulation on all cores, and *shrinks* a failing case by removing the faults that
//! aren't needed to reproduce its failure.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use parking_lot::Mutex;

use super::child::Runner;
use super::{Case, ending, report};
use crate::{Failure, Run, Summary, os};

/// One in this many seeds runs twice, to check that the program is deterministic.
const REPEAT_EVERY: usize = 16;
/// Shrinking doesn't start another round once it has used this many runs.
const SHRINK_RUNS: usize = 200;

/// Calls `job` in parallel for the numbers in `0..count`, stopping early once a call returns `Some`. If
/// several calls do, returns the result for the lowest number.
fn first_of<T: Send>(count: usize, job: impl Fn(usize) -> Option<T> + Sync) -> Option<T> {
    let next = AtomicUsize::new(0);
    let found = Mutex::new(Vec::new());
    let work = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count {
                return;
            }
            if let Some(result) = job(number) {
                next.fetch_max(count, Ordering::Relaxed);
                found.lock().push((number, result));
            }
        }
    };
    let workers = thread::available_parallelism().map_or(1, usize::from).min(count);
    thread::scope(|scope| {
        for _ in 0..workers {
            scope.spawn(work);
        }
    });
    found.into_inner().into_iter().min_by_key(|(number, _)| *number).map(|(_, result)| result)
}

/// Runs all cases, and returns their results in the same order.
pub(super) fn run_all(runner: &Runner, cases: &[Case]) -> Result<Vec<Run>, String> {
    let runs = Mutex::new(vec![None; cases.len()]);
    let error = first_of(cases.len(), |number| {
        runner.run(&cases[number], false).map(|ended| runs.lock()[number] = Some(ended.run)).err()
    });
    error.map_or_else(|| Ok(runs.into_inner().into_iter().flatten().collect()), Err)
}

/// Runs the seeds and returns their summary. If a seed fails, stops early and returns its report as the
/// error.
pub(super) fn check(runner: &Runner, seeds: &[u64]) -> Result<Summary, String> {
    let summary = Mutex::new(Summary::default());
    let try_seed = |number: usize| {
        let case = Case::whole(seeds[number]);
        let run = runner.run(&case, false)?.run;
        if run.failure.is_some() {
            return Ok(Some(run));
        }
        // Run the seed a second time to check that it is deterministic. The check only works if this build
        // simulates the operating system's random numbers. Without that, even a correct program behaves
        // differently in each run, for example when it iterates over a `HashMap`.
        if os::IS_SIMULATED && number.is_multiple_of(REPEAT_EVERY) {
            report::compare(&run, &runner.run(&case, false)?.run)?;
        }
        summary.lock().add(&run);
        Ok::<_, String>(None)
    };
    match first_of(seeds.len(), |number| try_seed(number).transpose()).transpose()? {
        None => Ok(summary.into_inner()),
        Some(failed) => Err(explain(runner, failed)?),
    }
}

/// Builds the report for a failed run, shrinking the run first if it is reproducible.
fn explain(runner: &Runner, failed: Run) -> Result<String, String> {
    let whole = Case::whole(failed.seed);
    // Don't shrink a stalled run, because every attempt would take the whole stall timeout. We also can't
    // shrink a run whose child process died, because the child never reported its faults.
    let stalls = |failure: &Failure| failure.place.is_none() && failure.message.contains(ending::STALL);
    if failed.failure.as_ref().is_some_and(stalls) || failed.faults == 0 && failed.time.is_zero() {
        return Ok(report::failure(&failed, &whole, failed.faults, &runner.replay_command(&whole)));
    }
    if let Err(difference) = report::compare(&failed, &runner.run(&whole, false)?.run) {
        let report = report::failure(&failed, &whole, failed.faults, &runner.replay_command(&whole));
        return Ok(format!("{report}\n\n{difference}"));
    }
    let drawn = failed.faults;
    let (case, run) = shrink(runner, failed);
    Ok(report::failure(&run, &case, drawn, &runner.replay_command(&case)))
}

/// Removes as many faults as possible while the run still fails at the same source location. Starts by
/// removing large groups of faults, and works down to single ones.
fn shrink(runner: &Runner, failed: Run) -> (Case, Run) {
    let place = |run: &Run| run.failure.as_ref().map(|failure| failure.place.clone());
    let seed = failed.seed;
    let wanted = place(&failed);
    let mut kept: Vec<u32> = (1..=failed.faults).collect();
    let mut smallest = failed;
    let mut group = kept.len();
    let runs = AtomicUsize::new(0);
    while group > 0 && runs.load(Ordering::Relaxed) < SHRINK_RUNS {
        let groups: Vec<&[u32]> = kept.chunks(group).collect();
        let smaller = first_of(groups.len(), |left_out| {
            runs.fetch_add(1, Ordering::Relaxed);
            let fewer: Vec<u32> =
                kept.iter().copied().filter(|fault| !groups[left_out].contains(fault)).collect();
            let run = runner.run(&Case { seed, faults: Some(fewer.clone()) }, false).ok()?.run;
            (place(&run) == wanted).then_some((fewer, run))
        });
        match smaller {
            Some((fewer, run)) => {
                // The run may now fail earlier, so also drop the faults that it no longer reaches.
                kept = fewer.into_iter().filter(|fault| *fault <= run.faults).collect();
                smallest = run;
                group = group.min(kept.len());
            }
            None => group /= 2,
        }
    }
    (Case { seed, faults: Some(kept) }, smallest)
}

/// Runs one case, and prints its whole timeline.
pub(super) fn replay(runner: &Runner, case: &Case) -> Result<Summary, String> {
    let ended = runner.run(case, true)?;
    for line in &ended.run.timeline {
        println!("{line}");
    }
    println!("seed {case} has the digest {:016x}", ended.run.digest);
    // Remove the line that the child's test harness prints at startup.
    let printed = ended.printed.replace(ending::START_MARKER, "").replacen("running 1 test", "", 1);
    if !printed.trim().is_empty() {
        println!("the run printed:\n{}", printed.trim());
    }
    if let Some(failure) = &ended.run.failure {
        return Err(format!("seed {case} fails: {failure}"));
    }
    let mut summary = Summary::default();
    summary.add(&ended.run);
    Ok(summary)
}
