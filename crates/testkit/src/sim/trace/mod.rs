//! Trace of a run.

use crate::sim::run::settings::Time;

/// Detail of a trace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verbosity {
    /// No lines.
    #[default]
    Silent,
    /// Changes of roles, faults and violations.
    Changes,
    /// All events.
    All,
}

/// The lines so far.
#[derive(Debug)]
pub(crate) struct Trace {
    pub(crate) verbosity: Verbosity,
    pub(crate) lines: Vec<String>,
}

impl Trace {
    /// Adds a line about a change.
    pub(crate) fn change(&mut self, now: Time, text: impl FnOnce() -> String) {
        self.line(Verbosity::Changes, now, text);
    }

    /// Adds a line about any event.
    pub(crate) fn event(&mut self, now: Time, text: impl FnOnce() -> String) {
        self.line(Verbosity::All, now, text);
    }

    fn line(&mut self, from: Verbosity, now: Time, text: impl FnOnce() -> String) {
        if self.verbosity >= from {
            self.lines.push(format!("{:>4}.{:06} {}", now / 1_000_000, now % 1_000_000, text()));
        }
    }
}
