//! Tracks what is durable, builds the next write, and holds back the messages that depend on it (§10.2.1).
//!
//! At most one write is in flight. Everything that changes in the meantime is collected for the next batch.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use atomix_protocol::peer::PeerMessage;
use core::time::Duration;

use atomix_protocol::{Configuration, EntryId, HardState, Index, LocalTime, ServerId, Term, WriteBatch};

use crate::log::Log;

/// The maximum total size of the entries in one write. A larger entry is written alone.
const WRITE_BYTES: u64 = 4 << 20;
/// The maximum size of a write while the disk is full. It is smaller than `WRITE_BYTES` in order to conserve
/// the disk's reserved space.
const WRITE_BYTES_FULL: u64 = 64 << 10;
/// The maximum number of messages waiting for the term and vote to become durable. Beyond that, the oldest is
/// dropped, which is safe because the network could drop it too.
const MAX_HELD_MESSAGES: usize = 256;

/// What is durable, and what is being written.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    /// The durable term and vote.
    hard_state: HardState,
    /// The term and vote most recently passed to storage.
    handed: HardState,
    /// The last durable log index. Invariant: at most `written`.
    index: Index,
    /// The last index of the current log that was passed to storage.
    written: Index,
    /// If set, the next write must remove all stored entries after this one, because they differ from the
    /// in-memory log.
    truncate: Option<EntryId>,
    /// The index of the configuration most recently passed to storage.
    configuration: Index,
    /// Whether storage recorded the completion of a log repair since the last call to `take_repaired`.
    repaired: bool,
    in_flight: Option<InFlight>,
    /// The parts of a write that storage rejected because the disk is full. They aren't retried until
    /// `allow_retry` is called.
    refused: Parts,
    token: u64,
    held: VecDeque<HeldMessage>,
}

/// The write that storage is working on, and the values to restore if storage rejects it.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    token: u64,
    parts: Parts,
    /// The values of `written` and `truncate` before this write.
    before: (Index, Option<EntryId>),
    /// The value of `Durability::configuration` before this write.
    configuration: Index,
    /// Whether a snapshot replaced the log during this write, which makes `before` obsolete.
    reset: bool,
    /// If a snapshot that matches the log became durable during this write, the last entry of that snapshot.
    covered: Option<EntryId>,
    hard_state: HardState,
    entries: u64,
    /// Whether this write records the completion of a log repair.
    repaired: bool,
    since: LocalTime,
}

/// The two parts of a write batch, which are retried separately when the disk is full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Parts {
    /// The term and vote, the configuration, and the completion of a log repair.
    fields: bool,
    /// The entries, and any truncation that precedes them.
    log: bool,
}

/// A message that is waiting for the term and vote to become durable.
#[derive(Debug)]
struct HeldMessage {
    term: Term,
    to: ServerId,
    message: PeerMessage,
}

impl Durability {
    /// Creates the state at startup, when everything that was recovered is durable.
    pub(crate) fn new(hard_state: HardState, last: Index, configuration: Index) -> Self {
        Durability {
            hard_state,
            handed: hard_state,
            index: last,
            written: last,
            configuration,
            ..Durability::default()
        }
    }

    pub(crate) fn index(&self) -> Index {
        self.index
    }

    /// Returns the durable term and vote.
    pub(crate) fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Records that the in-memory log was truncated after `id`. If any removed entries were already passed to
    /// storage, the next write truncates them there too.
    pub(crate) fn truncated(&mut self, id: EntryId) {
        if self.written > id.index {
            self.written = id.index;
            self.truncate = Some(id);
        }
        self.index = self.index.min(id.index);
    }

