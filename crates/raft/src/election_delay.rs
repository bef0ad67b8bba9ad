//! Delays that let an election finish on slow disks (D7).
//!
//! The candidate syncs its vote, and then each voter syncs its own. If that takes longer than an election
//! timeout, each election would be replaced by the next one before it could finish. A server whose own vote
//! was slow to write therefore gives the others time to write theirs. During that time, it neither campaigns
//! nor grants pre-votes.
//!
//! These rules only delay elections, so safety doesn't depend on them. They apply only to writes that take
//! longer than a heartbeat interval.

use core::time::Duration;

use atomix_protocol::{LocalTime, ServerId};

use crate::server::Server;

/// How long to wait for the other votes, as a multiple of the time that this server took to write its own
/// vote. The factor allows for a voter that has to finish another write first.
const VOTES: u32 = 2;
/// Limits the wait for other votes to this multiple of the previous write's duration, because one slow write
/// doesn't prove that the disk is slow. `await_other_votes` also applies a minimum.
const EARLIER_WRITES: u32 = 4;
/// Limits the wait for other votes to this multiple of the maximum election timeout, because the disks may
/// have recovered in the meantime.
const MAX_WAIT: u32 = 20;

/// The state of a server's wait for the current term's election to finish.
#[derive(Debug, Default)]
pub(crate) struct ElectionDelay {
    /// The time when this server stops waiting for the other servers' votes.
    until: LocalTime,
    /// Whether the candidate started another pre-vote while this server was still writing its vote for that
    /// candidate.
    has_candidate_retried: bool,
}

impl Server {
    pub(crate) fn is_vote_durable(&self) -> bool {
        self.durability.hard_state() == self.hard_state
    }

    /// Whether this server is waiting for the current term's election, which is delayed by slow disks but may
    /// still produce a leader.
    pub(crate) fn awaits_election(&self, now: LocalTime) -> bool {
        let is_slow = self.durability.outstanding_for(now).is_some_and(|time| time > self.config.heartbeat);
        let writes_vote = is_slow && !self.is_vote_durable();
        self.leader_view.leader.is_none() && (writes_vote || now < self.leader_view.election_delay.until)
    }

    /// Records that `from` requested a pre-vote for a newer term.
    ///
    /// If this server voted for `from`, that candidate's election has timed out, so this server stops waiting
    /// for it.
    pub(crate) fn note_pre_vote(&mut self, from: ServerId) {
        if self.hard_state.voted_for == Some(from) {
            let has_candidate_retried = !self.is_vote_durable();
            self.leader_view.election_delay = ElectionDelay { until: LocalTime::ZERO, has_candidate_retried };
        }
    }

    /// Delays the next election if writing the term and vote was slow. `took` is the duration of that write.
    pub(crate) fn await_other_votes(&mut self, now: LocalTime, took: Duration) {
        if took <= self.config.heartbeat || self.leader_view.leader.is_some() {
            return;
        }
        if self.leader_view.election_delay.has_candidate_retried {
            // The candidate timed out while we were writing our vote. If it runs an older version, it ignores
            // late votes and would keep campaigning forever, so start our own campaign before it tries again.
            // A newer candidate counts our late vote and wins first, and its heartbeat then resets this
            // timer.
            return self.timers.shorten_election_timeout(now, &self.config, &mut self.rng);
        }
        let longest = self.config.election_timeout.1;
        let wait = (took * VOTES).min(self.last_write * EARLIER_WRITES);
        // The randomized election timers keep running during the wait, so the servers don't all campaign at
        // the same moment when it is over.
        self.leader_view.election_delay.until = now + wait.clamp(took.min(longest), longest * MAX_WAIT);
    }
}
