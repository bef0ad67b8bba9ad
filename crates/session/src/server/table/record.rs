//! The table's record of one open session.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::client::{ReplyHeader, ReplyOutcome};
use atomix_protocol::introduction::Description;
use atomix_protocol::session::Open;
use atomix_protocol::{ClientId, Index, Sequence, SessionKey};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::outbox::Outbox;

/// An open session (S4).
///
/// Snapshots contain these fields in this order. The outbox and the replies follow them in a form of their
/// own.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    /// The client that opened it.
    pub(super) client: ClientId,
    /// Random number of the attempt that opened it.
    pub(super) attempt: u64,
    /// Attempt that opened the client's previous session. A late copy of it must not open a session again.
    pub(super) predecessor: Option<u64>,
    /// Secret of the session.
    pub(super) key: SessionKey,
    /// Name under which the client was authenticated.
    pub(super) principal: String,
    /// What operators see of the client beside its name. Snapshots have it in a part of its own.
    #[serde(skip)]
    pub(super) description: Option<Arc<Description>>,
    /// Session timeout as committed (τ).
    pub(super) timeout_ms: u64,
    /// The last sequence consumed, which never decreases.
    pub(super) last_sequence: Sequence,
    /// The client has all replies below this sequence. At most one above `last_sequence`; never decreases.
    pub(super) lowest_unanswered: Sequence,
    /// Its events.
    #[serde(skip)]
    pub(super) outbox: Outbox,
    /// Whether the session was given up, because it was expelled, or had too many unacknowledged events or
    /// one too large for a frame. It then gets no more events and will expire. Its outbox is empty.
    pub(super) given_up: bool,
    /// Replies that the client may still request: all from some sequence through `last_sequence`, none below
    /// `lowest_unanswered`. A snapshot shares the queue until the session's next change, which copies at most
    /// one window.
    #[serde(skip)]
    pub(super) replies: Arc<VecDeque<KeptReply>>,
}

/// Index of an event that never exists.
const NEVER: Index = Index(u64::MAX);
/// A queue with room for four times this many replies never shrinks.
const FEW_REPLIES: usize = 4;

/// A reply that is kept until the client has it.
///
/// Snapshots contain these fields in this order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptReply {
    /// Index at which the command took effect.
    pub(super) index: Index,
    /// Index of the session's last event at or before `index`.
    pub(super) event_index: Index,
    /// Whether the reply must wait until clients have acknowledged the events of `index`.
    pub(super) atomic: bool,
    /// Result of the command.
    pub(super) outcome: ReplyOutcome,
    /// The state machine's reply.
    pub(super) body: Bytes,
}

/// Relation of a sequence to those that were consumed (S3).
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SequenceOrder {
    /// It is the next one, to be applied now.
    Next,
    /// It was consumed before.
    Consumed,
    /// It is out of order, or beyond the window.
    Beyond,
}

