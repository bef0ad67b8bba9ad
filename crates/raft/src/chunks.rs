//! Flow control for sending a snapshot to one follower: which chunk to send next, and how many may be in
//! flight (Figure 5.3).

use core::time::Duration;

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{LocalTime, Round};

/// The factor by which the progress timeout is extended while a follower may be installing the snapshot. A
/// follower reports no progress during the installation.
const INSTALLS: u32 = 10;

/// The state of a snapshot transfer to one follower.
///
/// The first chunk is sent alone, because the follower may already have part of the snapshot from this leader
/// or another. Once the follower reports its offset, the leader keeps a window of bytes in flight. If
/// responses stop or report a missing chunk, the leader goes back to sending only the first unacknowledged
/// chunk.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSender {
    pub(crate) meta: SnapshotMeta,
    /// The number of bytes that the follower has acknowledged.
    acknowledged: u64,
    /// The offset of the next chunk to send. Invariant: at least `acknowledged`.
    sent: u64,
    /// Whether the last chunk was sent. For an empty snapshot, `sent` alone can't show this.
    ended: bool,
    /// The offset of the chunk that storage is reading. Only one chunk is read at a time, so that other
    /// followers get a fair share of the disk.
    reading: Option<u64>,
    /// Whether the follower has reported its offset since the transfer started or `rewind` was last called.
    answered: bool,
    /// Whether the follower has reported its offset at any point in this transfer.
    known: bool,
    /// Whether a chunk was resent because the follower reported it missing. Every later chunk in flight
    /// triggers the same report, so only the first report is acted on.
    repeated: bool,
    /// The latest heartbeat round of any accepted response. Responses can arrive out of order, so only a
    /// response to a later round can prove that the follower lost data.
    accepted: Round,
    /// The time when the first unacknowledged chunk is resent, unless a response arrives first.
    pub(crate) retry: LocalTime,
    /// The highest offset that the follower ever reached in this transfer. Invariant: at least
    /// `acknowledged`.
    furthest: u64,
    /// The time when `furthest` last increased. Initially, this is the start of the transfer.
    moved: LocalTime,
    /// The offset of the last chunk, if it was ever sent.
    last_chunk: Option<u64>,
    /// Whether the follower started over after the last chunk was sent, which suggests that the snapshot may
    /// never pass verification.
    refused: bool,
}

/// What a follower's response revealed about the transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reaction {
    /// The response is stale or a duplicate.
    Nothing,
    /// The follower has more of the snapshot than before.
    More,
    /// The follower already had part of the snapshot from an earlier transfer.
    Resumed,
    /// The follower has less of the snapshot than before, because it started over.
    Less,
    /// A chunk was lost, though a later one arrived.
    Gap,
}

impl SnapshotSender {
    /// Starts a transfer at offset zero.
    pub(crate) fn new(meta: SnapshotMeta, round: Round, now: LocalTime, retry: LocalTime) -> Self {
        SnapshotSender { meta, accepted: round, retry, moved: now, ..SnapshotSender::default() }
    }

    /// Whether the follower has made no progress for longer than `timeout`. Reaching the same offset again
    /// doesn't count as progress.
    ///
    /// A follower that has acknowledged all but the last chunk gets more time, because it may be verifying or
    /// installing the snapshot.
    pub(crate) fn is_stuck(&self, now: LocalTime, timeout: Duration) -> bool {
        let installs = self.last_chunk == Some(self.acknowledged) && !self.refused;
        let limit = if installs { timeout * INSTALLS } else { timeout };
        now.since(self.moved) > limit
    }

    /// Returns the offset of the chunk that storage should read now, if the window allows another chunk and
    /// no read is in progress.
    pub(crate) fn next_read(&mut self, window: u64) -> Option<u64> {
        let room = if self.answered {
            self.sent - self.acknowledged < window.max(1)
        } else {
            // Until the follower reports its offset, only one chunk may be in flight.
            self.sent == self.acknowledged
        };
        if self.reading.is_some() || self.ended || !room {
            return None;
        }
        self.reading = Some(self.sent);
        self.reading
    }

    /// Records that storage finished a read. Returns whether that chunk is still the next one to send.
    pub(crate) fn read(&mut self, offset: u64) -> bool {
        if self.reading != Some(offset) {
            return false;
        }
        self.reading = None;
        // A response or a timeout may have changed the offset during the read.
        offset == self.sent && !self.ended
    }

