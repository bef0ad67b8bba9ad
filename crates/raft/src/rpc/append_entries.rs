//! How a follower handles `AppendEntries`, which carries entries or serves as a heartbeat (§3.5, §10.2).

use core::time::Duration;

use alloc::vec::Vec;

use atomix_protocol::peer::{AppendEntries, AppendEntriesReply, AppendOutcome, PeerMessage};
use atomix_protocol::{ClusterTime, Entry, EntryId, Index, LocalTime, Round, ServerId, Term};

use crate::Raft;
use crate::server::Server;

impl Raft {
    pub(crate) fn on_append_entries(&mut self, now: LocalTime, from: ServerId, message: AppendEntries) {
        if !is_well_formed(&message) {
            self.server.stats.hostile_refused += 1;
            return;
        }
        if message.term < self.server.hard_state.term {
            return self.server.reply_append(from, AppendOutcome::StaleTerm);
        }
        if !self.admits_entries(now, from, &message) {
            return;
        }
        if self.hear_leader(now, from, message.term, message.time, message.round) {
            self.server.follow_log(now, from, message);
        }
    }
}

impl Server {
    /// Updates the log and commit index from a valid message of the current leader, and responds.
    fn follow_log(&mut self, now: LocalTime, leader: ServerId, message: AppendEntries) {
        let end = message.prev.index.plus(message.entries.len() as u64);
        self.record_leader_last_index(message.last_index.max(end));
        self.leader_view.fresh = Some((now, message.leader_commit));
        self.make_promise(now, leader, message.round, message.promise_ms);
        // The leader needs a prompt response to a heartbeat or a new round, so that response doesn't wait for
        // the disk.
        let prompt = message.entries.is_empty() || message.round > self.leader_view.answered;
        let prev = message.prev;
        if !self.agrees_at(prev) {
            // The hint lets the leader skip whole terms, instead of backing up one entry at a time.
            let below = EntryId::new(prev.term, prev.index.previous());
            let hint = self.log.id(self.log.could_match(below)).unwrap_or(EntryId::ZERO);
            return self.reply_append(leader, AppendOutcome::Mismatch { prev, hint });
        }
        let through = self.take_entries(prev, message.entries);
        self.leader_view.matched = self.leader_view.matched.max(through);
        self.snapshots.drop_if_covered(through);
        self.follow_commit(message.leader_commit, through);
        self.acknowledge(prompt);
    }

    /// Promises not to vote for the duration that the leader requested. The acknowledgment of this round then
    /// tells the leader that the promise was made (R3).
    ///
    /// A promise longer than the minimum election timeout is declined, because this server wouldn't keep it
    /// after a restart. The follower still responds to the round, so that the leader can confirm its
    /// leadership.
    fn make_promise(&mut self, now: LocalTime, leader: ServerId, round: Round, millis: u32) {
        let requested = Duration::from_millis(millis.into());
        if requested > self.config.election_timeout.0 {
            self.stats.promise_too_long += 1;
            if round > self.leader_view.answered {
                self.reply_append(leader, AppendOutcome::Unpromised);
            }
            return;
        }
        self.leader_view.promised = self.leader_view.promised.max(round);
        if !requested.is_zero() {
            self.promise.make(now, now + requested, (self.hard_state.term, round));
        }
    }

    /// Whether this log matches the leader's at `prev`. Compacted entries count as matching, because they are
    /// committed and every leader has all committed entries.
    fn agrees_at(&self, prev: EntryId) -> bool {
        if self.log.contains(prev) {
            return true;
        }
        let is_compacted = prev.index <= self.commit_index && self.log.term(prev.index).is_none();
        is_compacted || prev == EntryId::ZERO
    }

