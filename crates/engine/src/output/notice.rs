//! The events that the engine reports to operators through the driver.

use atomix_protocol::access::Denial;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::slow_call::SlowCall;
use atomix_protocol::{Address, ClusterId, EntryNumber, Index, LinkId, ServerId, SessionId, Term};
use atomix_raft::Role;

use crate::autopilot::departure::KeptVote;
use crate::node::differences::Split;
use crate::reports::interventions::InterventionReport;

/// An event that the driver should write to the server's diagnostic log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// Another server rejected this server. Repeated rejections for the same reason are reported only once.
    Rejected {
        /// The other server's address.
        address: Address,
        /// The reason for the rejection.
        detail: String,
    },
    /// This server rejected a server or client because its version is too old. Each address is reported only
    /// once.
    TooOld(String),
    /// A client's request or connection was rejected because of a missing permission or a limit.
    Denied {
        /// The client's name.
        client: String,
        /// The client's host.
        host: String,
        /// The reason for the rejection.
        denial: Denial,
        /// The permission that would have allowed the request.
        missing: Option<MissingRight>,
    },
    /// This server's Raft role, its term or its leader changed.
    Role {
        /// The current role.
        role: Role,
        /// The current term.
        term: Term,
        /// The leader, if it is known.
        leader: Option<ServerId>,
    },
    /// This server started running as a member of a cluster.
    Member {
        /// The cluster.
        cluster: ClusterId,
        /// This server's ID in the cluster.
        server: ServerId,
    },
    /// The listed servers belong to a cluster that doesn't include this data directory. This server keeps
    /// running without a vote.
    Joiner {
        /// The cluster.
        cluster: ClusterId,
        /// Whether this server is configured to join a cluster, and therefore sends a join request.
        asks: bool,
    },
    /// This server has a lower role than its settings ask for. It doesn't request a promotion, because an
    /// operator may have demoted it.
    PromotionNotRequested,
    /// A membership configuration was committed.
    Configuration {
        /// The log index of the configuration.
        index: Index,
        /// The number of members.
        members: usize,
        /// Whether this is a joint configuration, which will be followed by the final one.
        joint: bool,
    },
    /// A member moved, and this leader proposed to record its new address.
    Moved {
        /// The member.
        server: ServerId,
        /// The member's new address.
        address: Address,
    },
    /// This leader is keeping the old address of a member that advertises a new one. The message explains
    /// why.
    AddressKept(String),
    /// This leader proposed to add or promote a joining server.
    Joining {
        /// The joining server's address.
        address: Address,
        /// The index of the new configuration.
        index: Index,
    },
    /// This leader proposed to change the role of a member that has an automatic role.
    Step {
        /// The change and its reason.
        step: crate::Step,
        /// The address of the member that is being promoted.
        promoted: Option<Address>,
        /// The address of the member that is being demoted or removed.
        demoted: Option<Address>,
    },
    /// A voter hasn't responded to this leader for several seconds, or is responding again.
    Voter {
        /// The voter.
        server: ServerId,
        /// The voter's address.
        address: Address,
        /// Whether the voter is unresponsive.
        is_lost: bool,
        /// How many more voters can fail before the cluster loses its quorum.
        tolerance: u64,
    },
    /// This member has been without a leader for longer than an election should take.
    Outage {
        /// How long there has been no leader.
        time: core::time::Duration,
        /// The cause, as far as this server can tell.
        reason: String,
    },
    /// The outage that was reported in `Outage` is over.
    OutageEnded {
        /// How long the outage lasted.
        time: core::time::Duration,
        /// The current leader. `None` on a reserve member with a fixed role, which never knows the leader.
        leader: Option<ServerId>,
    },
    /// This server is stopping, and the remaining voters aren't a majority.
    StopTakesMajority,
    /// This server is stopping, and is still a voter.
    KeepsVote {
        /// Why no other member replaced this server as a voter.
        cause: KeptVote,
        /// Whether the voters that keep running are too few for a majority.
        is_needed: bool,
    },
    /// This server is stopping, but it is the last voter and has an ephemeral disk. It will wait up to this
    /// long for a successor.
    AwaitsSuccessor(core::time::Duration),
    /// This server finished its attempt to leave the cluster.
    Leaving {
        /// Whether the server is no longer a member.
        has_left: bool,
        /// Whether the server remains a member because no other member can replace it as a voter.
        is_last: bool,
    },
    /// This server was removed from the cluster.
    Removed {
        /// The index of the configuration that removed this server.
        configuration: Index,
    },
    /// This leader put the upgrade on hold for the given time, or until an operator finishes it if `None`.
    UpgradeHeld(Option<core::time::Duration>),
    /// This leader ended an upgrade hold, and there was nothing new to enable.
    HoldEnded,
    /// This leader finished an upgrade by enabling these features, resource types and code revisions.
    UpgradeFinished(Vec<String>),
    /// The servers listed at startup differ from the cluster's stored configuration, which takes precedence.
    BootstrapDiffers,
    /// This server was restored, and won't become the leader until all listed servers have responded. The
    /// message gives the cause and how to fix it.
    RestoredWaits(String),
    /// This leader's data was restored or may be a copy, so it started a waiting period of this length (S13).
    WaitingPeriod(core::time::Duration),
    /// This server has an ephemeral disk, and can't join because every member has a persistent one. The
    /// message gives the cause and how to fix it.
    AllPersistent(&'static str),
    /// An address leads, or may lead, to another cluster. The message gives the cause and how to fix it.
    OtherCluster(String),
    /// The seeds no longer lead to another cluster.
    OneCluster,
    /// This data directory has no data but had the same identity as another server, so it is taking a new
    /// identity.
    NewIdentity,
    /// A connection or one of its requests was rejected by either end, or the connection was closed because
    /// the other end was unresponsive.
    Refused {
        /// The connection.
        link: LinkId,
        /// The reason.
        detail: String,
    },
    /// The given client's session expired.
    Expired(SessionId, Box<ClientInfo>),
    /// An operator ended a session or revoked something that a client held, such as a lock, or a holder
    /// ignored a revocation.
    Intervention(Box<InterventionReport>),
    /// A client made a request that belongs in the audit log.
    Audit(Box<crate::AuditRecord>),
    /// This server installed a snapshot from the leader that ends at this index.
    SnapshotInstalled(Index),
    /// This server took and published a snapshot that ends at this index.
    SnapshotTaken(Index),
    /// The servers' copies of a custom resource diverged.
    Differs {
        /// The path of the resource.
        path: String,
        /// The first entry at which the copies differed.
        index: EntryNumber,
        /// Which servers agree with each other.
        split: Split,
        /// Whether the leader is stopping the resource.
        stopped: bool,
        /// Whether an upgrade is the probable cause.
        is_upgrade: bool,
    },
    /// The background comparison of all resources found a new difference between the servers' copies.
    CopyDiffers {
        /// The path of the resource.
        path: String,
        /// Which servers agree with each other.
        split: Split,
    },
    /// A follower that runs a different executable produced different responses, events or timers for an
    /// entry.
    ReleasesDiffer {
        /// The path of the resource.
        path: String,
        /// The index of the entry.
        index: EntryNumber,
        /// The follower.
        follower: ServerId,
    },
    /// A custom resource was stopped because its code panicked.
    Stopped {
        /// The path of the resource.
        path: String,
        /// The error message that the resource's clients receive.
        reason: String,
    },
    /// The log says that a resource panicked at an entry that this server applied without a panic.
    MissedPanic,
    /// This server found corruption on its disk at startup.
    Corrupt {
        /// Descriptions of the corruption.
        damage: Vec<String>,
        /// If entries may have been lost, the index up to which the log must be repaired before this server
        /// votes. This is [`REACH_UNKNOWN`](atomix_protocol::durable::REACH_UNKNOWN) if the server can't tell
        /// how many entries were lost.
        repair_until: Option<Index>,
    },
    /// The corrupt log was repaired at least up to this index, and this server is voting again.
    Repaired(Index),
    /// This server found corruption in its files while running, and is replacing them.
    FilesCorrupt {
        /// A description of the corruption.
        damage: String,
        /// The number of consecutive repairs before this one.
        repeats: u32,
    },
    /// A snapshot replaced the corrupt files.
    FilesReplaced,
    /// A follower lost entries that it had acknowledged, but didn't report any corruption. Its data directory
    /// may have been replaced by an older copy.
    Forgetful {
        /// The follower.
        server: ServerId,
        /// The follower's address.
        address: Address,
    },
    /// The disk is full except for its reserved space (`true`), or has free space again (`false`).
    Full(bool),
    /// A call into a resource's code is taking a long time, or returned after a long time.
    SlowCall(Box<SlowCall>),
    /// A call into a resource's code didn't return within the resource timeout. Until it does, this server
    /// isn't ready and can't be the leader.
    HungCall(Box<SlowCall>),
    /// The disk became slow or hung, or it recovered.
    Disk(crate::DiskChange),
    /// The disk failed, and this server no longer takes part in the cluster.
    Failed {
        /// The cause.
        why: String,
        /// The server that was asked to take over, if this server was the leader.
        told: Option<ServerId>,
    },
}
