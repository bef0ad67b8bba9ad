//! Stores the current keys and the history of changes, and reads keys at past revisions.

use std::cmp::Ordering;
use std::iter;

use atomix::resource::{OrdMap, OrdSet};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::budget::Budget;
use super::op::Refusal;
use super::txn::{Detail, Entry, Field, Page, Read, Record, Span, weight};

/// The position of a change in the history. A position can also serve as a point in time (a *moment*), in
/// which case it refers to the state just before that change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) revision: i64,
    /// The number of earlier changes in the same revision.
    pub(crate) step: u32,
}

impl Position {
    pub(crate) const FIRST: Position = Position { revision: i64::MIN, step: 0 };
    const LAST: Position = Position { revision: i64::MAX, step: u32::MAX };

    /// Returns the moment just before the first change of `revision`.
    pub(crate) fn before(revision: i64) -> Position {
        Position { revision, step: 0 }
    }

    /// Returns the moment just after the last change of `revision`.
    pub(crate) fn after(revision: i64) -> Position {
        Position::before(revision.saturating_add(1))
    }
}

/// A put or deletion in the history, along with the entry that it replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) entry: Entry,
    pub(crate) previous: Option<Entry>,
}

/// The number of entries in memory, and the total size of their keys and values. An entry that is both
/// current and in the history counts once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) entries: usize,
    pub(crate) bytes: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keys {
    live: OrdMap<Bytes, Entry>,
    history: OrdMap<Position, Change>,
    /// An index of `history` by key. It always has exactly one element for each change.
    by_key: OrdSet<(Bytes, Position)>,
    /// The keys whose latest change in `history` is a deletion, with the position of that change.
    deleted: OrdMap<Bytes, Position>,
    usage: Usage,
}

impl Keys {
    pub(crate) fn get(&self, key: &Bytes) -> Option<&Entry> {
        self.live.get(key)
    }

    /// Returns the current entries in `span`, in key order.
    pub(crate) fn present<'a>(&'a self, span: &'a Span) -> impl Iterator<Item = &'a Entry> {
        self.live.range::<_, Bytes>(span.bounds()).map(|(_, entry)| entry)
    }

    /// Returns the number of keys that currently exist.
    pub(crate) fn len(&self) -> usize {
        self.live.len()
    }

    pub(crate) fn usage(&self) -> Usage {
        self.usage
    }

    /// Adds an entry without recording a change in the history. Returns `false` and does nothing if the key
    /// already exists.
    pub(crate) fn adopt(&mut self, entry: Entry) -> bool {
        if self.live.contains_key(&entry.key) {
            return false;
        }
        self.count(&entry);
        self.live.insert(entry.key.clone(), entry);
        true
    }

    /// Applies a put or deletion, appends it to the history, and returns the entry that it replaced. Changes
    /// must be recorded in order.
    pub(crate) fn record(&mut self, step: u32, entry: Entry) -> Option<Entry> {
        let key = entry.key.clone();
        let position = Position { revision: entry.modified, step };
        let previous = if entry.is_deletion() {
            self.deleted.insert(key.clone(), position);
            self.live.remove(&key)
        } else {
            self.live.insert(key.clone(), entry.clone())
        };
        if previous.is_none() && !entry.is_deletion() {
            self.deleted.remove(&key);
        }
        self.count(&entry);
        self.by_key.insert((key, position));
        self.history.insert(position, Change { entry, previous: previous.clone() });
        previous
    }

    fn count(&mut self, entry: &Entry) {
        self.usage.entries += 1;
        self.usage.bytes += entry.bytes();
    }

    /// Removes changes older than `revision` from the history, up to a limit of `max` changes. A change to a
    /// long key counts as several. Returns `false` if the limit was reached, in which case more may remain.
    pub(crate) fn prune(&mut self, revision: i64, mut max: usize) -> bool {
        while max > 0 {
            let first = self.history.get_min().map(|(position, _)| *position);
            let Some(position) = first.filter(|position| position.revision < revision) else { return true };
            let Some(Change { entry, previous }) = self.history.remove(&position) else { return true };
            max = max.saturating_sub(weight(entry.key.len()));
            self.by_key.remove(&(entry.key.clone(), position));
            if entry.is_deletion() && self.deleted.get(&entry.key) == Some(&position) {
                self.deleted.remove(&entry.key);
            }
            for freed in previous.iter().chain(entry.is_deletion().then_some(&entry)) {
                self.usage.entries -= 1;
                self.usage.bytes -= freed.bytes();
            }
        }
        false
    }

    /// Returns the number of changes in the history, and an iterator over them in order.
    pub(crate) fn history(&self) -> (usize, impl Iterator<Item = (&Position, &Change)>) {
        (self.history.len(), self.history.iter())
    }

