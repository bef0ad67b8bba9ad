//! Linearizable reads that don't go through the log (§6.4).
//!
//! A *round* is a numbered set of messages to all followers. Every `AppendEntries` carries the number of the
//! latest round, and followers echo it. Once a quorum has responded, the round is *confirmed*, which proves
//! that this server was still the leader when the round started.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use atomix_protocol::{Index, LocalTime, Round};

use crate::Output;
use crate::leader::{Leader, LeaderContext};
use crate::server::Server;

/// A leader's rounds, and the reads that are waiting for confirmation.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The latest round that was started. Reads, heartbeats and all other leadership checks share the same
    /// rounds.
    pub(crate) round: Round,
    /// The latest round that a quorum responded to.
    confirmed: Round,
    /// Whether the latest round still has to be sent to the followers.
    pub(super) unsent: bool,
    /// Reads that aren't assigned to a heartbeat round yet. The leader's lease may confirm them without one.
    pub(crate) waiting: Vec<u64>,
    /// Reads that aren't assigned to a heartbeat round yet, and that need one even if the leader has a lease.
    pub(crate) need_round: Vec<u64>,
    /// Reads whose round has started, in round order.
    pending: VecDeque<Batch>,
    /// How many reads in `waiting` were already counted in `Stats::read_waited_for_own_term`.
    counted: usize,
}

/// The reads that share one round.
#[derive(Debug)]
struct Batch {
    round: Round,
    /// The commit index when the round started, which must be applied before the reads are served.
    index: Index,
    reads: Vec<u64>,
}

impl Reads {
    /// Returns all unconfirmed reads.
    pub(super) fn into_all(self) -> Vec<u64> {
        let pending = self.pending.into_iter().flat_map(|batch| batch.reads);
        pending.chain(self.waiting).chain(self.need_round).collect()
    }

    /// Whether any reads are waiting for responses to a round.
    pub(super) fn are_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    fn begin(&mut self) {
        self.round = self.round.next();
        self.unsent = true;
    }

    /// Records that a quorum responded to `round`, and returns the newly confirmed batches of reads, each
    /// with its read index. Returns `None` if the round was already confirmed.
    fn confirm(&mut self, round: Round) -> Option<Vec<(Index, Vec<u64>)>> {
        if round <= self.confirmed {
            return None;
        }
        self.confirmed = round;
        let known = self.pending.iter().take_while(|batch| batch.round <= round).count();
        Some(self.pending.drain(..known).map(|batch| (batch.index, batch.reads)).collect())
    }
}

impl Leader {
    /// Starts a new round, which the next drain sends.
    pub(super) fn begin_round(&mut self, now: LocalTime) {
        self.reads.begin();
        if self.requests_promises() {
            self.lease.begin(self.reads.round, now);
        }
    }

    /// Returns a round that no follower has received yet, starting one if necessary. The next drain sends it.
    pub(crate) fn unsent_round(&mut self, now: LocalTime) -> Round {
        if !self.reads.unsent {
            self.begin_round(now);
        }
        self.reads.round
    }

    /// Returns the latest time since which the leader has heard from a whole quorum, counting itself. With
    /// five voters, for example, this is the second most recent of the followers' contact times.
    pub(crate) fn quorum_contact(&self, server: &Server, now: LocalTime) -> Option<LocalTime> {
        self.reached(server, now, |p| p.contact)
    }

    /// Whether the leader hasn't heard from a quorum for the minimum election timeout, in which case it must
    /// step down (check-quorum, §6.2).
    pub(super) fn has_lost_quorum(&self, server: &Server, now: LocalTime) -> bool {
        let timeout = server.config.election_timeout.0;
        self.quorum_contact(server, now).is_none_or(|at| now.since(at) >= timeout)
    }

    /// Whether heartbeats ask followers for promises. They stop asking after `TimeoutNow` is sent, because
    /// new promises would block the successor's election.
    pub(super) fn requests_promises(&self) -> bool {
        !self.has_sent_timeout_now()
    }

