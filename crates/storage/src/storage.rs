//! The storage traits.

use std::io::Read;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{Configuration, Entry, EntryId, HardState, Identity, Index, Term, WriteBatch};
use bytes::Bytes;

use crate::{Space, StorageError};

/// A special term and vote that mark a server's data as *sealed*, so that no server will start on it. A
/// server seals its data when a leader contradicts entries that the server knows to be committed.
///
/// The seal takes the form of a term because every storage backend can store a term, even if its disk is full
/// or its log is corrupt. No election or restore ever reaches this term. An older version that doesn't know
/// about seals therefore treats every leader as outdated, and so it preserves the log too.
#[doc(hidden)]
pub const SEAL: HardState = HardState { term: Term(3 << 61), voted_for: None };

/// The stored state that [`Storage::recover`] found, except for the log entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The server's identity, or `None` if the storage is empty.
    pub identity: Option<Identity>,
    /// The most recently written term and vote.
    pub hard_state: HardState,
    /// The most recently written cluster configuration, if any.
    pub configuration: Option<Configuration>,
    /// The index that the server's log must reach before the server may vote again, or `None` if there is no
    /// such restriction.
    ///
    /// This is normally the most recently written value. If recovery finds that the log is corrupt, the value
    /// must be at least the highest index that the server may have acknowledged.
    pub abstention: Option<Index>,
    /// The newest published snapshot that passes verification, if any.
    pub snapshot: Option<SnapshotMeta>,
    /// Messages that tell an operator what is corrupt and where. The list is empty if no corruption was
    /// found.
    ///
    /// If acknowledged entries may have been lost, `recover` must also set
    /// [`abstention`](Recovered::abstention) and make it durable before returning.
    #[doc(alias = "corruption")]
    pub damage: Vec<String>,
}

/// A storage backend, which holds everything that a server needs to recover after a crash.
///
/// # For implementers
///
/// Implement this trait, [`SnapshotWriter`] and [`StorageReader`]. [`MemoryStorage`](crate::MemoryStorage) is
/// a good starting point, and `tests/examples/own-storage` runs a cluster on the redb backend.
///
/// Pass your backend to the `storage` method of a `ReplicaBuilder` or `ServiceBuilder`. To restore into it,
/// call `atomix::backup::restore_into` with a backup, or `restore_between` with a stopped server's storage.
/// `atomix_cli::run_with` builds an `atomix` command that uses it.
///
/// ## Order of calls
/// Only the server's storage thread calls these methods. It calls them one at a time, in the order in which
/// the consensus algorithm requested them:
///
/// 1. It calls [`recover`](Storage::recover) once.
/// 2. It calls [`snapshot_writer`](Storage::snapshot_writer) and [`reader`](Storage::reader) once each, and
///    moves each of the returned objects to a dedicated thread.
/// 3. It calls the other methods in any order.
///
/// A method may block while the device is working. It must not wait for the snapshot writer or the reader,
/// because commits are waiting for [`write`](Storage::write).
///
/// ## Durability
/// When a method returns `Ok`, its change and all earlier changes must be durable. If the machine crashes
/// during a call, the change must be stored either completely or not at all. The exception is
/// [`write`](Storage::write), for which a prefix of the batch may be stored.
///
/// ## Errors
/// The server can continue after [`StorageError::Full`] and [`StorageError::BadSnapshot`]. A call that
/// returns one of these errors must change nothing, except as described for [`write`](Storage::write). The
/// server may then retry the call or call other methods.
///
/// Any other error is fatal, because the change may or may not be durable. The server stops serving and makes
/// no more calls. [`StorageReader`] has different rules for its errors.
///
/// Your implementation must never retry an operation that failed on the device. This is especially important
/// for a failed sync.
///
/// ## Shutdown and locking
/// The storage, its snapshot writer and its reader can be dropped in any order and on any thread. They don't
/// need to write anything when they are dropped.
///
/// As long as any of the three exists, an attempt by another process to open the same data must fail with
/// [`StorageError::InUse`]. A process that is killed must not leave a lock behind.
///
/// ## Invalid calls
/// The server passes only batches that continue the log, and compacts only entries that a snapshot covers.
/// Anything else is a bug in the consensus code. Your implementation may panic in that case, which stops the
/// server.
///
/// ## Testing
/// The `atomix_testkit::conformance::storage` module has three sets of tests:
///
/// - `suite` checks the log, snapshots and readers across clean restarts.
/// - `exclusive` checks the locking.
/// - `crashes` checks the states in which a crash can leave a recorded device.
///
/// None of these tests corrupts stored data, fills the device, makes the device fail or calls
/// [`set_aside`](Storage::set_aside). Even a backend without checksums passes them, so you must test those
/// cases yourself.
// Implements D1 of protocol/disks.md.
pub trait Storage: Send {
    /// Reads the stored state when the server starts.
    ///
    /// The server calls this method before any other, and again after [`set_aside`](Storage::set_aside). Your
    /// implementation may open, lock and verify its data here.
    ///
    /// # Log entries
    /// You must call `entry` with every entry that follows the newest snapshot, in ascending order, without
    /// gaps, and with any truncations already applied. The first index is `snapshot.last.index + 1`, or 1 if
    /// there is no snapshot. Entries are passed one at a time because the log may not fit in memory.
    ///
    /// The log conflicts with the snapshot if it has a different term at the snapshot's index, or if it ends
    /// before that index. In that case, you must discard the log's entries instead of returning them. The log
    /// then continues immediately after the snapshot.
    ///
    /// # Corruption
    /// Corruption is damage that a crash can't explain. For example, a batch that was being written during a
    /// power cut may be missing or incomplete, and that isn't corruption.
    ///
    /// If the log or a snapshot is corrupt, you must return everything that precedes the corruption. You must
    /// never return the entries that follow it, which a leader will send again. If you can't tell how much of
    /// the data is intact, you must reject all of it.
    ///
    /// [`Recovered::abstention`] must be durable before this method returns. If the disk is full, you may
    /// store it later, but you must do so before you write anything else. Until then, a restart must find the
    /// same corruption again.
    ///
    /// Any repairs that this method makes must be durable. A crash during or after the call must not change
    /// what the next call finds.
    ///
    /// # Errors
    /// - [`StorageError::InUse`], [`StorageError::Unusable`], [`StorageError::Foreign`] and
    ///   [`StorageError::OtherVersion`] mean that the data can't be used and that nothing was changed.
    /// - [`StorageError::Corrupt`] means that the identity, or the term and vote, are lost. The server can
    ///   then only start again with empty storage.
    /// - [`StorageError::Failed`] means that the data can't be read.
    fn recover(&mut self, entry: &mut dyn FnMut(Entry)) -> Result<Recovered, StorageError>;

