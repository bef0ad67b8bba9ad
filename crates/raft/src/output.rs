//! The actions that Raft asks its caller to perform, and the reasons why it rejects a request.

use alloc::vec::Vec;

use atomix_protocol::peer::{PeerMessage, SnapshotMeta};
use atomix_protocol::{Configuration, Entry, Index, Round, ServerId, Term, WriteBatch};
use bytes::Bytes;
use thiserror::Error;

use crate::Role;

/// An action or notification returned by `Raft::drain`. The caller must handle outputs in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message. Delivery doesn't have to be reliable.
    Send {
        /// The receiver.
        to: ServerId,
        /// The message.
        message: PeerMessage,
    },
    /// Make a batch durable, then report [`Input::Written`](crate::Input::Written), or
    /// [`Input::NotWritten`](crate::Input::NotWritten) if the disk is full. At most one write is outstanding.
    Write {
        /// Identifies the write.
        token: u64,
        /// The data to write.
        batch: WriteBatch,
    },
    /// Apply these committed entries in order, then call [`Raft::applied`](crate::Raft::applied).
    Committed {
        /// Consecutive entries that directly follow the previous `Committed` output, or the snapshot from
        /// which the state machine was last restored.
        entries: Vec<Entry>,
    },
    /// These reads are confirmed. Respond to them once `index` is applied.
    ReadsReady {
        /// The IDs passed to [`Raft::read`](crate::Raft::read).
        reads: Vec<u64>,
        /// The index that must be applied before the reads are served.
        index: Index,
        /// Whether the reads were confirmed by the lease instead of a round of heartbeats.
        ///
        /// If so, you must read the state first and the clock afterward. The result is valid only if
        /// [`Raft::lease_holds`](crate::Raft::lease_holds) returns `true` for that time. Otherwise, retry the
        /// read with [`Raft::read_by_round`](crate::Raft::read_by_round).
        lease: bool,
    },
    /// These reads can't be confirmed, because this server is no longer the leader.
    ReadsFailed {
        /// The IDs passed to [`Raft::read`](crate::Raft::read).
        reads: Vec<u64>,
    },
    /// A quorum responded to a round of heartbeats, which proves that this server was still the leader when
    /// the round started.
    RoundConfirmed {
        /// The leader's term.
        term: Term,
        /// The confirmed round. All earlier rounds count as confirmed too.
        round: Round,
    },
    /// The role, the term or the known leader changed.
    RoleChanged {
        /// The new role.
        role: Role,
        /// The new term.
        term: Term,
        /// The leader, if one is known.
        leader: Option<ServerId>,
    },
    /// A configuration was committed. The active configuration may be newer.
    ConfigurationCommitted {
        /// The configuration.
        configuration: Configuration,
    },
    /// The leadership transfer started by [`Raft::transfer`](crate::Raft::transfer) timed out. This server is
    /// still the leader, and accepts proposals again.
    TransferFailed {
        /// The intended successor.
        to: ServerId,
    },
    /// Read entries that are no longer in memory from storage, and report them with `Input::Fetched`.
    Fetch {
        /// The follower that needs the entries.
        to: ServerId,
        /// The first index to read.
        from: Index,
        /// The last index to read.
        through: Index,
        /// The limit on the total size of the entries.
        bytes: u64,
    },
    /// Read a chunk of this server's published snapshot, and report it with `Input::ChunkRead`.
    ReadChunk {
        /// The follower that needs the chunk.
        to: ServerId,
        /// The snapshot.
        meta: SnapshotMeta,
        /// The chunk's offset in the snapshot.
        offset: u64,
        /// The maximum size of the chunk.
        bytes: usize,
    },
    /// Write a chunk of the leader's snapshot, without touching the published snapshot.
    ///
    /// Offset zero starts a new snapshot, and any other offset continues the current one. If the earlier
    /// chunks are missing, report [`ChunkOutcome::Bad`](crate::ChunkOutcome::Bad). After the last chunk,
    /// verify the whole snapshot.
    ///
    /// Several writes may be outstanding. Report [`Input::ChunkWritten`](crate::Input::ChunkWritten) for
    /// each, in order.
    WriteChunk {
        /// The snapshot.
        meta: SnapshotMeta,
        /// The chunk's offset in the snapshot.
        offset: u64,
        /// The chunk's bytes.
        data: Bytes,
        /// Whether this is the last chunk.
        done: bool,
    },
    /// Publish the received snapshot, restore the state machine from it, then report
    /// [`Input::Installed`](crate::Input::Installed).
    Install {
        /// The snapshot.
        meta: SnapshotMeta,
    },
}

/// The reason why a proposal or read was rejected. A rejected request has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refused {
    /// This server isn't the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if one is known.
        leader: Option<ServerId>,
    },
    /// The log's memory limit is reached, and no entry can be dropped from memory yet.
    #[error("busy")]
    Busy,
    /// A leadership transfer is in progress (§3.10). Retry shortly, with the new leader or with this one if
    /// the transfer fails.
    #[error("handing over")]
    HandingOver,
    /// The proposal is based on a decision that the leader made in a different term.
    #[error("decided in another term")]
    StaleTerm,
}
