//! Stores a session's responses until its client acknowledges them.
//!
//! A client with many commands in flight also acknowledges many responses at once. If every response had its
//! own allocation, the allocator would be one of the largest costs of a write. Short responses are therefore
//! packed into blocks. A block is never shared between sessions, so an idle session can't keep the responses
//! of a busy one in memory.

use std::collections::VecDeque;

use atomix_protocol::EntryNumber;
use atomix_protocol::client::ReplyOutcome;
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The maximum size of a block.
const BLOCK_BYTES: usize = 8 << 10;
/// The size of the largest response that goes into a block. This limits the space wasted at the end of each
/// block.
const MAX_PACKED_BYTES: usize = 1 << 10;
/// The queue is shrunk only if it has capacity for more than `4 * FEW_REPLIES` responses.
const FEW_REPLIES: usize = 4;
/// The maximum number of discarded responses that the next commands are expected to replace.
const MAX_EXPECTED: usize = 64;

/// A response that is stored until the client acknowledges it, so that a retried command gets the same
/// result.
///
/// The order of the fields is part of the snapshot format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeptReply {
    /// The entry number at which the command was applied or skipped.
    pub(super) index: EntryNumber,
    /// The entry number of the session's last event at or before `index`.
    pub(super) event_index: EntryNumber,
    /// Whether the response must be held back until clients have acknowledged the events at `index`.
    pub(super) atomic: bool,
    /// Whether the command was applied or skipped.
    pub(super) outcome: ReplyOutcome,
    /// The state machine's response.
    pub(super) body: Bytes,
}

/// The stored responses of one session, oldest first.
#[derive(Default)]
pub(super) struct Replies {
    kept: VecDeque<KeptReply>,
    /// The unused capacity of the newest block. Its length is always zero.
    spare: BytesMut,
}

impl Replies {
    pub(super) fn len(&self) -> usize {
        self.kept.len()
    }

