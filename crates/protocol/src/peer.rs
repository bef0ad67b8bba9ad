//! The Raft messages that servers exchange after the handshake.
//!
//! The messages don't identify their sender, because the receiver knows it from the connection. Section and
//! figure numbers refer to Diego Ongaro's dissertation on Raft.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::entry::{Entry, EntryId};
use crate::ids::{Index, Round, Term};
use crate::member::Configuration;
use crate::time::ClusterTime;

/// A Raft message between servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    /// Asks whether the sender could win an election (§9.6).
    PreVote(PreVote),
    /// The response to [`PreVote`].
    PreVoteReply(PreVoteReply),
    /// Requests a vote (§3.4).
    RequestVote(RequestVote),
    /// The response to [`RequestVote`].
    RequestVoteReply(RequestVoteReply),
    /// Replicates log entries, or serves as a heartbeat (§3.5).
    AppendEntries(AppendEntries),
    /// The response to [`AppendEntries`].
    AppendEntriesReply(AppendEntriesReply),
    /// A chunk of a snapshot (Figure 5.3).
    InstallSnapshot(InstallSnapshot),
    /// The response to [`InstallSnapshot`].
    InstallSnapshotReply(InstallSnapshotReply),
    /// Asks the receiver to start an election immediately (§3.10).
    TimeoutNow(TimeoutNow),
    /// Sends the configuration to a reserve member.
    Configure(Configure),
}

/// Asks whether the sender could win an election in `term`. The request doesn't change the receiver's term or
/// vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVote {
    /// The term that the election would have, which is the sender's current term plus one.
    pub term: Term,
    /// The last entry of the sender's log.
    pub last: EntryId,
}

/// The response to [`PreVote`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVoteReply {
    /// The term from the [`PreVote`], which lets the sender recognize a late response.
    pub asked: Term,
    /// Whether the responding server would vote for the sender.
    pub granted: bool,
    /// The responding server's current term. If the pre-vote was rejected and this term is higher than its
    /// own, the candidate adopts it.
    pub current: Term,
    /// Whether the candidate's term and log were acceptable, but the responding server isn't ready for an
    /// election. This typically means that it still hears from a leader, or promised not to vote.
    pub sticky: bool,
}

/// Requests a vote in `term`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestVote {
    /// The candidate's term.
    pub term: Term,
    /// The last entry of the candidate's log.
    pub last: EntryId,
    /// The round number from the [`TimeoutNow`] that started this election, or `None` if the election isn't
    /// part of a leadership transfer. During a transfer, a server may vote even though it still hears from
    /// the leader.
    pub transfer: Option<Round>,
}

/// The response to [`RequestVote`]. A server only sends this after it has stored its term and vote durably.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestVoteReply {
    /// The responding server's current term.
    pub term: Term,
    /// The term from the [`RequestVote`].
    pub asked: Term,
    /// Whether the responding server voted for the candidate.
    pub granted: bool,
}

/// Log entries for a follower. A message without any entries is a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendEntries {
    /// The leader's term.
    pub term: Term,
    /// The entry immediately before `entries`.
    pub prev: EntryId,
    /// The leader's commit index.
    pub leader_commit: Index,
    /// The index of the last entry in the leader's log. A follower that is repairing its log doesn't have to
    /// recover any entries past this index before it can vote again (D4).
    pub last_index: Index,
    /// The leader's current cluster time.
    pub time: ClusterTime,
    /// By acknowledging this message, a follower promises not to vote for this many milliseconds (R3). Zero
    /// unless lease reads are enabled.
    pub promise_ms: u32,
    /// The latest quorum round that the leader had started when it sent this message.
    pub round: Round,
    /// Consecutive entries, starting at `prev.index + 1`.
    pub entries: Vec<Entry>,
}

