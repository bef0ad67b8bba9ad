//! The table's record of one open session.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::client::{ReplyHeader, ReplyOutcome};
use atomix_protocol::introduction::Description;
use atomix_protocol::session::Open;
use atomix_protocol::{ClientId, EntryNumber, Sequence, SessionKey};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::outbox::Outbox;
use super::replies::{KeptReply, Replies};

/// The replicated state of an open session (S4).
///
/// The order of the fields is part of the snapshot format. The outbox and the stored responses are encoded
/// separately, after these fields.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    /// The ID of the client that opened the session.
    pub(super) client: ClientId,
    /// The random number that identifies the attempt that opened the session.
    pub(super) attempt: u64,
    /// The attempt number of the session that this one replaced, if any. A late duplicate of that attempt
    /// must not open another session.
    pub(super) predecessor: Option<u64>,
    /// The session's secret key.
    pub(super) key: SessionKey,
    /// The name that the client authenticated as. For an anonymous client, this is either empty or `@`
    /// followed by the client's host.
    pub(super) principal: String,
    /// The description of the client for operators. Snapshots store this in the separate `clients` part.
    #[serde(skip)]
    pub(super) description: Option<Arc<Description>>,
    /// The committed session timeout.
    pub(super) timeout_ms: u64,
    /// The last sequence number that a command or skip used up. This never decreases.
    pub(super) last_sequence: Sequence,
    /// The client has received the responses to all commands before this sequence number. This never
    /// decreases, and is at most one more than `last_sequence`.
    pub(super) lowest_unanswered: Sequence,
    /// The events that the client hasn't acknowledged in the log.
    #[serde(skip)]
    pub(super) outbox: Outbox,
    /// Whether the session was abandoned, because it was expelled, didn't keep up with its events, or was
    /// sent events that are too large for a frame.
    ///
    /// An abandoned session has an empty outbox, receives no more events and will expire.
    pub(super) given_up: bool,
    /// The responses that the client may still need. They belong to consecutive commands that end with
    /// `last_sequence`, and none is before `lowest_unanswered`.
    ///
    /// A snapshot shares this queue until the session next changes it, which copies at most `Limits::window`
    /// responses.
    #[serde(skip)]
    pub(super) replies: Arc<Replies>,
}

/// An event number that is never reached, so a client that waits for it waits forever.
const NEVER: EntryNumber = EntryNumber(u64::MAX);

/// How a command's sequence number relates to those that its session has already used (S3).
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SequenceOrder {
    /// The command is next in line, and can be applied now.
    Next,
    /// The sequence number was already used, so the command is a retry.
    Consumed,
    /// An earlier command is missing, or the session already has the maximum number of stored responses.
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

    /// Classifies a command's sequence number. `window` is the maximum number of responses to store.
    pub(super) fn order_of(&self, sequence: Sequence, window: u64) -> SequenceOrder {
        if sequence <= self.last_sequence {
            SequenceOrder::Consumed
        } else if sequence == self.last_sequence.next() && sequence.since(self.lowest_unanswered) < window {
            SequenceOrder::Next
        } else {
            SequenceOrder::Beyond
        }
    }

    /// Returns `true` if an acknowledgment with these values wouldn't discard anything.
    pub(super) fn has_acknowledged(&self, event: EntryNumber, lowest_unanswered: Sequence) -> bool {
        event <= self.outbox.trimmed() && lowest_unanswered <= self.lowest_unanswered
    }

    /// Discards the responses to all commands before `lowest_unanswered`, and returns `true` if there were
    /// any. A value beyond the session's next sequence number is clamped.
    pub(super) fn trim(&mut self, lowest_unanswered: Sequence) -> bool {
        let lowest = lowest_unanswered.min(self.last_sequence.next());
        if lowest <= self.lowest_unanswered {
            return false;
        }
        self.lowest_unanswered = lowest;
        let answered = self.position(lowest).unwrap_or(0);
        Arc::make_mut(&mut self.replies).discard(answered);
        true
    }

    /// Returns the position that the response for `sequence` has or would have in `replies`, or `None` if it
    /// comes before the first stored response.
    fn position(&self, sequence: Sequence) -> Option<usize> {
        let from_end = usize::try_from(self.last_sequence.next().since(sequence)).ok()?;
        self.replies.len().checked_sub(from_end)
    }

    /// Uses up the next sequence number, stores the response of the command at `index`, and returns the
    /// header to send with it.
    pub(super) fn keep(
        &mut self,
        index: EntryNumber,
        outcome: ReplyOutcome,
        body: &Bytes,
        atomic: bool,
    ) -> ReplyHeader {
        self.last_sequence = self.last_sequence.next();
        let event_index = self.outbox.last();
        let reply = |body| KeptReply { index, event_index, atomic, outcome, body };
        Arc::make_mut(&mut self.replies).push(body, reply);
        ReplyHeader { sequence: self.last_sequence, index, event_index: self.needed(event_index), outcome }
    }

    /// Returns the entry number of the event that the client must receive before it can deliver a response.
    /// This is normally `event`, the last event that precedes the response.
    ///
    /// An abandoned session is missing events, so this returns `NEVER` to keep its client from delivering any
    /// more responses (E3).
    pub(super) fn needed(&self, event: EntryNumber) -> EntryNumber {
        if self.given_up { NEVER } else { event }
    }

    fn header(&self, sequence: Sequence, reply: &KeptReply) -> ReplyHeader {
        let KeptReply { index, event_index, outcome, .. } = *reply;
        ReplyHeader { sequence, index, event_index: self.needed(event_index), outcome }
    }

    /// Returns the stored response for a sequence number that was already used, or a `ReplyGone` header if
    /// the response was discarded.
    ///
    /// The flag says whether the response may have to wait for events to be acknowledged.
    pub(super) fn answer(&self, sequence: Sequence) -> (ReplyHeader, Bytes, bool) {
        match self.position(sequence).and_then(|position| self.replies.get(position)) {
            Some(reply) => (self.header(sequence, reply), reply.body.clone(), reply.atomic),
            None => {
                let header = ReplyHeader {
                    sequence,
                    index: EntryNumber::ZERO,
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
        for index in 1..=4 {
            record.keep(EntryNumber(index), ReplyOutcome::Applied, &Bytes::new(), false);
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
        // The entry number of a reply is its sequence, and zero if the reply is gone.
        let found =
            |record: &Record| [0, 1, 2, 3, 4].map(|sequence| record.answer(Sequence(sequence)).0.index.0);
        assert_eq!(found(&record), [0, 0, 0, 3, 4]);
        assert_eq!(found(&clone), [0, 1, 2, 3, 4]);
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
