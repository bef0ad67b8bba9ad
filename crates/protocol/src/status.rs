//! The status report that a server provides to operators and tests.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::{Address, ClusterId, Incarnation, Index, ServerId, Term};
use crate::member::Member;
use crate::time::ClusterTime;

/// A report of a server's state at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The server's ID, or `None` if it hasn't been assigned one yet.
    pub server: Option<ServerId>,
    /// The ID of the server's data directory.
    pub incarnation: Incarnation,
    /// The ID of the cluster, or `None` if the server doesn't belong to one yet.
    pub cluster: Option<ClusterId>,
    /// The address at which other servers reach the server.
    pub address: Address,
    /// The server's current role: `leader`, `follower`, `candidate`, `pre-candidate`, `forming`, `joiner`,
    /// `removed` or `failed`.
    ///
    /// If the server stopped for a reason other than removal or failure, the status that you read in its own
    /// process has the role `stopped`.
    pub role: String,
    /// Whether the server is a voter.
    pub votes: bool,
    /// A message for the operator, such as why the server can't vote or what it is waiting for. Empty if
    /// nothing needs attention.
    pub notice: String,
    /// The ID of the leader, or `None` if the server doesn't know of one.
    pub leader: Option<ServerId>,
    /// The server's current Raft term.
    pub term: Term,
    /// The cluster members in the server's current configuration.
    pub members: Vec<Member>,
    /// The log index of the server's current configuration.
    pub configuration_index: Index,
    /// The index of the last entry in the server's log.
    pub last_index: Index,
    /// The index of the last entry that the server has stored durably.
    pub durable_index: Index,
    /// The index of the last entry that the server knows to be committed.
    pub commit_index: Index,
    /// The index of the last entry that the server has applied to its state.
    pub applied_index: Index,
    /// The index of the last entry that the server's newest snapshot includes.
    pub snapshot_index: Index,
    /// The cluster time, as known to the server.
    pub time: ClusterTime,
    /// The number of open sessions.
    pub sessions: u64,
    /// Counts of the server's activity since its process started.
    pub counters: Counters,
    /// The address at which clients reach the server.
    pub client_address: Address,
    /// Whether a membership change is in joint consensus, during which the cluster needs a quorum of both the
    /// old and the new voters.
    pub joint: bool,
    /// The log index of the latest configuration that the server knows to be committed.
    pub committed_configuration: Index,
    /// The index that the server's log must reach before the server votes again. `None` unless the server
    /// lost part of its log.
    ///
    /// If the server doesn't know how much of the log it lost, the value is `REACH_UNKNOWN`, which is the
    /// greatest possible index.
    pub abstains_until: Option<Index>,
    /// Descriptions of the corruption that the server found on its disk, either at startup or since then,
    /// including where it was found.
    #[doc(alias = "corruption")]
    pub damage: Vec<String>,
    /// Whether the disk is full except for its reserved space. A server with a full disk doesn't accept
    /// commands.
    pub full: bool,
}

impl Status {
    /// A message in [`Status::notice`] starts with this text when the server is behind the leader.
    // Other versions match on this text, so never reword it.
    pub const CATCHING_UP: &str = "catching up";
    /// A message in [`Status::notice`] starts with this text when the server is waiting to become a voter.
    // Other versions match on this text, so never reword it.
    pub const NO_VOTE_YET: &str = "no vote yet";
    /// A message in [`Status::notice`] starts with this text when the disk has stopped completing writes.
    // Other versions match on this text, so never reword it.
    pub const DISK_HANGS: &str = "the disk hangs";
    /// A message in [`Status::notice`] starts with this text when the disk is slow.
    // Other versions match on this text, so never reword it.
    pub const DISK_IS_SLOW: &str = "the disk is slow";
    /// A message in [`Status::notice`] starts with this text when the running server found corruption in its
    /// files.
    #[doc(alias = "FILES_CORRUPT")]
    // Other versions match on this text, so never reword it.
    pub const FILES_DAMAGED: &str = "files are corrupt";
    /// The message in [`Status::notice`] when a server with automatic roles was keeping up with the previous
    /// leader and is only waiting for the next one to be elected.
    #[doc(hidden)]
    // Other versions match on this text, so never reword it.
    pub const LEADER_CHANGES: &str = "the leader changes";
    /// A message in [`Status::notice`] starts with this text when a call into a resource's code hasn't
    /// returned.
    // Other versions match on this text, so never reword it.
    pub const RESOURCE_HANGS: &str = "a resource hangs";
    /// A message in [`Status::notice`] starts with this text when the server isn't ready because most of its
    /// seeds belong to another cluster.
    #[doc(hidden)]
    // Other versions match on this text, so never reword it.
    pub const OUTNUMBERED: &str = "most seeds belong to another cluster";
    /// A message in [`Status::notice`] starts with this text when an embedded server's own client lost its
    /// session and can't open another.
    ///
    /// This message is only visible in the process that embeds the server.
    // Other versions match on this text, so never reword it.
    pub const CLIENT_HAS_ENDED: &str = "the program's client has ended";

