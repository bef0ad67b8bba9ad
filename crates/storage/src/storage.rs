//! The storage traits.

use std::io::Read;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Configuration, Entry, EntryId, HardState, Identity, Index, Term, WriteBatch};
use bytes::Bytes;

use crate::{Space, StorageError};

/// Term and vote of a server whose committed entries a leader has contradicted. No server starts with them.
///
/// Every storage keeps a term, also on a full disk or beside a corrupt log. No election or restore reaches this one,
/// so a release that does not know the seal takes every leader for a deposed one, and keeps the log too.
#[doc(hidden)]
pub const SEAL: HardState = HardState { term: Term(3 << 61), voted_for: None };

/// Result of [`Storage::recover`], apart from the entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// `None` in an empty storage.
    pub identity: Option<Identity>,
    /// Term and vote as last written.
    pub hard_state: HardState,
    /// Configuration as last written.
    pub configuration: Option<Configuration>,
    /// The server must not vote before its log reaches this index. It is the value last written, unless that
    /// was cleared. If the log is found corrupt, it is at least the highest index that the server may have
    /// acknowledged.
    pub abstention: Option<Index>,
    /// Newest published snapshot that verifies.
    pub snapshot: Option<SnapshotMeta>,
    /// What is corrupt, and where, in plain words for an operator; empty without corruption. If acknowledged
    /// entries may be lost, [`abstention`](Recovered::abstention) is set, and durable, before `recover`
    /// returns.
    #[doc(alias = "corruption")]
    pub damage: Vec<String>,
}

/// Everything that a server needs to find again after a crash.
///
/// # For implementers
///
/// **Calls.** Only the server's storage thread calls these methods, one at a time, in the order in which
/// consensus requested them. The first call is [`recover`](Storage::recover), once. Right after it come one
/// [`snapshot_writer`](Storage::snapshot_writer) and one [`reader`](Storage::reader); each of these two
/// objects moves to a thread of its own. The other methods follow in any order. A call may block while the
/// device works. It must not wait for the snapshot writer or the reader, because commits wait for
/// [`write`](Storage::write).
///
/// **Durability.** When a call returns `Ok`, its change and all earlier changes are durable. After a crash
/// during a call, the change is there completely or not at all. The exception is [`write`](Storage::write),
/// of which a prefix may be there.
///
/// **Errors.** Two errors are not final: [`StorageError::Full`] and [`StorageError::BadSnapshot`]. The failed
/// call changed nothing, apart from the exception described at [`write`](Storage::write), and the server may
/// repeat it or call other methods. After any other error the server calls no method again and stops serving,
/// because the change may or may not be durable. An implementation never repeats an operation that the device
/// refused; above all, it never repeats a failed sync. Errors of the [`StorageReader`] have their own rule.
///
/// **End.** The storage, its snapshot writer and its reader are dropped in any order, on any thread. Nothing
/// needs to be written then. As long as one of them exists, another process can't open the same data
/// ([`StorageError::InUse`]). A killed process leaves no lock behind.
///
/// **Invalid calls.** Consensus passes only batches that continue the log, and compacts only what a snapshot
/// covers. A violation is a bug in consensus. An implementation may panic on it, which stops the server.
///
/// **Tests.** In `atomix_testkit::conformance::storage`, `suite` checks the log, snapshots and readers across
/// clean restarts, `exclusive` checks the lock, and `crashes` checks the states that a recorded device can have
/// after a crash. None of them corrupts stored data, fills or fails the device, or calls
/// [`set_aside`](Storage::set_aside). So a storage without checksums passes: test those cases yourself.
// Implements D1 of protocol.md.
pub trait Storage: Send {
    /// Reads the stored state. The server calls it before any other method, and again after
    /// [`set_aside`](Storage::set_aside). An implementation may open, lock and verify its data here.
    ///
    /// `entry` receives every entry after the newest snapshot, in ascending order and without a gap.
    /// Truncations are already applied. The first index is `snapshot.last.index + 1`, or 1 without a
    /// snapshot. Entries are passed one by one, because the log may not fit in memory.
    ///
    /// The log may conflict with the snapshot: it has another term at the snapshot's index, or ends before
    /// that index. Then its entries are not returned and leave the log, which continues right after the
    /// snapshot.
    ///
    /// If the log or a snapshot is corrupt, everything before the corruption is returned. Entries behind the
    /// corruption are never returned again; a leader sends them again. Before this call returns,
    /// [`Recovered::abstention`] is durable. On a full disk it may become durable later, but before anything
    /// else is written; until then the next start finds the corruption again.
    ///
    /// Corruption is what a crash can't explain. A batch that was being written during a power cut may be missing
    /// or incomplete, and that is not corruption. An implementation that can't tell how much of its data is sound
    /// must refuse all of it.
    ///
    /// Repairs made by this call are durable. A crash during or after the call does not change what the next
    /// call finds.
    ///
    /// # Errors
    /// - [`StorageError::InUse`], [`StorageError::Unusable`], [`StorageError::Foreign`],
    ///   [`StorageError::OtherVersion`]: nothing was changed.
    /// - [`StorageError::Corrupt`]: identity or hard state are lost, so the server can only start again with
    ///   an empty storage.
    /// - [`StorageError::Failed`]: the data can't be read.
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError>;

