//! Log repair, during which a server with a corrupt log withholds its vote until a leader has resent the lost
//! entries.
//!
//! The server may have lost entries that it acknowledged, and that a leader counted toward a commit. It
//! therefore neither votes nor campaigns. In all other ways it is a normal follower: it acknowledges what is
//! currently durable, responds to rounds and installs snapshots.
//!
//! This is safe because an acknowledgment makes two guarantees: "I have a copy of this entry" and "I won't
//! vote for a candidate that is missing it". The server broke the first but keeps the second, so any leader
//! elected in the meantime has all committed entries.
//!
//! The repair is complete when both of these conditions hold:
//! - An entry from the current leader's own term is known to be committed.
//! - The log is durable and matches the leader's through the last index that this server may have
//!   acknowledged, or through the end of the leader's log if that is lower.

use atomix_protocol::Index;

use crate::server::Server;

impl Server {
    pub(crate) fn is_repairing(&self) -> bool {
        self.repair_until.is_some()
    }

    /// Records that the current leader's log extends to at least `last`.
    ///
    /// Messages to the previous process were lost when its connections closed. This message was therefore
    /// sent after the restart, and `last` covers everything that the leader had at that point.
    pub(crate) fn record_leader_last_index(&mut self, last: Index) {
        let known = &mut self.leader_view.leader_last_index;
        *known = (*known).max(Some(last));
    }

    /// Whether the conditions for completing a log repair are met (D4).
    pub(crate) fn is_repaired(&self) -> bool {
        let (Some(until), Some(last)) = (self.repair_until, self.leader_view.leader_last_index) else {
            return false;
        };
        // Once the log has an entry from the leader's term, any later entries are from that term too, so the
        // whole log matches the leader's.
        let own_term_committed = self.log.term(self.commit_index) == Some(self.hard_state.term);
        own_term_committed && self.durability.index() >= until.min(last)
    }

    /// Resumes voting if storage has recorded that the repair is complete.
    pub(crate) fn end_repair(&mut self) {
        if self.durability.take_repaired() {
            self.repair_until = None;
            self.stats.abstention_ended += 1;
        }
    }
}