    /// Records that a chunk of `length` bytes is being sent. Returns whether it is the last chunk.
    pub(crate) fn send(&mut self, length: u64, retry: LocalTime) -> bool {
        // The timeout applies to the oldest chunk in flight, so later chunks don't extend it.
        if self.sent == self.acknowledged {
            self.retry = retry;
        }
        let offset = self.sent;
        self.sent = offset.saturating_add(length);
        self.ended = self.sent >= self.meta.size;
        if self.ended {
            self.last_chunk = Some(offset);
        }
        self.ended
    }

    /// Goes back to the first unacknowledged chunk, which will be sent alone.
    pub(crate) fn rewind(&mut self, retry: LocalTime) {
        self.sent = self.acknowledged;
        self.ended = false;
        self.answered = false;
        self.retry = retry;
    }

    /// Handles a response from a follower that has none of the snapshot, or discarded what it had.
    pub(crate) fn restart(&mut self, round: Round, now: LocalTime, retry: LocalTime) -> Reaction {
        self.refused |= self.last_chunk.is_some() && round >= self.accepted;
        self.on_reply(0, round, now, retry)
    }

    /// Handles a response from a follower that expects the chunk at offset `next`.
    pub(crate) fn on_reply(&mut self, next: u64, round: Round, now: LocalTime, retry: LocalTime) -> Reaction {
        let missing = next == self.acknowledged && self.sent > next && self.answered && !self.repeated;
        let reaction = if next > self.acknowledged && next <= self.sent {
            Reaction::More
        } else if next > self.sent && next < self.meta.size && round >= self.accepted {
            // The follower has bytes beyond those in flight, which it received in an earlier attempt.
            if self.known { Reaction::More } else { Reaction::Resumed }
        } else if next < self.acknowledged && round > self.accepted {
            Reaction::Less
        } else if missing && round >= self.accepted {
            Reaction::Gap
        } else {
            return Reaction::Nothing;
        };
        self.accepted = self.accepted.max(round);
        self.acknowledged = next;
        self.repeated = reaction == Reaction::Gap;
        self.known = true;
        if matches!(reaction, Reaction::Less | Reaction::Gap) {
            self.rewind(retry);
            return reaction;
        }
        if next > self.sent {
            self.sent = next;
            self.ended = false;
        }
        self.answered = true;
        self.retry = retry;
        if next > self.furthest {
            self.furthest = next;
            self.moved = now;
        }
        reaction
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use atomix_protocol::{ClusterTime, Configuration, EntryId};

    use super::*;

    const NOW: LocalTime = LocalTime::ZERO;

    /// Returns a transfer of `size` bytes that began in round 5.
    fn sender(size: u64) -> SnapshotSender {
        let last = EntryId::ZERO;
        let time = ClusterTime(0);
        let meta = SnapshotMeta { last, time, configuration: Configuration::default(), size, checksum: 0 };
        SnapshotSender::new(meta, Round(5), NOW, NOW)
    }

    /// Reads and sends chunks of two bytes while the window of six bytes allows. Returns their offsets.
    fn pump(sender: &mut SnapshotSender) -> Vec<u64> {
        let mut sent = Vec::new();
        while let Some(offset) = sender.next_read(6) {
            assert!(sender.read(offset) && !sender.read(offset));
            sender.send(2.min(sender.meta.size - offset), NOW);
            sent.push(offset);
        }
        sent
    }

    fn hear(sender: &mut SnapshotSender, next: u64, round: u64) -> Reaction {
        sender.on_reply(next, Round(round), NOW, NOW)
    }

    #[test]
    fn the_first_chunk_goes_alone_and_its_answer_opens_the_window() {
        let mut sender = sender(10);
        assert_eq!(pump(&mut sender), [0]);
        assert_eq!(hear(&mut sender, 2, 5), Reaction::More);
        assert_eq!(pump(&mut sender), [2, 4, 6]);
        assert_eq!(pump(&mut sender), []);
        assert_eq!(hear(&mut sender, 6, 6), Reaction::More);
        assert_eq!(pump(&mut sender), [8]);
        assert_eq!(hear(&mut sender, 8, 6), Reaction::More);
        assert_eq!(pump(&mut sender), [], "all chunks have been sent");
    }

    #[test]
    fn without_answers_the_first_unanswered_chunk_goes_again_alone() {
        let mut sender = sender(10);
        pump(&mut sender);
        hear(&mut sender, 2, 5);
        pump(&mut sender);
        sender.rewind(NOW);
        assert_eq!(pump(&mut sender), [2]);
        // The chunks had arrived after all.
        assert_eq!(hear(&mut sender, 8, 5), Reaction::More);
        assert_eq!(pump(&mut sender), [8]);
    }

    #[test]
    fn a_chunk_that_is_missing_goes_again_at_once_and_once() {
        let mut sender = sender(20);
        pump(&mut sender);
        hear(&mut sender, 2, 5);
        assert_eq!(pump(&mut sender), [2, 4, 6]);
        assert_eq!(hear(&mut sender, 2, 5), Reaction::Gap);
        assert_eq!(pump(&mut sender), [2]);
        assert_eq!(
            hear(&mut sender, 2, 5),
            Reaction::Nothing,
            "the chunk after the missing one causes the same reply"
        );
        assert_eq!(hear(&mut sender, 4, 5), Reaction::More);
        assert_eq!(pump(&mut sender), [4, 6, 8]);
        assert_eq!(hear(&mut sender, 4, 5), Reaction::Gap, "another chunk is missing");
    }

    #[test]
    fn sending_continues_at_the_offset_that_the_follower_reports() {
        let mut sender = sender(10);
        pump(&mut sender);
        assert_eq!(hear(&mut sender, 6, 4), Reaction::Nothing, "a reply to an earlier transfer");
        assert_eq!(hear(&mut sender, 10, 5), Reaction::Nothing, "a complete snapshot has a different reply");
        assert_eq!(hear(&mut sender, 6, 5), Reaction::Resumed);
        assert_eq!(pump(&mut sender), [6, 8]);
        assert_eq!(hear(&mut sender, 0, 5), Reaction::Nothing, "a late reply");
        assert_eq!(hear(&mut sender, 0, 6), Reaction::Less);
        assert_eq!(pump(&mut sender), [0]);
    }

    fn minute(minute: u64) -> LocalTime {
        NOW + Duration::from_secs(minute * 60)
    }

    /// Whether the transfer is stuck right after that minute, with a timeout of one minute.
    fn stuck_at(sender: &SnapshotSender, after: u64) -> bool {
        sender.is_stuck(minute(after) + Duration::from_secs(1), Duration::from_secs(60))
    }

    #[test]
    fn to_begin_anew_is_no_progress() {
        let mut sender = sender(6);
        for round in 0..3 {
            for next in [2, 4] {
                pump(&mut sender);
                sender.on_reply(next, Round(6 + round), minute(round), NOW);
            }
            pump(&mut sender);
            assert_eq!(sender.restart(Round(7 + round), minute(round), NOW), Reaction::Less);
            assert!(
                !stuck_at(&sender, 0) && stuck_at(&sender, 1),
                "the follower reached its greatest offset in the first minute"
            );
        }
        let mut single = self::sender(2);
        pump(&mut single);
        assert!(!stuck_at(&single, 1), "the follower may be installing the snapshot");
        single.restart(Round(5), NOW, NOW);
        assert!(stuck_at(&single, 1), "the same holds for a snapshot of one chunk");
    }

    #[test]
    fn a_follower_that_installs_gets_a_longer_timeout() {
        let mut sender = sender(4);
        pump(&mut sender);
        assert!(stuck_at(&sender, 1));
        hear(&mut sender, 2, 5);
        assert!(stuck_at(&sender, 1), "the last chunk was not sent yet");
        pump(&mut sender);
        sender.rewind(NOW);
        assert!(!stuck_at(&sender, 9) && stuck_at(&sender, 10));
    }

    #[test]
    fn a_read_that_is_not_wanted_any_more_is_dropped() {
        let mut sender = sender(10);
        assert_eq!(sender.next_read(6), Some(0));
        assert_eq!(hear(&mut sender, 6, 5), Reaction::Resumed);
        assert_eq!(sender.next_read(6), None, "one read at a time");
        assert!(!sender.read(0));
        assert_eq!(pump(&mut sender), [6, 8]);
    }

    #[test]
    fn an_empty_snapshot_is_one_chunk() {
        let mut sender = sender(0);
        assert_eq!(pump(&mut sender), [0]);
        sender.rewind(NOW);
        assert_eq!(pump(&mut sender), [0]);
    }
}
