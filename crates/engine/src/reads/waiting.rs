//! Stores the reads that haven't been answered yet. Each read is in exactly one *stage*, depending on what it
//! is waiting for.
//!
//! A linearizable read is *open* until its round starts, and then waits for the round to be confirmed. Every
//! read then waits for a log index to be applied, after which it is *ready* for the call scheduler to pick.
//! When picked, a read may have to wait again for one of its session's commands, for a time entry, or for
//! event acknowledgments.

use core::time::Duration;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use atomix_protocol::client::QueryHeader;
use atomix_protocol::{EntryNumber, Index, LinkId, LocalTime, SessionId};
use bytes::Bytes;

/// The memory that a waiting read uses in addition to its query.
const READ_OVERHEAD: usize = 256;
/// The minimum time between two sweeps for expired reads, because each sweep visits every read.
const SWEEP_PAUSE: Duration = Duration::from_millis(20);

/// A client's query. If the lease that the query relied on expires before the response is sent, the driver
/// passes it back in [`Input::TooLate`](crate::Input::TooLate).
#[derive(Clone, Debug)]
pub struct Read {
    pub(crate) link: LinkId,
    pub(crate) session: SessionId,
    pub(crate) header: QueryHeader,
    pub(crate) query: Bytes,
}

impl Read {
    /// Returns the memory that the read uses while it waits.
    pub(super) fn size(&self) -> usize {
        self.query.len() + READ_OVERHEAD
    }
}

/// A read that hasn't been answered yet.
#[derive(Debug)]
pub(crate) struct WaitingRead {
    pub(super) read: Read,
    /// A unique number that increases in the order in which reads arrive.
    pub(super) number: u64,
    deadline: LocalTime,
    /// Whether the read was confirmed by the leader's lease rather than by a round of heartbeats.
    pub(super) lease: bool,
    /// Whether the read's memory counts against its client's limits.
    pub(super) is_charged: bool,
}

/// The reads and follower requests that share one confirmation of leadership.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) reads: Vec<WaitingRead>,
    /// On the leader, the connection and request number of each follower's request for a read index.
    pub(super) followers: Vec<(LinkId, u64)>,
    /// On a follower, the connection on which it asked the leader for a read index.
    pub(super) asked_on: Option<LinkId>,
}

#[derive(Debug, Default)]
pub(super) struct WaitingReads {
    last: u64,
    /// The memory used by all waiting reads.
    pub(super) bytes: usize,
    /// The time of the next sweep for expired reads. This is no later than the earliest deadline, unless the
    /// pause after the previous sweep delays it.
    sweep_at: Option<LocalTime>,
    /// Linearizable reads whose round hasn't started yet.
    pub(super) open: Vec<WaitingRead>,
    pub(super) rounds: BTreeMap<u64, Round>,
    /// Reads that are waiting for a log index to be applied.
    pub(super) by_index: BTreeMap<Index, Vec<WaitingRead>>,
    /// Reads that have reached their log index, and are waiting for the entry with the highest number that
    /// their client has seen.
    by_number: BTreeMap<EntryNumber, Vec<WaitingRead>>,
    /// Reads that are waiting for one of their session's commands to be applied.
    pub(super) by_sequence: Vec<WaitingRead>,
    /// Reads that are waiting for a time entry (Q5).
    pub(super) by_time: Vec<WaitingRead>,
    /// `Delivered` queries that are waiting for event acknowledgments, by read number.
    pub(super) held: BTreeMap<u64, WaitingRead>,
    /// Reads that are waiting for the call scheduler, or for their client to catch up with earlier responses.
    /// Invariant: each queue is nonempty and in arrival order.
    ready: BTreeMap<LinkId, VecDeque<WaitingRead>>,
    /// The connections with ready reads that the call scheduler hasn't been told about yet.
    pub(super) newly_ready: Vec<LinkId>,
}

impl WaitingReads {
    /// Returns a number that no other read or round has.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Starts tracking a read. The caller must put it into a stage, and eventually pass it to
    /// [`WaitingReads::end`].
    pub(super) fn begin(&mut self, read: Read, deadline: LocalTime, is_charged: bool) -> WaitingRead {
        self.bytes += read.size();
        self.sweep_at = Some(self.sweep_at.map_or(deadline, |at| at.min(deadline)));
        WaitingRead { read, number: self.next_number(), deadline, lease: false, is_charged }
    }

    pub(super) fn end(&mut self, read: &Read) {
        self.bytes -= read.size();
        if self.bytes == 0 {
            self.sweep_at = None;
        }
    }

    /// Marks reads as ready, given the log index and the number of the last applied entry. If a client made
    /// up a number that is never reached, its read simply times out.
    pub(super) fn take_reached(&mut self, applied: Index, number: EntryNumber) {
        while let Some(first) = self.by_index.first_entry().filter(|first| *first.key() <= applied) {
            for waiting in first.remove() {
                self.by_number.entry(waiting.read.header.after_index).or_default().push(waiting);
            }
        }
        while let Some(first) = self.by_number.first_entry().filter(|first| *first.key() <= number) {
            for read in first.remove() {
                self.make_ready(read);
            }
        }
    }

    pub(super) fn make_ready(&mut self, waiting: WaitingRead) {
        let link = waiting.read.link;
        let queue = self.ready.entry(link).or_default();
        if queue.back().is_none_or(|last| last.number < waiting.number) {
            queue.push_back(waiting);
        } else {
            queue.insert(queue.partition_point(|other| other.number < waiting.number), waiting);
        }
        if self.newly_ready.last() != Some(&link) {
            self.newly_ready.push(link);
        }
    }

