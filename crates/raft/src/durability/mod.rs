//! What the disk holds, what it is writing, and the messages that wait for it (§10.2.1).

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use atomix_protocol::peer::PeerMessage;
use core::time::Duration;

use atomix_protocol::{Configuration, EntryId, HardState, Index, LocalTime, ServerId, Term, WriteBatch};

use crate::log::Log;

/// Limit on the entry bytes of one write. A single larger entry is written alone.
const WRITE_BYTES: u64 = 4 << 20;
/// The same limit while the disk is full, so that its reserve lasts.
const WRITE_BYTES_FULL: u64 = 64 << 10;
/// Limit on the messages that wait for the disk. Beyond it the oldest is dropped, as a network could drop it.
const MAX_HELD_MESSAGES: usize = 256;

/// What is durable, and what is being written.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    /// Durable term and vote.
    hard_state: HardState,
    /// Term and vote in the last write.
    handed: HardState,
    /// Last durable index of the log. Invariant: at most `written`.
    index: Index,
    /// Last index of the current log that was handed to storage.
    written: Index,
    /// Last entry to keep in the next write: storage holds a different suffix after `written`.
    truncate: Option<EntryId>,
    /// Index of the configuration in the last write.
    configuration: Index,
    /// Storage has recorded that the log is repaired, and the caller has not asked yet.
    repaired: bool,
    in_flight: Option<InFlight>,
    /// Parts that a full disk refused. They wait until there may be free space.
    refused: Parts,
    token: u64,
    held: VecDeque<HeldMessage>,
}

/// The write that storage has not completed.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    token: u64,
    parts: Parts,
    /// `written` and `truncate` before this write.
    before: (Index, Option<EntryId>),
    /// Index of the configuration in the write before.
    configuration: Index,
    /// A snapshot has replaced the log since, so `before` is void.
    reset: bool,
    /// Last entry of a snapshot that became durable since and agrees with the log.
    covered: Option<EntryId>,
    hard_state: HardState,
    entries: u64,
    /// Whether it records the end of a log repair.
    repaired: bool,
    since: LocalTime,
}

/// Parts of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Parts {
    /// Term and vote, configuration, end of a log repair.
    fields: bool,
    /// Entries, and a truncation before them.
    log: bool,
}

/// A message that waits until term and vote are durable.
#[derive(Debug)]
struct HeldMessage {
    term: Term,
    to: ServerId,
    message: PeerMessage,
}

impl Durability {
    /// Returns the state after a restart, when everything is durable.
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

    /// Records that the log was truncated after `id`. If a write in flight still contains the removed
    /// entries, the next one truncates them.
    pub(crate) fn truncated(&mut self, id: EntryId) {
        if self.written > id.index {
            self.written = id.index;
            self.truncate = Some(id);
        }
        self.index = self.index.min(id.index);
    }

    /// Records that a durable snapshot through `id` has replaced the log.
    pub(crate) fn reset(&mut self, id: EntryId) {
        self.truncate = Some(id);
        self.written = id.index;
        self.index = id.index;
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.reset = true;
        }
    }

    /// Records a durable snapshot through `id` that agrees with the log. Entries after it stay.
    pub(crate) fn covered(&mut self, id: EntryId) {
        if self.written < id.index {
            self.reset(id);
        } else if let Some(in_flight) = &mut self.in_flight {
            in_flight.covered = Some(id);
        }
        self.index = self.index.max(id.index);
    }

    /// Returns the next write, if none is outstanding and there is something to write (D2).
    ///
    /// - Term and vote are written with the entries of their term or before them.
    /// - `committed` is the latest committed configuration. Later ones are in the log.
    /// - `repaired` ends the repair of a corrupt log. Everything that this depends on is durable already.
    /// - The size is limited, so that term and vote never wait long. Without `room` the limit is lower, to
    ///   spare the disk's reserve.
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
                // `Some(None)` clears the stored index before which the server must not vote.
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
        // Entries must not become durable before their term, so they also wait if term and vote do.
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

    /// Returns for how long a write has been outstanding.
    pub(crate) fn outstanding_for(&self, now: LocalTime) -> Option<Duration> {
        self.in_flight.map(|in_flight| now.since(in_flight.since))
    }

    /// Records that a write is durable. Returns its number of entries, or `None` for a token that is not
    /// outstanding (R2).
    pub(crate) fn complete(&mut self, token: u64) -> Option<u64> {
        let in_flight = self.in_flight.take_if(|in_flight| in_flight.token == token)?;
        self.hard_state = in_flight.hard_state;
        self.repaired |= in_flight.repaired;
        // `written` no longer counts entries that were truncated during the write.
        self.index = self.written;
        Some(in_flight.entries)
    }

    /// Records that a full disk refused a write, so that nothing in it counts. Returns false for a token that
    /// is not outstanding (D5).
    ///
    /// Term and vote are written again at once without the entries, since they need little space. Entries
    /// wait for [`Durability::allow_retry`].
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
            // The entries truncated since were never stored.
            self.written = written;
            self.truncate = truncate;
        }
        // Without the refused entries, the stored log may end before a snapshot that arrived meanwhile.
        if let Some(id) = in_flight.covered
            && self.written < id.index
        {
            self.reset(id);
        }
        true
    }

    /// Allows another attempt to write what a full disk refused.
    pub(crate) fn allow_retry(&mut self) {
        self.refused = Parts::default();
    }

    /// Whether storage has recorded the end of a log repair since the last call.
    pub(crate) fn take_repaired(&mut self) -> bool {
        core::mem::take(&mut self.repaired)
    }

    /// Keeps a message until term and vote are durable.
    pub(crate) fn hold(&mut self, term: Term, to: ServerId, message: PeerMessage) {
        if self.held.len() == MAX_HELD_MESSAGES {
            self.held.pop_front();
        }
        self.held.push_back(HeldMessage { term, to, message });
    }

    /// Returns the messages that need not wait any longer, without those of earlier terms.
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