    pub(super) fn get(&self, position: usize) -> Option<&KeptReply> {
        self.kept.get(position)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &KeptReply> {
        self.kept.iter()
    }

    /// Stores the next response. `reply` builds the record from a copy of `body`.
    pub(super) fn push(&mut self, body: &Bytes, reply: impl FnOnce(Bytes) -> KeptReply) {
        let body = self.pack(body).unwrap_or_else(|| body.clone());
        self.kept.push_back(reply(body));
    }

    /// Copies a response into a block, or returns `None` if that wouldn't save an allocation.
    fn pack(&mut self, body: &Bytes) -> Option<Bytes> {
        // A body that isn't unique is either a constant or shared with the state, so cloning it is free.
        if body.len() > MAX_PACKED_BYTES || !body.is_unique() {
            return None;
        }
        if self.spare.capacity() < body.len() {
            // Assume that the client will send about as many more commands as it already has in flight.
            let expected = self.kept.len();
            if expected < 2 {
                return None;
            }
            self.spare = BytesMut::with_capacity(BLOCK_BYTES.min(expected * body.len()));
        }
        self.spare.extend_from_slice(body);
        Some(self.spare.split().freeze())
    }

    /// Discards the oldest `count` responses. Keeps some of their capacity, because the client's next
    /// commands usually replace them.
    pub(super) fn discard(&mut self, count: usize) {
        self.kept.drain(..count);
        self.shrink_queue(self.kept.len() + count.min(MAX_EXPECTED));
    }

    /// Releases the capacity that was kept for later commands. The table does this when the leader logs the
    /// acknowledgments of idle clients, which happens at the latest before a snapshot.
    pub(super) fn release_capacity(&mut self) {
        self.spare = BytesMut::new();
        self.shrink_queue(self.kept.len());
    }

    fn shrink_queue(&mut self, needed: usize) {
        if self.kept.capacity() > 4 * needed.max(FEW_REPLIES) {
            self.kept.shrink_to(2 * needed);
        }
    }
}

/// A clone shares the responses, but starts its own block for any later ones.
impl Clone for Replies {
    fn clone(&self) -> Self {
        Replies { kept: self.kept.clone(), spare: BytesMut::new() }
    }
}

impl From<Vec<KeptReply>> for Replies {
    fn from(kept: Vec<KeptReply>) -> Self {
        Replies { kept: kept.into(), spare: BytesMut::new() }
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::session::{Acknowledged, Open};
    use atomix_protocol::{ClientId, Sequence, SessionId, SessionKey};

    use super::super::record::Record;
    use super::super::{Limits, Table};
    use super::*;

    fn push(replies: &mut Replies, body: Vec<u8>) {
        replies.push(&body.into(), |body| KeptReply {
            index: EntryNumber::ZERO,
            event_index: EntryNumber::ZERO,
            atomic: false,
            outcome: ReplyOutcome::Applied,
            body,
        });
    }

    fn burst() -> Replies {
        let mut replies = Replies::default();
        (0..1_000).for_each(|_| push(&mut replies, vec![7; 100]));
        replies
    }

    #[test]
    fn each_response_keeps_its_bytes_in_the_original_and_in_a_clone() {
        let body = |number: usize| vec![number as u8; number * 37 % (2 * MAX_PACKED_BYTES)];
        let mut replies = Replies::default();
        (0..200).for_each(|number| push(&mut replies, body(number)));
        let mut clone = replies.clone();
        (200..300).for_each(|number| push(&mut replies, body(number)));
        (300..400).for_each(|number| push(&mut clone, body(number)));
        replies.discard(50);
        let bodies = |replies: &Replies| Vec::from_iter(replies.iter().map(|reply| reply.body.to_vec()));
        assert_eq!(bodies(&replies), Vec::from_iter((50..300).map(body)));
        assert_eq!(bodies(&clone), Vec::from_iter((0..200).chain(300..400).map(body)));
    }

    #[test]
    fn a_burst_of_short_responses_shares_a_few_blocks() {
        let replies = burst();
        let places = Vec::from_iter(replies.iter().map(|reply| reply.body.as_ptr_range()));
        let allocations = 1 + places.windows(2).filter(|pair| pair[0].end != pair[1].start).count();
        assert!(allocations <= 25, "{allocations} allocations");
    }

    #[test]
    fn a_client_that_sends_one_command_at_a_time_gets_no_block() {
        let mut replies = Replies::default();
        for _ in 0..10 {
            replies.discard(replies.len());
            push(&mut replies, vec![7; 100]);
        }
        assert_eq!(replies.spare.capacity(), 0);
    }

    #[test]
    fn an_acknowledged_burst_leaves_little_capacity() {
        let mut replies = burst();
        replies.discard(1_000);
        assert!((MAX_EXPECTED..=4 * MAX_EXPECTED).contains(&replies.kept.capacity()));
    }

    #[test]
    fn a_logged_acknowledgment_releases_the_remaining_capacity() {
        let open = Open {
            client: ClientId(1),
            attempt: 1,
            key: SessionKey(1),
            principal: String::new(),
            timeout_ms: 1,
        };
        let record =
            Record { last_sequence: Sequence(1_000), replies: burst().into(), ..Record::new(open, None) };
        assert!(record.replies.spare.capacity() > 0);
        let session = SessionId(1);
        let mut table = Table::new(Limits { sessions: 1, window: 1_000 });
        table.state.sessions.insert(session, record);
        let all = Acknowledged { session, event: EntryNumber::ZERO, lowest_unanswered: Sequence(1_001) };
        table.apply_acknowledge(&[all], &mut Vec::new());
        let replies = &table.state.sessions[&session].replies;
        assert_eq!((replies.kept.capacity(), replies.spare.capacity()), (0, 0));
    }

    #[test]
    fn the_capacity_of_a_burst_is_released_when_the_client_slows_down() {
        let mut replies = burst();
        for _ in 0..2 {
            replies.discard(replies.len());
            push(&mut replies, vec![7; 100]);
        }
        assert!(replies.kept.capacity() <= 4 * FEW_REPLIES);
    }
}
