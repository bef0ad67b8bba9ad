//! The events that drive the Raft state machine.
//!
//! Proposals, reads and other requests aren't inputs. They are methods of [`Raft`](crate::Raft), which accept
//! or reject the request immediately.

use alloc::vec::Vec;

use atomix_protocol::peer::{PeerMessage, SnapshotMeta};
use atomix_protocol::{Entry, EntryId, Index, ServerId};
use bytes::Bytes;

/// An event that the caller passes to `Raft::step`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time has passed, so a timer may be due.
    Tick,
    /// A message arrived on a connection whose handshake was accepted.
    Received {
        /// The sender.
        from: ServerId,
        /// The message.
        message: PeerMessage,
    },
    /// A new connection to a server opened. Messages sent on the previous connection may have been lost.
    LinkOpened {
        /// The server at the other end.
        to: ServerId,
    },
    /// The connection that carried a server's messages closed.
    LinkClosed {
        /// The server at the other end.
        from: ServerId,
    },
    /// A write became durable, as did all writes before it.
    Written {
        /// The token from [`Output::Write`](crate::Output::Write).
        token: u64,
    },
    /// The response to [`Output::Fetch`](crate::Output::Fetch).
    Fetched {
        /// The follower that needs the entries.
        to: ServerId,
        /// The first index requested.
        from: Index,
        /// The entries, or `None` if storage no longer has them. The follower then gets a snapshot.
        entries: Option<Vec<Entry>>,
    },
    /// A snapshot of this server's own state became durable and was published, so the log that it covers can
    /// be compacted.
    ///
    /// If the previously published snapshot ends at the same entry, this one replaces it.
    SnapshotPublished {
        /// The snapshot.
        meta: SnapshotMeta,
    },
    /// The response to [`Output::ReadChunk`](crate::Output::ReadChunk).
    ChunkRead {
        /// The follower that the chunk is for.
        to: ServerId,
        /// The last entry in the snapshot.
        last: EntryId,
        /// The chunk's offset in the snapshot.
        offset: u64,
        /// The chunk's bytes, or `None` if a newer snapshot replaced this one.
        data: Option<Bytes>,
    },
    /// The response to [`Output::WriteChunk`](crate::Output::WriteChunk).
    ChunkWritten {
        /// The last entry in the snapshot.
        last: EntryId,
        /// The result of the write.
        outcome: ChunkOutcome,
    },
    /// The response to [`Output::Install`](crate::Output::Install). The snapshot was published, and the state
    /// machine was restored from it.
    Installed {
        /// The last entry in the snapshot.
        last: EntryId,
    },
    /// Storage rejected a write because the disk is full.
    ///
    /// Raft treats the whole batch as unwritten, although parts other than the entries may be durable. If the
    /// batch contained entries or a truncation, the next [`Raft::drain`](crate::Raft::drain) retries its
    /// other parts, such as the term and vote. Everything else is retried after the next [`Input::Room`],
    /// whether that reports `true` or `false`.
    NotWritten {
        /// The token from [`Output::Write`](crate::Output::Write).
        token: u64,
    },
    /// Reports whether the disk has free space, not counting its reserved space. A server initially assumes
    /// that it does.
    #[doc(alias = "DiskSpace")]
    Room(bool),
}

/// The result of writing a snapshot chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkOutcome {
    /// The chunk was written, and the next one starts at this offset.
    Next(u64),
    /// The last chunk was written, and the whole snapshot is durable and verified.
    Whole,
    /// The snapshot failed verification or its earlier chunks are missing, so it was discarded.
    Bad,
}
