//! Everything that a server can ask its driver to do.

use std::fmt;

use atomix_protocol::access::Denial;
use atomix_protocol::comparison::Page;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::overview::ClientInfo;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::slow_call::SlowCall;
use atomix_protocol::{
    Address, ClusterId, EntryId, Index, LinkId, LocalTime, ServerId, SessionId, Term, WriteBatch,
};
use atomix_raft::Role;
use atomix_session::{Measurement, SnapshotSource};
use bytes::Bytes;
use thiserror::Error;

use crate::disk::scrub::ScrubStep;
use crate::node::differences::Split;
use crate::reads::waiting::Read;
use crate::reports::interventions::InterventionReport;
use crate::snapshots::restore::{RetiredState, StateLoader};

/// One output. The driver carries outputs out in order.
pub enum Output {
    /// Open a link; report `Dialed` or `Closed`.
    Dial(LinkId, Address),
    /// Send a frame.
    Send(LinkId, Bytes),
    /// Send the answer to a read that only the leader's lease allows, if it is not too late.
    ///
    /// Read the clock when this output is next, and not earlier. Up to `not_after`, send the frame. After
    /// that, another server may have led when the state was read: drop the frame and report `TooLate`.
    ///
    /// The engine can't do that itself, because the machine may have been suspended since the engine was
    /// given the time. What happens to the frame after the clock was read does not matter.
    Answer {
        /// The link.
        link: LinkId,
        /// The frame.
        frame: Bytes,
        /// The end of the lease.
        not_after: LocalTime,
        /// The read, for the report.
        read: Read,
    },
    /// Close a link after its earlier frames are sent. Nothing more is reported for it.
    Close(LinkId),
    /// Make a batch durable, then report `Written` or `NotWritten`. At most one write is outstanding.
    Write(u64, WriteBatch),
    /// Test the idle disk, on the storage thread; report `Probed`.
    Probe,
    /// Read entries for a follower, or for this server after its start; report `Fetched`.
    Fetch {
        /// The follower.
        to: ServerId,
        /// First index.
        from: Index,
        /// Last index.
        through: Index,
        /// Maximum bytes of entries.
        bytes: u64,
    },
    /// Write this state as a snapshot, on any thread. The description lacks size and checksum. Report
    /// `SnapshotTaken`. The engine never asks for this while a received snapshot is being written.
    TakeSnapshot(SnapshotMeta, Box<dyn SnapshotSource>),
    /// Publish a finished snapshot, on the storage thread; report `Published`.
    Publish(SnapshotMeta),
    /// Compact the log, on the storage thread.
    Compact(Index),
    /// Pass a task to the storage, on the storage thread. No report follows.
    Space(SpaceTask),
    /// Verify the next part of the stored data, beside the storage thread; report `Scrubbed`.
    Scrub(ScrubStep),
    /// Begin the repair of corrupt files, on the storage thread. No report follows.
    BeginRepair,
    /// Remove the files that a snapshot has replaced since, on the storage thread; report `RepairFinished`.
    FinishRepair,
    /// Run the measurement beside the loop; report `Measured`.
    Measure(Measurement),
    /// Run this work beside the loop; report `Checksums`.
    Checksums(Box<dyn FnOnce() -> Page + Send>),
    /// Write this state into memory, beside the loop, because the disk has no space for it. The description
    /// lacks size and checksum. Report `BackupEncoded`.
    EncodeBackup(SnapshotMeta, Box<dyn SnapshotSource>),
    /// Read a chunk of a published snapshot for a follower; report `ChunkRead`.
    ReadChunk {
        /// The follower.
        to: ServerId,
        /// The snapshot.
        meta: SnapshotMeta,
        /// Where to begin.
        offset: u64,
        /// Maximum bytes.
        bytes: usize,
    },
    /// Read a chunk of a published snapshot for a client; report `BackupRead`.
    ReadBackup {
        /// The link of the client.
        link: LinkId,
        /// The last entry of the snapshot.
        last: EntryId,
        /// Where to begin.
        offset: u64,
        /// Maximum bytes.
        bytes: usize,
    },
    /// Write a chunk of a received snapshot. This ends the writing of an own one. A chunk at offset zero
    /// starts the snapshot again. After the last one, finish and verify the snapshot. Several may be
    /// outstanding. Report `ChunkWritten` for each, in order.
    WriteChunk {
        /// The snapshot.
        meta: SnapshotMeta,
        /// Where the bytes begin.
        offset: u64,
        /// The bytes.
        data: Bytes,
        /// Whether these are the last.
        done: bool,
    },
    /// Read the whole published snapshot; report `SnapshotLoaded`.
    LoadSnapshot(SnapshotMeta),
    /// Read the whole published snapshot into a new state, beside the loop; report `Restored`.
    Restore(SnapshotMeta, StateLoader),
    /// Drop a state that is no longer needed, on a thread for which no client waits.
    Retire(RetiredState),
    /// Return free memory to the system, after the earlier `Retire`s. The state has shrunk, or was replaced.
    ReleaseMemory,
    /// Log an event.
    Notice(Notice),
    /// Stop this server now. No output follows.
    Stop(StopReason),
}

