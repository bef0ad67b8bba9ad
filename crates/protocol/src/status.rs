//! Status report of a server, for operators and tests.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::ids::{Address, ClusterId, Incarnation, Index, ServerId, Term};
use crate::member::Member;
use crate::time::ClusterTime;

/// State of a server at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Server id, once the server has one.
    pub server: Option<ServerId>,
    /// Data directory.
    pub incarnation: Incarnation,
    /// Cluster id, once the server has one.
    pub cluster: Option<ClusterId>,
    /// Address on which the server listens.
    pub address: Address,
    /// `leader`, `follower`, `candidate`, `pre-candidate`, `forming`, `joiner`, `removed` or `failed`. In its
    /// own process, a server that has ended for another reason has the role `stopped`.
    pub role: String,
    /// Whether the server is a voter.
    pub votes: bool,
    /// A notice for the operator, for example why the server has no vote or what it waits for. Empty if there
    /// is nothing to do.
    pub notice: String,
    /// The leader that the server knows.
    pub leader: Option<ServerId>,
    /// Current term.
    pub term: Term,
    /// Members of the current configuration.
    pub members: Vec<Member>,
    /// Index of the current configuration.
    pub configuration_index: Index,
    /// Index of the last entry in the log.
    pub last_index: Index,
    /// Index of the last durable entry.
    pub durable_index: Index,
    /// Index of the last entry known to be committed.
    pub commit_index: Index,
    /// Index of the last entry applied.
    pub applied_index: Index,
    /// Index of the last entry in the newest snapshot.
    pub snapshot_index: Index,
    /// Cluster time.
    pub time: ClusterTime,
    /// Number of open sessions.
    pub sessions: u64,
    /// Counters since the process started.
    pub counters: Counters,
    /// Address for clients.
    pub client_address: Address,
    /// Whether the current configuration is joint: a change is in progress that needs a quorum of the old and
    /// of the new voters (§4.3).
    pub joint: bool,
    /// Index of the latest configuration that this server knows to be committed.
    pub committed_configuration: Index,
    /// Set if this server has lost a part of its log: it gives no votes until its log has reached this index
    /// again. The value is `REACH_UNKNOWN`, the greatest index, if the length of the lost
    /// part is unknown.
    pub abstains_until: Option<Index>,
    /// Corruption that the server has found on its disk, at its start or since, with the places, in words.
    #[doc(alias = "corruption")]
    pub damage: Vec<String>,
    /// Whether the disk has only its reserve left. The server then accepts no commands.
    pub full: bool,
}

impl Status {
    /// First words of the part of [`Status::notice`] that reports a server that is behind the leader.
    pub const CATCHING_UP: &str = "catching up";
    /// First words of the part of [`Status::notice`] that reports a server that waits for its vote.
    pub const NO_VOTE_YET: &str = "no vote yet";
    /// First words of the part of [`Status::notice`] that reports a disk that completes no write.
    pub const DISK_HANGS: &str = "the disk hangs";
    /// First words of the part of [`Status::notice`] that reports a slow disk.
    pub const DISK_IS_SLOW: &str = "the disk is slow";
    /// First words of the part of [`Status::notice`] that reports corruption that a running server has found.
    #[doc(alias = "FILES_CORRUPT")]
    pub const FILES_DAMAGED: &str = "files are corrupt";
    /// The part of [`Status::notice`] that reports a server with seeds that has kept up until the current election.
    #[doc(hidden)]
    pub const LEADER_CHANGES: &str = "the leader changes";
    /// Beginning of the notice of a server at which the code of a resource does not return.
    pub const RESOURCE_HANGS: &str = "a resource hangs";
    /// First words of the part of [`Status::notice`] that reports a server that is not ready, because its seeds
    /// name mostly servers of another cluster.
    #[doc(hidden)]
    pub const OUTNUMBERED: &str = "most seeds belong to another cluster";
    /// First words of the part of [`Status::notice`] that reports a replica whose own client has lost its session,
    /// and can't open another. Only the replica's own process sees it.
    pub const CLIENT_HAS_ENDED: &str = "the program's client has ended";

    /// Returns whether the server is fit to serve, so that another one may be stopped. It is a member, knows
    /// a leader, has caught up with it, and has a disk that responds and has free space. If it is to vote, it
    /// votes. A server that has started from seeds need not be a member while the list of members is full.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let has_its_vote = self.abstains_until.is_none() && !self.reports(Self::NO_VOTE_YET);
        self.is_serving()
            && has_its_vote
            && !self.reports(Self::CLIENT_HAS_ENDED)
            && !self.reports(Self::OUTNUMBERED)
    }

    /// Returns whether the server is [ready](Status::is_ready), apart from a brief change of the leader.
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

    /// Returns whether the server is [ready](Status::is_ready), apart from its vote.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        let can_store = !self.full && !self.disk_hangs();
        let keeps_up = !self.reports(Self::CATCHING_UP) && !self.resource_hangs();
        self.leader.is_some() && can_store && self.role != "removed" && keeps_up
    }

    /// Returns whether the code of a resource has not returned in time. The server then applies and answers
    /// nothing, and does not lead.
    #[must_use]
    pub fn resource_hangs(&self) -> bool {
        self.reports(Self::RESOURCE_HANGS)
    }

    /// Returns whether the server's disk has left a write unanswered for several seconds.
    #[must_use]
    pub fn disk_hangs(&self) -> bool {
        self.reports(Self::DISK_HANGS)
    }

    /// Returns whether most recent writes of the server have taken 200 ms or more.
    #[must_use]
    pub fn disk_is_slow(&self) -> bool {
        self.reports(Self::DISK_IS_SLOW)
    }

    /// Returns whether the running server has found corruption in its files, and has not replaced them yet. It
    /// serves and votes meanwhile, but a restart would lose data.
    #[must_use]
    #[doc(alias = "has_corrupt_files")]
    pub fn has_damaged_files(&self) -> bool {
        self.reports(Self::FILES_DAMAGED)
    }

    /// The notice carries these facts, because earlier programs would refuse a status with a new field.
    fn reports(&self, words: &str) -> bool {
        self.notice.split("; ").any(|part| part.starts_with(words))
    }
}

/// Counters since the server's process started. They never decrease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Batches made durable, each by one sync.
    pub syncs: u64,
    /// Entries made durable. Divided by `syncs`: entries per sync.
    pub entries_synced: u64,
    /// AppendEntries messages sent that carried entries.
    pub appends_sent: u64,
    /// Entries sent in them. Divided by `appends_sent`: entries per message.
    pub entries_sent: u64,
    /// Quorum rounds begun for reads.
    pub read_rounds: u64,
    /// Linearizable reads answered. Divided by `read_rounds`: reads per round.
    pub reads_confirmed: u64,
    /// Maximum number of AppendEntries that were ever in flight to one follower.
    pub largest_in_flight: u64,
    /// Commands applied.
    pub commands_applied: u64,
    /// Commands answered from the session table because they had been applied before.
    pub answered_from_table: u64,
    /// Queries answered.
    pub queries_answered: u64,
    /// Elections that this server started, without pre-votes.
    pub elections: u64,
    /// Sessions that expired.
    pub sessions_expired: u64,
    /// Snapshots taken.
    pub snapshots_taken: u64,
    /// Snapshots received and installed.
    pub snapshots_installed: u64,
    /// Frames and handshakes refused.
    pub frames_refused: u64,
    /// Events sent to clients.
    pub events_sent: u64,
    /// Events among them that were sent before on an earlier link of the session.
    pub events_resent: u64,
    /// Sessions given up because their outbox was full.
    pub sessions_given_up: u64,
}