    /// Records that a durable snapshot ending at `id` replaced the whole log.
    pub(crate) fn reset(&mut self, id: EntryId) {
        self.truncate = Some(id);
        self.written = id.index;
        self.index = id.index;
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.reset = true;
        }
    }

    /// Records a durable snapshot that ends at `id` and matches the log. The entries after it are kept.
    pub(crate) fn covered(&mut self, id: EntryId) {
        if self.written < id.index {
            self.reset(id);
        } else if let Some(in_flight) = &mut self.in_flight {
            in_flight.covered = Some(id);
        }
        self.index = self.index.max(id.index);
    }

    /// Returns the next write and its token, unless a write is outstanding or there is nothing to write (D2).
    ///
    /// - A term and vote are written no later than the entries from that term.
    /// - `committed` is the latest committed configuration. Newer ones are stored only in the log.
    /// - `repaired` records that a log repair is complete. The repaired entries must already be durable.
    /// - The batch size is limited, so that a new term or vote never waits long. The limit is lower if `room`
    ///   is false, to conserve the disk's reserved space.
    pub(crate) fn next_write(
        &mut self,
        now: LocalTime,
        hard_state: HardState,
        log: &Log,
        committed: &Configuration,
        repaired: bool,
        room: bool,
    ) -> Option<(u64, WriteBatch)> {
        if self.in_flight.is_some() {
            return None;
        }
        let before = (self.written, self.truncate);
        let configuration = self.configuration;
        let mut batch = WriteBatch::default();
        if !self.refused.fields {
            if repaired {
                // `Some(None)` clears the stored repair index.
                batch.abstention = Some(None);
            }
            if hard_state != self.handed {
                batch.hard_state = Some(hard_state);
            }
            if committed.index > configuration {
                batch.configuration = Some(committed.clone());
            }
        }
        let fields = !batch.is_empty();
        // Entries must not become durable before their term does, so they wait whenever the term and vote are
        // blocked.
        if !self.refused.log && !self.refused.fields {
            batch.truncate_after = self.truncate.take();
            let bytes = if room { WRITE_BYTES } else { WRITE_BYTES_FULL };
            batch.entries = log.slice(self.written.next(), log.last().index, bytes);
        }
        if batch.is_empty() {
            return None;
        }
        if fields {
            self.handed = hard_state;
            self.configuration = configuration.max(committed.index);
        }
        let last = batch.entries.last().map(|last| last.id.index);
        self.written = last.unwrap_or(self.written);
        self.token += 1;
        self.in_flight = Some(InFlight {
            token: self.token,
            parts: Parts { fields, log: batch.truncate_after.is_some() || last.is_some() },
            before,
            configuration,
            reset: false,
            covered: None,
            hard_state: self.handed,
            entries: batch.entries.len() as u64,
            repaired: batch.abstention.is_some(),
            since: now,
        });
        Some((self.token, batch))
    }

    /// Returns how long the outstanding write has been pending, or `None` if there is none.
    pub(crate) fn outstanding_for(&self, now: LocalTime) -> Option<Duration> {
        self.in_flight.map(|in_flight| now.since(in_flight.since))
    }

    /// Records that a write is durable (R2). Returns the number of entries in it, or `None` if `token`
    /// doesn't identify the outstanding write.
    pub(crate) fn complete(&mut self, token: u64) -> Option<u64> {
        let in_flight = self.in_flight.take_if(|in_flight| in_flight.token == token)?;
        self.hard_state = in_flight.hard_state;
        self.repaired |= in_flight.repaired;
        // `written` already excludes any entries that were truncated during the write.
        self.index = self.written;
        Some(in_flight.entries)
    }

    /// Undoes the bookkeeping for a write that was rejected because the disk is full (D5). Returns `false` if
    /// `token` doesn't identify the outstanding write.
    ///
    /// If the write changed the log, its other fields are retried immediately on their own, because they need
    /// little space. The log changes wait for [`Durability::allow_retry`], and so do fields that were
    /// rejected on their own.
    pub(crate) fn refuse(&mut self, token: u64) -> bool {
        let Some(in_flight) = self.in_flight.take_if(|in_flight| in_flight.token == token) else {
            return false;
        };
        self.handed = self.hard_state;
        self.configuration = in_flight.configuration;
        if in_flight.parts.log {
            self.refused.log = true;
        } else {
            self.refused.fields = true;
        }
        if in_flight.reset {
            return true;
        }
        let (written, truncate) = in_flight.before;
        if self.truncate.is_none_or(|id| id.index >= written) {
            // Any truncation during the write removed only entries that were never stored.
            self.written = written;
            self.truncate = truncate;
        }
        // A snapshot may have become durable during the write. If the stored log ends before that snapshot
        // now that the entries were rejected, start a new log after the snapshot.
        if let Some(id) = in_flight.covered
            && self.written < id.index
        {
            self.reset(id);
        }
        true
    }

    /// Allows another attempt to write whatever was rejected because the disk was full.
    pub(crate) fn allow_retry(&mut self) {
        self.refused = Parts::default();
    }

    /// Returns whether storage recorded the completion of a log repair since the last call.
    pub(crate) fn take_repaired(&mut self) -> bool {
        core::mem::take(&mut self.repaired)
    }

    /// Holds a message until the term and vote are durable.
    pub(crate) fn hold(&mut self, term: Term, to: ServerId, message: PeerMessage) {
        if self.held.len() == MAX_HELD_MESSAGES {
            self.held.pop_front();
        }
        self.held.push_back(HeldMessage { term, to, message });
    }

    /// Returns the held messages if `hard_state` is durable. Messages from earlier terms are discarded.
    pub(crate) fn release(&mut self, hard_state: HardState) -> Vec<(ServerId, PeerMessage)> {
        if self.hard_state != hard_state {
            return Vec::new();
        }
        let held = self.held.drain(..).filter(|held| held.term == hard_state.term);
        held.map(|held| (held.to, held.message)).collect()
    }
}

#[cfg(test)]
mod tests;
