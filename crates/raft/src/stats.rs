//! Counters of rare events, so that a simulation can tell whether it has covered them.

use atomix_protocol::change::ChangeRefused;

/// Number of occurrences of rare events since the start. No decision depends on them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// A quorum held an entry of an earlier term, and the leader did not commit it by counting copies
    /// (§3.6.2).
    pub old_term_entry_on_majority_uncommitted: u64,
    /// A follower removed entries that conflicted with the leader's (§3.5).
    pub suffix_truncated: u64,
    /// A read waited until the leader's first entry was committed (§6.4).
    pub read_waited_for_own_term: u64,
    /// The next heartbeat began a new round because the round of a read was not confirmed yet.
    pub read_round_repeated: u64,
    /// A leader stepped down while reads or commands waited.
    pub leader_deposed_with_requests: u64,
    /// A server refused a pre-vote or vote because it still heard a leader (§4.2.3).
    pub prevote_refused_sticky: u64,
    /// A leader stepped down because no quorum answered (§6.2).
    pub check_quorum_step_down: u64,
    /// The pipeline to a follower was full (§10.2.2).
    pub window_full: u64,
    /// A received snapshot was installed (§5).
    pub snapshot_installed: u64,
    /// A server lost the sender of a snapshot between two chunks.
    pub install_aborted: u64,
    /// Another leader continued to send a snapshot.
    pub install_taken_over: u64,
    /// A leader continued a transfer that it or another leader had begun earlier.
    pub transfer_resumed: u64,
    /// A follower got entries that the newest snapshot covers, and so needed no snapshot.
    pub served_from_tail: u64,
    /// A follower started an early pre-vote because the link to its leader closed.
    pub fast_prevote: u64,
    /// A proposal or received entries were refused because the log in memory had reached its limit.
    pub busy: u64,
    /// A server refused a vote or pre-vote because of a promise to the leader.
    pub promise_kept: u64,
    /// A server declined a promise that it could not keep across a restart.
    pub promise_too_long: u64,
    /// A linearizable read was confirmed by the lease.
    pub read_by_lease: u64,
    /// A transfer of leadership began (§3.10).
    pub hand_over_begun: u64,
    /// The successor was not elected in time.
    pub hand_over_failed: u64,
    /// A leader handed over because its disk was much slower than others, or hung.
    pub stalled_hand_over: u64,
    /// A leader stepped down because that hand-over failed.
    pub stalled_step_down: u64,
    /// A leader handed over to a server of higher priority.
    pub priority_hand_over: u64,
    /// A leader handed over because its disk was full.
    pub full_hand_over: u64,
    /// A server did not vote because it was repairing a corrupt log.
    pub vote_abstained: u64,
    /// A corrupt log was repaired.
    pub abstention_ended: u64,
    /// A follower held less than it had acknowledged.
    pub match_went_back: u64,
    /// A server ignored a message that no correct server sends.
    pub hostile_refused: u64,
    /// A server ignored a message of a removed server.
    pub removed_ignored: u64,
    /// An uncommitted configuration was removed with conflicting entries (§4.1).
    pub configuration_rolled_back: u64,
    /// A leader committed an entry during a joint configuration (§4.3).
    pub committed_while_joint: u64,
    /// A leader completed a change that another leader had begun.
    pub change_completed_by_another: u64,
    /// A learner became a voter, and the change was committed.
    pub learner_promoted: u64,
    /// A leader committed a configuration that excludes itself (§4.2.2).
    pub leader_removed_itself: u64,
    /// A change was refused, for any reason.
    pub change_refused: u64,
    /// A change was refused because the leader had not committed an entry of its term yet (§4.1).
    pub change_refused_early: u64,
    /// A change was refused because another one was in progress.
    pub change_refused_pending: u64,
    /// A change was refused because it expected another configuration.
    pub change_refused_changed: u64,
    /// A change was refused because a learner had not caught up (§4.2.1).
    pub change_refused_behind: u64,
    /// A change was refused because too few of the new voters answered.
    pub change_refused_no_quorum: u64,
}

/// Earlier name of [`Stats`].
#[deprecated(note = "use `Stats`")]
pub type Marks = Stats;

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
