//! [`Invariant::DataIntegrity`]: log entries and snapshots are unchanged when a server reads or sends them.

use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{Entry, EntryId};
use bytes::Bytes;

use crate::sim::checks::{Check, Invariant};
use crate::sim::history::History;

/// An entry that is read from a disk or sent to another server has its original content.
pub(crate) fn check_entry(history: &History, how: &str, entry: &Entry) -> Check {
    let id = entry.id;
    let known = history.known.find(id).map(|(_, known)| known);
    check!(Invariant::DiskRecovery, known.is_some(), "{id} was {how}, and never written")?;
    check!(Invariant::DataIntegrity, known == Some(entry), "{id} was {how} with another content")
}

/// Sent entries have their original content.
pub(crate) fn check_message(history: &History, message: &PeerMessage) -> Check {
    let PeerMessage::AppendEntries(append) = message else { return Ok(()) };
    // A leader sends new entries before it writes them.
    let mut known = append.entries.iter().filter(|entry| history.known.find(entry.id).is_some());
    known.try_for_each(|entry| check_entry(history, "sent", entry))
}

/// Number of remembered snapshots.
const REMEMBERED: usize = 48;

/// Snapshots that servers have taken. Servers of different versions may encode one state differently.
#[derive(Clone, Debug, Default)]
pub(crate) struct DataIntegrity(BTreeMap<EntryId, BTreeSet<Bytes>>);

impl DataIntegrity {
    /// Records a snapshot that a server has written.
    pub(crate) fn add(&mut self, last: EntryId, bytes: Bytes) {
        self.0.entry(last).or_default().insert(bytes);
        if self.0.len() > REMEMBERED {
            self.0.pop_first();
        }
    }

    /// Bytes that are read from a snapshot were written. `whole` is true if they must be all of it.
    pub(crate) fn check_bytes(&self, last: EntryId, offset: u64, bytes: &[u8], whole: bool) -> Check {
        let was_written = self.has(last, offset as usize, bytes, whole);
        check!(
            Invariant::DataIntegrity,
            was_written,
            "reads what no server wrote at {offset} of the snapshot of {last}"
        )
    }

    /// Whether a snapshot contains these bytes at `offset`. Any content is accepted for a forgotten snapshot.
    fn has(&self, last: EntryId, offset: usize, bytes: &[u8], whole: bool) -> bool {
        let forgotten = || self.0.first_key_value().is_some_and(|(first, _)| last < *first);
        let fits = |rest: &[u8]| if whole { rest == bytes } else { rest.starts_with(bytes) };
        let is_part = |known: &Bytes| known.get(offset..).is_some_and(fits);
        self.0.get(&last).map_or_else(forgotten, |known| known.iter().any(is_part))
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{Index, Term};

    use super::*;

    #[test]
    fn only_bytes_of_a_written_snapshot_are_read() {
        let id = |index| EntryId::new(Term(1), Index(index));
        let mut contents = DataIntegrity::default();
        contents.add(id(5), Bytes::from_static(b"state"));
        contents.add(id(5), Bytes::from_static(b"older"));
        for (offset, bytes, whole, expected) in [
            (0, &b"state"[..], true, true),
            (0, b"older", true, true),
            (0, b"stat", true, false),
            (2, b"at", false, true),
            (2, b"aT", false, false),
            (4, b"ee", false, false),
            (9, b"", false, false),
        ] {
            assert_eq!(contents.has(id(5), offset, bytes, whole), expected, "{bytes:?} at {offset}");
        }
        assert!(!contents.has(id(6), 0, b"state", true), "another one");
        assert!(contents.has(id(4), 0, b"state", true), "too old to be remembered");
    }
}
