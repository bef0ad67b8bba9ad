//! Counts *vacancies*, which are voters that the cluster used to have and still wants, but is now missing
//! (O3).
//!
//! A configuration doesn't show whether a cluster has shrunk or has yet to grow. Before the leader reduces
//! the voters below the configured number, it therefore logs how many there are. That record is stored among
//! the feature versions, which every release preserves without interpreting them. It remains true even if the
//! membership change is never committed.

use atomix_protocol::ClusterId;
use atomix_protocol::change::Change;
use atomix_protocol::session::{RaiseLevel, SessionEntry};

use crate::autopilot::wanted_voters;
use crate::node::Node;

/// Returns the name under which the log records the former number of voters. The name includes the cluster
/// ID, so that a restored cluster, which has to grow again from scratch, doesn't inherit the record.
fn name_of(cluster: ClusterId) -> String {
    // Logs store this name and other versions match on it, so never reword it.
    format!("(voters) {:x}", cluster.0)
}

/// Records the current number of voters in the log if `change` would reduce it to fewer than the configured
/// number.
pub(crate) fn before_change(node: &mut Node, change: &Change) {
    let (Some(raft), Some(decided_in), Some(wanted)) = (&node.raft, node.leads_in, wanted_voters(node))
    else {
        return;
    };
    let before = raft.configuration().voters().count().min(wanted);
    let plan = raft.plan(node.now, change);
    let shrinks = plan.refused.is_none() && plan.configuration.voters().count() < before;
    let kind = name_of(raft.configuration().cluster);
    if shrinks && usize::from(node.levels.agreed(&kind)) < before {
        let entry = SessionEntry::RaiseLevel(RaiseLevel { kind, level: before as u16, decided_in });
        // The change may be needed to preserve a quorum, so it goes ahead even if the record can't be logged.
        let _ = node.propose(entry.encode(), Some(decided_in));
    }
}

/// Returns the number of vacancies. A cluster with fixed roles has none, because it has no configured number
/// of voters.
pub(crate) fn count(node: &Node) -> u64 {
    let Some((configuration, wanted)) = node.configuration().zip(wanted_voters(node)) else { return 0 };
    let former = usize::from(node.levels.agreed(&name_of(configuration.cluster)));
    former.min(wanted).saturating_sub(configuration.voters().count()) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_that_of_a_record() {
        assert_eq!(name_of(ClusterId(0xab)), "(voters) ab");
        assert!(atomix_protocol::feature::is_record(&name_of(ClusterId(0xab))));
    }
}
