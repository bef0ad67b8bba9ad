//! Recovered entries that stay on the disk until they are applied. So a start needs no memory for a long log.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use atomix_protocol::{ClusterTime, Entry, EntryId, EntryKind, Index};

use super::Log;
use super::configurations::carried;

/// What consensus needs to know of the first entries after the snapshot, without their payloads.
#[derive(Clone, Debug, Default)]
pub struct OlderEntries {
    /// The last entry. Zero if there are none.
    last: EntryId,
    /// Each entry whose term or time differs from that of the entry before.
    stamps: Vec<(EntryId, ClusterTime)>,
    configurations: Vec<Entry>,
    /// For each entry, the bytes of those before it.
    totals: VecDeque<u64>,
    bytes: u64,
}

impl OlderEntries {
    /// Adds the next entry.
    pub fn push(&mut self, entry: Entry) {
        if self.stamps.last().is_none_or(|(id, time)| (id.term, *time) != (entry.id.term, entry.time)) {
            self.stamps.push((entry.id, entry.time));
        }
        self.last = entry.id;
        self.totals.push_back(self.bytes);
        self.bytes += entry.weight();
        if entry.kind == EntryKind::Configuration {
            self.configurations.push(entry);
        }
    }

    /// Returns the entries with a configuration.
    #[must_use]
    pub fn configurations(&self) -> &[Entry] {
        &self.configurations
    }

    /// Returns whether there is an entry at an index, and the entry if it has a configuration.
    pub(super) fn find(&self, index: Index) -> Option<Option<&Entry>> {
        let (first, _) = self.stamps.first()?;
        let configuration = || self.configurations.iter().find(|entry| entry.id.index == index);
        (first.index..=self.last.index).contains(&index).then(configuration)
    }
}

impl Log {
    /// Begins an empty log with these entries.
    pub(super) fn begin_with(&mut self, mut older: OlderEntries) {
        let Some((_, time)) = older.stamps.last() else { return };
        self.time_before = *time;
        for (id, _) in &older.stamps {
            if self.terms.last().is_none_or(|(_, term)| *term < id.term) {
                self.terms.push((id.index, id.term));
            }
        }
        older
            .configurations
            .iter()
            .filter_map(carried)
            .for_each(|carried| self.configurations.append(carried));
        self.evicted = core::mem::take(&mut older.totals);
        self.start = older.bytes;
        self.last = older.last;
        self.older = older;
    }

    /// Removes the older entries after an index. Memory holds no entry then.
    pub(super) fn truncate_older(&mut self, index: Index) {
        while self.last.index > index {
            self.start = self.evicted.pop_back().expect("only entries that are not applied can be removed");
            self.last.index = self.last.index.previous();
        }
        let older = &mut self.older;
        older.last.index = index;
        older.stamps.retain(|(id, _)| id.index <= index);
        older.configurations.retain(|entry| entry.id.index <= index);
        self.time_before = older.stamps.last().map_or(self.base_time, |(_, time)| *time);
    }

    /// Forgets the older entries once they are applied.
    pub(super) fn release_older(&mut self) {
        if !self.older.stamps.is_empty() && self.older.last.index <= self.released {
            self.older = OlderEntries::default();
        }
    }
}