    /// Reads the stored state, and lets the server load the snapshot while the storage is verifying it.
    ///
    /// The server calls this method in place of [`recover`](Storage::recover), so that the snapshot is read
    /// only once at startup. All of the rules for `recover` apply.
    ///
    /// Call `snapshot` with a snapshot's metadata and a reader for its contents, before you pass any entries
    /// to `entry`. If the contents are corrupt, the reader must return an error before it reaches the end.
    /// The callback may stop reading early, and you may call it again with an older snapshot.
    ///
    /// The default implementation calls `recover` and never calls `snapshot`, which suits a backend that
    /// verifies nothing at startup. The server then reads the snapshot through the
    /// [`reader`](Storage::reader).
    ///
    /// # Errors
    /// Returns the same errors as [`recover`](Storage::recover).
    fn recover_streaming(
        &mut self,
        _snapshot: &mut dyn FnMut(&SnapshotMeta, &mut dyn Read),
        entry: &mut dyn FnMut(Entry),
    ) -> Result<Recovered, StorageError> {
        self.recover(entry)
    }

    /// Returns `true` if the data may have been replaced with an older copy since a process last used it.
    ///
    /// The server calls this method once, after [`recover`](Storage::recover). If the data is an older copy,
    /// clients may still hold locks that it doesn't record. The server therefore grants no locks until those
    /// clients' sessions would have expired.
    ///
    /// The default implementation returns `false`, which is correct for data that is never restored from a
    /// copy.
    fn may_be_a_copy(&mut self) -> bool {
        false
    }

    /// Tells the storage that the cluster has dealt with the copy that
    /// [`may_be_a_copy`](Storage::may_be_a_copy) reported.
    ///
    /// A storage that detects a copy should keep reporting it after restarts until the server calls this
    /// method. The default implementation does nothing.
    fn acknowledge_copy(&mut self) {}

