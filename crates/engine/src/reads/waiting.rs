//! Reads that wait: for a confirmation of the leadership, for an index, for a command of their session, for a
//! fresh time, or for their turn.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::client::QueryHeader;
use atomix_protocol::{Index, LinkId, LocalTime, SessionId};
use bytes::Bytes;

/// Memory that a waiting query takes beside its own bytes.
pub(crate) const READ_OVERHEAD: usize = 256;

/// A query of a client. If its answer comes after the end of the lease that allowed it, the driver gives it
/// back with [`Input::TooLate`](crate::Input::TooLate).
#[derive(Clone, Debug)]
pub struct Read {
    pub(crate) link: LinkId,
    pub(crate) session: SessionId,
    pub(crate) header: QueryHeader,
    pub(crate) query: Bytes,
}

/// A query that could not be answered at once.
#[derive(Debug)]
pub(crate) struct WaitingRead {
    pub(crate) read: Read,
    pub(crate) deadline: LocalTime,
    /// The index that must be applied before the answer, once it is known.
    index: Option<Index>,
    /// Whether only the lease confirmed it.
    pub(crate) lease: bool,
}

/// Waiting reads by number. All wait for the same time, so the lowest number has the first deadline.
#[derive(Debug, Default)]
pub(crate) struct WaitingReads {
    last: u64,
    waiting: BTreeMap<u64, WaitingRead>,
    /// Memory that the reads in `waiting` take.
    pub(crate) bytes: usize,
    /// Reads whose index is not applied yet. Invariant: all are in `waiting`.
    by_index: BTreeSet<(Index, u64)>,
    /// Reads whose index is applied, and that wait for a command of their session.
    pub(crate) by_sequence: BTreeSet<u64>,
    /// Reads that wait for an entry with a fresh time.
    pub(crate) by_time: BTreeSet<u64>,
    /// Reads that wait until their client has taken earlier results.
    by_link: BTreeSet<(LinkId, u64)>,
    /// Reads that wait only for their turn.
    ready: BTreeSet<(LinkId, u64)>,
    /// Links that have got such reads since the turns last learned of them.
    pub(crate) newly_ready: Vec<LinkId>,
}

impl WaitingRead {
    fn size(&self) -> usize {
        self.read.query.len() + READ_OVERHEAD
    }
}

