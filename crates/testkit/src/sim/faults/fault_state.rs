//! Tracks a run's upcoming, active and past faults.

use std::collections::{BTreeMap, BTreeSet};

use crate::sim::devices::network::Node;
use crate::sim::faults::impostor_state::Impostor;
use crate::sim::faults::{Class, PlannedFault, Source, Swarm};
use crate::sim::run::scheduler::Later;
use crate::sim::run::settings::Time;

/// A fault that lasts.
pub(crate) struct ActiveFault {
    pub(crate) class: Class,
    /// The victim. `None` for a partition.
    pub(crate) node: Option<Node>,
    pub(crate) since: Time,
    /// Ends the fault, or begins its next part.
    pub(crate) end: Box<dyn Later>,
}

/// State of all faults that do not belong to a single server.
pub(crate) struct FaultState {
    /// The classes of this run.
    pub(crate) swarm: Swarm,
    /// The single faults to come, by class.
    pub(crate) sources: Vec<Source>,
    /// The single faults so far.
    pub(crate) injected: Vec<PlannedFault>,
    /// Faults that last, by their number.
    pub(crate) active: BTreeMap<u64, ActiveFault>,
    /// Number of the last fault that became active.
    pub(crate) last_number: u64,
    /// Whether faults still happen.
    pub(crate) enabled: bool,
    /// Time at which all faults ended.
    pub(crate) healed_at: Option<Time>,
    /// Servers that stay stopped until all faults end.
    pub(crate) left_out: BTreeSet<Node>,
    /// Whether all servers stay stopped.
    pub(crate) all_stopped: bool,
    /// Seed of the faults after a leader was lost during an expiry.
    pub(crate) lost_leader: Option<u64>,
    pub(crate) impostor: Impostor,
}

impl FaultState {
    pub(crate) fn new(swarm: Swarm, sources: Vec<Source>) -> Self {
        FaultState {
            swarm,
            sources,
            injected: Vec::new(),
            active: BTreeMap::new(),
            last_number: 0,
            enabled: true,
            healed_at: None,
            left_out: BTreeSet::new(),
            all_stopped: false,
            lost_leader: None,
            impostor: Impostor::default(),
        }
    }

    /// Whether the run has this class.
    pub(crate) fn has(&self, class: Class) -> bool {
        self.swarm.has(class)
    }

    /// Whether a fault of this class may happen now.
    pub(crate) fn allows(&self, class: Class) -> bool {
        self.enabled && self.has(class)
    }

    /// Adds a fault that lasts, under the next number.
    pub(crate) fn activate(&mut self, fault: ActiveFault) {
        self.last_number += 1;
        self.active.insert(self.last_number, fault);
    }
}
