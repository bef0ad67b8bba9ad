//! `cargo xtask sim`: runs the cluster simulator, with one simulated cluster per seed.

mod plans;

use std::ops::Range;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use crate::mutants;
use crate::seeds::{each_seed, hush, profile};
use crate::task::{End, Result, usage};
use atomix_testkit::sim::{
    self, Class, Coverage, Invariant, Options, Profile, Report, Situation, Verbosity, Violation,
};

/// From this number of seeds on, a batch must have met every situation and every class of faults of its
/// profiles, except rare ones.
const VACUITY: u64 = 600;
/// From this number of seeds on, a batch must also have had the rare classes of faults.
const ALL_CLASSES: u64 = 1_000;
/// From this number of seeds on, another leader must have sent each kind of event again.
const ALL_EVENTS: u64 = 5_000;
/// Rare classes of faults, and why they are rare.
const RARE: [(Class, &str); 2] = [
    (Class::LogOutgrowsSnapshot, "a snapshot must be on its way long enough for the log to outgrow it"),
    (Class::LargeSessionEnd, "a session must have very many watches when it ends"),
];
/// Number of violations after which a batch stops.
const ENOUGH: usize = 5;

#[derive(clap::Args)]
pub(crate) struct Asked {
    /// Seeds to run
    #[arg(long, value_name = "A..B", value_parser = range)]
    seeds: Option<Range<u64>>,
    /// The only seed to run
    #[arg(long)]
    seed: Option<u64>,
    /// Plan of a run to repeat
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,
    /// Profile: full or core; by default both, one after the other
    #[arg(long, value_parser = profile)]
    profile: Option<Profile>,
    /// Number of threads
    #[arg(long, default_value_t = thread::available_parallelism().map_or(2, usize::from).min(2))]
    jobs: usize,
    /// Number of events in a run
    #[arg(long)]
    events: Option<u64>,
    /// Run this many of the seeds twice, and compare the runs; without seeds, from seed 0
    #[arg(long, value_name = "N", default_value_t = 0)]
    twice: u64,
    /// Print what happens in the run of one seed or plan
    #[arg(long)]
    trace: bool,
    /// Print each message and each write too
    #[arg(long)]
    all: bool,
    /// Classes of faults to leave out
    #[arg(long, value_name = "ProcessKill,FullDisk,..", value_delimiter = ',', value_parser = class)]
    without: Vec<Class>,
    /// Write the smallest plan that fails like one seed or plan to crates/testkit/regressions
    #[arg(long)]
    shrink: bool,
    /// Print that plan instead
    #[arg(long)]
    stdout: bool,
    /// Run one seed or plan with this deliberate bug
    #[arg(long)]
    mutant: Option<String>,
}

impl Asked {
    fn options(&self, profile: Profile) -> Options {
        let usual = Options::new(profile);
        let events = self.events.unwrap_or(usual.events);
        Options { events, trace: self.verbosity(), without: self.without.clone(), ..usual }
    }

    fn verbosity(&self) -> Verbosity {
        let traced = if self.trace { Verbosity::Changes } else { Verbosity::Silent };
        if self.all { Verbosity::All } else { traced }
    }

    fn profiles(&self) -> Vec<Profile> {
        self.profile.map_or(vec![Profile::Full, Profile::Core], |profile| vec![profile])
    }

    /// Whether to print the tables of coverage. They would bury the violation of a single seed.
    fn wants_coverage(&self) -> bool {
        self.seed.is_none()
    }

    /// The seeds of a batch.
    fn seeds(&self) -> Range<u64> {
        let one = self.seed.map(|seed| seed..seed + 1);
        one.or(self.seeds.clone()).unwrap_or(0..self.twice)
    }
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let range = text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range.ok_or_else(|| "a range is A..B".into())
}

fn class(text: &str) -> Result<Class, String> {
    Class::named(text).ok_or_else(|| format!("the classes are {}", Class::ALL.map(Class::name).join(", ")))
}

pub(crate) fn run(asked: &Asked) -> Result<End> {
    if asked.seeds().is_empty() && asked.plan.is_none() {
        return Err(usage("no seeds: use --seeds, --seed, --twice or --plan"));
    }
    hush();
    if asked.shrink || asked.plan.is_some() || asked.mutant.is_some() || asked.trace || asked.all {
        return one(asked);
    }
    let mut sums = Sums::default();
    for profile in asked.profiles() {
        batch(asked, profile, &mut sums)?;
    }
    if asked.wants_coverage() {
        print_coverage(asked, &sums.coverage);
    }
    Ok(print_failures(asked, &sums).into())
}

fn print_coverage(asked: &Asked, coverage: &Coverage) {
    println!("runs in which resources did:");
    for (what, runs) in coverage.uses() {
        println!("  {what:<50} {runs:>10}");
    }
    println!("met:");
    for situation in situations(asked) {
        println!("  {:<50} {:>10}", situation.as_str(), coverage.occurrences(situation));
    }
}

/// Runs one seed or plan.
fn one(asked: &Asked) -> Result<End> {
    if let Some(mutant) = &asked.mutant
        && let Some(ended) = mutants::elsewhere(mutant)?
    {
        return Ok(ended);
    }
    let trace = if asked.shrink { Verbosity::Silent } else { asked.verbosity() };
    let report = match &asked.plan {
        None => sim::run(asked.seeds().start, &Options { trace, ..asked.options(asked.profiles()[0]) }),
        Some(path) => {
            let plan = plans::read(path).map_err(usage)?.without(&asked.without);
            sim::run(
                plan.seed(),
                &Options { trace, without: asked.without.clone(), ..Options::of_plan(&plan) },
            )
        }
    };
    if asked.shrink {
        return plans::shrink(&report, asked.mutant.as_deref(), asked.stdout);
    }
    Ok(plans::print(report, asked.plan.as_deref()).into())
}

