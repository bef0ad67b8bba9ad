//! Warns once when this member has lacked a leader for longer than an election explains, and reports the end
//! of that (O1).

use core::time::Duration;

use atomix_protocol::{LocalTime, MemberKind};
use atomix_raft::Raft;

use crate::forming::Forming;
use crate::members::presence::REPORT_AFTER;
use crate::node::Node;
use crate::node::membership::Membership;
use crate::output::Notice;
use crate::reports::status;

/// Time that an election with split votes may take: a multiple of the maximum election timeout.
const ELECTIONS: u32 = 5;

/// The current time without a leader.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    since: Option<LocalTime>,
    is_reported: bool,
}

impl Outage {
    /// Looks at the leader. It needs no deadline, because an idle driver still has a turn in each second.
    pub(crate) fn observe(&mut self, node: &mut Node, forming: &Forming) {
        let (Membership::Member { .. }, Some(raft)) = (&node.membership, &node.raft) else {
            // A server that joins, was removed or has a failed disk logs that instead.
            *self = Outage::default();
            return;
        };
        if is_in_contact(node, raft) {
            if let Outage { since: Some(since), is_reported: true } = core::mem::take(self) {
                node.notice(Notice::OutageEnded { time: node.now.since(since), leader: node.known_leader() });
            }
            return;
        }
        // A restored server has its own warning.
        if self.is_reported || forming.why_restored_waits(node).is_some() {
            return;
        }
        let time = node.now.since(*self.since.get_or_insert(node.now));
        if time >= patience(node, raft) {
            self.is_reported = true;
            node.notice(Notice::Outage {
                time,
                reason: status::why_no_leader(node, is_fixed_reserve(node, raft)),
            });
        }
    }
}

/// Returns whether this member knows a leader. A reserve with a fixed role never does, so any member will do.
fn is_in_contact(node: &Node, raft: &Raft) -> bool {
    node.known_leader().is_some() || (is_fixed_reserve(node, raft) && !node.peers.outgoing.is_empty())
}

fn is_fixed_reserve(node: &Node, raft: &Raft) -> bool {
    let is_reserve = node.record(raft.server()).is_some_and(|own| own.kind == MemberKind::Reserve);
    is_reserve && !node.is_managed_reserve()
}

/// Returns the time without a leader that deserves a warning. Without a majority, no election will end it.
fn patience(node: &Node, raft: &Raft) -> Duration {
    let can_elect = raft.is_majority(|server| server == raft.server() || node.peers.reaches(server));
    if can_elect { REPORT_AFTER.max(node.options.raft.election_timeout.1 * ELECTIONS) } else { REPORT_AFTER }
}
