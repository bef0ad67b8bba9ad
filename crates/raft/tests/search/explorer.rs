//! Enumerates the executions of a situation.
//!
//! A running cluster can't be copied, so each execution starts from the beginning. Running one list of deviations
//! reveals which deviations could follow it, and each of those extends the list for another execution.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::execution::{Choice, Execution, Mode};
use super::liveness::Outcome;
use super::situations::Situation;

/// What a search has covered.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// The number of executions with no deviation, with one, and so on.
    pub(super) executions: Vec<u64>,
    /// The number of executions that ended in [`Outcome::TooDamaged`].
    pub(super) too_damaged: u64,
}

/// Runs every execution that has at most `limit` deviations.
///
/// # Panics
/// If an execution fails a check. The search tries fewer deviations first, so the failing execution is minimal.
pub(super) fn explore(situation: &Situation, limit: usize) -> Report {
    let mut report = Report::default();
    for deviations in 0..=limit {
        report.executions.push(0);
        extend(situation, &mut Vec::new(), deviations, &mut report);
    }
    report
}

/// Runs the executions that add exactly `more` deviations to `plan`.
fn extend(situation: &Situation, plan: &mut Vec<Choice>, more: usize, report: &mut Report) {
    let result = catch_unwind(AssertUnwindSafe(|| {
        let mut execution =
            Execution::new(situation, plan, if more == 0 { Mode::Check } else { Mode::Extend });
        (execution.run(), execution.extensions)
    }));
    let Ok((outcome, extensions)) = result else {
        replay(situation, plan);
        panic!("{} failed with {plan:?}, but only the first time", situation.name);
    };
    if more == 0 {
        report.executions[plan.len()] += 1;
        report.too_damaged += u64::from(outcome == Outcome::TooDamaged);
    }
    for choice in extensions {
        plan.push(choice);
        extend(situation, plan, more - 1, report);
        plan.pop();
    }
}

/// Runs one execution, and returns a description of each step.
///
/// # Panics
/// If it fails a check. The execution is printed first, step by step.
pub(super) fn replay(situation: &Situation, plan: &[Choice]) -> Vec<String> {
    let mut execution = Execution::new(situation, plan, Mode::Trace);
    let result = catch_unwind(AssertUnwindSafe(|| execution.run()));
    execution.note(|| "the execution ends".into());
    let trace = execution.trace.unwrap_or_default();
    if let Err(panic) = result {
        println!("{}", trace.join("\n"));
        println!("To repeat this execution, add a test that calls `replay(&{}, &{plan:?})`.", situation.name);
        resume_unwind(panic);
    }
    trace
}
