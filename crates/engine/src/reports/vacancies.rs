//! Votes that the cluster has had, still wants, and lacks (O3).
//!
//! A configuration does not tell a cluster that has shrunk from one that has yet to grow. So before the leader
//! goes below the wanted voters, it logs their current number as a record among the levels, which all releases
//! keep without reading it. If the change is lost, the record is still true.

use atomix_protocol::ClusterId;
use atomix_protocol::change::Change;
use atomix_protocol::session::{RaiseLevel, SessionEntry};

use crate::autopilot::wanted_voters;
use crate::node::Node;

/// Returns the name of the record. It has the cluster's id, because a restored cluster grows anew.
fn name_of(cluster: ClusterId) -> String {
    // Logs store this name and other versions match on it, so never reword it.
    format!("(voters) {:x}", cluster.0)
}

/// Logs the number of voters, if a change is about to lower it below the wanted one.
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
        // The change may save the majority, so it goes ahead even if the log has no room for the record.
        let _ = node.propose(entry.encode(), Some(decided_in));
    }
}

/// Returns the number of vacant votes. A cluster with fixed roles has none, since it has no wanted number.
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
