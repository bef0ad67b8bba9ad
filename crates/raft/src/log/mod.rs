//! The in-memory log, which holds the newest entries, the terms of all entries since the snapshot, and the
//! configurations (§3.5, §4.1).
//!
//! An entry is *released* once it is durable and applied, and may then be dropped from memory. An *evicted*
//! entry was dropped early to save memory, but the log still remembers its size. Sizes are stored as running
//! totals, so that the size of any range of entries is a subtraction.

mod configurations;
mod older;

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use atomix_protocol::{ClusterTime, Configuration, Entry, EntryId, Index, Term};

use configurations::{Configurations, carried};

pub(crate) use configurations::later;
pub use older::OlderEntries;

/// `Log::evict` shrinks the entry buffer only if it has capacity for more than `8 * FEW_ENTRIES` entries.
const FEW_ENTRIES: usize = 4_096;

/// The entries, terms and configurations of one server's log.
#[derive(Debug)]
pub(crate) struct Log {
    /// The entry just before the start of the log, which is the oldest one whose term is still known.
    /// Invariant: the snapshot covers this entry.
    base: EntryId,
    /// The cluster time of the base entry with which this log was created. Compaction doesn't update it.
    base_time: ClusterTime,
    /// The first index and the term of each run of entries with the same term, in ascending order, starting
    /// after `base`.
    terms: Vec<(Index, Term)>,
    /// The newest entries. Invariant: consecutive, after `base`, ending with `last`.
    entries: VecDeque<StoredEntry>,
    last: EntryId,
    /// The cumulative size of the entries before the first one in memory, in bytes.
    start: u64,
    /// For each entry that [`Log::evict`] dropped from memory, the cumulative size of the entries before it.
    /// A value is kept as long as its entry would still fit within the memory limit.
    ///
    /// Invariant: the evicted entries directly precede those in memory.
    evicted: VecDeque<u64>,
    /// Recovered entries that were left on disk and aren't all applied yet. They count as evicted.
    older: OlderEntries,
    /// The cluster time of the entry just before the first one in memory.
    time_before: ClusterTime,
    /// The index of the last entry that may be dropped from memory. That entry and all earlier ones are
    /// durable, committed and applied.
    released: Index,
    /// The configurations in the entries, preceded by a committed one.
    configurations: Configurations,
}

/// An entry in memory.
#[derive(Debug)]
struct StoredEntry {
    entry: Entry,
    /// The cumulative size of the entries up to and including this one, in bytes.
    end: u64,
}

impl Log {
    /// Creates a log whose `entries` follow `base`. `time` and `configuration` are those in effect at `base`.
    pub(crate) fn new(
        base: EntryId,
        time: ClusterTime,
        configuration: Configuration,
        entries: Vec<Entry>,
    ) -> Self {
        Log::with_older(base, time, configuration, OlderEntries::default(), entries)
    }

    /// Like [`Log::new`], but with `older` entries on disk between `base` and `entries`.
    pub(crate) fn with_older(
        base: EntryId,
        time: ClusterTime,
        configuration: Configuration,
        older: OlderEntries,
        entries: Vec<Entry>,
    ) -> Self {
        let mut log = Log {
            base,
            base_time: time,
            older: OlderEntries::default(),
            terms: Vec::new(),
            entries: VecDeque::new(),
            last: base,
            start: 0,
            evicted: VecDeque::new(),
            time_before: time,
            released: base.index,
            configurations: Configurations::new(configuration),
        };
        log.begin_with(older);
        for entry in entries {
            log.append(entry);
        }
        log
    }

    pub(crate) fn last(&self) -> EntryId {
        self.last
    }

    pub(crate) fn base(&self) -> EntryId {
        self.base
    }

    /// Returns the total size of the entries that can't be dropped from memory yet.
    pub(crate) fn pinned_bytes(&self) -> u64 {
        self.bytes_after(self.released)
    }

    /// Returns the total size of the entries after `index`. This counts only the entries whose sizes are
    /// still known, which are those in memory and those that were evicted.
    pub(crate) fn bytes_after(&self, index: Index) -> u64 {
        if index >= self.last.index {
            return 0;
        }
        self.end() - self.total_through(index)
    }

