//! Runs the simulator with a custom resource, or with a resource whose copies deliberately diverge.

use std::ops::Range;

use atomix_resource::{Operations, Resource, ResourceHandle};

use crate::sim::faults::divergence::{BuiltInHandle, DistributedDivergentCounter, Divergence, Increment};
use crate::sim::run::coverage::{Coverage, Divergences, Use};
use crate::sim::run::plan::Options;
use crate::sim::run::profile::Profile;
use crate::sim::run::random::Random;
use crate::sim::run::{Violation, run};
use crate::sim::workload::programs::Program;

/// Tests a custom resource in simulated clusters in which servers, disks, the network and clients fail. Each
/// seed runs a separate cluster.
///
/// The simulated clients call `act` repeatedly, and sometimes drop its future before it completes. Your
/// closure should call the resource's operations through the handle.
///
/// The simulator checks that all responses and events are consistent with a single order of commands that
/// respects real time, and that all servers have the same state. You don't need to write a model of the
/// resource.
///
/// # Panics
/// Panics if a check fails, or if one of the resource's operations was never executed.
pub fn check_resource<H>(seeds: Range<u64>, act: impl AsyncFn(&H, &mut Random) + Send + Sync + 'static)
where
    H: ResourceHandle + 'static,
{
    let coverage = try_seeds(Program::new(act), seeds).unwrap_or_else(|violation| panic!("{violation}"));
    assert_eq!(
        coverage.divergence,
        Divergences::default(),
        "servers with equal copies took them for different ones"
    );
    let kind = H::State::KIND;
    let was_opened = coverage.uses.keys().any(|one| matches!(one, Use::Operation(used, _) if used == kind));
    assert!(was_opened, "{kind} was never used: can it be created with its default configuration?");
    for number in <H::State as Resource>::Operations::NUMBERS {
        let is_used = coverage.uses.contains_key(&Use::Operation(kind.into(), *number));
        let hint = "let clients use it, or try more seeds";
        assert!(is_used, "operation {number} of {kind} was never applied: {hint}");
    }
}

/// Simulates a custom resource whose state diverges on some servers, while other faults occur too.
///
/// The correct copies must survive, and the leader must report the divergence.
///
/// # Errors
/// Returns an error if a correct copy is lost, or if another check fails.
pub fn check_divergence(seeds: Range<u64>) -> Result<Divergences, Violation> {
    let program =
        Program::new::<DistributedDivergentCounter>(async |counter: &DistributedDivergentCounter, _| {
            // The resource may have been stopped.
            let _ = counter.call().await;
        });
    try_seeds(Program { divergence: Some(Divergence::Own), ..program }, seeds)
        .map(|coverage| coverage.divergence)
}

/// Simulates a built-in resource type whose state diverges on some servers, with the same checks as
/// [`check_divergence`].
///
/// # Errors
/// Returns an error if a correct copy is lost, or if another check fails.
pub fn check_built_in_divergence(seeds: Range<u64>) -> Result<Divergences, Violation> {
    let program = Program::new::<BuiltInHandle>(async |counter: &BuiltInHandle, _| {
        drop(counter.0.command(&Increment {}).await)
    });
    try_seeds(Program { divergence: Some(Divergence::BuiltIn), ..program }, seeds)
        .map(|coverage| coverage.divergence)
}

/// Runs enough seeds of [`check_built_in_divergence`] to include a case in which a majority of incorrect
/// copies outvotes the correct one.
///
/// # Errors
/// Fails for the same reasons as [`check_divergence`].
pub fn wrong_copies() -> Result<(), String> {
    let violation = check_built_in_divergence(0..300).err();
    violation.map_or(Ok(()), |Violation { invariant, detail, .. }| Err(format!("{invariant}: {detail}")))
}

/// Runs a program in simulated clusters, one for each seed.
fn try_seeds(program: Program, seeds: Range<u64>) -> Result<Coverage, Violation> {
    let options = Options { program: Some(program), ..Options::new(Profile::Full) };
    let mut coverage = Coverage::default();
    for seed in seeds {
        let report = run(seed, &options);
        report.violation.map_or(Ok(()), Err)?;
        coverage.add(&report.coverage);
    }
    Ok(coverage)
}
