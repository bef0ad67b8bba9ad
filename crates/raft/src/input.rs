//! Inputs of the step machine. Proposals, reads and other requests are methods of [`Raft`](crate::Raft),
//! which answer at once.

use alloc::vec::Vec;

use atomix_protocol::peer::{PeerMessage, SnapshotMeta};
use atomix_protocol::{Entry, EntryId, Index, ServerId};
use bytes::Bytes;

/// One input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// A message arrived on a link whose handshake was accepted.
    Received {
        /// The server at the other end.
        from: ServerId,
        /// The message.
        message: PeerMessage,
    },
    /// A new link to a server is open. Messages in flight on the previous link may be lost.
    LinkOpened {
        /// The server at the other end.
        to: ServerId,
    },
    /// The link that carried a server's messages closed.
    LinkClosed {
        /// The server at the other end.
        from: ServerId,
    },
    /// A write is durable, and so are all writes before it.
    Written {
        /// The token of [`Output::Write`](crate::Output::Write).
        token: u64,
    },
    /// Answer to [`Output::Fetch`](crate::Output::Fetch).
    Fetched {
        /// The follower that needs them.
        to: ServerId,
        /// The first index requested.
        from: Index,
        /// The entries. `None` if storage no longer has them, which is no error.
        entries: Option<Vec<Entry>>,
    },
    /// A snapshot of this server's own state is durable and published. The log before it may be compacted.
    /// It replaces a published snapshot that ends at the same entry.
    SnapshotPublished {
        /// The snapshot.
        meta: SnapshotMeta,
    },
    /// Answer to [`Output::ReadChunk`](crate::Output::ReadChunk).
    ChunkRead {
        /// The follower that the chunk is for.
        to: ServerId,
        /// The last entry in the snapshot.
        last: EntryId,
        /// Where the bytes begin.
        offset: u64,
        /// The bytes. `None` if a newer snapshot has replaced this one.
        data: Option<Bytes>,
    },
    /// Answer to [`Output::WriteChunk`](crate::Output::WriteChunk).
    ChunkWritten {
        /// The last entry in the snapshot.
        last: EntryId,
        /// The result of the write.
        outcome: ChunkOutcome,
    },
    /// Answer to [`Output::Install`](crate::Output::Install): the snapshot is published, and the state
    /// machine was restored from it.
    Installed {
        /// The last entry in the snapshot.
        last: EntryId,
    },
    /// The disk is full and refused a write. None of it counts, though parts other than entries may be
    /// durable.
    ///
    /// The next [`Raft::drain`](crate::Raft::drain) requests term and vote again. The entries are requested
    /// again after the next [`Input::Room`], with either value.
    NotWritten {
        /// The token of [`Output::Write`](crate::Output::Write).
        token: u64,
    },
    /// Whether the disk has free space beyond its reserve. Assumed until the first input of this kind.
    #[doc(alias = "DiskSpace")]
    Room(bool),
}

/// Result of writing a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkOutcome {
    /// The chunk was written, and the next one begins at this offset.
    Next(u64),
    /// The last chunk was written, and the whole snapshot is durable and verified.
    Whole,
    /// The whole snapshot failed verification and was dropped.
    Bad,
}
