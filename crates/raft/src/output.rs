//! Outputs of the step machine, and refusals.

use alloc::vec::Vec;

use atomix_protocol::peer::{PeerMessage, SnapshotMeta};
use atomix_protocol::{Configuration, Entry, Index, Round, ServerId, Term, WriteBatch};
use bytes::Bytes;
use thiserror::Error;

use crate::Role;

/// One output. The caller carries them out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message, which may be lost.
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
        /// Consecutive entries, right after those of the last output of this kind.
        entries: Vec<Entry>,
    },
    /// Answer these confirmed reads once `index` is applied.
    ReadsReady {
        /// The ids passed to [`Raft::read`](crate::Raft::read).
        reads: Vec<u64>,
        /// The last index that the answers must include.
        index: Index,
        /// Whether only the lease confirms them.
        ///
        /// Then read the state first, and the clock after it. The answer is valid if
        /// [`Raft::lease_holds`](crate::Raft::lease_holds) at that time. Otherwise request the read again
        /// with [`Raft::read_by_round`](crate::Raft::read_by_round).
        lease: bool,
    },
    /// These reads cannot be confirmed, because this server no longer leads.
    ReadsFailed {
        /// The ids passed to [`Raft::read`](crate::Raft::read).
        reads: Vec<u64>,
    },
    /// A quorum has answered a round of this leader. So this server still led when the round began.
    RoundConfirmed {
        /// The term.
        term: Term,
        /// The round. Earlier rounds are confirmed with it.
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
    /// A configuration is committed. The one in use may be newer.
    ConfigurationCommitted {
        /// The configuration.
        configuration: Configuration,
    },
    /// The transfer that [`Raft::transfer`](crate::Raft::transfer) began has failed. This server still leads,
    /// and accepts proposals again.
    TransferFailed {
        /// The intended successor.
        to: ServerId,
    },
    /// Read entries from storage for a follower, because memory no longer holds them.
    Fetch {
        /// The follower.
        to: ServerId,
        /// First index.
        from: Index,
        /// Last index.
        through: Index,
        /// Limit on the bytes of the entries.
        bytes: u64,
    },
    /// Read a chunk of this server's published snapshot for a follower.
    ReadChunk {
        /// The follower.
        to: ServerId,
        /// The snapshot.
        meta: SnapshotMeta,
        /// Where the chunk begins.
        offset: u64,
        /// Limit on the bytes of the chunk.
        bytes: usize,
    },
    /// Write a chunk of the leader's snapshot to a separate place.
    ///
    /// Offset zero starts a new snapshot. Any other offset continues the same snapshot. If its earlier chunks
    /// are gone, report [`ChunkOutcome::Bad`](crate::ChunkOutcome::Bad). After the last chunk, verify the
    /// whole snapshot.
    ///
    /// Several writes may be outstanding. Report [`Input::ChunkWritten`](crate::Input::ChunkWritten) for
    /// each, in order.
    WriteChunk {
        /// The snapshot.
        meta: SnapshotMeta,
        /// Where the bytes begin.
        offset: u64,
        /// The bytes.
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

/// Reason why a proposal or a read was refused. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refused {
    /// This server does not lead.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if one is known.
        leader: Option<ServerId>,
    },
    /// The entries that memory must hold have reached their limit.
    #[error("busy")]
    Busy,
    /// Leadership is being handed over (§3.10). Retry soon, with the next leader or with this one.
    #[error("handing over")]
    HandingOver,
    /// The leader decided on this proposal in an earlier term.
    #[error("decided in another term")]
    StaleTerm,
}
