//! Reads that wait. A read moves from one stage to the next, and is in exactly one of them.
//!
//! A linearizable read is *open* until its round begins. The reads of a round move on together: they wait for an
//! index, and then for their turn. At its turn, a read may have to wait for a command of its session, for a fresh
//! time, or for acknowledgements.

use core::time::Duration;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use atomix_protocol::client::QueryHeader;
use atomix_protocol::{Index, LinkId, LocalTime, SessionId};
use bytes::Bytes;

/// Memory that a waiting query takes beside its own bytes.
const READ_OVERHEAD: usize = 256;
/// Minimum time between two searches for reads whose deadline has passed. Each looks at all reads.
const SWEEP_PAUSE: Duration = Duration::from_millis(20);

/// A query of a client. If its answer comes after the end of the lease that allowed it, the driver gives it
/// back with [`Input::TooLate`](crate::Input::TooLate).
#[derive(Clone, Debug)]
pub struct Read {
    pub(crate) link: LinkId,
    pub(crate) session: SessionId,
    pub(crate) header: QueryHeader,
    pub(crate) query: Bytes,
}

impl Read {
    /// Returns the memory that the read takes while it waits.
    pub(super) fn size(&self) -> usize {
        self.query.len() + READ_OVERHEAD
    }
}

/// A query that has no answer yet.
#[derive(Debug)]
pub(crate) struct WaitingRead {
    pub(super) read: Read,
    /// Ascends in the order of arrival.
    pub(super) number: u64,
    deadline: LocalTime,
    /// Whether only the lease confirmed it.
    pub(super) lease: bool,
    /// Whether it counts for its client's account.
    pub(super) is_charged: bool,
}

/// What waits for one confirmation of the leadership.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) reads: Vec<WaitingRead>,
    /// At a leader: the link and the number of each request for a read index.
    pub(super) followers: Vec<(LinkId, u64)>,
    /// At a follower: the link on which it has asked the leader.
    pub(super) asked_on: Option<LinkId>,
}

#[derive(Debug, Default)]
pub(super) struct WaitingReads {
    last: u64,
    /// Memory that all reads take.
    pub(super) bytes: usize,
    /// No later than the first deadline, or than the end of the pause after the last sweep.
    sweep_at: Option<LocalTime>,
    pub(super) open: Vec<WaitingRead>,
    pub(super) rounds: BTreeMap<u64, Round>,
    /// Reads whose index is not applied yet.
    pub(super) by_index: BTreeMap<Index, Vec<WaitingRead>>,
    /// Reads that wait for a command of their session.
    pub(super) by_sequence: Vec<WaitingRead>,
    /// Reads that wait for an entry with a fresh time.
    pub(super) by_time: Vec<WaitingRead>,
    /// Reads that wait for acknowledgements of events, by number.
    pub(super) held: BTreeMap<u64, WaitingRead>,
    /// Reads that wait for their turn, or until their client has taken earlier results. Invariant: each queue
    /// is in the order of arrival, and not empty.
    ready: BTreeMap<LinkId, VecDeque<WaitingRead>>,
    /// Links that have got such reads since the turns last learned of them.
    pub(super) newly_ready: Vec<LinkId>,
}

impl WaitingReads {
    /// Returns a number that no other read or round has.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Counts a read. The caller puts it into a stage, and later passes it to [`WaitingReads::end`].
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

    /// Moves the reads whose index is applied on. An index that a hostile client makes up costs only the wait.
    pub(super) fn take_reached(&mut self, applied: Index) {
        while let Some(first) = self.by_index.first_entry().filter(|first| *first.key() <= applied) {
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

    /// Gives a link a turn again, if it has reads that wait for one.
    pub(super) fn take_up(&mut self, link: LinkId) {
        if self.ready.contains_key(&link) {
            self.newly_ready.push(link);
        }
    }

    /// Takes the oldest read of a link that waits for its turn.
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
            .flatten()
            .chain(self.held.values())
            .chain(self.ready.values().flatten())
    }

    /// Takes reads out of all stages, in the order of their arrival.
    pub(super) fn extract(&mut self, is_wanted: impl Fn(&WaitingRead) -> bool) -> Vec<WaitingRead> {
        let mut taken = Vec::new();
        let rounds = self.rounds.values_mut().map(|round| &mut round.reads);
        let lists = [&mut self.open, &mut self.by_sequence, &mut self.by_time].into_iter().chain(rounds);
        for list in lists.chain(self.by_index.values_mut()) {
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
        self.ready.retain(|_, queue| !queue.is_empty());
        taken.sort_unstable_by_key(|read| read.number);
        taken
    }

    /// Takes the reads whose deadline has passed.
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
        let (after_index, after_sequence) = (Index::ZERO, Sequence::ZERO);
        let header = QueryHeader { ticket: 1, consistency: Consistency::Causal, after_index, after_sequence };
        let read = Read { link: LinkId(link), session: SessionId(1), header, query: Bytes::new() };
        reads.begin(read, deadline, false)
    }

    #[test]
    fn a_read_expires_in_each_stage_and_leaves_nothing_behind() {
        let stages: [fn(&mut WaitingReads, WaitingRead); 7] = [
            |reads, read| reads.open.push(read),
            |reads, read| reads.rounds.entry(9).or_default().reads.push(read),
            |reads, read| reads.by_index.entry(Index(u64::MAX)).or_default().push(read),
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
