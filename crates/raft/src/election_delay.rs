//! Elections on slow disks (D7).
//!
//! The candidate syncs its vote, and then each voter syncs its own. If that takes longer than an election
//! timeout, each election would be replaced by the next one before it ends. So a server whose own vote was
//! slow to write gives the others time for theirs. Meanwhile it neither campaigns nor grants a pre-vote.
//!
//! These rules only delay elections, so safety does not depend on them. They apply only to writes that take
//! longer than a heartbeat.

use core::time::Duration;

use atomix_protocol::{LocalTime, ServerId};

use crate::server::Server;

/// Wait for the other votes, in multiples of the time for the own one. A voter may have to complete another
/// write first.
const VOTES: u32 = 2;
/// Limit on that wait, in multiples of the time for the write before. One slow write makes no slow disk.
const EARLIER_WRITES: u32 = 4;
/// Limit on that wait, in multiples of the maximum election timeout. The disks may have recovered meanwhile.
const MAX_WAIT: u32 = 20;

/// How a server waits for the election of its term.
#[derive(Debug, Default)]
pub(crate) struct ElectionDelay {
    /// End of the wait for the votes of others.
    until: LocalTime,
    /// The candidate asked for the next pre-vote while the vote for it was still being written.
    has_candidate_retried: bool,
}

impl Server {
    pub(crate) fn is_vote_durable(&self) -> bool {
        self.durability.hard_state() == self.hard_state
    }

    /// Whether a slow disk delays the election of this term, which may still have a winner.
    pub(crate) fn awaits_election(&self, now: LocalTime) -> bool {
        let is_slow = self.durability.outstanding_for(now).is_some_and(|time| time > self.config.heartbeat);
        let writes_vote = is_slow && !self.is_vote_durable();
        self.leader_view.leader.is_none() && (writes_vote || now < self.leader_view.election_delay.until)
    }

    /// Records that a server asks for a pre-vote for a later term.
    ///
    /// If that server has this one's vote, it no longer waits for its own election.
    pub(crate) fn note_pre_vote(&mut self, from: ServerId) {
        if self.hard_state.voted_for == Some(from) {
            let has_candidate_retried = !self.is_vote_durable();
            self.leader_view.election_delay = ElectionDelay { until: LocalTime::ZERO, has_candidate_retried };
        }
    }

    /// Delays the next election after a slow write has made term and vote durable.
    pub(crate) fn await_other_votes(&mut self, now: LocalTime, took: Duration) {
        if took <= self.config.heartbeat || self.leader_view.leader.is_some() {
            return;
        }
        if self.leader_view.election_delay.has_candidate_retried {
            // A candidate of an earlier version ignores late votes, and would campaign in vain for ever. So
            // this server campaigns before it. Any other candidate wins first, and its heartbeat ends that.
            return self.timers.shorten_election_timeout(now, &self.config, &mut self.rng);
        }
        let longest = self.config.election_timeout.1;
        let wait = (took * VOTES).min(self.last_write * EARLIER_WRITES);
        // The random election timeouts go on meanwhile, and keep the servers apart afterwards.
        self.leader_view.election_delay.until = now + wait.clamp(took.min(longest), longest * MAX_WAIT);
    }
}