    /// Appends the entries that are new. Existing entries are removed only from the first conflict onward
    /// (§3.5).
    ///
    /// Returns the last index that is now known to match the leader's log. If the memory limit is reached,
    /// the remaining entries are dropped (R5).
    fn take_entries(&mut self, prev: EntryId, entries: Vec<Entry>) -> Index {
        let mut through = prev.index;
        for entry in entries {
            let index = entry.id.index;
            match self.log.term(index) {
                // Keep an entry that is already here. A delayed or duplicate message must not truncate the
                // entries that follow it.
                Some(term) if term == entry.id.term => {}
                Some(_) => self.truncate_suffix(index.previous()),
                // The entry is new, or a snapshot covers it.
                None => {}
            }
            if index > self.log.last().index {
                // Apply the memory limit only to entries that are waiting to be written or applied.
                // Uncommitted entries don't count, because the leader already limits them, and dropping them
                // could keep them from ever being committed.
                //
                // The exception is a server that is waiting for a snapshot to replace its state. Such a
                // server commits nothing, so its uncommitted entries do count.
                let waiting = if self.snapshots.waits { self.commit_index } else { self.durability.index() };
                if self.log.bytes_after(waiting).max(self.backlog_bytes()) >= self.config.log_memory_bytes {
                    self.stats.busy += 1;
                    break;
                }
                self.log.append(entry);
            }
            through = index;
        }
        through
    }

    fn truncate_suffix(&mut self, after: Index) {
        assert!(
            after >= self.commit_index,
            "server {} term {} index {}: the leader's entry conflicts with a committed one (committed through {})",
            self.id,
            self.hard_state.term,
            after.next(),
            self.commit_index
        );
        self.stats.suffix_truncated += 1;
        self.stats.configuration_rolled_back += u64::from(self.log.configuration().index > after);
        self.log.truncate_after(after);
        self.durability.truncated(self.log.last());
        self.leader_view.matched = self.leader_view.matched.min(after);
    }

    /// Acknowledges the entries that match the leader's log and are durable (R2).
    ///
    /// If some matching entries aren't durable yet, the response normally waits for the write. With `prompt`,
    /// a response is also sent immediately, because the leader needs it to confirm a round.
    fn acknowledge(&mut self, prompt: bool) {
        let Some(leader) = self.leader_view.leader else { return };
        let matched = self.leader_view.matched;
        let durable = matched.min(self.durability.index());
        // `acknowledge_durable` acknowledges the remaining entries once they are written.
        self.leader_view.ack_due = durable < matched;
        if prompt || durable == matched {
            self.reply_append(leader, AppendOutcome::Durable(durable));
        }
    }

    /// Sends the acknowledgment that was waiting for a write, if there is one.
    pub(crate) fn acknowledge_durable(&mut self) {
        if self.leader_view.ack_due {
            self.acknowledge(true);
        }
    }

    fn reply_append(&mut self, to: ServerId, outcome: AppendOutcome) {
        let round = match outcome {
            AppendOutcome::StaleTerm => Round::ZERO,
            AppendOutcome::Unpromised | AppendOutcome::Mismatch { .. } => self.leader_view.round,
            // The leader treats an acknowledgment as a promise not to vote, so report only a round for which
            // this server made that promise.
            AppendOutcome::Durable(_) => self.leader_view.promised,
        };
        self.leader_view.answered = self.leader_view.answered.max(round);
        let term = self.hard_state.term;
        let room = self.room;
        let abstains = self.is_repairing();
        let reply = AppendEntriesReply { term, round, room, abstains, outcome };
        self.send(to, PeerMessage::AppendEntriesReply(reply));
    }
}

/// Whether the entries follow `prev` without gaps, their terms are possible, and no index or time would
/// overflow.
fn is_well_formed(message: &AppendEntries) -> bool {
    let mut last = message.prev;
    let prev_exists = last.index.0 > 0 && last.term.0 > 0;
    if last != EntryId::ZERO && !prev_exists {
        return false;
    }
    for entry in &message.entries {
        let is_next = last.index.0.checked_add(1) == Some(entry.id.index.0);
        let has_possible_term = entry.id.term >= last.term.max(Term(1));
        if !is_next || !has_possible_term {
            return false;
        }
        last = entry.id;
    }
    let would_overflow = last.index.0 == u64::MAX || message.time == ClusterTime(u64::MAX);
    last.term <= message.term && !would_overflow
}