    /// Counts backward from `through` to find as many entries as fit in `bytes`, and returns the index just
    /// before the oldest of them. Only entries that are in memory or were evicted are considered.
    pub(crate) fn tail(&self, through: Index, bytes: u64) -> Index {
        if through < self.first_counted() || through > self.last.index {
            return through;
        }
        let least = self.total_through(through).saturating_sub(bytes);
        let mut before = self.evicted.partition_point(|total| *total < least);
        if self.start < least {
            before += 1 + self.entries.partition_point(|stored| stored.end < least);
        }
        self.first_counted().previous().plus(before as u64)
    }

    /// Returns the cumulative size of the entries up to and including `index`, which must not be past the end
    /// of the log. If `index` is before `first_counted`, returns the cumulative size before `first_counted`
    /// instead.
    fn total_through(&self, index: Index) -> u64 {
        if let Some(stored) = self.stored(index) {
            return stored.end;
        }
        let offset = index.next().0.saturating_sub(self.first_counted().0);
        self.evicted.get(offset as usize).copied().unwrap_or(self.start)
    }

    /// Returns the index of the first entry that is in memory or evicted.
    fn first_counted(&self) -> Index {
        Index(self.first_in_memory().0 - self.evicted.len() as u64)
    }

    fn end(&self) -> u64 {
        self.entries.back().map_or(self.start, |stored| stored.end)
    }

