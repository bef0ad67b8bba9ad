//! The results of simulations.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// What happened with one seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// The seed.
    pub seed: u64,
    /// Why the run has failed, if it has.
    pub failure: Option<Failure>,
    /// Simulated time.
    pub time: Duration,
    /// Number of faults that the seed has drawn.
    pub faults: u32,
    /// Hash of all packets, disk jobs and lines, with their times. Two runs of a seed have the same digest.
    pub digest: u64,
    /// Faults, `tracing` events, and starts and ends of processes.
    pub timeline: Vec<Line>,
    /// How often the run has reached each [mark](crate::mark).
    pub marks: BTreeMap<String, u64>,
}

/// Why a run has failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Failure {
    /// The message of a panic, or the simulator's own.
    pub message: String,
    /// File and line of a panic. `None` for other failures.
    pub place: Option<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.place.as_ref().map_or(Ok(()), |place| write!(f, " ({place})"))
    }
}

/// A line of a timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Line {
    /// True time since the run began.
    pub time: Duration,
    /// Name of the machine, or an empty text for the test's own code.
    pub machine: String,
    /// Origin of the line.
    pub source: Source,
    /// What happened.
    pub text: String,
    /// Digest of the run up to this line.
    pub(crate) digest: u64,
}

/// Origin of a [`Line`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Source {
    /// A `tracing` event of the program.
    Program,
    /// A `tracing` event of Atomix. Only a replay prints these.
    Library,
    /// The simulator reports a start, the end of a fault, a new leader or an expired session.
    World,
    /// A fault begins.
    Fault,
    /// The run fails.
    Failure,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self.source {
            Source::Fault => "FAULT ",
            Source::Failure => "FAILED ",
            Source::Program | Source::Library | Source::World => "",
        };
        write!(f, "{:>7.3} {:<9} {label}", self.time.as_secs_f64(), self.machine)?;
        // A program's text must not look like another line, and must not control the terminal.
        self.text.chars().try_for_each(|character| match character {
            '\n' => write!(f, "\n{:18}", ""),
            control if control.is_control() => write!(f, "{}", control.escape_debug()),
            other => f.write_char(other),
        })
    }
}

/// Totals of all runs of a simulation that has passed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    /// Number of seeds.
    pub seeds: u64,
    /// Simulated time.
    pub time: Duration,
    /// Number of drawn faults.
    pub faults: u64,
    /// How often the runs have reached each [mark](crate::mark). The simulator sets marks too, such as
    /// `fault: Pause`.
    pub marks: BTreeMap<String, u64>,
}

impl Summary {
    pub(crate) fn add(&mut self, run: &Run) {
        self.seeds += 1;
        self.time += run.time;
        self.faults += u64::from(run.faults);
        for (name, count) in &run.marks {
            *self.marks.entry(name.clone()).or_default() += count;
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} seeds pass: {} simulated seconds, {} faults",
            self.seeds,
            self.time.as_secs(),
            self.faults
        )?;
        self.marks.iter().try_for_each(|(name, count)| write!(f, "\n{count:>10} {name}"))
    }
}
