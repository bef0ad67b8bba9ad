//! The events that a driver passes to the engine.

use std::collections::BTreeMap;

use atomix_protocol::access::Limit;
use atomix_protocol::comparison::Page;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::sizes::Space;
use atomix_protocol::{Address, Entry, EntryId, Index, LinkId, ServerId, WriteBatch};
use atomix_raft::ChunkOutcome;
use atomix_session::Measured;
use bytes::Bytes;

use crate::admission::origin::Origin;
use crate::disk::repair::Reading;
use crate::reads::waiting::Read;
use crate::snapshots::restore::LoadedState;

/// An event that the engine must handle, such as an incoming frame or a completed disk write.
#[derive(Debug)]
pub enum Input {
    /// Time has passed, so timers may be due.
    Tick,
    /// An outgoing connection was established.
    Dialed(LinkId),
    /// A client or another server connected. The driver gets the ID from
    /// [`Engine::accept`](crate::Engine::accept).
    Accepted(LinkId),
    /// Reports what the transport knows about the other end of a connection. This input immediately follows
    /// [`Input::Dialed`] or [`Input::Accepted`].
    Identified(LinkId, Origin),
    /// Frames arrived on a connection.
    Frames(LinkId, Vec<Bytes>),
    /// A connection closed, or an attempt to connect failed.
    Closed(LinkId),
    /// The write with the given number is durable.
    Written(u64),
    /// The response to [`Output::Probe`](crate::Output::Probe). The value is `true` if the probe actually
    /// wrote to the device.
    Probed(bool),
    /// The response to [`Output::Fetch`](crate::Output::Fetch).
    Fetched {
        /// The follower that needs the entries.
        to: ServerId,
        /// The first index that was requested.
        from: Index,
        /// The entries, or `None` if they aren't available.
        entries: Option<Vec<Entry>>,
    },
    /// The snapshot requested by [`Output::TakeSnapshot`](crate::Output::TakeSnapshot) was written. The value
    /// is its complete metadata.
    SnapshotTaken(SnapshotMeta),
    /// The requested snapshot wasn't written, because the state can't be encoded.
    SnapshotNotTaken(EntryId),
    /// The requested snapshot didn't fit on the disk, and the partly written data was removed. The engine
    /// tries again later.
    SnapshotDiskFull(EntryId),
    /// The response to [`Output::EncodeBackup`](crate::Output::EncodeBackup). It contains the backup's
    /// complete metadata and its bytes, or `None` if the state can't be encoded.
    BackupEncoded(Option<(SnapshotMeta, Bytes)>),
    /// The response to [`Output::Measure`](crate::Output::Measure).
    Measured(Vec<Measured>),
    /// The response to [`Output::Checksums`](crate::Output::Checksums).
    Checksums(Page),
    /// The response to [`Output::Publish`](crate::Output::Publish). The snapshot was published durably.
    Published(EntryId),
    /// The response to [`Output::ReadChunk`](crate::Output::ReadChunk).
    ChunkRead {
        /// The follower that needs the chunk.
        to: ServerId,
        /// The last entry of the snapshot.
        last: EntryId,
        /// The offset of `data` in the snapshot.
        offset: u64,
        /// The bytes that were read, or `None` if the snapshot no longer exists.
        data: Option<Bytes>,
    },
    /// The response to [`Output::ReadBackup`](crate::Output::ReadBackup).
    BackupRead {
        /// The connection of the client that requested the backup.
        link: LinkId,
        /// The offset of `data` in the snapshot.
        offset: u64,
        /// The bytes that were read, or `None` if the snapshot no longer exists.
        data: Option<Bytes>,
    },
    /// The response to [`Output::WriteChunk`](crate::Output::WriteChunk).
    ChunkWritten {
        /// The last entry of the snapshot.
        last: EntryId,
        /// The result of writing the chunk.
        outcome: ChunkOutcome,
    },
    /// The response to [`Output::LoadSnapshot`](crate::Output::LoadSnapshot), which contains the whole
    /// snapshot.
    SnapshotLoaded(EntryId, Bytes),
    /// The response to [`Output::Restore`](crate::Output::Restore).
    Restored(EntryId, LoadedState),
    /// The query response in an [`Output::Answer`](crate::Output::Answer) was dropped, because the leader's
    /// lease expired before the response could be sent.
    TooLate(Read),
    /// Starts a graceful shutdown, in which the server first transfers its leadership.
    ///
    /// A server that was started from seeds also hands off its vote. The driver may shut the server down as
    /// soon as [`Engine::is_handing_over`](crate::Engine::is_handing_over) returns `false`.
    HandOver,
    /// Like [`Input::HandOver`], but a server that was started from seeds also leaves the cluster
    /// permanently.
    Leave,
    /// Reports the addresses that the seeds currently resolve to.
    Seeds(Vec<Address>),
    /// Replaces [`Options::limits`](crate::Options::limits).
    Limits(BTreeMap<Limit, u64>),
    /// The transport's certificate or its trusted CAs changed.
    NewCredentials,
    /// The response to [`Output::Scrub`](crate::Output::Scrub), which contains the number of bytes read. Zero
    /// means that the pass is complete.
    Scrubbed(u64),
    /// Stored data is corrupt, missing or unreadable, and the string says where. If a read ran into the
    /// corruption, the driver sends this input instead of that read's response.
    Corrupt(Reading, String),
    /// The response to [`Output::FinishRepair`](crate::Output::FinishRepair). The value is `true` if all
    /// corrupt files were removed.
    RepairFinished(bool),
    /// A write or a sync failed, and the string describes the cause.
    ///
    /// The failure is permanent, so the engine produces no more outputs for the disk. The process keeps
    /// running so that operators can see the cause in its status.
    DiskFailed(String),
    /// The write with the given number didn't fit on the disk, so the driver returns its batch.
    ///
    /// None of the batch's entries count as written, although its other parts may be durable. If the batch
    /// changed the log, the engine immediately retries the other parts, such as the term and vote. Everything
    /// else is retried only after an [`Input::Room`], so the driver must send that input periodically until
    /// the write succeeds.
    NotWritten(u64, WriteBatch),
    /// Reports whether the disk has free space in addition to its reserved space. The engine assumes that it
    /// does until it is told otherwise.
    Room(bool),
    /// Reports the storage's disk usage, if the storage can measure it. The driver sends this input at
    /// startup and periodically afterward.
    Space(Space),
}
