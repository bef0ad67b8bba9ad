//! The `TimeoutNow` message, with which the leader transfers leadership to this server (§3.10).

use atomix_protocol::peer::TimeoutNow;
use atomix_protocol::{LocalTime, ServerId};

use crate::Raft;

impl Raft {
    /// Starts an election immediately. No pre-vote is needed, because the leader itself asked for the
    /// election.
    ///
    /// The message is ignored unless it comes from the current term's leader and this server is eligible. It
    /// cancels only the promises up to the round that it carries, so a newer promise also blocks the
    /// election.
    pub(crate) fn on_timeout_now(&mut self, now: LocalTime, from: ServerId, message: &TimeoutNow) {
        let from_leader =
            message.term == self.server.hard_state.term && self.server.leader_view.leader == Some(from);
        let bound = self.is_bound(now, Some((message.term, message.round)));
        if from_leader && !bound && self.as_leader().is_none() && self.server.is_eligible(now) {
            self.start_election(now, Some((from, message.round)));
        }
    }
}