/// A task about disk space. Each is a method of the storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceTask {
    /// Keep this many bytes free for the next snapshot.
    KeepFree(u64),
    /// Begin a new segment, because a snapshot will replace the present log.
    PrepareReclaim,
    /// Remove older snapshots, spare files and the compacted log.
    Reclaim,
}

impl Output {
    /// Returns whether the driver needs the disk for this output.
    pub(crate) fn is_for_disk(&self) -> bool {
        match self {
            Output::Write(..)
            | Output::Probe
            | Output::Fetch { .. }
            | Output::TakeSnapshot(..)
            | Output::Publish(_)
            | Output::Compact(_)
            | Output::Space(_)
            | Output::Scrub(_)
            | Output::BeginRepair
            | Output::FinishRepair
            | Output::Measure(_)
            | Output::Checksums(_)
            | Output::EncodeBackup(..)
            | Output::ReadChunk { .. }
            | Output::ReadBackup { .. }
            | Output::WriteChunk { .. }
            | Output::LoadSnapshot(_)
            | Output::Restore(..) => true,
            Output::Dial(..)
            | Output::Send(..)
            | Output::Answer { .. }
            | Output::Close(_)
            | Output::Retire(_)
            | Output::ReleaseMemory
            | Output::Notice(_)
            | Output::Stop(_) => false,
        }
    }
}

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
    /// This server stops, and the voters that stay are no majority.
    StopTakesMajority,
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

/// Why a server must stop.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StopReason {
    /// Another live process uses this server's identity.
    #[error("another live process uses the identity of this data directory: {0}")]
    DuplicateIdentity(String),
    /// The data directory belongs to another cluster than the listed servers.
    #[error("the data directory belongs to another cluster: {0}")]
    ForeignCluster(String),
    /// A snapshot can't be read, or the entries after it.
    #[error("{0}")]
    Restore(String),
    /// The log is corrupt, and the lost entries exist nowhere else, since this server is the only voter.
    #[error("{0}")]
    #[doc(alias = "Corrupt")]
    Damaged(String),
    /// The cluster uses a feature, a kind, an operation or a revision that this server's program lacks.
    #[error("{0}")]
    Outdated(String),
    /// An operator has removed this server, which has started from seeds.
    #[error("{0}")]
    Removed(String),
    /// The leader has removed this server, which has started from seeds. The driver sets its data aside, and
    /// starts it again.
    #[error(
        "the leader has removed this member, because it was gone or has left; start it with an empty storage"
    )]
    MustJoinAgain,
}

impl fmt::Debug for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Output::Dial(link, address) => write!(f, "Dial({link}, {address})"),
            Output::Send(link, frame) => {
                write!(f, "Send({link}, kind {}, {}B)", frame.first().unwrap_or(&0), frame.len())
            }
            Output::Answer { link, not_after, .. } => write!(f, "Answer({link}, until {not_after:?})"),
            Output::Close(link) => write!(f, "Close({link})"),
            Output::Write(token, batch) => write!(f, "Write({token}, {} entries)", batch.entries.len()),
            Output::Probe => write!(f, "Probe"),
            Output::Fetch { to, from, through, .. } => write!(f, "Fetch(for {to}, {from}..={through})"),
            Output::TakeSnapshot(meta, _) => write!(f, "TakeSnapshot({:?})", meta.last),
            Output::Publish(meta) => write!(f, "Publish({:?})", meta.last),
            Output::Compact(through) => write!(f, "Compact({through})"),
            Output::ReadChunk { to, meta, offset, .. } => {
                write!(f, "ReadChunk(for {to}, {:?}, {offset})", meta.last)
            }
            Output::ReadBackup { link, last, offset, .. } => {
                write!(f, "ReadBackup(for {link}, {last}, {offset})")
            }
            Output::WriteChunk { meta, offset, .. } => write!(f, "WriteChunk({:?}, {offset})", meta.last),
            Output::LoadSnapshot(meta) => write!(f, "LoadSnapshot({:?})", meta.last),
            Output::Restore(meta, _) => write!(f, "Restore({:?})", meta.last),
            Output::Space(task) => write!(f, "{task:?}"),
            Output::Scrub(step) => write!(f, "Scrub({}B)", step.bytes),
            Output::BeginRepair => write!(f, "BeginRepair"),
            Output::FinishRepair => write!(f, "FinishRepair"),
            Output::Measure(_) => write!(f, "Measure"),
            Output::Checksums(_) => write!(f, "Checksums"),
            Output::EncodeBackup(meta, _) => write!(f, "EncodeBackup({:?})", meta.last),
            Output::Retire(_) => write!(f, "Retire"),
            Output::ReleaseMemory => write!(f, "ReleaseMemory"),
            Output::Notice(notice) => write!(f, "{notice:?}"),
            Output::Stop(reason) => write!(f, "Stop({reason})"),
        }
    }
}
