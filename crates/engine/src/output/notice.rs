//! The events that a server asks its driver to log.

use atomix_protocol::access::Denial;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::slow_call::SlowCall;
use atomix_protocol::{Address, ClusterId, Index, LinkId, ServerId, SessionId, Term};
use atomix_raft::Role;

use crate::autopilot::departure::KeptVote;
use crate::node::differences::Split;
use crate::reports::interventions::InterventionReport;

/// An event for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// Another server refuses this one, for a new reason.
    Rejected {
        /// Address of that server.
        address: Address,
        /// Its reason.
        detail: String,
    },
    /// A request or the link of a client was refused for a missing right or for a limit.
    Denied {
        /// Name of the client.
        client: String,
        /// Its host.
        host: String,
        /// The reason.
        denial: Denial,
        /// The right that would have allowed the request.
        missing: Option<MissingRight>,
    },
    /// Role, term or leader changed.
    Role {
        /// The role now.
        role: Role,
        /// The term now.
        term: Term,
        /// The leader, if it is known.
        leader: Option<ServerId>,
    },
    /// This server is a member of a cluster from now on.
    Member {
        /// The cluster.
        cluster: ClusterId,
        /// This server's id in it.
        server: ServerId,
    },
    /// The listed servers have a cluster that does not name this data directory. This server stays up without
    /// a vote.
    Joiner {
        /// The cluster.
        cluster: ClusterId,
        /// Whether it was started to join, and so sends a join request.
        asks: bool,
    },
    /// This server has a lower role than it was started to have. It does not ask for the higher one, since an
    /// operator may have demoted it.
    PromotionNotRequested,
    /// A configuration is committed.
    Configuration {
        /// Its index.
        index: Index,
        /// How many members it has.
        members: usize,
        /// Whether it is a joint configuration, which another one follows.
        joint: bool,
    },
    /// A member has moved, and this leader logs its new address.
    Moved {
        /// The member.
        server: ServerId,
        /// Its new address.
        address: Address,
    },
    /// This leader keeps the old address of a member that advertises a new one. The text says why.
    AddressKept(String),
    /// This leader adds or promotes a joining server.
    Joining {
        /// The joining server.
        address: Address,
        /// The index of the new configuration.
        index: Index,
    },
    /// This leader changes the role of a member that has started from seeds.
    Step {
        /// The change and its reason.
        step: crate::Step,
        /// The address of the member that gets a higher role.
        promoted: Option<Address>,
        /// The address of the member that gets a lower role, or is removed.
        demoted: Option<Address>,
    },
    /// A voter has not answered this leader for some seconds, or answers again.
    Voter {
        /// The voter.
        server: ServerId,
        /// Its address.
        address: Address,
        /// Whether it is silent.
        is_lost: bool,
        /// How many more voters may fail.
        tolerance: u64,
    },
    /// This member has had no leader for longer than an election explains.
    Outage {
        /// Time without a leader so far.
        time: core::time::Duration,
        /// The cause, as far as this server can see.
        reason: String,
    },
    /// That outage has ended.
    OutageEnded {
        /// Its length.
        time: core::time::Duration,
        /// The leader. A reserve with a fixed role knows none.
        leader: Option<ServerId>,
    },
    /// This server stops, and the voters that stay are no majority.
    StopTakesMajority,
    /// This server is stopping, and is still a voter.
    KeepsVote {
        /// Why no other server took the vote.
        cause: KeptVote,
        /// Whether the voters that keep running are too few for a majority.
        is_needed: bool,
    },
    /// The last voter stops, and its disk does not last. It waits at most this long for a successor.
    AwaitsSuccessor(core::time::Duration),
    /// This server has ended its attempt to leave the cluster.
    Leaving {
        /// Whether it is no member any more.
        has_left: bool,
        /// Whether it stays because no other member can take its vote.
        is_last: bool,
    },
    /// This server was removed from the cluster.
    Removed {
        /// The index of the configuration without it.
        configuration: Index,
    },
    /// This leader holds the upgrade, for this time or until an operator finishes it.
    UpgradeHeld(Option<core::time::Duration>),
    /// This leader has ended the hold, with nothing to switch on.
    HoldEnded,
    /// This leader has switched these features, kinds and revisions on.
    UpgradeFinished(Vec<String>),
    /// The list of servers given at this start differs from the configuration, which counts.
    BootstrapDiffers,
    /// This restored server does not lead before all listed servers have answered. The text has cause and
    /// remedy.
    RestoredWaits(String),
    /// An address leads to another cluster, or may do so. The text has cause and remedy.
    OtherCluster(String),
    /// The seeds no longer name another cluster.
    OneCluster,
    /// This directory without data has had the identity of another server, and takes a new one.
    NewIdentity,
    /// A link was refused or given up.
    Refused {
        /// The link.
        link: LinkId,
        /// The reason.
        detail: String,
    },
    /// The session of this client has expired.
    Expired(SessionId, Box<ClientInfo>),
    /// An operator has revoked a grant or ended a session, or a holder has ignored a revocation.
    Intervention(Box<InterventionReport>),
    /// A client has requested something that belongs in the audit log.
    Audit(Box<crate::AuditRecord>),
    /// A received snapshot is in use.
    SnapshotInstalled(Index),
    /// An own snapshot is published.
    SnapshotTaken(Index),
    /// Servers have different copies of a program's own resource.
    Differs {
        /// The path of the resource.
        path: String,
        /// The first entry at which the copies differed.
        index: Index,
        /// The sides.
        split: Split,
        /// Whether the resource stops.
        stopped: bool,
        /// Whether an upgrade is the probable cause.
        is_upgrade: bool,
    },
    /// The comparison of all resources has found a new difference.
    CopyDiffers {
        /// The path of the resource.
        path: String,
        /// The sides.
        split: Split,
    },
    /// A follower with another executable has applied an entry with other replies, events or timers.
    ReleasesDiffer {
        /// The path of the resource.
        path: String,
        /// The entry.
        index: Index,
        /// The follower.
        follower: ServerId,
    },
    /// The code of a program's own resource has panicked, and the resource has stopped.
    Stopped {
        /// The path of the resource.
        path: String,
        /// The reason that its clients receive.
        reason: String,
    },
    /// The log records a panic of a resource at an entry that this server has applied without one.
    MissedPanic,
    /// The disk was found corrupt when this server started.
    Corrupt {
        /// Descriptions of the corruption.
        damage: Vec<String>,
        /// If entries may be lost, the index through which the log must be repaired before this server votes.
        /// It is [`REACH_UNKNOWN`](atomix_protocol::durable::REACH_UNKNOWN) if the disk does not show how
        /// many are lost.
        repair_until: Option<Index>,
    },
    /// The corrupt log is repaired through this index at least, and this server votes again.
    Repaired(Index),
    /// This running server has found corruption in its files, and replaces them.
    FilesCorrupt {
        /// Description of the corruption.
        damage: String,
        /// How many repairs have come right before this one.
        repeats: u32,
    },
    /// A snapshot has replaced the corrupt files.
    FilesReplaced,
    /// A follower has lost entries that it had acknowledged, and has not reported corruption. Its data directory
    /// may have been replaced by an older copy.
    Forgetful {
        /// The follower.
        server: ServerId,
        /// Its address.
        address: Address,
    },
    /// Only the reserve of the disk is left, or there is space again.
    Full(bool),
    /// A call of a resource takes long, or has returned after a long time.
    SlowCall(Box<SlowCall>),
    /// A call of a resource has not returned in time. This server gives up the lead, and is not ready.
    HungCall(Box<SlowCall>),
    /// The disk hangs or is slow, or has recovered from that.
    Disk(crate::DiskChange),
    /// The disk has failed, and this server no longer takes part in the cluster.
    Failed {
        /// The cause.
        why: String,
        /// The server that was asked to lead instead, if this one led.
        told: Option<ServerId>,
    },
}
