//! Runs many seeds, repeats some of them, and reports a failure.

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

/// Maximum number of seeds of one simulation. They would take days.
const MAX_SEEDS: usize = 10_000_000;

/// A test that runs one scenario with many seeds.
///
/// Each seed runs in a new process of the test's executable, which calls the test function again. So code
/// before the simulation runs once for each seed, and the scenario can't change variables of the test
/// function.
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
#[must_use = "a simulation runs only in `check` or `run`"]
pub struct Simulation {
    seeds: Vec<u64>,
    marks: Vec<String>,
    settings: Settings,
}

/// Settings of each run.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) tick: Duration,
    pub(crate) stall_timeout: Duration,
    pub(crate) level: Level,
    pub(crate) allows_threads: bool,
}

impl Simulation {
    /// Returns a simulation with one run for each seed. It takes the first ten million, so the range may be
    /// endless.
    pub fn seeds(seeds: impl IntoIterator<Item = u64>) -> Self {
        let settings = Settings {
            tick: Duration::from_millis(10),
            stall_timeout: Duration::from_secs(20),
            level: Level::INFO,
            allows_threads: false,
        };
        // A child gets its seed from its parent.
        let seeds = seeds.into_iter().take(if child::is_child() { 0 } else { MAX_SEEDS }).collect();
        Simulation { seeds, marks: Vec::new(), settings }
    }

    /// Lets [`Simulation::check`] fail unless some seed reaches each of these [marks](crate::mark).
    pub fn must_reach(mut self, marks: impl IntoIterator<Item: AsRef<str>>) -> Self {
        self.marks.extend(marks.into_iter().map(|mark| mark.as_ref().into()));
        self
    }

    /// Sets how late a timer may fire under drawn faults, and in the servers of [`World::cluster`]. The
    /// default is 10 ms. At other times, the timers of programs are exact to a millisecond. A shorter tick is
    /// slower.
    pub fn tick(mut self, tick: Duration) -> Self {
        self.settings.tick = tick;
        self
    }

    /// Sets the timeout, in real time, after which a task that spins or blocks fails the run. The default is
    /// 20 seconds.
    #[doc(alias = "timeout")]
    pub fn patience(mut self, patience: Duration) -> Self {
        self.settings.stall_timeout = patience;
        self
    }

    /// Sets the most verbose level of the program's `tracing` events that the timeline has. The default is
    /// `INFO`.
    pub fn level(mut self, level: Level) -> Self {
        self.settings.level = level;
        self
    }

    /// Lets programs start threads, which otherwise fails the run. Such threads have the real clock and real
    /// random numbers, and virtual time does not wait for them. So the run may not replay.
    pub fn allow_threads(mut self) -> Self {
        self.settings.allows_threads = true;
        self
    }

    /// Runs the seeds until one fails, on all cores. Every 16th seed runs twice, to check that the program
    /// replays. That check needs the feature `libc`, and Linux with glibc.
    ///
    /// The variable `ATOMIX_SEEDS=1000..2000` replaces the seeds. `ATOMIX_SEED=17` runs one seed, and prints
    /// its whole timeline.
    ///
    /// # Panics
    /// If a seed fails: with the fewest faults that the simulator finds for it, its timeline, and the command
    /// that replays it. Also if two runs of a seed differ, or no seed reaches a mark of
    /// [`Simulation::must_reach`].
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
                "the simulation has no seeds, so it can't fail: give it a range such as 0..100".into()
            );
        }
        let summary = search::check(runner, &seeds)?;
        let missed = self.marks.iter().filter(|mark| !summary.marks.contains_key(*mark));
        match &missed.map(|mark| format!("`{mark}`")).collect::<Vec<_>>()[..] {
            [] => Ok(summary),
            missed => Err(format!(
                "no seed reaches {}: run more seeds, or change the scenario\n{summary}",
                missed.join(", ")
            )),
        }
    }

    /// Runs all seeds, also after one has failed, and returns their runs in order. Variables of the
    /// environment don't change the seeds.
    ///
    /// # Panics
    /// If the test's executable can't run the simulation.
    #[must_use = "a run that has failed does not fail the test: look at the runs, or use `check`"]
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
