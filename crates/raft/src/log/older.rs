//! Support for *older entries*: recovered entries that are left on disk until they are applied, so that a
//! server with a long log can start without loading all of it into memory.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use atomix_protocol::{ClusterTime, Entry, EntryId, EntryKind, Index};

use super::Log;
use super::configurations::carried;

/// The metadata that Raft needs about the first entries after the snapshot. Only configuration entries keep
/// their payloads.
#[derive(Clone, Debug, Default)]
pub struct OlderEntries {
    /// The ID of the last entry, or zero if there are no entries.
    last: EntryId,
    /// The ID and time of each entry whose term or time differs from the previous entry's.
    stamps: Vec<(EntryId, ClusterTime)>,
    configurations: Vec<Entry>,
    /// For each entry, the total size of the entries before it.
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

    /// Returns the configuration entries.
    #[must_use]
    pub fn configurations(&self) -> &[Entry] {
        &self.configurations
    }

    /// Returns the configuration entry at `index`. The result is `Some(None)` if the entry has another type,
    /// and `None` if `index` is out of range.
    pub(super) fn find(&self, index: Index) -> Option<Option<&Entry>> {
        let (first, _) = self.stamps.first()?;
        let configuration = || self.configurations.iter().find(|entry| entry.id.index == index);
        (first.index..=self.last.index).contains(&index).then(configuration)
    }
}

impl Log {
    /// Initializes an empty log with the older entries.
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

    /// Removes the older entries after `index`. The caller must already have removed all entries in memory.
    pub(super) fn truncate_older(&mut self, index: Index) {
        while self.last.index > index {
            self.start =
                self.evicted.pop_back().expect("entries can't be removed after they have been applied");
            self.last.index = self.last.index.previous();
        }
        let older = &mut self.older;
        older.last.index = index;
        older.stamps.retain(|(id, _)| id.index <= index);
        older.configurations.retain(|entry| entry.id.index <= index);
        self.time_before = older.stamps.last().map_or(self.base_time, |(_, time)| *time);
    }

    /// Forgets the older entries once all of them are released.
    pub(super) fn release_older(&mut self) {
        if !self.older.stamps.is_empty() && self.older.last.index <= self.released {
            self.older = OlderEntries::default();
        }
    }
}
