//! Leaders that lack entries which are committed here (R9).
//!
//! Raft elects no such leader, unless voters have forgotten what they acknowledged, as after a rollback of their
//! disks. This server may then have the last copy of those entries. So it keeps its log, and takes no further part.

use atomix_protocol::peer::AppendEntries;
use atomix_protocol::{Entry, EntryId, Index, LocalTime, ServerId, Term};

use crate::Raft;
use crate::server::Server;

impl Raft {
    /// Returns the index of a committed entry that a leader lacks, once this server has met such a leader.
    ///
    /// From then on this server ignores all messages, and only completes its writes. The caller must stop it, and
    /// must not start it on this log again: the commit index is not durable, so the leader would replace the entries.
    #[must_use]
    pub fn contradicted_at(&self) -> Option<Index> {
        self.server.contradicted_at
    }

    /// Records that a leader lacks the committed entry at `index`. Only the caller can tell that from the content of
    /// a snapshot.
    #[doc(hidden)]
    pub fn note_contradiction(&mut self, now: LocalTime, index: Index) {
        self.follow(now);
        self.server.leader_view.lost = true;
        self.server.abandon_snapshot();
        self.server.contradicted_at.get_or_insert(index);
    }

    /// Compares a leader's entries with the committed ones. Returns false if the caller must ignore the message.
    pub(crate) fn admits_entries(&mut self, now: LocalTime, from: ServerId, message: &AppendEntries) -> bool {
        if self.is_second_leader(from, message.term) {
            self.refuse_second_leader(now);
            return false;
        }
        let server = &self.server;
        let Some(index) = server.first_conflict(message.prev, &message.entries) else { return true };
        // A snapshot may be durable before the term in which it was committed. After a restart, a deposed leader then
        // passes for the current one, but can't commit its entry. Waiting for that commit is safe, because the
        // snapshot keeps the commit index across restarts.
        let may_be_deposed =
            server.commit_index == server.snapshots.published_index() && message.leader_commit < index;
        if !may_be_deposed {
            self.note_contradiction(now, index);
        }
        false
    }

    /// Does the same for the last entry of a leader's snapshot.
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

    /// A second leader of this term has none of the entries that the first one has appended. Only a server that has
    /// lost the first leader gives up, so that the side with a majority goes on.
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
    /// Returns the index of a committed entry that no log with `prev` and `entries` can have.
    fn first_conflict(&self, prev: EntryId, entries: &[Entry]) -> Option<Index> {
        // The usual message continues this log.
        if prev == self.log.last() {
            return None;
        }
        if self.contradicts_committed(prev) {
            return Some(prev.index.min(self.commit_index));
        }
        // Voters that were rolled back may use a term again, so equal ids do not prove equal entries.
        let differs = |entry: &Entry| self.log.get(entry.id.index).is_some_and(|own| own != entry);
        let mut overlap = entries.iter().take_while(|entry| entry.id.index <= self.commit_index);
        overlap
            .find(|entry| self.contradicts_committed(entry.id) || differs(entry))
            .map(|entry| entry.id.index)
    }

    /// Whether no log can have both `id` and the committed entries. Terms never decrease along a log.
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
