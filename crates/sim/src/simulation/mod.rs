//! The `Simulation` type, which runs a scenario with many seeds, checks that the runs are deterministic, and
//! reports failures.

mod case;
mod child;
pub(crate) mod ending;
mod report;
mod search;

use std::time::Duration;

use tracing::Level;

pub(crate) use self::case::Case;
use self::child::{Outcome, Runner};
use crate::{Run, Summary, World};

/// The maximum number of seeds in one simulation. Running this many would already take days.
const MAX_SEEDS: usize = 10_000_000;

/// A test that runs one scenario many times, each time with a different random seed.
///
/// The scenario is a closure that sets up a [`World`] and runs it. For each seed, the simulator starts the
/// test executable again in a new process, which calls the test function from the top. Any code that precedes
/// the simulation therefore runs once per seed, and the scenario can't change the variables of the original
/// test function.
///
/// ```
/// use std::time::Duration;
///
/// atomix_sim::Simulation::seeds(0..3).check(|world| {
///     world.cluster(3);
///     world.processes(["alice", "bob"], async |process| {
///         let visits = process.atomix().await?.long("/visits").await?;
///         let mut last = 0;
///         loop {
///             let count = visits.increment_and_get().await?;
///             assert!(count > last, "the count has gone back");
///             last = count;
///             tokio::time::sleep(Duration::from_secs(1)).await;
///         }
///     });
///     world.run_with_faults(Duration::from_secs(10));
/// });
/// ```
#[derive(Clone, Debug)]
#[must_use = "a simulation does nothing until you call `check` or `run`"]
pub struct Simulation {
    seeds: Vec<u64>,
    marks: Vec<String>,
    settings: Settings,
}

/// The settings that apply to every run of a simulation.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) tick: Duration,
    pub(crate) stall_timeout: Duration,
    pub(crate) level: Level,
    pub(crate) allows_threads: bool,
}

impl Simulation {
    /// Creates a simulation that does one run for each of the given seeds.
    ///
    /// Only the first ten million seeds are used, so you can pass an unbounded range.
    pub fn seeds(seeds: impl IntoIterator<Item = u64>) -> Self {
        let settings = Settings {
            tick: Duration::from_millis(10),
            stall_timeout: Duration::from_secs(20),
            level: Level::INFO,
            allows_threads: false,
        };
        // A child doesn't need the list of seeds, because its parent tells it which one to run.
        let seeds = seeds.into_iter().take(if child::is_child() { 0 } else { MAX_SEEDS }).collect();
        Simulation { seeds, marks: Vec::new(), settings }
    }

    /// Makes [`Simulation::check`] fail unless each of the given [marks](crate::mark) is reached by at least
    /// one seed.
    pub fn must_reach(mut self, marks: impl IntoIterator<Item: AsRef<str>>) -> Self {
        self.marks.extend(marks.into_iter().map(|mark| mark.as_ref().into()));
        self
    }

    /// Sets the tick, which is how late a timer may fire on a busy machine. The default is 10 ms.
    ///
    /// The tick applies to all machines while random faults are being injected, and always applies to the
    /// servers of [`World::cluster`]. Otherwise, a program's timers are accurate to a millisecond, unless you
    /// call [`World::coarse_timers`]. A shorter tick makes the simulation slower.
    pub fn tick(mut self, tick: Duration) -> Self {
        self.settings.tick = tick;
        self
    }

    /// Sets how long, in real time, a task may spin or block before the run fails. The default is 20 seconds.
    #[doc(alias = "timeout")]
    pub fn patience(mut self, patience: Duration) -> Self {
        self.settings.stall_timeout = patience;
        self
    }

    /// Sets the maximum `tracing` level for your program's events. Events that are more verbose aren't
    /// recorded in the timeline. The default is `INFO`.
    pub fn level(mut self, level: Level) -> Self {
        self.settings.level = level;
        self
    }

    /// Allows programs to start threads. By default, starting a thread fails the run.
    ///
    /// These threads use the real clock and real random numbers, and virtual time doesn't wait for them. A
    /// run that uses threads may therefore not be reproducible.
    pub fn allow_threads(mut self) -> Self {
        self.settings.allows_threads = true;
        self
    }

    /// Runs the scenario with each seed, using all cores, and fails the test if any seed fails.
    ///
    /// The search stops at the first failure. To check that your program is deterministic, every 16th seed
    /// runs twice. That check works only on Linux with glibc, and requires the `libc` feature.
    ///
    /// Two environment variables override the seeds:
    ///
    /// - `ATOMIX_SEEDS=1000..2000` runs that range of seeds instead.
    /// - `ATOMIX_SEED=17` runs only that seed, and prints its whole timeline.
    ///
    /// # Panics
    /// Panics if a seed fails. The message shows the smallest set of faults with which the simulator could
    /// reproduce the failure, the timeline, and a command that replays the run.
    ///
    /// Also panics if two runs with the same seed differ, if no seed reaches a mark that you passed to
    /// [`Simulation::must_reach`], or if there are no seeds.
    #[track_caller]
    pub fn check(self, scenario: impl FnOnce(&mut World) + Send) -> Summary {
        let outcome = child::outcome(&self.settings, scenario, |runner| match self.search(runner) {
            Ok(summary) => Outcome::Passed(summary),
            Err(report) => Outcome::Failed(report),
        });
        match outcome {
            Outcome::Passed(summary) => summary,
            Outcome::Failed(report) => panic!("{report}"),
            Outcome::Ran(_) => panic!("{}", child::OTHER_SIMULATIONS),
        }
    }

    fn search(&self, runner: &Runner) -> Result<Summary, String> {
        if let Some(case) = case::replayed(runner.ordinal())? {
            return search::replay(runner, &case);
        }
        let seeds =
            case::seeds()?.map_or_else(|| self.seeds.clone(), |seeds| seeds.take(MAX_SEEDS).collect());
        if seeds.is_empty() {
            return Err(
                "the simulation has no seeds, so it can't fail; specify a range of seeds such as 0..100"
                    .into(),
            );
        }
        let summary = search::check(runner, &seeds)?;
        let missed = self.marks.iter().filter(|mark| !summary.marks.contains_key(*mark));
        match &missed.map(|mark| format!("`{mark}`")).collect::<Vec<_>>()[..] {
            [] => Ok(summary),
            missed => Err(format!(
                "the `must_reach` check failed because none of the runs reached {}; try more seeds, or \
                 change the scenario\n{summary}",
                missed.join(", ")
            )),
        }
    }

    /// Runs the scenario with every seed, and returns the results in the order of the seeds.
    ///
    /// Unlike [`Simulation::check`], this method continues after a seed fails and doesn't fail the test, so
    /// you must inspect the results yourself. Environment variables don't override the seeds.
    ///
    /// # Panics
    /// Panics if the test executable can't run the simulation.
    #[must_use = "a failed run doesn't fail the test automatically; inspect the returned runs, or use `check`"]
    #[track_caller]
    pub fn run(self, scenario: impl FnOnce(&mut World) + Send) -> Vec<Run> {
        let outcome = child::outcome(&self.settings, scenario, |runner| {
            search::run_all(runner, &Vec::from_iter(self.seeds.iter().copied().map(Case::whole)))
                .map_or_else(Outcome::Failed, Outcome::Ran)
        });
        match outcome {
            Outcome::Ran(runs) => runs,
            Outcome::Failed(report) => panic!("{report}"),
            Outcome::Passed(_) => panic!("{}", child::OTHER_SIMULATIONS),
        }
    }
}