/// The sums over a batch.
#[derive(Default)]
struct Sums {
    schedules: u64,
    events: u64,
    elapsed: Duration,
    coverage: Coverage,
    few_kinds: u64,
    equal: u64,
    unequal: Vec<u64>,
    violations: Vec<Violation>,
}

impl Sums {
    /// Adds a run. If its seed has run twice, `again` is the hash of the second run.
    fn add(&mut self, report: &Report, again: Option<u64>) {
        self.schedules += 1;
        self.events += report.events;
        self.elapsed += report.elapsed;
        self.coverage.add(&report.coverage);
        self.few_kinds += u64::from(report.few_kinds);
        self.equal += u64::from(again == Some(report.hash));
        if again.is_some_and(|hash| hash != report.hash) {
            self.unequal.push(report.seed);
        }
        self.violations.extend(report.violation.clone());
    }
}

/// Runs all seeds of a profile, and prints their sums. Also adds them to the sums of all profiles.
fn batch(asked: &Asked, profile: Profile, all: &mut Sums) -> Result<()> {
    let seeds = asked.seeds();
    let options = asked.options(profile);
    let mut sums = Sums::default();
    let again = |seed| (seed < seeds.start + asked.twice).then(|| sim::run(seed, &options).hash);
    let run = |seed| (sim::run(seed, &options), again(seed));
    let begin = Instant::now();
    each_seed(seeds.clone(), asked.jobs, run, |_, (report, again)| {
        sums.add(&report, again);
        all.add(&report, again);
        sums.violations.len() < ENOUGH
    })?;
    let Sums { schedules, events, elapsed, coverage, few_kinds, .. } = sums;
    let simulated = elapsed.as_secs_f64();
    let seconds = begin.elapsed().as_secs_f64();
    print!("sim {} {seeds:?}: {schedules} schedules, {events} events, ", profile.as_str());
    println!("{simulated:.0} s simulated in {seconds:.1} s on {} threads", asked.jobs);
    let [runs, events, speed] = [schedules as f64, events as f64, simulated].map(|sum| sum / seconds);
    println!("  {runs:.1} schedules/s, {events:.0} events/s, {speed:.0} simulated seconds per real second");
    println!(
        "  {} entries committed, {} commands and {} reads answered and checked, {} states compared, {} sessions",
        coverage.committed, coverage.operations, coverage.reads, coverage.digests, coverage.sessions
    );
    if !asked.wants_coverage() {
        return Ok(());
    }
    println!("  seeds with no fault or one kind: {few_kinds} of {schedules}");
    print!("  runs without a majority on its own: {}; ", coverage.without_majority);
    println!("without service at the end: {}\n  faults:", coverage.without_service);
    for class in Class::ALL.into_iter().filter(|class| class.is_in(profile)) {
        println!("    {class:<24} {:<40} {:>10}", class.as_str(), coverage.faults(class));
    }
    Ok(())
}

/// Returns the situations that can happen in the profiles of the batch.
fn situations(asked: &Asked) -> impl Iterator<Item = Situation> {
    let profiles = asked.profiles();
    Situation::ALL.into_iter().filter(move |one| profiles.iter().any(|profile| one.is_in(*profile)))
}

/// Prints what failed. Returns whether nothing did.
fn print_failures(asked: &Asked, sums: &Sums) -> bool {
    if asked.twice > 0 {
        println!("double runs: {} of {} equal", sums.equal, sums.equal + sums.unequal.len() as u64);
    }
    for seed in &sums.unequal {
        println!("{} violated: two runs of seed {seed} differ", Invariant::Determinism);
    }
    let seeds = asked.seeds().end - asked.seeds().start;
    let gaps = if seeds >= VACUITY && sums.violations.is_empty() { gaps(asked, sums, seeds) } else { vec![] };
    gaps.iter().for_each(|gap| println!("vacuous: {gap}"));
    sums.violations.iter().for_each(plans::print_violation);
    let good = sums.unequal.is_empty() && gaps.is_empty() && sums.violations.is_empty();
    if good {
        println!("0 violations");
    }
    good
}

/// Returns what a batch of so many seeds should have covered, and did not.
fn gaps(asked: &Asked, sums: &Sums, seeds: u64) -> Vec<String> {
    let unmet = situations(asked).filter(|situation| sums.coverage.occurrences(*situation) == 0);
    let mut gaps: Vec<String> = unmet.map(|situation| format!("never met: {}", situation.as_str())).collect();
    for (what, _) in sums.coverage.uses().into_iter().filter(|(_, runs)| *runs == 0) {
        if asked.profiles().contains(&Profile::Full) && (seeds >= ALL_EVENTS || !what.starts_with("Event")) {
            gaps.push(format!("never used: {what}"));
        }
    }
    let possible = |class: &Class| asked.profiles().iter().any(|profile| class.is_in(*profile));
    for class in Class::ALL.into_iter().filter(possible).filter(|class| sums.coverage.faults(*class) == 0) {
        let name = format!("{class} ({})", class.as_str());
        match RARE.iter().find(|(rare, _)| *rare == class && seeds < ALL_CLASSES) {
            Some((_, why)) => println!("rare, and not required of so few seeds: {name}: {why}"),
            None => gaps.push(format!("never struck: {name}")),
        }
    }
    if sums.few_kinds * 3 >= sums.schedules {
        gaps.push("too many seeds with no fault or one kind".into());
    }
    gaps
}
