//! The actions that the engine asks its driver to perform.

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

/// An action for the driver to perform. The driver must handle outputs in order.
///
/// Where a variant says to *report* something, the driver must pass the `Input` of that name to the engine.
pub enum Output {
    /// Open a connection to the address, and report `Dialed` or `Closed`.
    Dial(LinkId, Address),
    /// Send a frame on a connection.
    Send(LinkId, Bytes),
    /// Send the response to a read that relies on the leader's lease, unless the lease has expired.
    ///
    /// Read the clock when you reach this output, and no earlier. If the time is at most `not_after`, send
    /// the frame. Otherwise, another server may have been the leader when the state was read, so drop the
    /// frame and report `TooLate`.
    ///
    /// The engine can't make this check itself, because the machine may have been suspended since the engine
    /// was last given the time. Any delay after you read the clock is harmless.
    Answer {
        /// The client's connection.
        link: LinkId,
        /// The encoded response.
        frame: Bytes,
        /// When the lease expires.
        not_after: LocalTime,
        /// The read to pass back in `TooLate`.
        read: Read,
    },
    /// Close a connection after sending its earlier frames, and report nothing more about it.
    Close(LinkId),
    /// Write a batch durably, and then report `Written` or `NotWritten`. At most one write is outstanding.
    Write(u64, WriteBatch),
    /// Check the idle disk on the storage thread, and report `Probed`.
    Probe,
    /// Read log entries from storage, and report `Fetched`. The entries are for a follower, or for this
    /// server to replay after it starts.
    Fetch {
        /// The server that needs the entries.
        to: ServerId,
        /// The index of the first entry.
        from: Index,
        /// The index of the last entry.
        through: Index,
        /// The maximum total size of the entries.
        bytes: u64,
    },
    /// Write this state as a snapshot on any thread, and report `SnapshotTaken`, `SnapshotNotTaken` or
    /// `SnapshotDiskFull`.
    ///
    /// The metadata doesn't have a size or checksum yet. The engine never requests this while a received
    /// snapshot is being written.
    TakeSnapshot(SnapshotMeta, Box<dyn SnapshotSource>),
    /// Publish a finished snapshot on the storage thread, and report `Published`.
    Publish(SnapshotMeta),
    /// Compact the log up to this index, on the storage thread.
    Compact(Index),
    /// Run a disk space management task on the storage thread. The engine doesn't expect a response.
    Space(SpaceTask),
    /// Verify the next part of the stored data outside the storage thread, and report `Scrubbed`.
    Scrub(ScrubStep),
    /// Start repairing corrupt files on the storage thread. The engine doesn't expect a response.
    BeginRepair,
    /// Delete the files that the repair's snapshot replaced, on the storage thread, and report
    /// `RepairFinished`.
    FinishRepair,
    /// Tell the storage to stop reporting its data as a copy, because the cluster has dealt with that (S13).
    AcknowledgeCopy,
    /// Run the measurement outside the event loop, and report `Measured`.
    Measure(Measurement),
    /// Compute a page of checksums outside the event loop, and report `Checksums`.
    Checksums(Box<dyn FnOnce() -> Page + Send>),
    /// Encode this state into memory outside the event loop, and report `BackupEncoded`.
    ///
    /// This is used for a backup when the disk can't store a snapshot. The metadata doesn't have a size or
    /// checksum yet.
    EncodeBackup(SnapshotMeta, Box<dyn SnapshotSource>),
    /// Read a chunk of a published snapshot for a follower, and report `ChunkRead`.
    ReadChunk {
        /// The follower.
        to: ServerId,
        /// The snapshot.
        meta: SnapshotMeta,
        /// The byte offset of the chunk in the snapshot.
        offset: u64,
        /// The maximum size of the chunk.
        bytes: usize,
    },
    /// Read a chunk of a published snapshot for a client's backup, and report `BackupRead`.
    ReadBackup {
        /// The client's connection.
        link: LinkId,
        /// The last entry that the snapshot covers.
        last: EntryId,
        /// The byte offset of the chunk in the snapshot.
        offset: u64,
        /// The maximum size of the chunk.
        bytes: usize,
    },
    /// Write a chunk of a snapshot received from the leader, and report `ChunkWritten`.
    ///
    /// This cancels any local snapshot that is being written. A chunk at offset zero starts the received
    /// snapshot over. After the last chunk, finish and verify the snapshot. Several chunks may be
    /// outstanding, and you must report them in order.
    WriteChunk {
        /// The snapshot.
        meta: SnapshotMeta,
        /// The byte offset of the chunk in the snapshot.
        offset: u64,
        /// The contents of the chunk.
        data: Bytes,
        /// Whether this is the last chunk.
        done: bool,
    },
    /// Read a whole published snapshot into memory, and report `SnapshotLoaded`.
    LoadSnapshot(SnapshotMeta),
    /// Load a published snapshot into a new state outside the event loop, and report `Restored`.
    Restore(SnapshotMeta, StateLoader),
    /// Drop a state that is no longer needed, on a thread where doing so won't delay clients.
    Retire(RetiredState),
    /// Return free memory to the operating system once the earlier `Retire` outputs are done. The engine
    /// requests this after the state shrinks or is replaced.
    ReleaseMemory,
    /// Write a notice to the server's diagnostic log.
    Notice(Notice),
    /// Stop this server immediately. This is always the last output.
    Stop(StopReason),
}

/// A task that manages disk space. Each variant corresponds to a method of the storage backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceTask {
    /// Keep this many bytes free for the next snapshot.
    KeepFree(u64),
    /// Start a new log segment, so that the next snapshot can replace all earlier segments.
    PrepareReclaim,
    /// Delete older snapshots, spare files and the compacted part of the log.
    Reclaim,
}

impl Output {
    /// Returns whether this output is dropped once the disk has failed.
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
            | Output::AcknowledgeCopy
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
            Output::AcknowledgeCopy => write!(f, "AcknowledgeCopy"),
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
