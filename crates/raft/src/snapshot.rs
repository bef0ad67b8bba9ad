//! The newest snapshot, and a snapshot that is being received (§5).

use atomix_protocol::peer::{InstallOutcome, SnapshotMeta};
use atomix_protocol::{ClusterTime, Entry, EntryId, Index, LocalTime, ServerId, Term};

use crate::replay::Replay;
use crate::server::Server;
use crate::{ChunkOutcome, Output};

/// The newest snapshot, the applied state, and a snapshot that is being received.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// Newest published snapshot. Invariant: at or before `applied`.
    pub(crate) published: Option<SnapshotMeta>,
    /// Last entry applied.
    pub(crate) applied: EntryId,
    /// Cluster time of the last entry applied.
    pub(crate) applied_time: ClusterTime,
    /// Bytes of the entries applied since `published`.
    pub(crate) bytes_since: u64,
    /// Index before the entries that the log keeps although `published` covers them. Followers that are a
    /// little behind need them.
    pub(crate) tail: Index,
    pub(crate) receiver: Option<SnapshotReceiver>,
    /// This server's state is wrong and waits for the leader's. Until then nothing is committed.
    pub(crate) waits: bool,
    /// Number of chunks that storage is writing. Chunks of another snapshot wait until it is zero.
    pub(crate) writing: usize,
}

/// A snapshot that is being received.
#[derive(Debug)]
pub(crate) struct SnapshotReceiver {
    /// Server that sends it.
    pub(crate) from: ServerId,
    /// Term of its sender.
    pub(crate) term: Term,
    pub(crate) meta: SnapshotMeta,
    /// Offset of the next chunk. Storage was given everything before it.
    pub(crate) next: u64,
    /// Offset through which storage has written. Invariant: at most `next`.
    pub(crate) written: u64,
    /// Storage was given the last chunk.
    pub(crate) ended: bool,
    pub(crate) stage: ReceiveStage,
}

/// Progress of a snapshot that is being received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReceiveStage {
    /// The sender is gone. Another leader that sends the same snapshot continues after what was written.
    Left,
    /// Chunks arrive.
    Gathering,
    /// The verified snapshot is replacing the state. Only a failure to read it ends this early.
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

    /// Stops waiting for the sender of a snapshot, unless it is already replacing the state. Returns whether
    /// there was one.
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

    /// Drops a snapshot that covers no more than `index`, through which the log agrees with the leader's.
    ///
    /// The leader may never send the rest of it, and while a snapshot is received nothing is committed.
    pub(crate) fn drop_if_covered(&mut self, index: Index) {
        // A snapshot that replaces a wrong state is needed however far the log reaches.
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
    /// Stops waiting for the sender of a snapshot.
    pub(crate) fn abandon_snapshot(&mut self) {
        if self.snapshots.abandon() {
            self.stats.install_aborted += 1;
        }
    }

    /// Answers the leader after storage has processed a chunk.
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

    /// Asks the leader to send a snapshot again that was corrupted after its verification (D11).
    pub(crate) fn on_not_installed(&mut self, last: EntryId) {
        let ours = |r: &mut SnapshotReceiver| r.stage == ReceiveStage::Replacing && r.meta.last == last;
        if let Some(receiver) = self.snapshots.receiver.take_if(ours) {
            self.reply_install(receiver.from, receiver.term, last, InstallOutcome::Restart);
        }
    }

    /// Continues after a received snapshot, from which the state machine was restored (Figure 5.3, rules 6
    /// to 8) (R6).
    pub(crate) fn on_installed(&mut self, now: LocalTime, last: EntryId) {
        let ours = |r: &mut SnapshotReceiver| r.stage == ReceiveStage::Replacing && r.meta.last == last;
        let Some(SnapshotReceiver { from, term, meta, .. }) = self.snapshots.receiver.take_if(ours) else {
            return;
        };
        assert!(
            self.commit_index < last.index,
            "server {} term {}: snapshot {last:?} replaced a state that was committed through {}",
            self.id,
            self.hard_state.term,
            self.commit_index
        );
        let configuration = meta.configuration.clone();
        if self.log.contains(last) {
            // The log agrees with the snapshot, so the entries after it stay.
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
            // The snapshot is committed and came from the leader of this term, so the logs agree through its
            // last entry.
            self.leader_view.matched = self.leader_view.matched.max(last.index);
            self.restart_election(now);
        }
        self.reply_install(from, term, last, InstallOutcome::Installed);
    }
}
