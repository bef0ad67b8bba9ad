//! Linearizable reads without a log entry, and the rounds of heartbeats that confirm them (§6.4).

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use atomix_protocol::{Index, LocalTime, Round};

use crate::Output;
use crate::leader::{Leader, LeaderContext};
use crate::server::Server;

/// A leader's rounds, and the reads that wait for one.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The last round begun. Every check that this server still leads uses the same rounds.
    pub(crate) round: Round,
    /// The last round that a quorum answered.
    confirmed: Round,
    /// A round was begun and not sent yet.
    pub(super) unsent: bool,
    /// Reads without a round that the lease may confirm.
    pub(crate) waiting: Vec<u64>,
    /// Reads without a round that need one.
    pub(crate) need_round: Vec<u64>,
    /// Reads whose round has begun, in the order of the rounds.
    pending: VecDeque<Batch>,
    /// How many of `waiting` are already counted as waiting for the leader's no-op.
    counted: usize,
}

/// The reads of one drain.
#[derive(Debug)]
struct Batch {
    round: Round,
    /// Commit index when the round began: what the reads must see.
    index: Index,
    reads: Vec<u64>,
}

impl Reads {
    /// Returns all unconfirmed reads.
    pub(super) fn into_all(self) -> Vec<u64> {
        let pending = self.pending.into_iter().flat_map(|batch| batch.reads);
        pending.chain(self.waiting).chain(self.need_round).collect()
    }

    /// Whether reads wait for the answers to a round.
    pub(super) fn are_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    fn begin(&mut self) {
        self.round = self.round.next();
        self.unsent = true;
    }

    /// Records that a quorum answered `round`. Returns the reads that this confirms, each batch with the
    /// index that it must see, or `None` if the round was confirmed before.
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
    /// Begins a round, which the next drain sends.
    pub(super) fn begin_round(&mut self, now: LocalTime) {
        self.reads.begin();
        if self.requests_promises() {
            self.lease.begin(self.reads.round, now);
        }
    }

    /// Returns a round that no follower has got yet. The next drain sends it.
    pub(crate) fn unsent_round(&mut self, now: LocalTime) -> Round {
        if !self.reads.unsent {
            self.begin_round(now);
        }
        self.reads.round
    }

    /// Returns when this leader last heard a quorum, itself included.
    pub(crate) fn quorum_contact(&self, server: &Server, now: LocalTime) -> Option<LocalTime> {
        self.reached(server, now, |p| p.contact)
    }

    /// Whether no quorum has answered for the minimum election timeout. The leader then steps down
    /// (check-quorum, §6.2).
    pub(super) fn has_lost_quorum(&self, server: &Server, now: LocalTime) -> bool {
        let timeout = server.config.election_timeout.0;
        self.quorum_contact(server, now).is_none_or(|at| now.since(at) >= timeout)
    }

    /// Whether heartbeats request promises. After a TimeoutNow they don't: its receiver could not win against
    /// new promises.
    pub(super) fn requests_promises(&self) -> bool {
        !self.has_sent_timeout_now()
    }

    /// Returns until when this leader may answer reads without a round, if it has a lease.
    pub(crate) fn lease_until(&self, server: &Server) -> Option<LocalTime> {
        let is_of_current_quorum = self.lease.configuration == server.log.configuration().index;
        if !is_of_current_quorum || self.transfer.is_some() {
            return None;
        }
        self.lease.until
    }
}

impl LeaderContext<'_> {
    /// Begins one round for all reads since the last drain, except those that the lease confirms (R1, Q3).
    ///
    /// The reads wait until an entry of this term is committed. Before that, the commit index may lag behind
    /// what an earlier leader answered (§6.4).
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
        // An answer to an earlier round does not show that this server still leads, so every batch needs a
        // new round.
        self.leader.begin_round(self.now);
        self.leader.reads.pending.push_back(Batch { round: self.leader.reads.round, index, reads: batch });
        self.server.counters.read_rounds += 1;
    }

    /// Confirms the latest round that a quorum has answered, and its reads. The leader has answered every
    /// round that it began (S6).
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

    /// Extends the lease by the promises of a quorum. The leader itself needs no promise while it leads (R3).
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