    /// Reports a connection to the call scheduler again if it has ready reads.
    pub(super) fn take_up(&mut self, link: LinkId) {
        if self.ready.contains_key(&link) {
            self.newly_ready.push(link);
        }
    }

    /// Removes and returns a connection's oldest ready read.
    pub(super) fn pop_ready(&mut self, link: LinkId) -> Option<WaitingRead> {
        let Entry::Occupied(mut queue) = self.ready.entry(link) else { return None };
        let oldest = queue.get_mut().pop_front();
        if queue.get().is_empty() {
            queue.remove();
        }
        oldest
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &WaitingRead> {
        let rounds = self.rounds.values().map(|round| &round.reads);
        let lists = [&self.open, &self.by_sequence, &self.by_time].into_iter().chain(rounds);
        lists
            .chain(self.by_index.values())
            .chain(self.by_number.values())
            .flatten()
            .chain(self.held.values())
            .chain(self.ready.values().flatten())
    }

    /// Removes the matching reads from all stages, and returns them in arrival order.
    pub(super) fn extract(&mut self, is_wanted: impl Fn(&WaitingRead) -> bool) -> Vec<WaitingRead> {
        let mut taken = Vec::new();
        let rounds = self.rounds.values_mut().map(|round| &mut round.reads);
        let lists = [&mut self.open, &mut self.by_sequence, &mut self.by_time].into_iter().chain(rounds);
        for list in lists.chain(self.by_index.values_mut()).chain(self.by_number.values_mut()) {
            taken.extend(list.extract_if(.., |read| is_wanted(read)));
        }
        taken.extend(self.held.extract_if(.., |_, read| is_wanted(read)).map(|(_, read)| read));
        for queue in self.ready.values_mut() {
            let mut list = Vec::from(core::mem::take(queue));
            taken.extend(list.extract_if(.., |read| is_wanted(read)));
            *queue = list.into();
        }
        self.rounds.retain(|_, round| !round.reads.is_empty() || !round.followers.is_empty());
        self.by_index.retain(|_, reads| !reads.is_empty());
        self.by_number.retain(|_, reads| !reads.is_empty());
        self.ready.retain(|_, queue| !queue.is_empty());
        taken.sort_unstable_by_key(|read| read.number);
        taken
    }

    /// Removes and returns the reads whose deadline has passed, if a sweep is due.
    pub(super) fn take_expired(&mut self, now: LocalTime) -> Vec<WaitingRead> {
        if self.sweep_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let expired = self.extract(|read| read.deadline <= now);
        self.sweep_at = self.iter().map(|read| read.deadline).min().map(|first| first.max(now + SWEEP_PAUSE));
        expired
    }

    pub(super) fn next_deadline(&self) -> Option<LocalTime> {
        self.sweep_at
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::Sequence;
    use atomix_protocol::client::Consistency;

    use super::*;

    fn begin(reads: &mut WaitingReads, link: u64, deadline: LocalTime) -> WaitingRead {
        let (after_index, after_sequence) = (EntryNumber::ZERO, Sequence::ZERO);
        let header = QueryHeader { ticket: 1, consistency: Consistency::Causal, after_index, after_sequence };
        let read = Read { link: LinkId(link), session: SessionId(1), header, query: Bytes::new() };
        reads.begin(read, deadline, false)
    }

    #[test]
    fn a_read_expires_in_each_stage_and_leaves_nothing_behind() {
        let stages: [fn(&mut WaitingReads, WaitingRead); 8] = [
            |reads, read| reads.open.push(read),
            |reads, read| reads.rounds.entry(9).or_default().reads.push(read),
            |reads, read| reads.by_index.entry(Index(u64::MAX)).or_default().push(read),
            |reads, read| reads.by_number.entry(EntryNumber(u64::MAX)).or_default().push(read),
            |reads, read| reads.by_sequence.push(read),
            |reads, read| reads.by_time.push(read),
            |reads, read| _ = reads.held.insert(read.number, read),
            WaitingReads::make_ready,
        ];
        let [early, late] = [1_000, 2_000].map(LocalTime::from_millis);
        for stage in stages {
            let mut reads = WaitingReads::default();
            for deadline in [late, early] {
                let read = begin(&mut reads, 1, deadline);
                stage(&mut reads, read);
            }
            assert!(reads.bytes > 0, "an empty query takes room too");
            for deadline in [early, late] {
                assert_eq!(reads.next_deadline(), Some(deadline));
                let [expired] = &reads.take_expired(deadline)[..] else { panic!("one read expires") };
                reads.end(&expired.read);
            }
            assert!(reads.rounds.is_empty() && reads.by_index.is_empty() && reads.ready.is_empty());
            assert!(reads.by_number.is_empty());
            assert_eq!((reads.bytes, reads.next_deadline()), (0, None));
        }
    }

    #[test]
    fn the_reads_of_a_link_get_their_turns_in_the_order_of_arrival() {
        let mut reads = WaitingReads::default();
        let [first, other, second] = [1, 2, 1].map(|link| begin(&mut reads, link, LocalTime::ZERO));
        [second, other, first].into_iter().for_each(|read| reads.make_ready(read));
        let turns = core::iter::from_fn(|| reads.pop_ready(LinkId(1)));
        assert_eq!(Vec::from_iter(turns.map(|read| read.number)), [1, 3]);
    }
}
