//! Everything that a server can ask its driver to do.

mod notice;
mod stop_reason;

use std::fmt;

use atomix_protocol::comparison::Page;
use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Address, EntryId, Index, LinkId, LocalTime, ServerId, WriteBatch};
use atomix_session::{Measurement, SnapshotSource};
use bytes::Bytes;

pub use self::notice::Notice;
pub use self::stop_reason::StopReason;
use crate::disk::scrub::ScrubStep;
use crate::reads::waiting::Read;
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
    /// Begin a new segment, because a snapshot will replace the current log.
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
