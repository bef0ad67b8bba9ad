//! Passing committed entries to the state machine (§3.5), and releasing the parts of the log that are no
//! longer needed afterward (§5).

use atomix_protocol::Index;
use atomix_protocol::peer::SnapshotMeta;

use crate::progress::Progress;
use crate::server::Server;
use crate::state::State;
use crate::{Output, Raft};

impl Server {
    /// Advances a follower's commit index to the leader's, but not past `through`, the last index known to
    /// match the leader's log (Figure 3.1, `AppendEntries` rule 5).
    ///
    /// Does nothing while the follower is receiving or waiting for a snapshot (R6).
    pub(crate) fn follow_commit(&mut self, leader_commit: Index, through: Index) {
        if !self.snapshots.is_receiving() {
            self.commit_index = self.commit_index.max(leader_commit.min(through));
        }
    }

    /// Outputs the entries committed since the last call.
    pub(crate) fn emit_committed(&mut self) {
        self.emit_replay_slice();
        if self.handed < self.commit_index && self.is_replaying() {
            self.fetch_slice();
        } else if self.handed < self.commit_index {
            let entries = self.log.slice(self.handed.next(), self.commit_index, u64::MAX);
            assert!(
                entries.len() as u64 == self.commit_index.since(self.handed),
                "server {} term {}: the committed entries after index {} are missing from memory",
                self.id,
                self.hard_state.term,
                self.handed
            );
            self.handed = self.commit_index;
            self.outputs.push(Output::Committed { entries });
        }
    }

    /// Returns the total size of the committed entries that are waiting for the state machine.
    pub(crate) fn backlog_bytes(&self) -> u64 {
        let through = if self.is_replaying() { self.commit_index } else { self.handed };
        if self.snapshots.applied.index == through {
            return 0;
        }
        self.log.bytes_after(self.snapshots.applied.index) - self.log.bytes_after(through)
    }

    /// Drops the oldest entries that are both durable and applied, until the log is within its memory limit.
    /// Then compacts the log through `compactable` (R5).
    pub(crate) fn release_memory(&mut self, compactable: Index) {
        let through = self.snapshots.applied.index.min(self.durability.index());
        self.log.release(through, self.config.log_memory_bytes);
        self.log.compact(compactable);
    }
}

impl Raft {
    /// Drops the entries through [`Raft::compactable_index`] from memory.
    ///
    /// Without this call, those entries remain in memory while there is space, and a follower that needs them
    /// gets them instead of the snapshot.
    pub fn release_compactable(&mut self) {
        let compactable = self.compactable_index();
        self.server.log.drop_oldest(compactable, 0);
        self.server.log.compact(compactable);
    }

    /// Like [`Raft::release_compactable`], but also drops the entries that are normally kept for lagging
    /// followers even though the newest snapshot covers them.
    ///
    /// A follower that needs those entries then gets the snapshot instead.
    pub fn release_snapshotted(&mut self) {
        let snapshots = &mut self.server.snapshots;
        snapshots.tail = snapshots.tail.max(snapshots.published_index());
        self.release_compactable();
    }

    /// Discards the entries up to and including `index`, so that a follower that needs one of them gets the
    /// snapshot instead. Does nothing unless the newest snapshot covers them all.
    #[doc(hidden)]
    pub fn release_through(&mut self, index: Index) {
        let snapshots = &mut self.server.snapshots;
        if index <= snapshots.published_index() {
            snapshots.tail = snapshots.tail.max(index);
            let through = index.min(self.compactable_index());
            self.server.log.drop_oldest(through, 0);
            self.server.log.compact(through);
        }
    }

    /// Drops the oldest applied entries from memory until at most `kept_bytes` remain. A leader keeps the
    /// entries that any follower still needs.
    ///
    /// The entries remain in the log on disk. If a follower needs one later, the leader requests it with
    /// [`Output::Fetch`].
    // Implements R5 of protocol/consensus.md.
    pub fn release_replicated(&mut self, kept_bytes: u64) {
        let followers = self.as_leader().into_iter().flat_map(|leader| leader.progress.values());
        let through = followers.map(Progress::match_index).fold(self.applied_index(), Index::min);
        self.server.log.evict(through, kept_bytes);
    }

    /// Returns the total size of the entries that aren't applied yet.
    #[must_use]
    pub fn unapplied_bytes(&self) -> u64 {
        self.server.log.bytes_after(self.server.snapshots.applied.index)
    }

    /// Reports that the state machine has applied all entries through `index`.
    ///
    /// # Panics
    /// Panics if those entries haven't been delivered in [`Output::Committed`] yet.
    pub fn applied(&mut self, index: Index) {
        let server = &mut self.server;
        assert!(
            index <= server.handed,
            "server {} term {}: index {index} was reported as applied, but the last entry delivered to \
             the state machine is {}",
            server.id,
            server.hard_state.term,
            server.handed
        );
        while server.snapshots.applied.index < index {
            let next = server.snapshots.applied.index.next();
            let replayed = server.replay.handed.pop_front();
            let Some(entry) = replayed.as_ref().or(server.log.get(next)) else { break };
            server.snapshots.record_applied(entry);
        }
        self.server.release_memory(self.compactable_index());
    }

    /// Sets whether the state machine is hung.
    ///
    /// While it is hung, this server doesn't campaign, but still votes and stores entries. If it is the
    /// leader, it transfers leadership, and steps down if no successor takes over.
    pub fn set_machine_hangs(&mut self, hangs: bool) {
        self.server.machine_hangs = hangs;
    }

    /// Sets whether this follower is waiting for a snapshot from the leader to replace its incorrect state.
    ///
    /// The follower commits nothing while it waits, and stops waiting if it loses its leader.
    pub fn await_state(&mut self, waits: bool) {
        self.server.snapshots.waits = waits && matches!(self.state, State::Follower);
    }

    /// Compacts the log after a snapshot of this server's own state was published.
    pub(crate) fn on_snapshot_published(&mut self, meta: SnapshotMeta) {
        let server = &mut self.server;
        let last = meta.last.index;
        let applied = server.snapshots.applied.index;
        assert!(
            last <= applied,
            "server {} term {}: a snapshot was published at index {last}, but the last applied index is \
             {applied}",
            server.id,
            server.hard_state.term,
        );
        if last > server.snapshots.published_index() {
            // Entries that were applied while the snapshot was being written count toward the next snapshot.
            server.snapshots.bytes_since = server.log.bytes_after(last) - server.log.bytes_after(applied);
            let tail = server.log.tail(last, server.config.log_tail_bytes);
            server.snapshots.tail = tail.max(server.snapshots.tail);
            server.snapshots.published = Some(meta);
            if let State::Leader(leader) = &mut self.state {
                for progress in leader.progress.values_mut() {
                    progress.on_snapshot_published();
                }
            }
            self.server.log.compact(self.compactable_index());
        } else if last == server.snapshots.published_index() {
            // Two snapshots of the same state can have different bytes, for example if another version wrote
            // the first one. Transfers of the replaced snapshot then can't continue.
            if let State::Leader(leader) = &mut self.state {
                for progress in leader.progress.values_mut() {
                    if progress
                        .sender()
                        .is_some_and(|sender| sender.meta.last == meta.last && sender.meta != meta)
                    {
                        progress.give_up_snapshot();
                    }
                }
            }
            server.snapshots.published = Some(meta);
        }
    }
}