    /// As [`recover`](Storage::recover), and lets the server read the snapshot while the storage verifies it. So a
    /// start reads the snapshot only once. The server calls this method in place of `recover`.
    ///
    /// `snapshot` gets the description and the bytes of a snapshot, before any entry is passed on. Reading them
    /// must fail before their end if they are corrupt. `snapshot` may stop early, and may be called again with an
    /// older snapshot.
    ///
    /// The default never calls it, which suits a storage that verifies nothing at its start. The server then reads
    /// the snapshot through the [`reader`](Storage::reader).
    ///
    /// # Errors
    /// Those of [`recover`](Storage::recover).
    fn recover_streaming(
        &mut self,
        _snapshot: &mut dyn FnMut(&SnapshotMeta, &mut dyn Read),
        entry: &mut dyn FnMut(Entry),
    ) -> Result<Recovered, StorageError> {
        self.recover(entry)
    }

    /// Returns whether the data may have been replaced by an older copy since a process last used it. Called
    /// once, after [`recover`](Storage::recover).
    ///
    /// If so, clients may still hold locks that this data does not contain. The server then grants no lock
    /// before the sessions of those clients would have expired. The default, `false`, suits data that is
    /// never restored from a copy.
    fn may_be_a_copy(&mut self) -> bool {
        false
    }

    /// Writes a batch. The whole batch is durable when the call returns. After a crash during the call, a
    /// prefix of the batch may be durable, in the order of its fields and entry by entry. The server passes
    /// the next batch only after the call has returned.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there is no space. Then the truncation and the entries of the batch have no
    /// effect; the fields before them may or may not be durable. The next batch may be a different one. A
    /// term and a vote need little space, and should succeed even when entries do not fit.
    ///
    /// After any other error the batch may or may not be durable, and nothing may be written any more.
    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError>;

    /// Writes a batch like [`write`](Storage::write), and calls `durable` once, as soon as the batch is
    /// durable. Work for which the server need not wait follows after that call.
    ///
    /// # Errors
    /// Those of [`write`](Storage::write). [`StorageError::Full`] is possible only before `durable` was
    /// called.
    fn write_and_tell(&mut self, batch: &WriteBatch, durable: &mut dyn FnMut()) -> Result<(), StorageError> {
        self.write(batch)?;
        durable();
        Ok(())
    }

    /// Makes a finished snapshot the newest one, durably. It replaces a published snapshot that ends at the
    /// same entry.
    ///
    /// The log does not change. [`Storage::compact`] removes the entries that the snapshot covers, and
    /// [`WriteBatch::truncate_after`] those that conflict with it. An implementation should keep the previous
    /// snapshot and the log behind it: if the newest snapshot is corrupt, nothing is lost.
    ///
    /// If the reader has failed to read a newer snapshot, an implementation should drop that one and accept
    /// this one. The server has never used the newer one then, and would stop after a refusal.
    ///
    /// # Errors
    /// - [`StorageError::BadSnapshot`]: no finished snapshot has this description, or a newer one is
    ///   published. Nothing has changed.
    /// - [`StorageError::Full`]: there is no space. The snapshot remains finished.
    /// - Any other error: the snapshot may or may not be durable.
    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError>;

    /// Permits the storage to remove log entries up to and including `through`, as far as a published
    /// snapshot covers them. An implementation may keep more.
    ///
    /// # Errors
    /// [`StorageError::Full`] if there was no space for the removal itself; the server calls again later.
    /// Otherwise the device refused.
    fn compact(&mut self, through: Index) -> Result<(), StorageError>;

