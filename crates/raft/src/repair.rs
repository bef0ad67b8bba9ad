//! Repair of a corrupt log. Until it is complete the server does not vote.
//!
//! The server acknowledged entries that it has lost, and a leader may have counted those copies. So for
//! elections it counts as down: it neither votes nor campaigns. Otherwise it acts as a follower: it
//! acknowledges what is durable now, answers rounds, and installs snapshots.
//!
//! This is safe. An acknowledgement means "I hold a copy" and "I vote for no candidate without this entry".
//! The copy is lost, but the second part still holds. So every leader elected meanwhile has the committed
//! entries.
//!
//! The repair is complete under two conditions:
//! - An entry of the current leader's own term is known to be committed.
//! - This log agrees durably with the leader's, through the last index that was ever acknowledged or through
//!   the leader's last one.

use atomix_protocol::Index;

use crate::server::Server;

impl Server {
    pub(crate) fn is_repairing(&self) -> bool {
        self.repair_until.is_some()
    }

    /// Records that the log of this term's leader reaches at least `last`.
    ///
    /// Messages to an earlier process ended with its links. So `last` covers everything that the leader had
    /// at the restart.
    pub(crate) fn record_leader_last_index(&mut self, last: Index) {
        let known = &mut self.leader_view.leader_last_index;
        *known = (*known).max(Some(last));
    }

    /// Whether the corrupt log is whole again (D4).
    pub(crate) fn is_repaired(&self) -> bool {
        let (Some(until), Some(last)) = (self.repair_until, self.leader_view.leader_last_index) else {
            return false;
        };
        // Entries after one of the leader's own term belong to that term as well, so all of them agree with
        // the leader's log.
        let own_term_committed = self.log.term(self.commit_index) == Some(self.hard_state.term);
        own_term_committed && self.durability.index() >= until.min(last)
    }

    /// Votes again once the disk has recorded the end of the repair.
    pub(crate) fn end_repair(&mut self) {
        if self.durability.take_repaired() {
            self.repair_until = None;
            self.stats.abstention_ended += 1;
        }
    }
}