    fn stored(&self, index: Index) -> Option<&StoredEntry> {
        let offset = index.0.checked_sub(self.first_in_memory().0)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// Returns the index of the first entry in memory, or the index after the last entry if none is in
    /// memory.
    pub(crate) fn first_in_memory(&self) -> Index {
        Index(self.last.index.0 + 1 - self.entries.len() as u64)
    }

    /// Returns the term of the entry at `index`, or `None` if the index is before `base` or past the end.
    pub(crate) fn term(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        if index < self.base.index || index > self.last.index {
            return None;
        }
        let run = self.terms.partition_point(|(first, _)| *first <= index);
        run.checked_sub(1).map(|run| self.terms[run].1)
    }

    pub(crate) fn id(&self, index: Index) -> Option<EntryId> {
        self.term(index).map(|term| EntryId::new(term, index))
    }

    /// Whether the log contains the entry `id`. Returns `false` for entries before `base`, whose terms are
    /// unknown.
    pub(crate) fn contains(&self, id: EntryId) -> bool {
        self.term(id.index) == Some(id.term)
    }

    pub(crate) fn get(&self, index: Index) -> Option<&Entry> {
        self.stored(index).map(|stored| &stored.entry)
    }

    /// Returns as many entries from `from` through `through` as fit in `bytes`, but at least one. The result
    /// is empty if the range is empty or `from` isn't in memory.
    pub(crate) fn slice(&self, from: Index, through: Index, bytes: u64) -> Vec<Entry> {
        if from > through {
            return Vec::new();
        }
        let Some(first) = self.stored(from) else { return Vec::new() };
        let limit = (first.end - first.entry.weight()).saturating_add(bytes);
        let fits = |stored: &&StoredEntry| stored.entry.id.index <= through && stored.end <= limit;
        let offset = from.since(self.first_in_memory()) as usize;
        // Counting first lets the vector allocate once.
        let count = self.entries.range(offset..).take_while(fits).count().max(1);
        self.entries.range(offset..offset + count).map(|stored| stored.entry.clone()).collect()
    }

    /// Returns the cluster time of the last entry.
    pub(crate) fn last_time(&self) -> ClusterTime {
        self.entries.back().map_or(self.time_before, |stored| stored.entry.time)
    }

    pub(crate) fn append(&mut self, entry: Entry) {
        let id = entry.id;
        assert!(
            id.index == self.last.index.next() && id.term >= self.last.term,
            "entry {id:?} cannot follow entry {:?} in the log",
            self.last
        );
        if id.term > self.last.term || self.terms.is_empty() {
            self.terms.push((id.index, id.term));
        }
        if let Some(configuration) = carried(&entry) {
            self.configurations.append(configuration);
        }
        self.last = id;
        let end = self.end() + entry.weight();
        self.entries.push_back(StoredEntry { entry, end });
    }

    /// Removes the entries after `index`, and the configurations in them (§4.1).
    pub(crate) fn truncate_after(&mut self, index: Index) {
        while self.last.index > index && self.entries.pop_back().is_some() {
            self.last.index = self.last.index.previous();
        }
        if self.last.index > index {
            self.truncate_older(index);
        }
        self.terms.retain(|(first, _)| *first <= index);
        self.last.term = self.terms.last().map_or(self.base.term, |(_, term)| *term);
        self.configurations.truncate_after(index);
    }

    /// Replaces the log with an empty one that starts after a snapshot.
    pub(crate) fn reset(&mut self, base: EntryId, time: ClusterTime, configuration: Configuration) {
        // The old entries may conflict with the snapshot, and so may their configurations. Only the first
        // configuration is known to be committed.
        let configuration = later(self.configurations.first().clone(), configuration);
        *self = Log::new(base, time, configuration, Vec::new());
    }

    /// Marks the entries up to and including `through` as released, which allows them to be dropped from
    /// memory. Then drops the oldest released entries until at most `bound` bytes remain in memory.
    pub(crate) fn release(&mut self, through: Index, bound: u64) {
        self.released = self.released.max(through.min(self.last.index));
        self.release_older();
        self.drop_oldest(self.released, bound);
    }

    /// Drops the oldest released entries until at most `bound` bytes remain in memory, but never drops an
    /// entry after `through`. Also forgets the sizes of evicted entries that would no longer fit within
    /// `bound`.
    pub(crate) fn drop_oldest(&mut self, through: Index, bound: u64) {
        let through = through.min(self.released);
        while let Some(start) = self.evicted.front()
            && self.first_counted() <= through
            && self.end() - start > bound
        {
            self.evicted.pop_front();
        }
        while self.drop_first(through, bound).is_some() {}
    }

    /// Drops entries like [`Log::drop_oldest`], but remembers their sizes. The sizes are still needed to
    /// decide how many entries to keep for lagging followers, and when to take the next snapshot.
    pub(crate) fn evict(&mut self, through: Index, bound: u64) {
        while let Some(start) = self.drop_first(through.min(self.released), bound) {
            self.evicted.push_back(start);
        }
        // Recovery may have loaded a long log, so free the buffer's excess capacity.
        if self.entries.capacity() > 8 * self.entries.len().max(FEW_ENTRIES) {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    /// Drops the oldest entry from memory if more than `bound` bytes are in memory, unless that entry is
    /// after `through`. Returns the cumulative size of the entries before the dropped one.
    fn drop_first(&mut self, through: Index, bound: u64) -> Option<u64> {
        let is_over = self.end() - self.start > bound;
        let oldest = self.entries.pop_front_if(|oldest| is_over && oldest.entry.id.index <= through)?;
        self.time_before = oldest.entry.time;
        Some(core::mem::replace(&mut self.start, oldest.end))
    }

    /// Advances `base` to `through`, and forgets the terms and configurations before it. Never advances over
    /// an entry that is still in memory.
    pub(crate) fn compact(&mut self, through: Index) {
        let through = through.min(self.first_in_memory().previous());
        let Some(base) = self.id(through).filter(|id| id.index > self.base.index) else { return };
        let run = self.terms.partition_point(|(first, _)| *first <= through);
        let next_begins_run = self.terms.get(run).is_some_and(|(first, _)| *first <= through.next());
        if through < self.last.index && !next_begins_run {
            // The run that contains `through` continues after it, so shorten that run instead of removing it.
            self.terms[run - 1].0 = through.next();
            self.terms.drain(..run - 1);
        } else {
            self.terms.drain(..run);
        }
        self.base = base;
        self.configurations.compact(through);
    }

    /// Returns the highest index, at or before `id.index`, at which this log could match another log that
    /// contains `id`.
    ///
    /// Runs of entries with a newer term than `id` are skipped entirely (§3.5). An index before `base` is
    /// returned unchanged.
    pub(crate) fn could_match(&self, id: EntryId) -> Index {
        let index = id.index.min(self.last.index);
        if index < self.base.index {
            return index;
        }
        let mut end = index;
        for (first, term) in self.terms.iter().rev().skip_while(|(first, _)| *first > index) {
            if *term <= id.term {
                return end;
            }
            end = first.previous();
        }
        // All entries up to `index` have a newer term than `id`, so only `base` can still match.
        if self.base.term <= id.term { self.base.index } else { self.base.index.previous() }
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::EntryKind;
    use bytes::Bytes;

    use super::*;

    fn log(base: (u64, u64), terms: &[u64]) -> Log {
        let base = EntryId::new(Term(base.0), Index(base.1));
        let mut log = Log::new(base, ClusterTime::ZERO, Configuration::default(), Vec::new());
        terms.iter().for_each(|term| append(&mut log, *term));
        log
    }

    fn append(log: &mut Log, term: u64) {
        let id = EntryId::new(Term(term), log.last().index.next());
        log.append(Entry { id, time: ClusterTime(id.index.0), kind: EntryKind::NoOp, payload: Bytes::new() });
    }

    fn terms(log: &Log) -> Vec<u64> {
        (log.base().index.0..=log.last().index.0).map(|i| log.term(Index(i)).unwrap().0).collect()
    }

    #[test]
    fn terms_survive_truncation_and_compaction() {
        let mut log = log((1, 2), &[1, 1, 3, 3, 4]);
        assert_eq!(terms(&log), [1, 1, 1, 3, 3, 4]);
        assert_eq!(log.term(Index(1)), None);
        assert_eq!(log.term(Index(8)), None);
        log.truncate_after(Index(6));
        append(&mut log, 5);
        assert_eq!(terms(&log), [1, 1, 1, 3, 3, 5]);
        for through in 3..=7 {
            log.release(Index(through), 0);
            log.compact(Index(through));
            assert_eq!(log.base().index, Index(through));
            assert_eq!(terms(&log), [1, 1, 1, 3, 3, 5][through as usize - 2..]);
        }
        assert_eq!((log.end() - log.start, log.pinned_bytes()), (0, 0));
        append(&mut log, 5);
        append(&mut log, 6);
        assert_eq!(terms(&log), [5, 5, 6]);
    }

    #[test]
    fn terms_of_entries_in_memory_are_kept() {
        let mut log = log((0, 0), &[1, 1, 2]);
        log.compact(Index(2));
        assert_eq!(log.base(), EntryId::ZERO);
        log.release(Index(3), 64);
        assert_eq!(log.first_in_memory(), Index(3));
        log.compact(Index(3));
        assert_eq!(log.base(), EntryId::new(Term(1), Index(2)));
    }

    #[test]
    fn release_never_drops_what_is_pinned() {
        let mut log = log((0, 0), &[1, 1, 1, 1]);
        log.release(Index(2), 0);
        assert_eq!(
            (log.first_in_memory(), log.pinned_bytes(), log.bytes_after(Index(3))),
            (Index(3), 128, 64)
        );
        log.truncate_after(Index(3));
        assert_eq!((log.pinned_bytes(), log.bytes_after(Index(0)), log.bytes_after(Index(3))), (64, 64, 0));
        assert!(log.get(Index(2)).is_none());
        assert_eq!(log.slice(Index(3), Index(9), 1).len(), 1);
    }

    #[test]
    fn the_tail_is_the_newest_entries_that_fit() {
        let mut log = log((1, 2), &[1, 1, 1, 1, 1]);
        log.release(Index(3), 256);
        assert_eq!(log.first_in_memory(), Index(4));
        for (through, bytes, expected) in
            [(6, 0, 6), (6, 63, 6), (6, 64, 5), (6, 129, 4), (6, 192, 3), (6, 9_999, 3), (3, 9_999, 3)]
        {
            assert_eq!(log.tail(Index(through), bytes), Index(expected), "{bytes} bytes through {through}");
        }
    }

    // Rule: R5
    #[test]
    fn evicted_entries_count_as_if_memory_held_them() {
        for (evicted, bound) in [(4, 9_999), (7, 9_999), (7, 256), (5, 128), (4, 64), (7, 0)] {
            let [mut whole, mut short] = [(); 2].map(|()| log((1, 2), &[1, 1, 1, 1, 1]));
            short.release(Index(7), u64::MAX);
            short.evict(Index(evicted), 0);
            assert_eq!(short.first_in_memory(), Index(evicted + 1));
            whole.release(Index(7), bound);
            short.release(Index(7), bound);
            for index in (0..9).map(Index) {
                assert_eq!(short.bytes_after(index), whole.bytes_after(index), "{evicted} {bound} {index}");
                for bytes in [0, 63, 64, 129, 192, 9_999] {
                    assert_eq!(
                        short.tail(index, bytes),
                        whole.tail(index, bytes),
                        "{evicted} {bound} {index}"
                    );
                }
            }
        }
    }

    #[test]
    fn could_match_skips_whole_terms() {
        // entry (term, index), expected index
        let log = log((1, 2), &[1, 1, 4, 4, 6]);
        for (asked, expected) in [
            ((6, 9), 7),
            ((5, 9), 6),
            ((5, 5), 5),
            ((3, 7), 4),
            ((1, 3), 3),
            ((0, 7), 1),
            ((9, 1), 1),
            ((1, 2), 2),
        ] {
            let id = EntryId::new(Term(asked.0), Index(asked.1));
            assert_eq!(log.could_match(id), Index(expected), "{id:?}");
        }
    }
}
