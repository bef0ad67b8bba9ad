//! What the caller chooses for a run.

use super::faults::Class;
use super::plan::Plan;
use super::profile::Profile;
use super::trace::Verbosity;
use super::workload::Program;

/// Settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// What is simulated.
    pub profile: Profile,
    /// Minimum number of events.
    pub events: u64,
    /// Detail of the trace.
    pub trace: Verbosity,
    /// Classes of faults that are left out.
    pub without: Vec<Class>,
    /// A plan that replaces the seed's faults. Its profile, seed and length also apply.
    pub plan: Option<Plan>,
    /// A resource of another program.
    pub program: Option<Program>,
}

impl Options {
    /// The default length: 20,000 events for whole servers, 5,000 for Raft alone.
    #[must_use]
    pub fn new(profile: Profile) -> Self {
        let events = if profile == Profile::Full { 20_000 } else { 5_000 };
        Options { profile, events, trace: Verbosity::Silent, without: Vec::new(), plan: None, program: None }
    }
}