    /// Returns whether there is space beyond the reserve. A storage without a reserve returns true.
    ///
    /// Without that space the server takes no new data. Deletions, votes and other small writes use the
    /// reserve.
    ///
    /// The server calls this method after each write as long as it returns true, so the call should cost
    /// almost nothing. It also calls it about once a second and after each [`StorageError::Full`]. An
    /// implementation should refill its reserve during these calls.
    ///
    /// # Errors
    /// If the device refused for another reason than lack of space.
    #[doc(alias = "has_space")]
    fn has_room(&mut self) -> Result<bool, StorageError> {
        Ok(true)
    }

    /// Returns the size of the stored data and the space of its volume. `None`, the default, if the storage
    /// can't tell. The server calls this method about once a second.
    fn space(&mut self) -> Option<Space> {
        None
    }

    /// Announces the size of the next snapshot. The log should leave that much space free, and
    /// [`has_room`](Storage::has_room) should return false when it can't grow otherwise. Without space for a
    /// snapshot, no deletion could ever shorten the log. The default does nothing.
    fn keep_free(&mut self, _bytes: u64) {}

    /// Announces a snapshot that covers the whole present log, and after which
    /// [`reclaim`](Storage::reclaim) follows. A storage that removes whole files begins a new one. The stored
    /// state does not change. The default does nothing.
    ///
    /// # Errors
    /// If the device refused for another reason than lack of space.
    fn prepare_reclaim(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Removes what is kept only as a precaution: older snapshots, spare files, and the log as far as
    /// [`compact`](Storage::compact) has permitted. The server calls this method after the state has shrunk,
    /// and when space is tight. The default does nothing.
    ///
    /// # Errors
    /// If the device refused for another reason than lack of space.
    fn reclaim(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Makes the device complete a write, without a change of the stored state. Returns whether it did.
    ///
    /// An idle server calls this every few seconds, so that it notices a slow or hanging disk before it needs
    /// that disk. The default does nothing.
    ///
    /// # Errors
    /// If the device refused for another reason than lack of space.
    fn probe(&mut self) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Describes a file that is missing or too short, or other corruption that the storage has met and has worked
    /// around. The server then begins a repair.
    ///
    /// The server calls this method about twice a second, so it should not read the stored data:
    /// [`StorageReader::scrub`] does that. The default finds nothing.
    #[doc(alias = "find_corruption")]
    fn find_damage(&mut self) -> Option<String> {
        None
    }

    /// Begins the repair of corruption that a running server has found. The stored state does not change.
    ///
    /// The server then publishes a snapshot that covers the current log, permits its compaction, and calls
    /// [`finish_repair`](Storage::finish_repair). So the storage only restores what a snapshot does not
    /// replace, such as term and vote, and keeps later entries apart from the current ones. The call may be
    /// repeated. The default calls [`prepare_reclaim`](Storage::prepare_reclaim).
    ///
    /// # Errors
    /// If the device refused for another reason than lack of space.
    fn begin_repair(&mut self) -> Result<(), StorageError> {
        self.prepare_reclaim()
    }

    /// Removes the snapshots and the log from before [`begin_repair`](Storage::begin_repair), and does not
    /// reuse their space without a new allocation. Returns false if some of them must stay, for example for
    /// lack of space. The server then repeats the whole repair later. The default calls
    /// [`reclaim`](Storage::reclaim), and returns true.
    ///
    /// # Errors
    /// If the device refused for another reason than lack of space.
    fn finish_repair(&mut self) -> Result<bool, StorageError> {
        self.reclaim().map(|()| true)
    }

    /// Makes the storage empty, and keeps its earlier data where an operator can find it. A server that has
    /// started from seeds calls this after an automatic removal, when it has dropped its writer and its reader.
    /// [`recover`](Storage::recover) follows. After a crash, the storage has all of its data or none.
    ///
    /// # Errors
    /// If the device refused. By default the call fails, and the server stops.
    fn set_aside(&mut self) -> Result<(), StorageError> {
        Err(StorageError::Unusable(
            "the leader has removed this member, and its storage can't set the data aside: start it with an empty one"
                .into(),
        ))
    }

    /// Creates the object that writes snapshots on another thread. Only one exists at a time.
    ///
    /// # Errors
    /// If the device refused.
    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError>;

    /// Creates the object that reads on another thread. Each of its calls sees at least what was durable when
    /// the call began.
    ///
    /// # Errors
    /// If the device refused.
    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError>;
}

/// Writes one snapshot at a time: `begin`, any number of `write`, then `finish`. [`Storage::publish`]
/// follows.
///
/// One thread calls it, beside the storage thread. Neither thread waits for more than a single call of the
/// other. `begin` may follow `finish` before the storage thread publishes. Then the finished snapshot is
/// dropped, and publishing it fails. Unpublished snapshots do not survive a restart.
///
/// [`StorageError::Full`] is not final: the unfinished snapshot is dropped, and `begin` may follow.
/// [`StorageError::BadSnapshot`] is not final either. After any other error no method is called again.
pub trait SnapshotWriter: Send {
    /// Begins a snapshot and drops an unfinished or unpublished earlier one. This call need not be durable.
    ///
    /// # Errors
    /// If the device refused.
    fn begin(&mut self, last: EntryId) -> Result<(), StorageError>;

    /// Appends any number of bytes. They need not be durable, but should be on their way to the device.
    /// Otherwise `finish` would sync the whole snapshot at once, and delay the syncs of the log, for which
    /// commits wait.
    ///
    /// # Errors
    /// [`StorageError::BadSnapshot`] if `begin` was not called. Otherwise the device refused.
    fn write(&mut self, data: &[u8]) -> Result<(), StorageError>;

    /// Ends the snapshot. It is durable on return, but invisible until it is published. `meta.last` must be
    /// the entry passed to `begin`; `meta.size` and `meta.checksum` must match the bytes written.
    ///
    /// # Errors
    /// [`StorageError::BadSnapshot`] if the description does not match. The written bytes are dropped.
    fn finish(&mut self, meta: &SnapshotMeta) -> Result<(), StorageError>;

    /// Last entry of the snapshot that is being written, if there is one.
    fn writing(&self) -> Option<EntryId>;

    /// Number of bytes written since `begin`, and their CRC-32C.
    fn written(&self) -> (u64, u32);
}

/// Reads durable data beside the storage thread.
///
/// One thread calls it. A call may block, but does not delay the storage thread. All data that one call
/// returns existed together at some moment during the call: consecutive entries of one log, or bytes of one
/// snapshot. `None` means that the data is not there, or was removed during the call. That is a normal
/// result; corruption is an error.
///
/// [`StorageError::Corrupt`] and [`StorageError::Failed`] are not final, because a read changes nothing. A
/// running server replaces the unreadable data by a snapshot ([`Storage::begin_repair`]), and goes on
/// reading. Every other error stops it.
pub trait StorageReader: Send {
    /// Reads the entries `from..=through`, as many as fit in `bytes` of [`Entry::weight`], but at least one.
    /// Returns `None` if `from` was compacted or does not exist. The leader then sends a snapshot instead.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if the entries are corrupt; corrupt entries are never returned. Otherwise
    /// the device refused.
    fn entries(
        &mut self,
        from: Index,
        through: Index,
        bytes: u64,
    ) -> Result<Option<Vec<Entry>>, StorageError>;

    /// Reads at most `bytes` of a published snapshot from `offset` on. The result is empty only at the
    /// snapshot's end. Returns `None` if the snapshot is gone, or shorter than `offset`.
    ///
    /// A snapshot that recovery returned or that was published since stays readable at least until a newer
    /// one is published.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if the bytes are corrupt; corrupt bytes are never returned. Otherwise the
    /// device refused.
    fn snapshot(&mut self, last: EntryId, offset: u64, bytes: usize) -> Result<Option<Bytes>, StorageError>;

    /// Verifies about `bytes` more of the data that a restart needs, and returns how many bytes it has read.
    /// The data should come from the device, because a cache hides bad sectors.
    ///
    /// Successive calls make one *pass* over all data. Zero means that the pass is complete. The call after
    /// that, or after an error, begins the next pass.
    ///
    /// With `None`, the default, the server itself reads the newest snapshot and the log after it, through
    /// the other two methods.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if data is corrupt or missing. Otherwise the device refused.
    fn scrub(&mut self, _bytes: u64) -> Result<Option<u64>, StorageError> {
        Ok(None)
    }
}
