//! Collects log entries up to a size limit.

use atomix_protocol::Entry;

/// Collects log entries up to a size limit, to help you implement
/// [`StorageReader::entries`](crate::StorageReader::entries).
///
/// The collection accepts as many entries as fit in the limit. It always accepts the first entry, however
/// large.
#[derive(Debug)]
pub struct Taken {
    entries: Vec<Entry>,
    /// The number of bytes left before the limit is reached.
    room: u64,
}

impl Taken {
    /// Creates an empty collection with a limit of `bytes`, measured by [`Entry::weight`].
    #[must_use]
    pub fn new(bytes: u64) -> Self {
        Taken { entries: Vec::new(), room: bytes }
    }

    /// Adds the next entry if it fits, and returns whether it was added.
    ///
    /// Once this method returns `false`, you must not add any more entries.
    pub fn take(&mut self, entry: Entry) -> bool {
        let weight = entry.weight();
        if weight > self.room && !self.entries.is_empty() {
            return false;
        }
        self.room = self.room.saturating_sub(weight);
        self.entries.push(entry);
        true
    }

    /// Returns the number of bytes that remain before the limit is reached.
    #[must_use]
    pub fn room(&self) -> u64 {
        self.room
    }

    /// Returns the collected entries, or `None` if there are none.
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
