//! Detection of a *contradiction*: a leader that is missing entries that this server knows to be committed
//! (R9).
//!
//! Raft never elects such a leader unless voters lose data that they acknowledged, for example because their
//! disks were rolled back. This server may then have the last copy of those entries, so it keeps its log and
//! stops participating in the cluster.

use atomix_protocol::peer::AppendEntries;
use atomix_protocol::{Entry, EntryId, Index, LocalTime, ServerId, Term};

use crate::Raft;
use crate::server::Server;

impl Raft {
    /// Returns the index of a committed entry that a leader is missing, if this server has found such a
    /// leader.
    ///
    /// From then on, this server ignores all messages and only finishes its writes. The caller must stop the
    /// server, and must not restart it on this log. The commit index isn't durable, so after a restart, the
    /// leader would overwrite the entries.
    #[must_use]
    pub fn contradicted_at(&self) -> Option<Index> {
        self.server.contradicted_at
    }

    /// Records that a leader is missing the committed entry at `index`. This is public because only the
    /// caller can detect a contradiction in the contents of a snapshot.
    #[doc(hidden)]
    pub fn note_contradiction(&mut self, now: LocalTime, index: Index) {
        self.follow(now);
        self.server.leader_view.lost = true;
        self.server.abandon_snapshot();
        self.server.contradicted_at.get_or_insert(index);
    }

    /// Checks a leader's `AppendEntries` against the committed entries. Returns `false` if the caller must
    /// ignore the message.
    pub(crate) fn admits_entries(&mut self, now: LocalTime, from: ServerId, message: &AppendEntries) -> bool {
        if self.is_second_leader(from, message.term) {
            self.refuse_second_leader(now);
            return false;
        }
        let server = &self.server;
        let Some(index) = server.first_conflict(message.prev, &message.entries) else { return true };
        // A snapshot can become durable before the server's term does. After a restart, the server may
        // therefore mistake a deposed leader for the current one. A deposed leader can't commit its
        // conflicting entry, so report a contradiction only once the sender claims that the entry is
        // committed. Waiting is safe, because the snapshot preserves our commit index across restarts.
        let may_be_deposed =
            server.commit_index == server.snapshots.published_index() && message.leader_commit < index;
        if !may_be_deposed {
            self.note_contradiction(now, index);
        }
        false
    }

    /// Checks the last entry of a leader's snapshot against the committed entries. Returns `false` if the
    /// caller must ignore the message.
    pub(crate) fn admits_snapshot(
        &mut self,
        now: LocalTime,
        from: ServerId,
        term: Term,
        last: EntryId,
    ) -> bool {
        if self.is_second_leader(from, term) {
            self.refuse_second_leader(now);
            return false;
        }
        let Some(index) = self.server.first_conflict(last, &[]) else { return true };
        self.note_contradiction(now, index);
        false
    }

    fn is_second_leader(&self, from: ServerId, term: Term) -> bool {
        term == self.server.hard_state.term
            && self.server.leader_view.leader.is_some_and(|leader| leader != from)
    }

    /// Rejects a message from a second leader in the current term. That leader can't have any of the entries
    /// that the first leader appended.
    ///
    /// This is a contradiction if one of those entries is committed. However, a server stops only if it has
    /// also lost the first leader, so that the side that has a majority keeps running.
    fn refuse_second_leader(&mut self, now: LocalTime) {
        self.server.stats.hostile_refused += 1;
        let committed = self.server.commit_index;
        if self.server.leader_view.lost
            && self.server.log.term(committed) == Some(self.server.hard_state.term)
        {
            self.note_contradiction(now, committed);
        }
    }
}

impl Server {
    /// Returns the index of a committed entry that conflicts with the leader's `prev` or `entries`, or `None`
    /// if there is no conflict.
    fn first_conflict(&self, prev: EntryId, entries: &[Entry]) -> Option<Index> {
        // In the common case, the message simply extends this log.
        if prev == self.log.last() {
            return None;
        }
        if self.contradicts_committed(prev) {
            return Some(prev.index.min(self.commit_index));
        }
        // Voters that were rolled back can reuse a term, so entries with the same ID may still differ.
        let differs = |entry: &Entry| self.log.get(entry.id.index).is_some_and(|own| own != entry);
        let mut overlap = entries.iter().take_while(|entry| entry.id.index <= self.commit_index);
        overlap
            .find(|entry| self.contradicts_committed(entry.id) || differs(entry))
            .map(|entry| entry.id.index)
    }

    /// Whether the entry `id` conflicts with the committed entries, meaning that no valid log could contain
    /// both. This relies on the rule that terms never decrease along a log.
    fn contradicts_committed(&self, id: EntryId) -> bool {
        if id.index > self.commit_index {
            return Some(id.term) < self.log.term(self.commit_index);
        }
        match self.log.term(id.index) {
            Some(term) => term != id.term,
            None => id.term > self.log.base().term,
        }
    }
}
