//! Runs each situation with and without the automatic reactions to failures, and compares how much work gets
//! done.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use atomix_sim::{Failure, Run, Simulation, World};
use atomix_storage::MemoryStorage;
use tracing::Level;

use super::fleet::{DONE, FAILED};
use super::rules::Rules;
use super::shards::{self, MOVED};
use super::situation::{Cause, Situation, Workload};
use super::{MS, SECOND, tasks};

/// Share of the baseline's healthy work that must get done in every situation.
const MIN_PERCENT: u64 = 80;
/// If the baseline does this share of all healthy work, a gain can't be told from chance.
const UNHARMED_PERCENT: u64 = 90;

pub(super) struct Comparison {
    pub(super) seed: u64,
    situation: Situation,
    /// The run at the level of 0.1.2.
    baseline: Run,
    candidate: Run,
}

#[derive(Debug, PartialEq)]
pub(super) enum Violation {
    RunFailed(Failure),
    /// The baseline has done no work, or has not met the fault.
    NothingToCompare,
    BaselineMovesShards,
    MuchWorse,
    /// A sick instance has harmed the baseline, and the measures have not helped.
    NoGain,
}

/// Runs the situation of each seed at the level of 0.1.2, and with these rules.
pub(super) fn compare(rules: Rules, seeds: Range<u64>, draw: fn(u64) -> Situation) -> Vec<Comparison> {
    let level = if seeds.end - seeds.start == 1 { Level::INFO } else { Level::ERROR };
    let [baselines, candidates] = [Rules::V0_1_2, rules].map(|rules| {
        let simulation = Simulation::seeds(seeds.clone()).tick(25 * MS).level(level);
        simulation.run(move |world| play(world, rules, &draw(world.seed())))
    });
    seeds
        .zip(baselines.into_iter().zip(candidates))
        .map(|(seed, (baseline, candidate))| Comparison { seed, situation: draw(seed), baseline, candidate })
        .collect()
}

fn play(world: &mut World, rules: Rules, situation: &Situation) {
    world.coarse_timers();
    world.cluster_with(1, move |replica| {
        let replica = replica.storage(Box::new(MemoryStorage::new())).snapshot_log_bytes(64 << 20);
        replica.registry(|registry| rules.restrict(registry))
    });
    // The leader logs its levels before a client asks for them.
    world.leader();
    world.run_for(SECOND);
    match situation.workload {
        Workload::Tasks(load) => tasks::run(world, situation, load),
        Workload::Shards(load) => shards::run(world, rules, situation, load),
    }
}

fn count(run: &Run, mark: &str) -> u64 {
    run.marks.get(mark).copied().unwrap_or(0)
}

impl Comparison {
    /// Returns the healthy work of the baseline, and that of the candidate.
    pub(super) fn totals(&self) -> (u64, u64) {
        (count(&self.baseline, DONE), count(&self.candidate, DONE))
    }

    fn ratio(&self) -> f64 {
        let (baseline, candidate) = self.totals();
        candidate as f64 / baseline as f64
    }

    fn must_gain(&self) -> bool {
        self.situation.stays_sick()
            && 100 * self.totals().0 < UNHARMED_PERCENT * self.situation.healthy_work()
    }

    pub(super) fn violation(&self) -> Option<Violation> {
        let (baseline, candidate) = self.totals();
        // A fault that is repaired may fall between two batches.
        let must_fail = self.situation.stays_sick() || self.situation.cause == Cause::Work;
        if let Some(failure) = self.baseline.failure.as_ref().or(self.candidate.failure.as_ref()) {
            Some(Violation::RunFailed(failure.clone()))
        } else if baseline == 0 || (must_fail && count(&self.baseline, FAILED) == 0) {
            Some(Violation::NothingToCompare)
        } else if count(&self.baseline, MOVED) > 0 {
            Some(Violation::BaselineMovesShards)
        } else if 100 * candidate < MIN_PERCENT * baseline {
            Some(Violation::MuchWorse)
        } else if self.must_gain() && candidate <= baseline {
            Some(Violation::NoGain)
        } else {
            None
        }
    }

    pub(super) fn print_timelines(&self) {
        for (name, run) in self.named_runs() {
            println!("{name}:");
            run.timeline.iter().for_each(|line| println!("{line}"));
        }
        println!("{self}");
    }

    fn named_runs(&self) -> [(&'static str, &Run); 2] {
        [("level of 0.1.2", &self.baseline), ("with measures", &self.candidate)]
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}, ratio {:.2}, {:?}", self.seed, self.ratio(), self.situation)?;
        let all = self.situation.healthy_work();
        for (name, run) in self.named_runs() {
            let [done, failures, moves] = [DONE, FAILED, MOVED].map(|mark| count(run, mark));
            write!(f, "\n  {name}: {done} of {all} done, {failures} failures of handlers, {moves} moves")?;
        }
        Ok(())
    }
}

/// Prints the range of the ratios for each class of situations.
pub(super) fn print_ratios(comparisons: &[Comparison]) {
    let mut classes = BTreeMap::<String, Vec<&Comparison>>::new();
    for comparison in comparisons {
        classes.entry(comparison.situation.class()).or_default().push(comparison);
    }
    println!("{:36} seeds  must gain  fail    min median    max", "situation");
    for (class, mut rows) in classes {
        rows.sort_by(|one, other| one.ratio().total_cmp(&other.ratio()));
        let seeds = rows.len();
        let [min, median, max] = [0, seeds / 2, seeds - 1].map(|place| rows[place].ratio());
        let must_gain = rows.iter().filter(|row| row.must_gain()).count();
        let failed = rows.iter().filter_map(|row| row.violation()).count();
        println!("{class:36} {seeds:5} {must_gain:10} {failed:5} {min:6.2} {median:6.2} {max:6.2}");
    }
}
