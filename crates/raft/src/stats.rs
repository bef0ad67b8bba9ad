//! Counters of rare events, which let a simulation check that it exercised them.

use atomix_protocol::change::ChangeRefused;

/// How often each rare event has occurred since the server started. Raft's behavior never depends on these
/// counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// A quorum stored an entry from an earlier term, and the leader correctly left it uncommitted (§3.6.2).
    pub old_term_entry_on_majority_uncommitted: u64,
    /// A follower removed entries that conflicted with the leader's (§3.5).
    pub suffix_truncated: u64,
    /// A read waited until the leader's first entry was committed (§6.4).
    pub read_waited_for_own_term: u64,
    /// A heartbeat started a new round while reads were still waiting for an earlier one.
    pub read_round_repeated: u64,
    /// A leader stepped down while it had pending reads or uncommitted commands.
    pub leader_deposed_with_requests: u64,
    /// A server rejected a pre-vote or vote because it was still hearing from a leader (§4.2.3), was bound by
    /// a promise, or was waiting for a slow election.
    pub prevote_refused_sticky: u64,
    /// A leader stepped down because it stopped hearing from a quorum (§6.2).
    pub check_quorum_step_down: u64,
    /// The pipeline to a follower was full (§10.2.2).
    pub window_full: u64,
    /// A received snapshot was installed (§5).
    pub snapshot_installed: u64,
    /// A server stopped waiting for the rest of a snapshot because it lost the sender.
    pub install_aborted: u64,
    /// A different leader continued a partly received snapshot.
    pub install_taken_over: u64,
    /// A leader resumed a snapshot transfer that it or another leader had started earlier.
    pub transfer_resumed: u64,
    /// A follower was sent entries that the newest snapshot covers, instead of the snapshot.
    pub served_from_tail: u64,
    /// A follower started an early pre-vote because the connection to its leader closed.
    pub fast_prevote: u64,
    /// A proposal or received entries were rejected because the in-memory log had reached its limit.
    pub busy: u64,
    /// A server rejected a vote or pre-vote because of a promise or its own lease.
    pub promise_kept: u64,
    /// A follower declined to promise not to vote, because the requested duration was too long to honor after
    /// a restart.
    pub promise_too_long: u64,
    /// A linearizable read was confirmed by the lease.
    pub read_by_lease: u64,
    /// A leadership transfer started (§3.10).
    pub hand_over_begun: u64,
    /// A leadership transfer timed out before the successor was elected.
    pub hand_over_failed: u64,
    /// A leader started a transfer because its disk was hung or much slower than the others, or because its
    /// state machine was hung.
    pub stalled_hand_over: u64,
    /// A leader with a slow disk or a hung state machine stepped down because no successor took over.
    pub stalled_step_down: u64,
    /// A leader started a transfer to a server with a higher priority.
    pub priority_hand_over: u64,
    /// A leader started a transfer because its disk was full.
    pub full_hand_over: u64,
    /// A server withheld a vote or pre-vote because it was repairing a corrupt log.
    pub vote_abstained: u64,
    /// A corrupt log was repaired.
    pub abstention_ended: u64,
    /// A follower turned out to have fewer entries than it had acknowledged.
    pub match_went_back: u64,
    /// A server ignored a message that no correct server sends.
    pub hostile_refused: u64,
    /// A server ignored a message from a removed server.
    pub removed_ignored: u64,
    /// An uncommitted configuration was removed with conflicting entries (§4.1).
    pub configuration_rolled_back: u64,
    /// A leader committed an entry during a joint configuration (§4.3).
    pub committed_while_joint: u64,
    /// A leader completed a membership change that another leader had started.
    pub change_completed_by_another: u64,
    /// A joint configuration that promotes a learner to voter was committed.
    pub learner_promoted: u64,
    /// A leader committed a configuration in which it is no longer a voter (§4.2.2).
    pub leader_removed_itself: u64,
    /// A membership change was rejected, for any reason.
    pub change_refused: u64,
    /// A change was rejected because the leader hadn't committed an entry from its own term yet (§4.1).
    pub change_refused_early: u64,
    /// A change was rejected because another one was in progress.
    pub change_refused_pending: u64,
    /// A change was rejected because it was based on a configuration that was no longer current.
    pub change_refused_changed: u64,
    /// A change was rejected because a learner hadn't caught up (§4.2.1).
    pub change_refused_behind: u64,
    /// A change was rejected because too few of the new voters were responding.
    pub change_refused_no_quorum: u64,
}

impl Stats {
    pub(crate) fn note_refused_change(&mut self, refused: &ChangeRefused) {
        self.change_refused += 1;
        match refused {
            ChangeRefused::NotEstablished => self.change_refused_early += 1,
            ChangeRefused::Pending(_) => self.change_refused_pending += 1,
            ChangeRefused::Changed(_) => self.change_refused_changed += 1,
            ChangeRefused::NotCaughtUp { .. } => self.change_refused_behind += 1,
            ChangeRefused::NoQuorum { .. } => self.change_refused_no_quorum += 1,
            _ => {}
        }
    }
}
