//! TimeoutNow: the leader hands over to this server (§3.10).

use atomix_protocol::peer::TimeoutNow;
use atomix_protocol::{LocalTime, ServerId};

use crate::Raft;

impl Raft {
    /// Starts an election at once, without a pre-vote, since the leader itself hands over.
    ///
    /// The message lifts only the promises through the round that it names. This server ignores the message
    /// if it is from an earlier term, if this server leads, or if it is not eligible.
    pub(crate) fn on_timeout_now(&mut self, now: LocalTime, from: ServerId, message: &TimeoutNow) {
        let from_leader =
            message.term == self.server.hard_state.term && self.server.leader_view.leader == Some(from);
        let bound = self.is_bound(now, Some((message.term, message.round)));
        if from_leader && !bound && self.as_leader().is_none() && self.server.is_eligible(now) {
            self.start_election(now, Some((from, message.round)));
        }
    }
}
