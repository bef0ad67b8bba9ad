//! Counters of a server. The status shows some of them. A simulator reads the others, to see which cases a
//! run has tested.

use atomix_protocol::{EntryId, Index};

/// How often each case has occurred since this server started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Commands applied for the first time.
    pub commands_applied: u64,
    /// Retries answered with a kept reply.
    pub answered_from_table: u64,
    /// Queries answered.
    pub queries_answered: u64,
    /// Linearizable reads that this leader has confirmed. A follower's request counts as one.
    pub reads_confirmed: u64,
    /// Linearizable reads for which this follower has got a read index.
    pub follower_reads: u64,
    /// Calls of resources that have taken a second or more.
    pub slow_calls: u64,
    /// Commands that have waited before the log, for the end of a call or for their session's turn.
    pub commands_queued: u64,
    /// Own snapshots published.
    pub snapshots_taken: u64,
    /// Received snapshots in use.
    pub snapshots_installed: u64,
    /// Frames that violated the protocol.
    pub frames_refused: u64,
    /// Retries answered with the reply to an entry of an earlier leader.
    pub retries_after_failover: u64,
    /// Retries answered with the reply to an entry that was in the log when this server started.
    pub retries_after_restart: u64,
    /// Retries answered with a reply from a snapshot.
    pub retries_after_snapshot: u64,
    /// Sessions that have expired.
    pub sessions_expired: u64,
    /// Times that this server lost leadership while clients waited for a reply.
    pub deposed_in_flight: u64,
    /// Gaps in the sequence of a session's commands that were reported to its client.
    pub gaps: u64,
    /// Commands refused before they were logged.
    pub not_logged: u64,
    /// Links of a session that a later link has replaced.
    pub links_replaced: u64,
    /// Connections of clients that this server has relayed to another one.
    pub relays: u64,
    /// Reads that had to wait for an entry, or for a command of their session.
    pub reads_waited: u64,
    /// Reads redirected to another server.
    pub reads_redirected: u64,
    /// Own snapshots abandoned for a received one.
    pub snapshots_abandoned: u64,
    /// Entries proposed to log the cluster time.
    pub time_entries: u64,
    /// Indexes with events that were sent to sessions.
    pub events_sent: u64,
    /// Those of them that were published before the link was attached that carried them.
    pub events_resent: u64,
    /// Applied acknowledgements that removed events, while this server led.
    pub acknowledge_entries: u64,
    /// Sessions given up for a full outbox, while this server led.
    pub overflows: u64,
    /// Replies that waited for acknowledgements of events.
    pub replies_held: u64,
    /// Complete comparisons of all resources, while this server led.
    pub comparisons: u64,
    /// Resources that this leader has stopped because their copies differed.
    pub stopped_for_differences: u64,
    /// Processes refused because an older live process has the same identity.
    pub duplicate_refused: u64,
    /// Times that this server continued the interrupted forming of a cluster.
    pub bootstrap_resumed: u64,
    /// Joining servers that this leader has added.
    pub joins: u64,
    /// Joining servers that this leader has promoted.
    pub promotions: u64,
    /// Records of wiped servers that this leader has replaced.
    pub replacements: u64,
    /// Times that this server became a member of a cluster that it had joined.
    pub taken_in: u64,
    /// Times that this server learned of its removal.
    pub left: u64,
    /// Refused handshakes of removed servers, or of directories in their place.
    pub removed_refused: u64,
    /// Leadership transfers before a shutdown.
    pub handed_over_at_shutdown: u64,
    /// Sessions whose commands were delayed by a failed leadership transfer.
    pub resumed_after_hand_over: u64,
    /// Linearizable reads answered under the lease alone.
    pub reads_by_lease: u64,
    /// Reads that were too late for the lease. A heartbeat round confirmed them.
    pub reads_too_late: u64,
    /// Commands and openings of sessions refused because a disk was full.
    pub full_refused: u64,
    /// Handshakes and requests refused for a missing right, certificate or token.
    pub denied: u64,
    /// Last entry in the log or in the snapshot when this server started.
    pub(crate) recovered_index: Index,
    /// Last entry in the snapshot from which the state was last restored.
    pub(crate) restored_index: Index,
    /// Last entry that this server got long after the leader wrote it, because the server was catching up.
    pub(crate) last_late_entry: EntryId,
}
