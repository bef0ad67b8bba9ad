//! Tracks a server's newest snapshot, and the progress of receiving and installing one from the leader (§5).

use atomix_protocol::peer::{InstallOutcome, SnapshotMeta};
use atomix_protocol::{ClusterTime, Entry, EntryId, Index, LocalTime, ServerId, Term};

use crate::replay::Replay;
use crate::server::Server;
use crate::{ChunkOutcome, Output};

/// The newest snapshot, the last applied entry, and any snapshot that is being received.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// The newest published snapshot. Invariant: ends at or before `applied`.
    pub(crate) published: Option<SnapshotMeta>,
    /// The last applied entry.
    pub(crate) applied: EntryId,
    /// The cluster time of the last applied entry.
    pub(crate) applied_time: ClusterTime,
    /// The total size of the entries applied since `published`.
    pub(crate) bytes_since: u64,
    /// The index just before the *tail*: the entries that the log keeps even though `published` covers them,
    /// for followers that are slightly behind.
    pub(crate) tail: Index,
    pub(crate) receiver: Option<SnapshotReceiver>,
    /// Whether this server is waiting for a snapshot from the leader to replace its incorrect state. The
    /// server commits nothing while it waits.
    pub(crate) waits: bool,
    /// The number of chunks that storage is writing. Chunks of a different snapshot are ignored until this is
    /// zero.
    pub(crate) writing: usize,
}

/// A snapshot that is being received.
#[derive(Debug)]
pub(crate) struct SnapshotReceiver {
    /// The server that is sending the snapshot.
    pub(crate) from: ServerId,
    /// The sender's term.
    pub(crate) term: Term,
    pub(crate) meta: SnapshotMeta,
    /// The offset of the next expected chunk. Everything before it was passed to storage.
    pub(crate) next: u64,
    /// The number of bytes that storage has written. Invariant: at most `next`.
    pub(crate) written: u64,
    /// Whether the last chunk was passed to storage.
    pub(crate) ended: bool,
    pub(crate) stage: ReceiveStage,
}

/// How far a server has progressed in receiving a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReceiveStage {
    /// The transfer was interrupted because this server lost contact with the sender. A leader that sends the
    /// same snapshot can resume after the bytes that were already written.
    Left,
    /// Chunks are arriving.
    Gathering,
    /// The snapshot was verified and is being installed. Only a failure to read it can abort this stage.
    Replacing,
}

impl Snapshots {
    pub(crate) fn new(published: Option<SnapshotMeta>) -> Self {
        let (applied, applied_time) =
            published.as_ref().map(|meta| (meta.last, meta.time)).unwrap_or_default();
        Snapshots { published, applied, applied_time, tail: applied.index, ..Snapshots::default() }
    }

    pub(crate) fn published_index(&self) -> Index {
        self.published.as_ref().map_or(Index::ZERO, |meta| meta.last.index)
    }

    fn stage(&self) -> Option<ReceiveStage> {
        self.receiver.as_ref().map(|receiver| receiver.stage)
    }

    pub(crate) fn is_receiving(&self) -> bool {
        self.waits || self.stage().is_some_and(|stage| stage != ReceiveStage::Left)
    }

    pub(crate) fn is_replacing(&self) -> bool {
        self.stage() == Some(ReceiveStage::Replacing)
    }

    /// Stops waiting for a snapshot, unless it is already being installed. Returns whether this interrupted a
    /// transfer.
    pub(crate) fn abandon(&mut self) -> bool {
        self.waits = false;
        match &mut self.receiver {
            Some(receiver) if receiver.stage == ReceiveStage::Gathering => {
                receiver.stage = ReceiveStage::Left;
                true
            }
            _ => false,
        }
    }

    /// Discards a partly received snapshot that is no longer needed because it ends at or before `index`. The
    /// log must already match the leader's up to that index.
    ///
    /// The leader may never send the remaining chunks, and this server can't commit anything while it waits
    /// for them.
    pub(crate) fn drop_if_covered(&mut self, index: Index) {
        // A snapshot that replaces an incorrect state is needed no matter how long the log is.
        if self.waits {
            return;
        }
        self.receiver.take_if(|receiver| {
            receiver.meta.last.index <= index && receiver.stage != ReceiveStage::Replacing
        });
    }

