//! A server's counters. Some appear in its status, and the simulator reads the others to check which
//! situations a run exercised.

use atomix_protocol::{EntryId, Index};

/// Counts how often various things have happened since this server started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Commands applied for the first time.
    pub commands_applied: u64,
    /// Retried commands that were answered with a stored response.
    pub answered_from_table: u64,
    /// Queries answered.
    pub queries_answered: u64,
    /// Linearizable reads that this server confirmed as the leader. A follower's request for a read index
    /// counts as one read.
    pub reads_confirmed: u64,
    /// Linearizable reads for which this server, as a follower, received a read index.
    pub follower_reads: u64,
    /// Calls into resources that took a second or more.
    pub slow_calls: u64,
    /// Commands that were queued before being logged, because a call was running or their session had too
    /// much unapplied work.
    pub commands_queued: u64,
    /// Snapshots that this server took and published.
    pub snapshots_taken: u64,
    /// Snapshots that this server received from a leader and installed.
    pub snapshots_installed: u64,
    /// Connections that this server closed because it rejected a frame or handshake, or got no handshake in
    /// time.
    pub frames_refused: u64,
    /// Retries that were answered with the stored response to an earlier leader's entry.
    pub retries_after_failover: u64,
    /// Retries that were answered with the stored response to an entry that was already in the log when this
    /// server started.
    pub retries_after_restart: u64,
    /// Retries that were answered with a stored response that came from a snapshot.
    pub retries_after_snapshot: u64,
    /// Sessions that expired.
    pub sessions_expired: u64,
    /// Times that this server lost its leadership while clients were waiting for a response.
    pub deposed_in_flight: u64,
    /// Times that a client was told about a gap in the sequence numbers of its commands.
    pub gaps: u64,
    /// Commands that were rejected without being logged.
    pub not_logged: u64,
    /// Connections that were closed because their session attached to a newer one.
    pub links_replaced: u64,
    /// Client connections that this server relayed to another server.
    pub relays: u64,
    /// Times that a read had to wait for a log entry or for one of its session's commands to be applied.
    pub reads_waited: u64,
    /// Reads redirected to another server.
    pub reads_redirected: u64,
    /// Local snapshots that were abandoned in favor of one from the leader.
    pub snapshots_abandoned: u64,
    /// Entries proposed to log the cluster time.
    pub time_entries: u64,
    /// Event frames sent to sessions. Each contains one session's events from one log entry.
    pub events_sent: u64,
    /// Event frames that may have been sent before, because their events were published before the session
    /// attached to its current connection.
    pub events_resent: u64,
    /// `Acknowledge` entries that discarded events or stored responses while this server was the leader.
    pub acknowledge_entries: u64,
    /// Sessions that were abandoned while this server was the leader, because their outbox was full or
    /// because they were readers that acknowledged an event too late.
    pub overflows: u64,
    /// Responses that were held until their events were acknowledged.
    pub replies_held: u64,
    /// Background comparisons of all resources that this server completed as the leader.
    pub comparisons: u64,
    /// Resources that this server stopped as the leader because their copies diverged.
    pub stopped_for_differences: u64,
    /// Connections that were rejected because another running process already had the same identity.
    pub duplicate_refused: u64,
    /// Times that this server resumed forming a cluster after an interruption.
    pub bootstrap_resumed: u64,
    /// Joining servers that this server added as the leader.
    pub joins: u64,
    /// Joining servers that this server promoted as the leader.
    pub promotions: u64,
    /// Members with wiped data directories that this server replaced as the leader.
    pub replacements: u64,
    /// Times that this server was admitted to an existing cluster.
    pub taken_in: u64,
    /// Times that this server learned that it was removed from the cluster.
    pub left: u64,
    /// Handshakes that were rejected because the other server has an ID but isn't a member, as after its
    /// removal or replacement.
    pub removed_refused: u64,
    /// Leadership transfers that this server attempted before shutting down.
    pub handed_over_at_shutdown: u64,
    /// Sessions that were asked to resend their commands after a failed leadership transfer.
    pub resumed_after_hand_over: u64,
    /// Linearizable reads that were answered based on the lease, without a round of heartbeats.
    pub reads_by_lease: u64,
    /// Reads that needed a round of heartbeats because their lease expired before they were answered.
    pub reads_too_late: u64,
    /// Commands and requests to open a session that were rejected because a disk was full.
    pub full_refused: u64,
    /// Handshakes and requests that were rejected because of a missing permission, certificate or token.
    pub denied: u64,
    /// The index of the last entry in the log or snapshot when this server started.
    pub(crate) recovered_index: Index,
    /// The last index of the snapshot from which the state was most recently restored.
    pub(crate) restored_index: Index,
    /// The last entry that this server received long after the leader wrote it, because the server was
    /// catching up.
    pub(crate) last_late_entry: EntryId,
}