impl WaitingReads {
    /// Returns a number that no other read has.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub(crate) fn add(&mut self, read: Read, deadline: LocalTime) -> u64 {
        let number = self.next_number();
        let waiting = WaitingRead { read, deadline, index: None, lease: false };
        self.bytes += waiting.size();
        self.waiting.insert(number, waiting);
        number
    }

    /// Notes that the answer to a read must show at least `index`. Returns the index that it waits for, which
    /// may be a later one.
    pub(crate) fn confirm(&mut self, read: u64, index: Index, lease: bool) -> Option<Index> {
        let waiting = self.waiting.get_mut(&read)?;
        waiting.lease = lease;
        let index = index.max(waiting.read.header.after_index);
        waiting.index = Some(index);
        self.by_index.insert((index, read));
        Some(index)
    }

    /// Moves the reads whose index is applied to `ready`. An index that a hostile client makes up costs
    /// only the wait.
    pub(crate) fn take_reached(&mut self, applied: Index) {
        while let Some((_, read)) = self.by_index.first().copied().filter(|(index, _)| *index <= applied) {
            self.by_index.pop_first();
            self.make_ready(read);
        }
    }

    pub(crate) fn make_ready(&mut self, read: u64) {
        let Some(link) = self.waiting.get(&read).map(|waiting| waiting.read.link) else { return };
        self.ready.insert((link, read));
        if self.newly_ready.last() != Some(&link) {
            self.newly_ready.push(link);
        }
    }

    /// Takes the oldest read of a link that waits for its turn.
    pub(crate) fn pop_ready(&mut self, link: LinkId) -> Option<u64> {
        self.ready.extract_if((link, 0)..=(link, u64::MAX), |_| true).next().map(|(_, read)| read)
    }

    pub(crate) fn any(&self, is_wanted: impl Fn(&Read) -> bool) -> bool {
        self.waiting.values().any(|waiting| is_wanted(&waiting.read))
    }

    /// Moves the reads that wait for a fresh time to `ready`.
    pub(crate) fn take_timed(&mut self) {
        while let Some(read) = self.by_time.pop_first() {
            self.make_ready(read);
        }
    }

    /// Sets a read aside until [`WaitingReads::take_up`] of its link.
    pub(crate) fn set_aside(&mut self, link: LinkId, read: u64) {
        self.by_link.insert((link, read));
    }

    /// Moves the reads that were set aside for a link back to `ready`.
    pub(crate) fn take_up(&mut self, link: LinkId) {
        let reads = self.by_link.extract_if((link, 0)..=(link, u64::MAX), |_| true);
        for (_, read) in Vec::from_iter(reads) {
            self.make_ready(read);
        }
    }

    /// Withdraws the confirmation of a read. It has to be confirmed again.
    pub(crate) fn unconfirm(&mut self, read: u64) {
        self.by_sequence.remove(&read);
        self.by_time.remove(&read);
        let Some(waiting) = self.waiting.get_mut(&read) else { return };
        self.by_link.remove(&(waiting.read.link, read));
        self.ready.remove(&(waiting.read.link, read));
        if let Some(index) = waiting.index.take() {
            self.by_index.remove(&(index, read));
        }
    }

    pub(crate) fn remove(&mut self, read: u64) -> Option<WaitingRead> {
        self.unconfirm(read);
        let waiting = self.waiting.remove(&read)?;
        self.bytes -= waiting.size();
        Some(waiting)
    }

    /// Forgets the reads of a closed link.
    pub(crate) fn forget(&mut self, link: LinkId) {
        for read in self.of_link(link) {
            self.remove(read);
        }
    }

    pub(crate) fn of_link(&self, link: LinkId) -> Vec<u64> {
        self.waiting.iter().filter(|(_, waiting)| waiting.read.link == link).map(|(read, _)| *read).collect()
    }

    pub(crate) fn get_mut(&mut self, read: u64) -> Option<&mut WaitingRead> {
        self.waiting.get_mut(&read)
    }

    pub(crate) fn is_waiting(&self, read: u64) -> bool {
        self.waiting.contains_key(&read)
    }

    /// Returns the read with the first deadline, if that is over.
    pub(crate) fn first_expired(&self, now: LocalTime) -> Option<u64> {
        let (read, waiting) = self.waiting.first_key_value()?;
        (waiting.deadline <= now).then_some(*read)
    }

    pub(crate) fn next_deadline(&self) -> Option<LocalTime> {
        self.waiting.values().next().map(|waiting| waiting.deadline)
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::Sequence;
    use atomix_protocol::client::Consistency;

    use super::*;

    fn read(link: u64) -> Read {
        let after_index = Index(u64::MAX);
        let after_sequence = Sequence::ZERO;
        Read {
            link: LinkId(link),
            session: SessionId(1),
            header: QueryHeader { ticket: 1, consistency: Consistency::Causal, after_index, after_sequence },
            query: Bytes::new(),
        }
    }

    #[test]
    fn a_read_that_ends_before_its_index_is_reached_leaves_nothing_behind() {
        let mut reads = WaitingReads::default();
        let ends: [fn(&mut WaitingReads, u64); 2] =
            [|reads, read| drop(reads.remove(read)), |reads, _| reads.forget(LinkId(1))];
        for end in ends {
            let read = reads.add(read(1), LocalTime::ZERO);
            reads.confirm(read, Index::ZERO, false);
            assert!(reads.bytes > 0, "an empty query takes room too");
            end(&mut reads, read);
            assert!(reads.waiting.is_empty() && reads.by_index.is_empty() && reads.bytes == 0, "{reads:?}");
        }
    }
}