    pub(crate) fn record_applied(&mut self, entry: &Entry) {
        self.applied = entry.id;
        self.applied_time = entry.time;
        self.bytes_since += entry.weight();
    }
}

impl Server {
    /// Stops waiting for a snapshot, and counts any interrupted transfer in the stats.
    pub(crate) fn abandon_snapshot(&mut self) {
        if self.snapshots.abandon() {
            self.stats.install_aborted += 1;
        }
    }

    /// Handles the result of writing a chunk, by responding to the leader or starting to install the complete
    /// snapshot.
    pub(crate) fn on_chunk_written(&mut self, last: EntryId, outcome: ChunkOutcome) {
        self.snapshots.writing = self.snapshots.writing.saturating_sub(1);
        let ours = |r: &mut SnapshotReceiver| r.meta.last == last && r.stage != ReceiveStage::Replacing;
        let Some(mut receiver) = self.snapshots.receiver.take_if(ours) else { return };
        let from = receiver.from;
        let term = receiver.term;
        let left = receiver.stage == ReceiveStage::Left;
        let answer = match outcome {
            ChunkOutcome::Next(next) => {
                receiver.written = next.min(receiver.next);
                self.snapshots.receiver = Some(receiver);
                InstallOutcome::Next(next)
            }
            ChunkOutcome::Whole if left => return,
            ChunkOutcome::Whole => {
                let meta = receiver.meta.clone();
                receiver.stage = ReceiveStage::Replacing;
                self.snapshots.receiver = Some(receiver);
                return self.outputs.push(Output::Install { meta });
            }
            ChunkOutcome::Bad => InstallOutcome::Restart,
        };
        if !left {
            self.reply_install(from, term, last, answer);
        }
    }

    /// Asks the leader to resend a snapshot that passed verification but then couldn't be read (D11).
    pub(crate) fn on_not_installed(&mut self, last: EntryId) {
        let ours = |r: &mut SnapshotReceiver| r.stage == ReceiveStage::Replacing && r.meta.last == last;
        if let Some(receiver) = self.snapshots.receiver.take_if(ours) {
            self.reply_install(receiver.from, receiver.term, last, InstallOutcome::Restart);
        }
    }

    /// Updates the log and indexes after the state machine was restored from a received snapshot, and
    /// responds to the leader (Figure 5.3, rules 6 to 8) (R6).
    pub(crate) fn on_installed(&mut self, now: LocalTime, last: EntryId) {
        let ours = |r: &mut SnapshotReceiver| r.stage == ReceiveStage::Replacing && r.meta.last == last;
        let Some(SnapshotReceiver { from, term, meta, .. }) = self.snapshots.receiver.take_if(ours) else {
            return;
        };
        assert!(
            self.commit_index < last.index,
            "server {} term {}: installed snapshot {last:?}, which is not newer than the commit index {}",
            self.id,
            self.hard_state.term,
            self.commit_index
        );
        let configuration = meta.configuration.clone();
        if self.log.contains(last) {
            // The log matches the snapshot, so keep the entries after it.
            self.log.rebase_configuration(last.index, configuration);
            self.durability.covered(last);
        } else {
            self.log.reset(last, meta.time, configuration);
            self.durability.reset(last);
        }
        self.commit_index = last.index;
        self.handed = last.index;
        self.replay = Replay::default();
        self.snapshots = Snapshots { writing: self.snapshots.writing, ..Snapshots::new(Some(meta)) };
        self.release_memory(last.index);
        self.counters.snapshots_installed += 1;
        self.stats.snapshot_installed += 1;
        if term == self.hard_state.term && self.leader_view.leader == Some(from) {
            // The snapshot is committed and came from this term's leader, so the logs match through its last
            // entry.
            self.leader_view.matched = self.leader_view.matched.max(last.index);
            self.restart_election(now);
        }
        self.reply_install(from, term, last, InstallOutcome::Installed);
    }
}