    /// Returns when the lease expires, or `None` if there is no usable lease. A lease can't be used during a
    /// leadership transfer, or if it was granted under a different configuration.
    pub(crate) fn lease_until(&self, server: &Server) -> Option<LocalTime> {
        let is_of_current_quorum = self.lease.configuration == server.log.configuration().index;
        if !is_of_current_quorum || self.transfer.is_some() {
            return None;
        }
        self.lease.until
    }
}

impl LeaderContext<'_> {
    /// Confirms the waiting reads with the lease where possible, and starts one round for the rest (R1, Q3).
    ///
    /// All reads wait until an entry from this term is committed. Until then, the commit index may be behind
    /// writes that a previous leader acknowledged (§6.4).
    pub(crate) fn begin_read_round(&mut self) {
        let has_lease = self.leader.lease_until(self.server).is_some_and(|until| self.now <= until);
        let reads = &mut self.leader.reads;
        if reads.waiting.is_empty() && reads.need_round.is_empty() {
            return;
        }
        if self.server.commit_index < self.leader.first {
            self.server.stats.read_waited_for_own_term += (reads.waiting.len() - reads.counted) as u64;
            reads.counted = reads.waiting.len();
            return;
        }
        reads.counted = 0;
        let index = self.server.commit_index;
        if has_lease && !reads.waiting.is_empty() {
            let reads = core::mem::take(&mut reads.waiting);
            self.server.counters.reads_confirmed += reads.len() as u64;
            self.server.stats.read_by_lease += reads.len() as u64;
            self.server.outputs.push(Output::ReadsReady { reads, index, lease: true });
        }
        let mut batch = core::mem::take(&mut reads.need_round);
        batch.append(&mut reads.waiting);
        if batch.is_empty() {
            return;
        }
        // A response to an earlier round doesn't prove that this server was still the leader when these reads
        // arrived, so every batch needs a new round.
        self.leader.begin_round(self.now);
        self.leader.reads.pending.push_back(Batch { round: self.leader.reads.round, index, reads: batch });
        self.server.counters.read_rounds += 1;
    }

    /// Confirms the latest round that a quorum responded to, and releases its reads (S6). The leader counts
    /// as having responded to all of its own rounds.
    pub(super) fn confirm_rounds(&mut self) {
        self.extend_lease();
        let current = self.leader.reads.round;
        let Some(round) = self.leader.reached(self.server, current, |p| p.round) else { return };
        let Some(confirmed) = self.leader.reads.confirm(round) else { return };
        self.server.outputs.push(Output::RoundConfirmed { term: self.server.hard_state.term, round });
        for (index, reads) in confirmed {
            self.server.counters.reads_confirmed += reads.len() as u64;
            self.server.outputs.push(Output::ReadsReady { reads, index, lease: false });
        }
    }

    /// Extends the lease to cover the latest round for which a quorum made promises (R3). The leader counts
    /// toward that quorum without making a promise of its own.
    fn extend_lease(&mut self) {
        if self.leader.lease.is_enabled()
            && let Some(round) = self.leader.reached(self.server, self.leader.reads.round, |p| p.promised)
        {
            self.leader.lease.promised(round, self.server.log.configuration().index);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    #[test]
    fn a_round_confirms_itself_and_those_before_once() {
        let mut reads = Reads::default();
        for (read, index) in [(10, 5), (11, 6), (12, 7)] {
            reads.begin();
            reads.pending.push_back(Batch { round: reads.round, index: Index(index), reads: vec![read] });
        }
        assert_eq!(reads.confirm(Round(0)), None);
        assert_eq!(reads.confirm(Round(2)), Some(vec![(Index(5), vec![10]), (Index(6), vec![11])]));
        assert_eq!(reads.confirm(Round(2)), None);
        assert_eq!(reads.confirm(Round(1)), None);
        reads.waiting.push(13);
        assert_eq!(reads.into_all(), [12, 13]);
    }
}