    /// Writes a batch of changes, and returns once the whole batch is durable.
    ///
    /// If the machine crashes during the call, a prefix of the batch may be durable. The prefix follows the
    /// order of the batch's fields, and then the order of its entries. The server doesn't pass the next batch
    /// until this call has returned.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if there isn't enough space. The batch's truncation and entries must
    /// then have no effect, while the fields that precede them may or may not be durable. The server may
    /// continue with a different batch. Writing a term and a vote takes little space, and should succeed even
    /// when entries don't fit.
    ///
    /// After any other error, the batch may or may not be durable, and nothing more may be written.
    fn write(&mut self, batch: &WriteBatch) -> Result<(), StorageError>;

    /// Writes a batch of changes, and calls `durable` once, as soon as the batch is durable.
    ///
    /// Override this method if your backend has follow-up work that the server doesn't need to wait for, and
    /// do that work after calling `durable`. All of the rules for [`write`](Storage::write) apply.
    ///
    /// # Errors
    /// Returns the same errors as [`write`](Storage::write). You must not return [`StorageError::Full`] after
    /// you have called `durable`.
    fn write_and_tell(&mut self, batch: &WriteBatch, durable: &mut dyn FnMut()) -> Result<(), StorageError> {
        self.write(batch)?;
        durable();
        Ok(())
    }

    /// Durably makes a finished snapshot the newest snapshot.
    ///
    /// If a published snapshot ends at the same entry, the new one replaces it.
    ///
    /// Publishing doesn't change the log. The server uses [`Storage::compact`] to remove the entries that the
    /// snapshot covers, and [`WriteBatch::truncate_after`] to remove those that conflict with it. You should
    /// keep the previous snapshot and the log that follows it, so that nothing is lost if the newest snapshot
    /// becomes corrupt.
    ///
    /// Suppose that a newer snapshot is already published, but the reader failed to read it. You should then
    /// drop that snapshot and accept this one. The server never used the newer snapshot, and it would stop if
    /// you rejected this one.
    ///
    /// # Errors
    /// - [`StorageError::BadSnapshot`] means that no finished snapshot matches `snapshot`, or that a newer
    ///   one is already published. Nothing was changed.
    /// - [`StorageError::Full`] means that there isn't enough space. The snapshot remains finished but
    ///   unpublished.
    /// - After any other error, the snapshot may or may not be durable.
    fn publish(&mut self, snapshot: &SnapshotMeta) -> Result<(), StorageError>;

    /// Allows the storage to remove log entries up to and including `through`.
    ///
    /// You may remove only entries that a published snapshot covers. You are free to keep more than you have
    /// to.
    ///
    /// # Errors
    /// Returns [`StorageError::Full`] if there isn't enough space for the removal itself, in which case the
    /// server retries later. Any other error means that the device failed.
    fn compact(&mut self, through: Index) -> Result<(), StorageError>;

    /// Returns `true` if the storage has free space without having to use its reserve.
    ///
    /// The reserve is space that a backend keeps for deletions, votes and other small writes. While this
    /// method returns `false`, the server accepts no new data. The default implementation returns `true`,
    /// which is correct for a backend without a reserve.
    ///
    /// This method should be very cheap, because the server calls it after every write for as long as it
    /// returns `true`. The server also calls it about once a second, and after each [`StorageError::Full`].
    /// You should use these calls to refill your reserve.
    ///
    /// # Errors
    /// Returns an error if the device fails for a reason other than lack of space.
    #[doc(alias = "has_space")]
    fn has_room(&mut self) -> Result<bool, StorageError> {
        Ok(true)
    }

    /// Returns the size of the stored data and the space on its volume, or `None` if the storage can't
    /// determine them.
    ///
    /// The server calls this method about once a second. The default implementation returns `None`.
    fn space(&mut self) -> Option<Space> {
        None
    }

    /// Tells the storage how many bytes to keep free for the next snapshot.
    ///
    /// The log should leave that much space unused, and [`has_room`](Storage::has_room) should return `false`
    /// once the log can't grow without using it. If there were no space for a snapshot, deleting data could
    /// never shrink the log. The default implementation does nothing.
    fn keep_free(&mut self, _bytes: u64) {}