impl Record {
    pub(super) fn new(open: Open, predecessor: Option<u64>) -> Self {
        Record {
            client: open.client,
            attempt: open.attempt,
            predecessor,
            key: open.key,
            principal: open.principal,
            description: None,
            timeout_ms: open.timeout_ms,
            last_sequence: Sequence::ZERO,
            lowest_unanswered: Sequence(1),
            outbox: Outbox::default(),
            given_up: false,
            replies: Arc::default(),
        }
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// Returns how `sequence` relates to the consumed ones. `window` bounds how many replies are kept.
    pub(super) fn order_of(&self, sequence: Sequence, window: u64) -> SequenceOrder {
        if sequence <= self.last_sequence {
            SequenceOrder::Consumed
        } else if sequence == self.last_sequence.next() && sequence.since(self.lowest_unanswered) < window {
            SequenceOrder::Next
        } else {
            SequenceOrder::Beyond
        }
    }

    /// Returns whether an acknowledgement would drop nothing.
    pub(super) fn has_acknowledged(&self, event: Index, lowest_unanswered: Sequence) -> bool {
        event <= self.outbox.trimmed() && lowest_unanswered <= self.lowest_unanswered
    }

    /// Drops the replies that the client has. An impossible value is reduced to the greatest possible one.
    /// Returns whether there were any.
    pub(super) fn trim(&mut self, lowest_unanswered: Sequence) -> bool {
        let lowest = lowest_unanswered.min(self.last_sequence.next());
        if lowest <= self.lowest_unanswered {
            return false;
        }
        self.lowest_unanswered = lowest;
        let answered = self.position(lowest).unwrap_or(0);
        let replies = Arc::make_mut(&mut self.replies);
        replies.drain(..answered);
        // An idle session must not keep the memory of a burst.
        if replies.capacity() > 4 * replies.len().max(FEW_REPLIES) {
            replies.shrink_to(2 * replies.len());
        }
        true
    }

    /// Returns where the reply of `sequence` is, or would be, in `replies`. Returns `None` for a sequence
    /// before the first.
    fn position(&self, sequence: Sequence) -> Option<usize> {
        let from_end = usize::try_from(self.last_sequence.next().since(sequence)).ok()?;
        self.replies.len().checked_sub(from_end)
    }

    /// Consumes the next sequence and keeps its reply.
    pub(super) fn keep(&mut self, sequence: Sequence, reply: KeptReply) {
        self.last_sequence = sequence;
        Arc::make_mut(&mut self.replies).push_back(reply);
    }

    /// Returns the event that the client must have before it gets results from after `event`. A session that
    /// was given up misses events, so its client gets no further results.
    pub(super) fn needed(&self, event: Index) -> Index {
        if self.given_up { NEVER } else { event }
    }

    /// Returns the header of a reply.
    pub(super) fn header(&self, sequence: Sequence, reply: &KeptReply) -> ReplyHeader {
        let KeptReply { index, event_index, outcome, .. } = *reply;
        ReplyHeader { sequence, index, event_index: self.needed(event_index), outcome }
    }

    /// Returns the kept reply of a consumed sequence, or the notice that it is gone. The flag states whether
    /// the reply may have to wait for acknowledgements.
    pub(super) fn answer(&self, sequence: Sequence) -> (ReplyHeader, Bytes, bool) {
        match self.position(sequence).and_then(|position| self.replies.get(position)) {
            Some(reply) => (self.header(sequence, reply), reply.body.clone(), reply.atomic),
            None => {
                let header = ReplyHeader {
                    sequence,
                    index: Index::ZERO,
                    event_index: self.needed(self.outbox.last()),
                    outcome: ReplyOutcome::ReplyGone,
                };
                (header, Bytes::new(), false)
            }
        }
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record")
            .field("client", &self.client)
            .field("attempt", &self.attempt)
            .field("timeout_ms", &self.timeout_ms)
            .field("last_sequence", &self.last_sequence)
            .field("lowest_unanswered", &self.lowest_unanswered)
            .field("event_index", &self.outbox.last())
            .field("given_up", &self.given_up)
            .field("replies", &self.replies.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> Record {
        let open = Open {
            client: ClientId(1),
            attempt: 1,
            key: SessionKey(1),
            principal: String::new(),
            timeout_ms: 1,
        };
        let mut record = Record::new(open, None);
        for sequence in 1..=4 {
            let body = Bytes::new();
            let reply = KeptReply {
                index: Index(sequence),
                event_index: Index::ZERO,
                atomic: false,
                outcome: ReplyOutcome::Applied,
                body,
            };
            record.keep(Sequence(sequence), reply);
        }
        record
    }

    #[test]
    fn a_sequence_is_next_or_consumed_or_beyond_the_window() {
        let table = [
            (0, 9, SequenceOrder::Consumed),
            (4, 9, SequenceOrder::Consumed),
            (5, 5, SequenceOrder::Next),
            (5, 4, SequenceOrder::Beyond),
            (6, 9, SequenceOrder::Beyond),
            (u64::MAX, 9, SequenceOrder::Beyond),
        ];
        for (sequence, window, place) in table {
            assert_eq!(
                record().order_of(Sequence(sequence), window),
                place,
                "sequence {sequence} window {window}"
            );
        }
    }

    #[test]
    fn a_kept_reply_is_found_by_its_sequence_and_a_clone_keeps_its_own() {
        let mut record = record();
        let clone = record.clone();
        record.trim(Sequence(3));
        // The index of a reply is its sequence, and zero if the reply is gone.
        let found =
            |record: &Record| [0, 1, 2, 3, 4].map(|sequence| record.answer(Sequence(sequence)).0.index.0);
        assert_eq!(found(&record), [0, 0, 0, 3, 4]);
        assert_eq!(found(&clone), [0, 1, 2, 3, 4]);
    }

    #[test]
    fn a_burst_of_commands_leaves_no_large_queue() {
        let mut record = record();
        let reply = record.replies[0].clone();
        (5..=1_000).for_each(|sequence| record.keep(Sequence(sequence), reply.clone()));
        record.trim(Sequence(1_000));
        assert!(record.replies.len() == 1 && record.replies.capacity() <= 4 * FEW_REPLIES);
    }

    #[test]
    fn trimming_believes_only_what_can_be() {
        // Reported by the client, then the resulting lowest unanswered sequence and number of replies.
        for (said, lowest, kept) in [(0, 1, 4), (3, 3, 2), (5, 5, 0), (u64::MAX, 5, 0)] {
            let mut record = record();
            record.trim(Sequence(said));
            assert_eq!(
                (record.lowest_unanswered, record.replies.len()),
                (Sequence(lowest), kept),
                "reported {said}"
            );
            record.trim(Sequence(2));
            assert!(record.lowest_unanswered >= Sequence(lowest.max(2)));
        }
    }
}
