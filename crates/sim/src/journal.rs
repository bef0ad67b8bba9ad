//! The record of a run: its timeline of events, the marks (named situations of interest) that it reached, and
//! a hash for comparing it with other runs.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shared::{State, state};
use crate::{Line, Source};

#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) timeline: Vec<Line>,
    pub(crate) marks: BTreeMap<String, u64>,
    /// A hash of all packets, disk jobs and timeline lines so far, including their times.
    pub(crate) digest: u64,
    /// The number of random faults chosen so far. This includes faults that were skipped to find a smaller
    /// run that still fails.
    pub(crate) drawn: u32,
    /// Whether any fault has been injected yet.
    pub(crate) has_faults: bool,
    /// The names of the `tracing` spans that the running code is inside, with the innermost last.
    pub(crate) spans: Vec<&'static str>,
    /// A panic doesn't fail the run if its message contains one of these strings.
    pub(crate) tolerated: Vec<String>,
}

impl State {
    /// Adds an event to the digest.
    pub(crate) fn note(&mut self, what: u64, bytes: &[u8]) {
        let digest = &mut self.journal.digest;
        for word in [self.now, what, crc32c::crc32c(bytes).into()] {
            *digest = (digest.rotate_left(23) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        }
    }

    /// Adds a line to the timeline.
    pub(crate) fn say(&mut self, machine: Option<usize>, source: Source, text: String) {
        self.note(0, text.as_bytes());
        self.journal.has_faults |= source == Source::Fault;
        let machine = machine.map(|machine| self.machines[machine].name.clone()).unwrap_or_default();
        let time = Duration::from_micros(self.now);
        let digest = self.journal.digest;
        self.journal.timeline.push(Line { time, machine, source, text, digest });
    }

    pub(crate) fn mark(&mut self, name: &str) {
        match self.journal.marks.get_mut(name) {
            Some(count) => *count += 1,
            None => _ = self.journal.marks.insert(name.into(), 1),
        }
    }
}

/// Sets a mark called `name`, which records that the current run reached a situation that you want to test.
///
/// A test proves nothing about a situation that it never reaches. Set a mark where the situation occurs, and
/// pass the same name to [`Simulation::must_reach`](crate::Simulation::must_reach). The test then fails if no
/// seed reaches the mark.
///
/// ```
/// # use atomix_sim::{Simulation, mark};
/// Simulation::seeds(0..20).must_reach(["heads"]).check(|world| {
///     if world.random(0..2) == 0 {
///         mark("heads");
///     }
/// });
/// ```
pub fn mark(name: &str) {
    let mut state = state();
    if !state.runs_dead_code() {
        state.mark(name);
    }
}

/// Returns the virtual time that has passed since the run started.
///
/// Each simulated machine has its own clock, and these clocks can disagree. This function is independent of
/// them, so you can use it to compare the times of events on different machines.
#[must_use]
pub fn now() -> Duration {
    Duration::from_micros(state().now)
}