/// The response to [`AppendEntries`].
///
/// A follower only sends this after it has stored the term durably. The response to a heartbeat doesn't wait
/// for entries that are still being written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendEntriesReply {
    /// The responding server's current term.
    pub term: Term,
    /// The highest round number that the responding server has received from the leader of `term`. If the
    /// outcome is [`AppendOutcome::Durable`], a round counts only if the server also promised not to vote, as
    /// the leader requested.
    pub round: Round,
    /// Whether the responding server's disk has free space beyond its reserve. A leader whose own disk is
    /// full transfers leadership to such a server.
    pub room: bool,
    /// Whether the responding server lost entries that it had acknowledged. Until it has them again, it
    /// doesn't vote and can't become the leader.
    pub abstains: bool,
    /// Whether the entries were accepted.
    pub outcome: AppendOutcome,
}

/// The result of an [`AppendEntries`] request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// The follower's log matches the leader's up to and including this index, and is durable up to that
    /// point.
    Durable(Index),
    /// The follower's log does not contain `prev`.
    Mismatch {
        /// The `prev` from the rejected request, which lets the leader recognize a late response.
        prev: EntryId,
        /// The last entry in the follower's log that could match the leader's. The leader retries from this
        /// entry or an earlier one.
        hint: EntryId,
    },
    /// The responding server is in a later term than the sender.
    StaleTerm,
    /// The follower received the message, but won't promise to refrain from voting because the requested
    /// period is too long. A separate response reports whether the entries were stored.
    Unpromised,
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstallSnapshot {
    /// The leader's term.
    pub term: Term,
    /// The snapshot's metadata, which is the same in every chunk.
    pub meta: SnapshotMeta,
    /// The offset of `data` within the snapshot.
    pub offset: u64,
    /// The contents of this chunk.
    pub data: Bytes,
    /// Whether the snapshot ends with this chunk.
    pub done: bool,
    /// The leader's current cluster time.
    pub time: ClusterTime,
    /// The latest quorum round that the leader had started when it sent this message.
    pub round: Round,
}

/// The metadata of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    /// The last log entry that the snapshot includes.
    pub last: EntryId,
    /// The cluster time of that entry.
    pub time: ClusterTime,
    /// The cluster configuration at the time of the snapshot.
    ///
    /// This is either the latest configuration at or before the last entry, or a later committed one. A later
    /// one is allowed because a server that joined afterward may not know any earlier configuration.
    pub configuration: Configuration,
    /// The size of the snapshot, in bytes.
    pub size: u64,
    /// The CRC-32C checksum of the whole snapshot.
    pub checksum: u32,
}

/// The response to [`InstallSnapshot`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallSnapshotReply {
    /// The responding server's current term.
    pub term: Term,
    /// The highest round number that the responding server has received from the leader of `term`.
    pub round: Round,
    /// The last entry that the snapshot includes, which identifies the snapshot.
    pub last: EntryId,
    /// What the follower did with the chunk.
    pub outcome: InstallOutcome,
}

/// The result of an [`InstallSnapshot`] request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstallOutcome {
    /// The follower expects the next chunk to start at this offset.
    Next(u64),
    /// The snapshot is complete, verified, durable and in use.
    Installed,
    /// The checksum didn't match, or the transfer was interrupted. The leader must start again at offset
    /// zero.
    Restart,
    /// The responding server is in a later term than the sender.
    StaleTerm,
}

/// Asks a follower to start an election immediately, in order to transfer leadership to it (§3.10).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeoutNow {
    /// The leader's term.
    pub term: Term,
    /// The number of the leader's last quorum round. In the resulting election, a voter may ignore a promise
    /// not to vote only if it made that promise in this round or an earlier one (R3).
    pub round: Round,
}

/// Sends the latest committed configuration to a reserve member, which has no log. The leader repeats this
/// message periodically, and doesn't expect a response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configure {
    /// The leader's term.
    pub term: Term,
    /// The latest committed configuration.
    pub configuration: Configuration,
}
