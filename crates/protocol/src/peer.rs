//! Messages between servers after the handshake. A receiver knows the sender from the link.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::entry::{Entry, EntryId};
use crate::ids::{Index, Round, Term};
use crate::member::Configuration;
use crate::time::ClusterTime;

/// A message between servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    /// Asks whether a campaign could win (§9.6).
    PreVote(PreVote),
    /// Answer to [`PreVote`].
    PreVoteReply(PreVoteReply),
    /// Requests a vote (§3.4).
    RequestVote(RequestVote),
    /// Answer to [`RequestVote`].
    RequestVoteReply(RequestVoteReply),
    /// Carries entries, or is a heartbeat (§3.5).
    AppendEntries(AppendEntries),
    /// Answer to [`AppendEntries`].
    AppendEntriesReply(AppendEntriesReply),
    /// A chunk of a snapshot (Figure 5.3).
    InstallSnapshot(InstallSnapshot),
    /// Answer to [`InstallSnapshot`].
    InstallSnapshotReply(InstallSnapshotReply),
    /// Requests that the receiver campaigns at once (§3.10).
    TimeoutNow(TimeoutNow),
    /// Carries the configuration to a reserve member.
    Configure(Configure),
}

/// Asks whether a campaign in `term` could win. The receiver's state does not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVote {
    /// Term that the campaign would have: the sender's current term plus one.
    pub term: Term,
    /// The last entry of the sender's log.
    pub last: EntryId,
}

/// Answer to [`PreVote`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreVoteReply {
    /// Term of the [`PreVote`], echoed so that a late reply is recognised.
    pub asked: Term,
    /// Whether the replying server would vote for the sender.
    pub granted: bool,
    /// Current term of the replying server. After a refusal, the candidate adopts it if it is higher.
    pub current: Term,
    /// Whether the only reason for the refusal is that the replying server still hears from a leader.
    pub sticky: bool,
}

/// Requests a vote in `term`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestVote {
    /// The candidate's term.
    pub term: Term,
    /// The last entry of the candidate's log.
    pub last: EntryId,
    /// The round named by the [`TimeoutNow`] that caused this campaign, if one did. A voter then votes
    /// although it still hears from the leader.
    pub transfer: Option<Round>,
}

/// Answer to [`RequestVote`]. Term and vote are durable before it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestVoteReply {
    /// Current term of the replying server.
    pub term: Term,
    /// Term of the [`RequestVote`], echoed.
    pub asked: Term,
    /// Whether the vote was given.
    pub granted: bool,
}

/// Entries for a follower. Without entries it is a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendEntries {
    /// The leader's term.
    pub term: Term,
    /// The entry immediately before `entries`.
    pub prev: EntryId,
    /// The leader's commit index.
    pub leader_commit: Index,
    /// Index of the last entry in the leader's log. A follower that lost acknowledged entries gives no votes
    /// until its log has reached it (D4).
    pub last_index: Index,
    /// The leader's current cluster time.
    pub time: ClusterTime,
    /// Milliseconds in which a follower that acknowledges this message grants no vote (R3). Zero unless lease
    /// reads are on.
    pub promise_ms: u32,
    /// The latest quorum round that the leader had begun when it sent this message.
    pub round: Round,
    /// Consecutive entries from `prev.index + 1` on.
    pub entries: Vec<Entry>,
}

/// Answer to [`AppendEntries`]. The term in it is durable. The answer to a heartbeat does not wait for
/// entries that are still being written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendEntriesReply {
    /// Current term of the replying server.
    pub term: Term,
    /// Greatest round of `term` that the replying server has received. With [`AppendOutcome::Durable`], only
    /// rounds count whose promise it has made.
    pub round: Round,
    /// Whether the replying server's disk has more space than its reserve. A leader whose own disk is full
    /// transfers leadership to such a server.
    pub room: bool,
    /// Whether the replying server has lost entries that it once acknowledged. Until it has them again it
    /// gives no votes, and can't become leader.
    pub abstains: bool,
    /// Result for the entries.
    pub outcome: AppendOutcome,
}

/// Result of an [`AppendEntries`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// The logs agree through this index, and the follower has made it durable.
    Durable(Index),
    /// The follower's log does not contain `prev`.
    Mismatch {
        /// The refused `prev`, echoed so that a late answer is recognised.
        prev: EntryId,
        /// The greatest entry in the follower's log that could match. The leader continues from there or
        /// below.
        hint: EntryId,
    },
    /// The replying server is in a later term.
    StaleTerm,
    /// The follower received the round but declines its promise, because it is too long. The result for the
    /// entries follows in another answer.
    Unpromised,
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstallSnapshot {
    /// The leader's term.
    pub term: Term,
    /// Description of the snapshot, the same in every chunk.
    pub meta: SnapshotMeta,
    /// Offset of `data` in the snapshot.
    pub offset: u64,
    /// Bytes of the snapshot.
    pub data: Bytes,
    /// Whether the snapshot ends with this chunk.
    pub done: bool,
    /// The leader's current cluster time.
    pub time: ClusterTime,
    /// The latest quorum round that the leader had begun when it sent this message.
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

/// Answer to [`InstallSnapshot`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstallSnapshotReply {
    /// Current term of the replying server.
    pub term: Term,
    /// Greatest round of `term` that the replying server has received.
    pub round: Round,
    /// Last entry of the snapshot.
    pub last: EntryId,
    /// Result for the chunk.
    pub outcome: InstallOutcome,
}

/// Result of an [`InstallSnapshot`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstallOutcome {
    /// The leader sends the chunk at this offset next.
    Next(u64),
    /// The snapshot is complete, verified, durable and in use.
    Installed,
    /// The checksum did not match, or the transfer was interrupted. The leader begins again at offset zero.
    Restart,
    /// The replying server is in a later term.
    StaleTerm,
}

/// Requests that a follower campaigns at once (§3.10).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeoutNow {
    /// The leader's term.
    pub term: Term,
    /// The leader's last quorum round. The follower's campaign may override only promises of rounds up to it
    /// (R3).
    pub round: Round,
}

/// Carries the latest committed configuration to a reserve member, which holds no log. The leader repeats it
/// periodically and gets no answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configure {
    /// The leader's term.
    pub term: Term,
    /// The configuration.
    pub configuration: Configuration,
}