    /// Tells the storage that the server is about to take a snapshot of the entire current log, and then call
    /// [`reclaim`](Storage::reclaim).
    ///
    /// A backend that removes its log one file at a time should start a new file now. This method must not
    /// change the stored state. The default implementation does nothing.
    ///
    /// # Errors
    /// Returns an error if the device fails for a reason other than lack of space.
    fn prepare_reclaim(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Frees space by removing data that the storage keeps only as a precaution.
    ///
    /// This includes older snapshots, spare files, and the log entries that [`compact`](Storage::compact)
    /// allowed you to remove. The server calls this method after its state has shrunk, and when it is low on
    /// space. The default implementation does nothing.
    ///
    /// # Errors
    /// Returns an error if the device fails for a reason other than lack of space.
    fn reclaim(&mut self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Tests the device by performing a write that doesn't change the stored state. Returns `true` if a write
    /// was performed.
    ///
    /// An idle server calls this method every few seconds, so that it notices a slow or hung disk before it
    /// needs the disk. The default implementation does nothing and returns `false`.
    ///
    /// # Errors
    /// Returns an error if the device fails for a reason other than lack of space.
    fn probe(&mut self) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Returns a description of any corruption that the storage has noticed, which causes the server to start
    /// a repair.
    ///
    /// Report a file that is missing or too short, or other corruption that you encountered and worked
    /// around.
    ///
    /// The server calls this method about twice a second, so it shouldn't read the stored data. That is the
    /// job of [`StorageReader::scrub`]. The default implementation returns `None`.
    #[doc(alias = "find_corruption")]
    fn find_damage(&mut self) -> Option<String> {
        None
    }

    /// Starts repairing corruption that was found while the server is running.
    ///
    /// After this call, the server publishes a snapshot that covers the current log, allows that log to be
    /// compacted, and calls [`finish_repair`](Storage::finish_repair). Your implementation therefore has only
    /// two jobs. It must rewrite whatever a snapshot doesn't replace, such as the term and vote, and it must
    /// store future entries separately from the current ones.
    ///
    /// This method must not change the stored state, and the server may call it repeatedly. The default
    /// implementation calls [`prepare_reclaim`](Storage::prepare_reclaim).
    ///
    /// # Errors
    /// Returns an error if the device fails for a reason other than lack of space.
    fn begin_repair(&mut self) -> Result<(), StorageError> {
        self.prepare_reclaim()
    }

    /// Completes a repair by removing the snapshots and log entries that were stored before
    /// [`begin_repair`](Storage::begin_repair).
    ///
    /// You must not reuse the space that they occupied without allocating it again. Return `false` if you
    /// have to keep some of the old data, for example because the disk is full. The server then repeats the
    /// whole repair later.
    ///
    /// The default implementation calls [`reclaim`](Storage::reclaim) and returns `true`.
    ///
    /// # Errors
    /// Returns an error if the device fails for a reason other than lack of space.
    fn finish_repair(&mut self) -> Result<bool, StorageError> {
        self.reclaim().map(|()| true)
    }

    /// Empties the storage, and keeps its previous data somewhere that an operator can find it.
    ///
    /// A server that was started from seeds calls this method after it was automatically removed from the
    /// cluster. The server drops its snapshot writer and its reader first, and calls
    /// [`recover`](Storage::recover) afterward. If the machine crashes during the call, the storage must
    /// contain either all of its data or none of it.
    ///
    /// # Errors
    /// Returns an error if the device fails. The default implementation always returns an error, which stops
    /// the server.
    fn set_aside(&mut self) -> Result<(), StorageError> {
        Err(StorageError::Unusable(format!(
            "the leader removed this server from the cluster, and its storage backend can't move the old \
             data aside: {}",
            atomix_protocol::advice::REJOIN
        )))
    }

    /// Creates the writer that the server uses to write snapshots on another thread. Only one writer exists
    /// at a time.
    ///
    /// # Errors
    /// Returns an error if the device fails.
    fn snapshot_writer(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError>;

    /// Creates the reader that the server uses to read stored data on another thread.
    ///
    /// Each call to the reader must see at least the data that was durable when that call started.
    ///
    /// # Errors
    /// Returns an error if the device fails.
    fn reader(&mut self) -> Result<Box<dyn StorageReader>, StorageError>;
}

/// Writes snapshots for a [`Storage`], one at a time.
///
/// To write a snapshot, the server calls `begin`, then `write` any number of times, and then `finish`. It
/// makes the snapshot visible with [`Storage::publish`]. A snapshot that wasn't published doesn't survive a
/// restart.
///
/// A single thread uses the writer, concurrently with the storage thread. Your implementation must not make
/// either thread wait for more than one call on the other thread.
///
/// The server may call `begin` again before the storage thread has published the finished snapshot. The
/// finished snapshot is then dropped, and an attempt to publish it must fail.
///
/// The server can continue after [`StorageError::Full`], which drops the unfinished snapshot, and after
/// [`StorageError::BadSnapshot`]. It may then call `begin` again. After any other error, it makes no more
/// calls.
pub trait SnapshotWriter: Send {
    /// Starts a snapshot that ends at the entry `last`, and drops any earlier snapshot that is unfinished or
    /// unpublished.
    ///
    /// This call doesn't need to be durable.
    ///
    /// # Errors
    /// Returns an error if the device fails.
    fn begin(&mut self, last: EntryId) -> Result<(), StorageError>;

    /// Appends any number of bytes to the current snapshot.
    ///
    /// The bytes don't need to be durable yet, but you should start writing them to the device. Otherwise,
    /// `finish` would have to sync the whole snapshot in one step, which would delay log syncs and therefore
    /// commits.
    ///
    /// # Errors
    /// Returns [`StorageError::BadSnapshot`] if `begin` wasn't called first. Any other error comes from the
    /// device.
    fn write(&mut self, data: &[u8]) -> Result<(), StorageError>;

    /// Completes the current snapshot and makes it durable. The snapshot remains invisible until it is
    /// published.
    ///
    /// `meta.last` must be the entry that was passed to `begin`, and `meta.size` and `meta.checksum` must
    /// match the bytes that were written.
    ///
    /// # Errors
    /// Returns [`StorageError::BadSnapshot`] and discards the written bytes if `meta` doesn't match.
    fn finish(&mut self, meta: &SnapshotMeta) -> Result<(), StorageError>;

    /// Returns the last entry of the snapshot that is being written, or `None` if no snapshot is in progress.
    fn writing(&self) -> Option<EntryId>;

    /// Returns the number of bytes written since `begin`, and their CRC-32C checksum.
    fn written(&self) -> (u64, u32);
}

/// Reads durable data from a [`Storage`], concurrently with the storage thread.
///
/// A single thread uses the reader. Its methods may block, but they must not delay the storage thread.
///
/// All of the data that one call returns must have existed together at some moment during that call. In other
/// words, it must be consecutive entries of one log, or bytes of one snapshot. If the data doesn't exist or
/// was removed during the call, return `None`, which is a normal result. If the data is corrupt, return an
/// error.
///
/// Because a read changes nothing, the server can continue after [`StorageError::Corrupt`] and
/// [`StorageError::Failed`]. A running server replaces the unreadable data with a snapshot (see
/// [`Storage::begin_repair`]) and keeps using the reader. Any other error stops the server.
pub trait StorageReader: Send {
    /// Reads log entries in the range `from..=through`.
    ///
    /// Returns as many entries as fit in `bytes`, measured by [`Entry::weight`], but always at least one.
    /// Returns `None` if the entry at `from` was compacted or doesn't exist, in which case the leader sends a
    /// snapshot instead.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the entries are corrupt. You must never return corrupt entries.
    /// Any other error means that the device failed.
    fn entries(
        &mut self,
        from: Index,
        through: Index,
        bytes: u64,
    ) -> Result<Option<Vec<Entry>>, StorageError>;

    /// Reads up to `bytes` bytes, starting at `offset`, from the published snapshot that ends at the entry
    /// `last`.
    ///
    /// The result may be empty only at the end of the snapshot. Returns `None` if the snapshot no longer
    /// exists or is shorter than `offset`.
    ///
    /// A snapshot that was returned by recovery, or published since then, must remain readable at least until
    /// a newer one is published.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if the bytes are corrupt. You must never return corrupt bytes. Any
    /// other error means that the device failed.
    fn snapshot(&mut self, last: EntryId, offset: u64, bytes: usize) -> Result<Option<Bytes>, StorageError>;

    /// Verifies roughly the next `bytes` bytes of the data that a restart would need, and returns the number
    /// of bytes that it read.
    ///
    /// You should read from the device itself, because a cache would hide bad sectors.
    ///
    /// Successive calls work through all of the data. Return zero when this pass is complete. The next call
    /// then starts a new pass, as does the next call after an error.
    ///
    /// The default implementation returns `None`. The server then scrubs the newest snapshot and the log that
    /// follows it by calling the reader's other two methods.
    ///
    /// # Errors
    /// Returns [`StorageError::Corrupt`] if data is corrupt or missing. Any other error means that the device
    /// failed.
    fn scrub(&mut self, _bytes: u64) -> Result<Option<u64>, StorageError> {
        Ok(None)
    }
}
