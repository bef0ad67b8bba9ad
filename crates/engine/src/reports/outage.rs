//! Warns once when this member has been without a leader for longer than an election should take, and reports
//! when it has a leader again (O1).

use core::time::Duration;

use atomix_protocol::LocalTime;
use atomix_raft::Raft;

use crate::forming::Forming;
use crate::members::presence::REPORT_AFTER;
use crate::node::Node;
use crate::node::membership::Membership;
use crate::output::Notice;
use crate::reports::status;

/// How long an election with split votes may take, as a multiple of the maximum election timeout.
const ELECTIONS: u32 = 5;

/// Tracks the current period without a leader.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    since: Option<LocalTime>,
    is_reported: bool,
}

impl Outage {
    /// Checks whether an outage should be reported or has ended. This needs no timer, because even an idle
    /// driver runs its event loop once a second.
    pub(crate) fn observe(&mut self, node: &mut Node, forming: &Forming) {
        let (Membership::Member { .. }, Some(raft)) = (&node.membership, &node.raft) else {
            // A server that is joining, was removed or has a failed disk reports that condition instead.
            *self = Outage::default();
            return;
        };
        if is_in_contact(node) {
            if let Outage { since: Some(since), is_reported: true } = core::mem::take(self) {
                node.notice(Notice::OutageEnded { time: node.now.since(since), leader: node.known_leader() });
            }
            return;
        }
        // Warn only once, and not at all for a restored server that is waiting, which has its own warning.
        if self.is_reported || forming.why_restored_waits(node).is_some() {
            return;
        }
        let time = node.now.since(*self.since.get_or_insert(node.now));
        if time >= patience(node, raft) {
            self.is_reported = true;
            node.notice(Notice::Outage { time, reason: status::why_no_leader(node, is_fixed_reserve(node)) });
        }
    }
}

/// Returns whether this member knows a leader. A reserve member with a fixed role never does, so it only
/// needs to reach any other member.
fn is_in_contact(node: &Node) -> bool {
    node.known_leader().is_some() || (is_fixed_reserve(node) && !node.peers.outgoing.is_empty())
}

fn is_fixed_reserve(node: &Node) -> bool {
    node.is_reserve() && !node.is_managed_reserve()
}

/// Returns how long to wait without a leader before warning. The wait allows time for an election only if
/// this server can reach a majority of the voters.
fn patience(node: &Node, raft: &Raft) -> Duration {
    let can_elect = raft.is_majority(|server| server == raft.server() || node.peers.reaches(server));
    if can_elect { REPORT_AFTER.max(node.options.raft.election_timeout.1 * ELECTIONS) } else { REPORT_AFTER }
}
