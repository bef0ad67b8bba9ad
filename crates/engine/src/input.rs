//! Everything that can happen to a server.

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

/// One input.
#[derive(Debug)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// A dialled link is open.
    Dialed(LinkId),
    /// A client or another server has connected. The id comes from [`Engine::accept`](crate::Engine::accept).
    Accepted(LinkId),
    /// What the transport knows about the other end. It follows [`Input::Dialed`] or [`Input::Accepted`] at
    /// once.
    Identified(LinkId, Origin),
    /// Frames arrived on a link.
    Frames(LinkId, Vec<Bytes>),
    /// A link could not be dialled, or has closed.
    Closed(LinkId),
    /// The write with that number is durable.
    Written(u64),
    /// Answer to [`Output::Probe`](crate::Output::Probe): whether the device has completed a write for it.
    Probed(bool),
    /// Answer to [`Output::Fetch`](crate::Output::Fetch).
    Fetched {
        /// The follower that needs the entries.
        to: ServerId,
        /// The first index of the request.
        from: Index,
        /// The entries; `None` if they are not available.
        entries: Option<Vec<Entry>>,
    },
    /// A snapshot of [`Output::TakeSnapshot`](crate::Output::TakeSnapshot) is finished. This is its complete
    /// description.
    SnapshotTaken(SnapshotMeta),
    /// That snapshot can't be written, because the state can't be encoded.
    SnapshotNotTaken(EntryId),
    /// There was no space for that snapshot, and its bytes are removed. The engine asks again later.
    SnapshotDiskFull(EntryId),
    /// Answer to [`Output::EncodeBackup`](crate::Output::EncodeBackup): the complete description and the
    /// bytes. `None` if the state can't be encoded.
    BackupEncoded(Option<(SnapshotMeta, Bytes)>),
    /// Answer to [`Output::Measure`](crate::Output::Measure).
    Measured(Vec<Measured>),
    /// Answer to [`Output::Checksums`](crate::Output::Checksums).
    Checksums(Page),
    /// The snapshot of [`Output::Publish`](crate::Output::Publish) is durably published.
    Published(EntryId),
    /// Answer to [`Output::ReadChunk`](crate::Output::ReadChunk).
    ChunkRead {
        /// The follower that needs the chunk.
        to: ServerId,
        /// The last entry of the snapshot.
        last: EntryId,
        /// Where the bytes begin.
        offset: u64,
        /// The bytes; `None` if the snapshot no longer exists.
        data: Option<Bytes>,
    },
    /// Answer to [`Output::ReadBackup`](crate::Output::ReadBackup).
    BackupRead {
        /// The link of the client.
        link: LinkId,
        /// Where the bytes begin.
        offset: u64,
        /// The bytes; `None` if the snapshot no longer exists.
        data: Option<Bytes>,
    },
    /// Answer to [`Output::WriteChunk`](crate::Output::WriteChunk).
    ChunkWritten {
        /// The last entry of the snapshot.
        last: EntryId,
        /// The result.
        outcome: ChunkOutcome,
    },
    /// Answer to [`Output::LoadSnapshot`](crate::Output::LoadSnapshot): the whole snapshot.
    SnapshotLoaded(EntryId, Bytes),
    /// Answer to [`Output::Restore`](crate::Output::Restore).
    Restored(EntryId, LoadedState),
    /// The answer of [`Output::Answer`](crate::Output::Answer) was dropped, because it came too late for the
    /// lease.
    TooLate(Read),
    /// The server is to be shut down, and transfers its leadership first. If it has started from seeds, it also
    /// hands over its vote. It may be shut down as soon as
    /// [`Engine::is_handing_over`](crate::Engine::is_handing_over) returns false.
    HandOver,
    /// As [`Input::HandOver`], but a server that has started from seeds also leaves the cluster.
    Leave,
    /// The addresses that the seeds have now.
    Seeds(Vec<Address>),
    /// Replaces [`Options::limits`](crate::Options::limits).
    Limits(BTreeMap<Limit, u64>),
    /// The transport has another certificate, or trusts other CAs.
    NewCredentials,
    /// Answer to [`Output::Scrub`](crate::Output::Scrub): the bytes that were read. Zero ends the pass.
    Scrubbed(u64),
    /// Stored data is corrupt, missing or unreadable; the text says where. If a read has met the corruption, this
    /// input takes the place of its answer.
    Corrupt(Reading, String),
    /// Answer to [`Output::FinishRepair`](crate::Output::FinishRepair): whether all corrupt files are gone.
    RepairFinished(bool),
    /// A write or a sync has failed for good; the text is the cause. The engine sends no more outputs
    /// for the disk. The process stays up, so that operators can read the cause in its status.
    DiskFailed(String),
    /// There was no space for the write with that number, and its batch is given back.
    ///
    /// No entry of the batch counts, although other parts of it may be durable. [`Input::Room`] must follow
    /// from time to time until the write succeeds, since entries are written again only after it. Term and
    /// vote are written again at once, without the entries.
    NotWritten(u64, WriteBatch),
    /// Whether the disk has more space than its reserve. Until the first such input, the engine assumes that
    /// it has.
    Room(bool),
    /// The space of the storage, if it can tell: at the start, and about once a second.
    Space(Space),
}
