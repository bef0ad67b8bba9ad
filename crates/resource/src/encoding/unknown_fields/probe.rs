//! Tests whether the application's type notices an edit to a value, by decoding the edited value.

use bytes::Bytes;

use super::tree::{Edit, Node};

/// Decodes a value as the application's type and encodes it again, with [labels](crate::encoding::shape) if
/// the flag is set. Returns `None` if either step fails.
pub(super) type RoundTrip = fn(&[u8], bool) -> Option<Bytes>;

/// How often we decode the unedited value again before we blame a difference on an edit. An unstable part,
/// such as one byte of a nonce, can have the same encoding twice by chance.
const REPEATS: usize = 8;

/// A stored field or variant that the type may not know.
pub(super) struct Candidate<'a> {
    /// Equal for the same field of all parts of a collection. We probe those together, so that the number of
    /// probes doesn't grow with the collection's length.
    pub(super) group: u64,
    pub(super) name: &'a Node<'a>,
    /// Edits to the stored value. The type ignores the candidate if it notices neither of them.
    pub(super) probes: [Edit<'a>; 2],
    /// The edit that adds the candidate to the written value, or `None` if we can't tell where it belongs.
    pub(super) restore: Option<Edit<'a>>,
}

pub(super) struct Prober<'a> {
    pub(super) input: &'a Node<'a>,
    /// The result of a round trip of the unedited input.
    pub(super) output: &'a Node<'a>,
    pub(super) round_trip: RoundTrip,
}

impl<'a> Prober<'a> {
    /// Passes the result of a round trip of the edited input to `inspect`.
    pub(super) fn read<T>(
        &self,
        edits: impl IntoIterator<Item = Edit<'a>>,
        inspect: impl FnOnce(&Node<'_>) -> T,
    ) -> Option<T> {
        let output = (self.round_trip)(&self.input.edited(edits), false)?;
        Some(inspect(&Node::parse(&output)?))
    }

    /// Marks the parts of the output that differ from one round trip to the next.
    pub(super) fn find_unstable_parts(&self) {
        self.read([], |again| self.output.mark_differences(again));
    }

    pub(super) fn ignores(&self, edits: impl IntoIterator<Item = Edit<'a>>) -> bool {
        let is_unchanged = |edited: &Node<'_>| {
            // The repeats come after the probe, so that they also reveal a timestamp that has just changed.
            self.output.matches(edited)
                || (0..REPEATS).any(|_| {
                    self.find_unstable_parts();
                    self.output.matches(edited)
                })
        };
        self.read(edits, is_unchanged) == Some(true)
    }

    /// Returns the candidates that the type ignores, sorted by group.
    pub(super) fn ignored(&self, mut candidates: Vec<Candidate<'a>>) -> Vec<Candidate<'a>> {
        candidates.sort_by_key(|candidate| candidate.group);
        let mut read = Vec::new();
        self.find_read(&Vec::from_iter(candidates.chunk_by(|a, b| a.group == b.group)), &mut read);
        candidates.retain(|candidate| read.binary_search(&candidate.group).is_err());
        candidates
    }

    /// Appends the groups that the type reads to `read`. We test all groups at once, and only split them up
    /// if that fails.
    fn find_read(&self, groups: &[&[Candidate<'a>]], read: &mut Vec<u64>) {
        let passes = |probe: usize| self.ignores(groups.iter().copied().flatten().map(|it| it.probes[probe]));
        if groups.is_empty() || passes(0) && passes(1) {
            return;
        }
        if let [group] = groups {
            return read.push(group[0].group);
        }
        let (first, second) = groups.split_at(groups.len() / 2);
        self.find_read(first, read);
        self.find_read(second, read);
    }
}