    /// Returns the changes from revision `from` onward, in order.
    ///
    /// The result includes every change in `span`. Unless `span` is a single key, it also includes all other
    /// changes, so the caller must filter them.
    pub(crate) fn changes<'a>(&'a self, span: &Span, from: i64) -> Box<dyn Iterator<Item = &'a Change> + 'a> {
        let from = Position::before(from);
        let Span::Key(key) = span else {
            return Box::new(self.history.range(from..).map(|(_, change)| change));
        };
        let positions = self.by_key.range((key.clone(), from)..=(key.clone(), Position::LAST));
        Box::new(positions.filter_map(|(_, position)| self.history.get(position)))
    }

    /// Returns the entries that existed in `span` at `moment`, in key order.
    ///
    /// The iterator yields `Err(key)` for each key that it visits but that didn't exist at that moment. This
    /// lets the caller count those keys toward its budget.
    pub(crate) fn at<'a>(
        &'a self,
        span: &'a Span,
        moment: Position,
    ) -> impl Iterator<Item = Result<&'a Entry, &'a Bytes>> {
        let is_past = self.history.get_max().is_some_and(|(last, _)| *last >= moment);
        let deleted = is_past.then(|| self.deleted.range::<_, Bytes>(span.bounds()));
        let mut deleted = deleted.into_iter().flatten().map(|(key, _)| key).peekable();
        let mut present = self.present(span).peekable();
        iter::from_fn(move || {
            let (key, now) = match deleted.next_if(|key| present.peek().is_none_or(|entry| **key < entry.key))
            {
                Some(key) => (key, None),
                None => match present.next()? {
                    // Most entries are older than `moment`, and need no search in the history.
                    entry if !is_past || entry.modified < moment.revision => return Some(Ok(entry)),
                    entry => (&entry.key, Some(entry)),
                },
            };
            // The first change to the key after `moment` stores the entry that it replaced, which is the
            // entry that existed at `moment`. If there is no such change, use the current entry.
            let later = self.by_key.range((key.clone(), moment)..=(key.clone(), Position::LAST)).next();
            let later = later.and_then(|(_, position)| self.history.get(position));
            Some(later.map_or(now, |change| change.previous.as_ref()).ok_or(key))
        })
    }

    /// Performs `read` against the state at `moment`. Fails if the budget runs out.
    pub(crate) fn read(&self, read: &Read, moment: Position, budget: &mut Budget) -> Result<Page, Refusal> {
        let limit = read.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
        let is_in_order = read.sort_by == Field::Key && !read.is_descending;
        let kept = match read.detail {
            Detail::Count => 0,
            _ if is_in_order => limit.saturating_add(1),
            _ => usize::MAX,
        };
        let is_within = |(least, greatest), revision| least <= revision && revision <= greatest;
        let mut count = 0;
        let mut found = Vec::new();
        for entry in self.at(&read.span, moment) {
            let compared =
                |entry: &Entry| if read.sort_by == Field::Value { entry.bytes() } else { entry.key.len() };
            budget.spend(entry.map_or_else(|key| key.len(), compared))?;
            let Ok(entry) = entry else { continue };
            count += 1;
            if found.len() < kept
                && is_within(read.created, entry.created)
                && is_within(read.modified, entry.modified)
            {
                found.push(entry);
            }
        }
        if !is_in_order {
            // The sort is stable, so entries that compare equal remain in key order.
            found.sort_by(|a, b| {
                let order = compare(read.sort_by, a, b);
                if read.is_descending { order.reverse() } else { order }
            });
        }
        let has_more = found.len() > limit;
        Ok(Page { entries: found.into_iter().take(limit).cloned().collect(), count, has_more })
    }
}

fn compare(field: Field, a: &Record, b: &Record) -> Ordering {
    match field {
        Field::Key => a.key.cmp(&b.key),
        Field::Version => a.version.cmp(&b.version),
        Field::Created => a.created.cmp(&b.created),
        Field::Modified => a.modified.cmp(&b.modified),
        Field::Value => a.value.cmp(&b.value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each visited key counts toward the budget of a transaction, so old logs depend on which ones they are.
    #[test]
    fn a_read_of_the_past_visits_a_deleted_key_until_its_history_is_pruned() {
        let mut keys = Keys::default();
        let changes =
            [("a", 1), ("b", 1), ("c", 1), ("a", 0), ("b", 0), ("b", 1), ("b", 0), ("c", 2), ("d", 1)];
        for ((key, version), modified) in changes.into_iter().zip(1..) {
            keys.record(0, Record { key: key.into(), modified, version, ..Record::default() }.into());
        }
        let visited = |keys: &Keys, revision| {
            let show = |entry: Result<&Entry, &Bytes>| match entry {
                Ok(entry) => format!("{}{} ", char::from(entry.key[0]), entry.modified),
                Err(key) => format!("{}- ", char::from(key[0])),
            };
            String::from_iter(keys.at(&Span::From("a".into()), Position::after(revision)).map(show))
        };
        assert_eq!(visited(&keys, 3), "a1 b2 c3 d- ");
        assert_eq!(visited(&keys, 7), "a- b- c3 d- ");
        assert_eq!(visited(&keys, 9), "c8 d9 ");
        keys.prune(6, usize::MAX);
        assert_eq!(visited(&keys, 6), "b6 c3 d- ");
        keys.prune(8, usize::MAX);
        assert_eq!(visited(&keys, 8), "c8 d- ");
    }
}
