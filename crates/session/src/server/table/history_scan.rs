//! Extracts the list of leaderships from a snapshot while its chunks are still arriving.
//!
//! A follower must compare the snapshot's history with its own before it installs the snapshot (R9). It can't
//! read the snapshot back from storage for this, because that only becomes possible after the snapshot has
//! replaced the log.

use atomix_protocol::client::Leadership;
use atomix_protocol::{EntryNumber, codec};

use super::leaderships::MAX_KEPT;
use super::parts::Parts;
use super::snapshot::{LEADERSHIPS, SESSIONS};

/// The maximum size of a `u64` in postcard's encoding, in bytes.
const NUMBER_BYTES: usize = 10;
/// The maximum size of the `leaderships` part, including its own header and that of the next part.
const MAX_BYTES: usize = 2 * header_bytes(LEADERSHIPS.0) + (2 * MAX_KEPT + 1) * NUMBER_BYTES;

const fn header_bytes(name: &str) -> usize {
    size_of::<u8>() + name.len() + size_of::<u16>() + size_of::<u64>()
}

/// Collects the part of an incoming snapshot that lists its leaderships, which identify the snapshot's log
/// history.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct HistoryScan {
    /// The header of the `sessions` part, which ends with the length of that part.
    header: Vec<u8>,
    /// The bytes that follow the `sessions` part, up to `MAX_BYTES`.
    following: Vec<u8>,
}

impl HistoryScan {
    /// Processes the next chunk of a snapshot. An `offset` of zero starts over with a new snapshot.
    pub fn feed(&mut self, offset: u64, chunk: &[u8]) {
        if offset == 0 {
            *self = HistoryScan::default();
        }
        let whole = header_bytes(SESSIONS.0);
        self.header.extend(chunk.iter().take(whole - self.header.len()));
        let Some(length) = self.header.last_chunk().filter(|_| self.header.len() == whole) else { return };
        let sessions_end = u64::from_le_bytes(*length).saturating_add(whole as u64);
        let skipped = usize::try_from(sessions_end.saturating_sub(offset)).unwrap_or(usize::MAX);
        self.following.extend(chunk.iter().skip(skipped).take(MAX_BYTES - self.following.len()));
    }

    /// Returns the leadership during which the entry at `index` was appended, or `None` if the snapshot's
    /// list doesn't go back that far.
    #[must_use]
    pub fn leadership_at(&self, index: EntryNumber) -> Option<Leadership> {
        let part = Parts::new(&mut &self.following[..]).ok()?.take_optional(LEADERSHIPS).ok()??;
        let list: Vec<Leadership> = codec::from_bytes(&part).ok()?;
        list.into_iter().rfind(|leadership| leadership.since <= index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::table::parts::{begin_part, write_optional_part};

    #[test]
    fn r9_the_leaderships_are_found_in_chunks_of_any_size() {
        let first = EntryNumber(u64::MAX - 5_000);
        let mut scan = HistoryScan::default();
        for (sessions, count) in [(1, 1), (50_000, MAX_KEPT as u64), (70, 0), (300, 3)] {
            let list = Vec::from_iter(
                (0..count).map(|n| Leadership { since: first.plus(2 * n), nonce: u64::MAX - n }),
            );
            let mut snapshot = Vec::new();
            write_optional_part(&mut snapshot, SESSIONS, &vec![7; sessions]).expect("memory");
            if count > 0 {
                write_optional_part(&mut snapshot, LEADERSHIPS, &codec::to_bytes(&list)).expect("memory");
            }
            begin_part(&mut snapshot, ("machine", 1), u64::MAX).expect("memory");
            snapshot.extend([9; 30_000]);
            for size in [1, 7, 19, 20, 4_096, 1 << 20] {
                for (number, chunk) in snapshot.chunks(size).enumerate() {
                    scan.feed((number * size) as u64, chunk);
                }
                let found = [first.previous(), first, first.next(), EntryNumber(u64::MAX)]
                    .map(|index| scan.leadership_at(index));
                let expected = [None, list.first(), list.first(), list.last()].map(Option::<&_>::copied);
                assert_eq!(found, expected, "{count} leaderships in chunks of {size}");
            }
        }
    }
}