    /// Returns `true` if the server is ready, which means that a rolling restart can go on to stop another
    /// server.
    ///
    /// A server is ready when all of the following are true:
    ///
    /// - It is a cluster member. A server that started from seeds is exempt from this while the member list
    ///   is full.
    /// - It knows who the leader is, and has caught up with the leader.
    /// - Its disk completes writes and has free space.
    /// - None of its resources is hung.
    /// - It is able to vote, if it is meant to be a voter.
    /// - Its own client, if it is an embedded server, hasn't ended permanently.
    /// - Its seeds don't mostly belong to another cluster.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let has_its_vote = self.abstains_until.is_none() && !self.reports(Self::NO_VOTE_YET);
        self.is_serving()
            && has_its_vote
            && !self.reports(Self::CLIENT_HAS_ENDED)
            && !self.reports(Self::OUTNUMBERED)
    }

    /// Returns `true` if the server is [ready](Status::is_ready), or would be if it weren't for an election
    /// in progress. This keeps readiness probes from failing on all servers during a leader change.
    #[doc(hidden)]
    #[must_use]
    pub fn passes_probe(&self) -> bool {
        if !self.reports(Self::LEADER_CHANGES) {
            return self.is_ready();
        }
        let rest: Vec<&str> =
            self.notice.split("; ").filter(|it| !it.starts_with(Self::CATCHING_UP)).collect();
        Status { leader: self.server, notice: rest.join("; "), ..self.clone() }.is_ready()
    }

    /// Returns `true` if the server can serve requests: it knows the leader, has caught up and hasn't been
    /// removed, its disk is neither full nor hung, and none of its resources is hung.
    ///
    /// Unlike [`is_ready`](Status::is_ready), this method doesn't check the server's ability to vote, its own
    /// client or its seeds.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        let can_store = !self.full && !self.disk_hangs();
        let keeps_up = !self.reports(Self::CATCHING_UP) && !self.resource_hangs();
        self.leader.is_some() && can_store && self.role != "removed" && keeps_up
    }

    /// Returns `true` if a call into a resource's code hasn't returned in time.
    ///
    /// Until the call returns, the server doesn't apply entries, respond to requests or act as the leader.
    #[must_use]
    pub fn resource_hangs(&self) -> bool {
        self.reports(Self::RESOURCE_HANGS)
    }

    /// Returns `true` if a write to the server's disk has been pending for several seconds.
    #[must_use]
    pub fn disk_hangs(&self) -> bool {
        self.reports(Self::DISK_HANGS)
    }

    /// Returns `true` if most of the server's recent disk writes took 200 ms or more.
    #[must_use]
    pub fn disk_is_slow(&self) -> bool {
        self.reports(Self::DISK_IS_SLOW)
    }

    /// Returns `true` if the running server found corruption in its files and hasn't replaced those files
    /// yet.
    ///
    /// The server continues to serve and vote in the meantime, but it would lose data if it restarted.
    #[must_use]
    #[doc(alias = "has_corrupt_files")]
    pub fn has_damaged_files(&self) -> bool {
        self.reports(Self::FILES_DAMAGED)
    }

    /// Returns `true` if one of the messages in the notice starts with `words`.
    ///
    /// These conditions are reported as text because older versions would reject a status with additional
    /// fields.
    fn reports(&self, words: &str) -> bool {
        self.notice.split("; ").any(|part| part.starts_with(words))
    }
}

/// Counts of a server's activity since its process started. The counters never decrease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// The number of batches that were written to disk, each with one sync.
    pub syncs: u64,
    /// The number of log entries that were written to disk. Divide by `syncs` to get the entries per sync.
    pub entries_synced: u64,
    /// The number of `AppendEntries` messages sent that contained entries.
    pub appends_sent: u64,
    /// The number of log entries sent to other servers. Divide by `appends_sent` to get the entries per
    /// message.
    pub entries_sent: u64,
    /// The number of times that the server asked a quorum to confirm its leadership in order to serve reads.
    pub read_rounds: u64,
    /// The number of linearizable reads answered. Divide by `read_rounds` to get the reads per round.
    pub reads_confirmed: u64,
    /// The highest number of `AppendEntries` messages that were in flight to one follower at the same time.
    pub largest_in_flight: u64,
    /// The number of commands applied.
    pub commands_applied: u64,
    /// The number of duplicate commands that were answered with a stored response, because they had already
    /// been applied.
    pub answered_from_table: u64,
    /// The number of queries answered.
    pub queries_answered: u64,
    /// The number of elections that the server started, not counting pre-votes.
    pub elections: u64,
    /// The number of sessions that expired.
    pub sessions_expired: u64,
    /// The number of snapshots that the server took.
    pub snapshots_taken: u64,
    /// The number of snapshots that the server received and installed.
    pub snapshots_installed: u64,
    /// The number of frames and handshakes that the server rejected.
    pub frames_refused: u64,
    /// The number of events sent to clients.
    pub events_sent: u64,
    /// The number of sent events that had already been sent on a previous connection of the same session.
    pub events_resent: u64,
    /// The number of sessions that the cluster abandoned, either because they had too many unacknowledged
    /// events or because a read-only client took too long to acknowledge an event.
    pub sessions_given_up: u64,
}
