//! Committed entries on their way to the state machine (§3.5), and the part of the log that is no longer
//! needed then (§5).

use atomix_protocol::Index;
use atomix_protocol::peer::SnapshotMeta;

use crate::progress::Progress;
use crate::server::Server;
use crate::state::State;
use crate::{Output, Raft};

impl Server {
    /// Follower: commits through the leader's commit index, but not beyond `through`, the last entry that is
    /// known to agree with the leader's log (Figure 3.1, AppendEntries rule 5). Commits nothing while a
    /// snapshot is received (R6).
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
                "server {} term {}: memory lacks committed entries after index {}",
                self.id,
                self.hard_state.term,
                self.handed
            );
            self.handed = self.commit_index;
            self.outputs.push(Output::Committed { entries });
        }
    }

    /// Returns the bytes of the entries that wait for the state machine.
    pub(crate) fn backlog_bytes(&self) -> u64 {
        let through = if self.is_replaying() { self.commit_index } else { self.handed };
        if self.snapshots.applied.index == through {
            return 0;
        }
        self.log.bytes_after(self.snapshots.applied.index) - self.log.bytes_after(through)
    }

    /// Drops entries from memory that are durable, committed and applied, oldest first, until the bytes are
    /// within the bound. Then compacts the log through `compactable` (R5).
    pub(crate) fn release_memory(&mut self, compactable: Index) {
        let through = self.snapshots.applied.index.min(self.durability.index());
        self.log.release(through, self.config.log_memory_bytes);
        self.log.compact(compactable);
    }
}

impl Raft {
    /// Drops the entries through [`Raft::compactable_index`] from memory. Otherwise they stay while memory
    /// has room, and a follower that lacks them gets entries instead of the snapshot.
    pub fn release_compactable(&mut self) {
        let compactable = self.compactable_index();
        self.server.log.drop_oldest(compactable, 0);
        self.server.log.compact(compactable);
    }

    /// Does the same as [`Raft::release_compactable`], and keeps no tail before the newest snapshot. A
    /// follower whose disk has no space for these entries then gets the snapshot.
    pub fn release_snapshotted(&mut self) {
        let snapshots = &mut self.server.snapshots;
        snapshots.tail = snapshots.tail.max(snapshots.published_index());
        self.release_compactable();
    }

    /// Gives up the entries through `index`, once a snapshot covers them all. A follower that lacks one of them
    /// then gets the snapshot.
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

    /// Drops the oldest applied entries from memory while it holds more than `kept_bytes`. A leader keeps
    /// those that a follower lacks.
    ///
    /// The entries stay in the log. If a follower needs one later, the leader requests it with
    /// [`Output::Fetch`].
    // Implements R5 of protocol/consensus.md.
    pub fn release_replicated(&mut self, kept_bytes: u64) {
        let followers = self.as_leader().into_iter().flat_map(|leader| leader.progress.values());
        let through = followers.map(Progress::match_index).fold(self.applied_index(), Index::min);
        self.server.log.evict(through, kept_bytes);
    }

    /// Returns the bytes of the entries that are not applied yet.
    #[must_use]
    pub fn unapplied_bytes(&self) -> u64 {
        self.server.log.bytes_after(self.server.snapshots.applied.index)
    }

    /// Reports that the state machine has applied all entries through `index`.
    ///
    /// # Panics
    /// If [`Output::Committed`] has not contained them yet.
    pub fn applied(&mut self, index: Index) {
        let server = &mut self.server;
        assert!(
            index <= server.handed,
            "server {} term {}: index {index} reported as applied, but entries were handed out only through {}",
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

    /// Sets whether the state machine hangs. Meanwhile this server does not campaign. If it leads, it hands
    /// over, and steps down if no successor takes over. It still votes and stores entries.
    pub fn set_machine_hangs(&mut self, hangs: bool) {
        self.server.machine_hangs = hangs;
    }

    /// Sets whether this server waits for the leader's state because its own is wrong.
    ///
    /// Meanwhile it commits nothing. It stops waiting when it loses its leader.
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
            "server {} term {}: a snapshot through {last} was published, but entries are applied only through {applied}",
            server.id,
            server.hard_state.term,
        );
        if last > server.snapshots.published_index() {
            // Entries that were applied while the snapshot was written count towards the next one.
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
            // The same state may have other bytes, for example if another version wrote the first snapshot.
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
