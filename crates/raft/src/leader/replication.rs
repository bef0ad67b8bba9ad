//! How a leader sends `AppendEntries` and commits the entries that a quorum acknowledges (§3.5, §3.6.2,
//! §10.2).

use alloc::vec::Vec;

use atomix_protocol::peer::{AppendEntries, AppendEntriesReply, AppendOutcome, PeerMessage};
use atomix_protocol::{Entry, EntryId, Index, LocalTime, Round, ServerId};

use crate::Output;
use crate::leader::{Leader, LeaderContext};
use crate::lease::promise_ms;
use crate::progress::{Mode, Progress};
use crate::quorum::PerServer;

impl Leader {
    /// Records that a follower responded to `round` in this term, and returns its progress. Returns `None` if
    /// `from` isn't one of this leader's followers.
    pub(super) fn on_answer(
        &mut self,
        now: LocalTime,
        from: ServerId,
        round: Round,
    ) -> Option<&mut Progress> {
        let was_silent = now.since(self.progress.get(&from)?.contact) >= self.silence;
        // If the follower was unreachable, restart its acknowledgment timer, because its disk didn't cause
        // the delay. A response to an old round is different: the follower was holding that response back
        // until its disk caught up, so the delay should count.
        let was_away = was_silent && self.is_recent(now, round, self.silence);
        let progress = self.progress.get_mut(&from)?;
        if was_away {
            progress.acks.restart(now);
        }
        progress.contact = now;
        progress.answered = true;
        // A response to a round that hasn't started is invalid, and must not confirm any read.
        if round <= self.reads.round {
            progress.round = progress.round.max(round);
        }
        Some(progress)
    }
}

