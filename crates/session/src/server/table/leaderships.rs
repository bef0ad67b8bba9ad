//! A list of the most recent Raft leaderships. A server uses it to detect that a client has seen a different
//! log history than its own (S12).

use atomix_protocol::client::{Leadership, Seen};
use atomix_protocol::{Entry, EntryKind, EntryNumber};
use imbl::OrdMap;

/// The maximum number of leaderships to keep. A client whose latest leadership is older than these is treated
/// as having seen a different history.
pub(super) const MAX_KEPT: usize = 1_024;

/// The random number in each recent no-op entry, keyed by the entry's number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leaderships(OrdMap<EntryNumber, u64>);

impl Leaderships {
    /// Records a new leadership if `entry` is a no-op that contains a leader's random number. `since` is the
    /// entry's number.
    pub(super) fn note(&mut self, since: EntryNumber, entry: &Entry) {
        if let (EntryKind::NoOp, Ok(nonce)) = (entry.kind, <[u8; 8]>::try_from(&entry.payload[..])) {
            self.insert(Leadership { since, nonce: u64::from_le_bytes(nonce) });
        }
    }

    fn insert(&mut self, leadership: Leadership) {
        self.0.insert(leadership.since, leadership.nonce);
        if self.0.len() > MAX_KEPT
            && let Some((oldest, _)) = self.0.get_min().copied()
        {
            self.0.remove(&oldest);
        }
    }

    pub(super) fn latest(&self) -> Option<Leadership> {
        self.0.get_max().map(|(since, nonce)| Leadership { since: *since, nonce: *nonce })
    }

    /// Returns `true` if this history contains everything that a client has seen. The result is only
    /// meaningful once `seen.index` has been applied (S12).
    ///
    /// All entries of one leadership come from the same leader's log. Two histories that share a leadership
    /// are therefore identical until the next leadership starts in either of them.
    pub(super) fn contain(&self, seen: &Seen) -> bool {
        let after = match seen.leadership {
            Some(leadership) if self.0.get(&leadership.since) == Some(&leadership.nonce) => {
                leadership.since.next()
            }
            Some(_) => return false,
            None => EntryNumber::ZERO,
        };
        // Check whether this log has a newer leadership that started at or before the client's entry number.
        // A client with the same history would have been told about that leadership, so the histories must
        // have diverged there.
        let next_leadership = self.0.get_next(&after);
        next_leadership.is_none_or(|(since, _)| *since > seen.index)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Leadership> + '_ {
        self.0.iter().map(|(since, nonce)| Leadership { since: *since, nonce: *nonce })
    }

    /// Restores the list from a snapshot, or returns `None` if the list is inconsistent.
    pub(super) fn read(list: Vec<Leadership>, applied: EntryNumber) -> Option<Self> {
        let ascend = list.is_sorted_by(|a, b| a.since < b.since) && list.len() <= MAX_KEPT;
        let reached = list.last().is_none_or(|last| last.since <= applied);
        (ascend && reached).then(|| Leaderships(list.into_iter().map(|it| (it.since, it.nonce)).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leadership(since: u64, nonce: u64) -> Leadership {
        Leadership { since: EntryNumber(since), nonce }
    }

    fn history(list: &[(u64, u64)]) -> Leaderships {
        let mut leaderships = Leaderships::default();
        list.iter().for_each(|(since, nonce)| leaderships.insert(leadership(*since, *nonce)));
        leaderships
    }

    #[test]
    fn s12_a_history_contains_what_was_seen_in_it_and_nothing_else() {
        let ours = history(&[(10, 1), (20, 2), (30, 3)]);
        let table = [
            (9, None, true),
            (10, None, false),
            (10, Some((10, 1)), true),
            (19, Some((10, 1)), true),
            // In the client's history, entry 20 still belonged to the first leadership.
            (20, Some((10, 1)), false),
            (35, Some((10, 1)), false),
            (25, Some((20, 2)), true),
            // The entry number is the same, but the leader is another one.
            (25, Some((20, 9)), false),
            (25, Some((21, 2)), false),
            (35, Some((30, 3)), true),
            (35, Some((33, 4)), false),
        ];
        for (index, seen, expected) in table {
            let seen = Seen {
                index: EntryNumber(index),
                leadership: seen.map(|(since, nonce)| leadership(since, nonce)),
            };
            assert_eq!(ours.contain(&seen), expected, "{seen:?}");
        }
    }

    #[test]
    fn s12_only_so_many_are_kept() {
        let list: Vec<(u64, u64)> = (1..=MAX_KEPT as u64 + 5).map(|since| (since, 7)).collect();
        let ours = history(&list);
        assert_eq!((ours.0.len(), ours.iter().next()), (MAX_KEPT, Some(leadership(6, 7))));
        let seen = |since| Seen { index: EntryNumber(since), leadership: Some(leadership(since, 7)) };
        assert!(ours.contain(&seen(6)) && !ours.contain(&seen(5)));
    }
}
