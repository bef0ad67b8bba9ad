//! The results of simulations.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The result of running a scenario with one seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Run {
    /// The seed that this run used.
    pub seed: u64,
    /// The reason why the run failed, or `None` if it passed.
    pub failure: Option<Failure>,
    /// The amount of virtual time that the run covered.
    pub time: Duration,
    /// The number of random faults that the seed chose.
    pub faults: u32,
    /// A hash of all packets, disk jobs and timeline lines, including their times. Two runs with the same
    /// seed have the same digest.
    pub digest: u64,
    /// A chronological record of the run's faults, `tracing` events, and process starts and exits.
    pub timeline: Vec<Line>,
    /// The number of times that the run reached each [mark](crate::mark).
    pub marks: BTreeMap<String, u64>,
}

/// The reason why a run failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Failure {
    /// The panic message, or the simulator's description of the failure.
    pub message: String,
    /// The file and line of the panic, or `None` if the failure wasn't a panic.
    pub place: Option<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.place.as_ref().map_or(Ok(()), |place| write!(f, " ({place})"))
    }
}

/// One event in the timeline of a [`Run`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Line {
    /// The virtual time since the run started, regardless of what the machine's own clock showed.
    pub time: Duration,
    /// The name of the machine on which the event happened, or an empty string for the test's own code.
    pub machine: String,
    /// Where the line came from.
    pub source: Source,
    /// A description of the event.
    pub text: String,
    /// The run's digest up to and including this line.
    pub(crate) digest: u64,
}

/// The origin of a [`Line`] in a run's timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Source {
    /// A `tracing` event from your program.
    Program,
    /// A `tracing` event from Atomix. These lines are printed only when you replay a seed.
    Library,
    /// A report from the simulator, such as a process start, the end of a fault, a new leader or an expired
    /// session.
    World,
    /// The start of a fault.
    Fault,
    /// The failure of the run.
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
        // Indent continuation lines and escape control characters, so that a program's output can't look like
        // a separate event or send commands to the terminal.
        self.text.chars().try_for_each(|character| match character {
            '\n' => write!(f, "\n{:18}", ""),
            control if control.is_control() => write!(f, "{}", control.escape_debug()),
            other => f.write_char(other),
        })
    }
}

/// The totals for a simulation that passed, added up over all of its runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The total virtual time that the runs covered.
    pub time: Duration,
    /// The total number of random faults that the seeds chose.
    pub faults: u64,
    /// The number of times that the runs reached each [mark](crate::mark). This includes the marks that the
    /// simulator sets itself, such as `fault: Pause`.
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
