//! Collects log entries up to a limit of bytes.

use atomix_protocol::Entry;

/// The result of [`StorageReader::entries`](crate::StorageReader::entries), built entry by entry. It holds as
/// many entries as fit in the limit, but at least one.
#[derive(Debug)]
pub struct Taken {
    entries: Vec<Entry>,
    /// Bytes that are still free.
    room: u64,
}

impl Taken {
    /// Creates an empty collection with capacity for `bytes` of [`Entry::weight`].
    #[must_use]
    pub fn new(bytes: u64) -> Self {
        Taken { entries: Vec::new(), room: bytes }
    }

    /// Adds the next entry. Returns false if the entry does not fit; then no later entry may be added either.
    pub fn take(&mut self, entry: Entry) -> bool {
        let weight = entry.weight();
        if weight > self.room && !self.entries.is_empty() {
            return false;
        }
        self.room = self.room.saturating_sub(weight);
        self.entries.push(entry);
        true
    }

    /// Returns how many bytes are still free.
    #[must_use]
    pub fn room(&self) -> u64 {
        self.room
    }

    /// Returns the entries, or `None` if there are none.
    #[must_use]
    pub fn into_entries(self) -> Option<Vec<Entry>> {
        (!self.entries.is_empty()).then_some(self.entries)
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{ClusterTime, EntryId, EntryKind, Index, Term};
    use bytes::Bytes;

    use super::*;

    fn entry(index: u64) -> Entry {
        let id = EntryId::new(Term(1), Index(index));
        let payload = Bytes::from_static(b"put");
        Entry { id, time: ClusterTime::ZERO, kind: EntryKind::Session, payload }
    }

    #[test]
    fn as_many_as_fit_but_at_least_one() {
        let weight = entry(1).weight();
        for (bytes, fit) in [(0, 1), (1, 1), (weight, 1), (2 * weight - 1, 1), (2 * weight, 2), (u64::MAX, 3)]
        {
            let mut taken = Taken::new(bytes);
            let some = (1..=3).map(entry).take_while(|entry| taken.take(entry.clone())).count();
            assert_eq!(some, fit, "{bytes} bytes");
            assert_eq!(taken.room(), bytes.saturating_sub(fit as u64 * weight), "{bytes} bytes");
            assert_eq!(taken.into_entries(), Some((1..=fit as u64).map(entry).collect()), "{bytes} bytes");
        }
        assert_eq!(Taken::new(9).into_entries(), None);
    }
}