impl LeaderContext<'_> {
    /// Sends each follower as many missing entries as its window allows. If a new round has started, makes
    /// sure that every follower gets a message for it.
    pub(crate) fn replicate(&mut self) {
        let begun = core::mem::take(&mut self.leader.reads.unsent);
        let last = self.server.log.last().index;
        if !begun && self.leader.progress.values().all(|progress| progress.next_index() > last) {
            return;
        }
        let followers: PerServer<ServerId> = self.leader.progress.keys().copied().collect();
        for to in followers {
            let sent = self.replicate_to(to);
            // Every `AppendEntries` carries the round, so only a follower that got no entries needs a
            // heartbeat.
            if begun && !sent {
                self.send_heartbeat(to);
            }
        }
        // A leader that is a quorum by itself can confirm the round without any responses.
        if begun {
            self.confirm_rounds();
        }
    }

    /// Sends entries while the window allows. Returns whether it sent any.
    fn replicate_to(&mut self, to: ServerId) -> bool {
        let last = self.server.log.last().index;
        let bytes = self.server.config.append_bytes;
        let mut sent = false;
        loop {
            let Some(progress) = self.leader.progress.get_mut(&to) else { return sent };
            let next = progress.next_index();
            if next > last {
                return sent;
            }
            if !progress.may_send(&self.server.config) {
                let full = matches!(progress.mode, Mode::Replicate) && progress.is_full(&self.server.config);
                self.server.stats.window_full += u64::from(full);
                return sent;
            }
            let Some(prev) = self.server.log.id(next.previous()) else {
                // The entries that the follower needs were compacted.
                self.send_snapshot(to);
                return sent;
            };
            let first = self.server.log.first_in_memory();
            if next < first {
                // These entries are no longer in memory. `on_fetched` sends them once storage has read them.
                progress.fetching = Some(next);
                self.server.outputs.push(Output::Fetch { to, from: next, through: first.previous(), bytes });
                return sent;
            }
            let entries = self.server.log.slice(next, last, bytes);
            self.send_entries(to, prev, entries);
            sent = true;
        }
    }

    fn send_entries(&mut self, to: ServerId, prev: EntryId, entries: Vec<Entry>) {
        let Some(progress) = self.leader.progress.get_mut(&to) else { return };
        let Some(last) = entries.last() else { return };
        progress.sent(last.id.index, entries.iter().map(Entry::weight).sum());
        progress.acks.on_sent(self.now, last.id.index);
        self.server.stats.served_from_tail += u64::from(prev.index < self.server.snapshots.published_index());
        let counters = &mut self.server.counters;
        counters.appends_sent += 1;
        counters.entries_sent += entries.len() as u64;
        counters.largest_in_flight = counters.largest_in_flight.max(progress.in_flight() as u64);
        self.send_append(to, prev, entries);
    }

    /// Sends an `AppendEntries` with no entries. Its `prev` is the last entry sent, so the response reveals
    /// whether any entries were lost.
    fn send_heartbeat(&mut self, to: ServerId) {
        let Some(progress) = self.leader.progress.get_mut(&to) else { return };
        let prev = match progress.heartbeat_prev() {
            Some(index) => self.server.log.id(index),
            None => Some(EntryId::ZERO),
        };
        if prev.is_none() {
            // The log was compacted since that entry was sent.
            self.send_snapshot(to);
        }
        // Every log agrees at index zero.
        self.send_append(to, prev.unwrap_or(EntryId::ZERO), Vec::new());
    }

    fn send_append(&mut self, to: ServerId, prev: EntryId, entries: Vec<Entry>) {
        let message = AppendEntries {
            term: self.server.hard_state.term,
            prev,
            leader_commit: self.server.commit_index,
            last_index: self.server.log.last().index,
            time: self.server.cluster_time(self.now),
            promise_ms: if self.leader.requests_promises() { promise_ms(&self.server.config) } else { 0 },
            round: self.leader.reads.round,
            entries,
        };
        self.server.send(to, PeerMessage::AppendEntries(message));
    }

    /// Sends the entries that storage read for a follower. If storage returned no usable entries, sends a
    /// snapshot instead (R5).
    pub(crate) fn on_fetched(&mut self, to: ServerId, from: Index, entries: Option<Vec<Entry>>) {
        let progress = self.leader.progress.get_mut(&to).filter(|p| p.fetching == Some(from));
        let Some(progress) = progress else { return };
        if progress.next_index() != from {
            // The follower's position changed during the read, so these aren't the entries it needs next.
            progress.fetching = None;
            return;
        }
        let mut entries = entries.unwrap_or_default();
        // Send only the prefix whose indexes and terms match the leader's log.
        let is_expected =
            |(entry, index): &(&Entry, u64)| entry.id.index.0 == *index && self.server.log.contains(entry.id);
        let usable = entries.iter().zip(from.0..).take_while(is_expected).count();
        entries.truncate(usable);
        match self.server.log.id(from.previous()) {
            Some(prev) if !entries.is_empty() => {
                progress.fetching = None;
                self.send_entries(to, prev, entries);
            }
            _ => {
                progress.unavailable = true;
                self.send_snapshot(to);
            }
        }
    }

    /// Resends whatever may have been lost on the previous connection to `to`.
    pub(crate) fn on_link_opened(&mut self, to: ServerId) {
        let Some(progress) = self.leader.progress.get_mut(&to) else {
            // The server doesn't receive the log, so it may be a reserve member.
            return self.server.send_configure(to);
        };
        if matches!(progress.mode, Mode::Snapshot(_)) {
            self.resend_chunks_to(to);
        } else {
            progress.probe();
        }
        if !self.replicate_to(to) {
            self.send_heartbeat(to);
        }
    }

    /// Handles a response to `AppendEntries`. The caller has checked that it is from the current term.
    pub(crate) fn on_append_entries_reply(&mut self, from: ServerId, reply: &AppendEntriesReply) {
        let current = self.leader.reads.round;
        let Some(progress) = self.leader.on_answer(self.now, from, reply.round) else { return };
        progress.room = reply.room;
        progress.repairing = reply.abstains;
        let durable = matches!(reply.outcome, AppendOutcome::Durable(_));
        // A response to a round that hasn't started is invalid.
        if durable && reply.round <= current {
            progress.promised = progress.promised.max(reply.round);
        }
        match reply.outcome {
            AppendOutcome::Durable(index) => {
                if progress.durable(index) {
                    progress.time_ack(self.now);
                    self.advance_commit();
                    self.compact_log();
                    self.advance_transfer();
                }
            }
            AppendOutcome::Mismatch { prev, hint } => {
                let before = progress.match_index();
                progress.mismatch(prev, hint, reply.round, &self.server.log);
                let lost = progress.match_index() < before;
                self.server.stats.match_went_back += u64::from(lost);
                // A follower that is withholding its vote already knows about the loss, so don't report it.
                if lost && !reply.abstains {
                    self.leader.forgetful.get_or_insert(from);
                }
            }
            AppendOutcome::StaleTerm | AppendOutcome::Unpromised => {}
        }
        self.confirm_rounds();
    }

    /// Advances the commit index to the last entry that is durable on a quorum, if that entry is from the
    /// current term.
    ///
    /// Entries from earlier terms are committed only indirectly, never by counting their copies (§3.6.2,
    /// Figure 3.7).
    pub(crate) fn advance_commit(&mut self) {
        let own = self.server.durability.index();
        let Some(index) = self.leader.reached(self.server, own, Progress::match_index) else { return };
        if index <= self.server.commit_index {
            return;
        }
        if self.server.log.term(index) == Some(self.server.hard_state.term) {
            self.server.commit_index = index;
            let joint = self.server.log.configuration().outgoing_voters.is_some();
            self.server.stats.committed_while_joint += u64::from(joint);
        } else {
            self.server.stats.old_term_entry_on_majority_uncommitted += 1;
        }
    }
}
