//! Tries to catch the mutant that is active in this process, by running ordinary simulator seeds and the
//! scenario named in its patch.

use atomix_testkit::sim::{self, Invariant, Options, Profile};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use super::list::Mutant;
use crate::seeds::each_seed;
use crate::task::Result;

#[derive(Clone, Copy, clap::Args)]
pub(super) struct Effort {
    /// Number of seeds within which each mutant must be caught
    #[arg(long, default_value_t = 2_000)]
    pub(super) seeds: u64,
    /// Number of threads
    #[arg(long, default_value_t = 2)]
    pub(super) jobs: usize,
}

/// The result of a search. The process with the mutant prints it, and its parent reads it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Found {
    /// The named checker that found a violation in a seed, and that seed.
    pub(super) by_seed: Option<(String, u64)>,
    /// The named checker that found a violation in the scenario, or `test` if the named test failed.
    pub(super) directed: Option<String>,
    /// Number of seeds that were run.
    pub(super) seeds: u64,
    /// Other checkers that found a violation, and an unexpected failure of the test.
    pub(super) others: BTreeSet<String>,
}

/// Searches in the seeds and in the scenario that the patch names.
pub(super) fn search(mutant: &Mutant, effort: Effort) -> Result<Found> {
    let mut found = mutant.seeds.map(|of| seeds(mutant, of, effort)).transpose()?.unwrap_or_default();
    if let Some((_, scenario)) = mutant.directed
        && let Err(violation) = scenario()
    {
        let checker = violation.split(':').next().unwrap_or_default().to_owned();
        found.directed = Some(checker).filter(|checker| mutant.checkers.contains(checker));
    }
    Ok(found)
}

/// Runs a seed, and returns the invariant that it violates, if any.
///
/// A single run can't violate [`Invariant::Determinism`], so the seed runs twice if the mutant names it.
pub(super) fn violated(mutant: &Mutant, profile: Profile, seed: u64) -> Option<Invariant> {
    let options = Options { explain: false, ..Options::new(profile) };
    let report = sim::run(seed, &options);
    if mutant.names(Invariant::Determinism) && sim::run(seed, &options).hash != report.hash {
        return Some(Invariant::Determinism);
    }
    report.violation.map(|violation| violation.invariant)
}

/// Runs seeds until the mutant is caught.
fn seeds(mutant: &Mutant, profile: Profile, effort: Effort) -> Result<Found> {
    let mut found = Found::default();
    let run = |seed| violated(mutant, profile, seed);
    each_seed(0..effort.seeds, effort.jobs, run, |seed, invariant| {
        found.seeds += 1;
        let Some(name) = invariant.map(|invariant| invariant.to_string()) else { return true };
        if !mutant.checkers.contains(&name) {
            found.others.insert(name);
            return true;
        }
        // Two threads may catch the mutant at once. The lower seed makes the result reproducible.
        if found.by_seed.as_ref().is_none_or(|(_, caught)| seed < *caught) {
            found.by_seed = Some((name, seed));
        }
        false
    })?;
    Ok(found)
}
