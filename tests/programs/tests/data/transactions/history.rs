//! Records all transactions and reads, and checks that they are strictly serializable.
//!
//! Every transaction that writes also appends its number to a *journal*. The checker treats the journal only
//! as a claim about the commit order, and replays the transactions in that order on a reference model. It
//! checks that:
//!
//! - A transaction appears in the journal once if it was done, never if it was *not done*, and at most once
//!   otherwise.
//! - Each transaction's reads and conditions match the state just before it.
//! - The reads of every other call all match a single state. This includes attempts that were dropped.
//! - A call that starts after another one finished isn't ordered before it.
//! - A watch receives the changes of consecutive transactions, with one version per transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use atomix::Index;

/// Names a number of the model. Each begins as zero.
pub(super) type Key = usize;
/// Numbers the beginnings and ends of calls, in real time.
pub(super) type Tick = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// A read, or a condition that holds.
    Is(Key, i64),
    /// A condition that has failed.
    IsNot(Key, i64),
    Set(Key, i64),
    Add(Key, i64),
    /// Sets a number that must not shrink.
    Raise(Key, i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The call only reads, and had its last result at this tick.
    Read(Tick),
    /// The commit has succeeded at this tick, perhaps with an index.
    Done(Tick, Option<Index>),
    NotDone,
    /// The commit has failed with an unknown effect, or has never returned.
    Unknown,
}

#[derive(Clone)]
pub(super) struct Call {
    /// Machine, method and time, for a failure's message.
    pub(super) text: String,
    /// Zero for a read that may be stale.
    pub(super) began: Tick,
    pub(super) outcome: Outcome,
    pub(super) parts: Vec<Part>,
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { text, began, outcome, parts } = self;
        write!(f, "{text}, from tick {began}, {outcome:?}, {parts:?}")
    }
}

/// A change that a watch has returned.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) key: Key,
    pub(super) value: i64,
    pub(super) version: Index,
}

#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// The position of a call is its number.
    pub(super) calls: Vec<Call>,
    /// The keys that watches follow.
    pub(super) watched: BTreeSet<Key>,
    pub(super) watches: Vec<Vec<Change>>,
}

type State = Vec<i64>;
/// A transaction that changes watched keys: its index, if that is known, and these changes.
type Writer = (Option<Index>, Vec<(Key, i64)>);

/// Applies parts. Returns the first one that does not fit.
fn apply(state: &mut State, parts: &[Part]) -> Option<Part> {
    parts.iter().copied().find(|part| {
        match *part {
            Part::Is(..) | Part::IsNot(..) => return !fits(state, part),
            Part::Raise(key, value) if state[key] > value => return true,
            Part::Set(key, value) | Part::Raise(key, value) => state[key] = value,
            Part::Add(key, delta) => state[key] += delta,
        }
        false
    })
}

fn fits(state: &State, read: &Part) -> bool {
    match *read {
        Part::Is(key, value) => state[key] == value,
        Part::IsNot(key, value) => state[key] != value,
        write => panic!("a read has the part {write:?}"),
    }
}

impl History {
    /// Checks a history with this many keys. Returns the first violation.
    pub(super) fn check(&self, keys: usize, journal: &[usize]) -> Result<(), String> {
        let places = self.places(journal)?;
        let mut states = vec![vec![0; keys]];
        for call in journal.iter().map(|number| &self.calls[*number]) {
            let mut state = states[states.len() - 1].clone();
            if let Some(part) = apply(&mut state, &call.parts) {
                return Err(format!("a transaction commits although {part:?} does not fit: {call:?}"));
            }
            states.push(state);
        }
        self.check_real_time(&places, &states)?;
        self.check_versions(journal)
    }

    /// Returns for each transaction of the journal the number of the state that it makes.
    fn places(&self, journal: &[usize]) -> Result<BTreeMap<usize, usize>, String> {
        let mut places = BTreeMap::new();
        for (place, number) in (1..).zip(journal) {
            if places.insert(*number, place).is_some() {
                return Err(format!("a transaction takes effect twice: {:?}", self.calls[*number]));
            }
        }
        for (number, call) in self.calls.iter().enumerate() {
            match (call.outcome, places.contains_key(&number)) {
                (Outcome::Done(..), false) => return Err(format!("a transaction is lost: {call:?}")),
                (Outcome::NotDone | Outcome::Read(_), true) => {
                    return Err(format!("a transaction takes effect after not done: {call:?}"));
                }
                _ => {}
            }
        }
        Ok(places)
    }

    /// Gives each read the earliest state that fits it and real time. A later one would only leave less room
    /// for the calls that follow.
    fn check_real_time(&self, places: &BTreeMap<usize, usize>, states: &[State]) -> Result<(), String> {
        let end = |number: &usize| match self.calls[*number].outcome {
            Outcome::Read(tick) | Outcome::Done(tick, _) => tick,
            Outcome::NotDone | Outcome::Unknown => Tick::MAX,
        };
        let mut numbers = Vec::from_iter(0..self.calls.len());
        numbers.sort_by_key(end);
        // The latest state that a call has seen or made, up to each tick.
        let mut reached = vec![(0, 0)];
        for number in numbers {
            let call = &self.calls[number];
            let (_, least) = reached[reached.partition_point(|(tick, _)| *tick <= call.began) - 1];
            let place = match (call.outcome, places.get(&number)) {
                (Outcome::Read(_), _) => (least..states.len())
                    .find(|place| call.parts.iter().all(|part| fits(&states[*place], part)))
                    .ok_or_else(|| format!("no state from number {least} on fits the reads of {call:?}"))?,
                (_, Some(place)) if *place <= least => {
                    return Err(format!("a transaction comes before a call that had ended: {call:?}"));
                }
                (_, Some(place)) => *place,
                (_, None) => continue,
            };
            reached.push((end(&number), place.max(reached[reached.len() - 1].1)));
        }
        Ok(())
    }

    fn check_versions(&self, journal: &[usize]) -> Result<(), String> {
        let mut indexes = Vec::new();
        let mut writers = Vec::new();
        for call in journal.iter().map(|number| &self.calls[*number]) {
            let index = if let Outcome::Done(_, index) = call.outcome { index } else { None };
            indexes.extend(index);
            let changes = Vec::from_iter(call.parts.iter().filter_map(|part| match *part {
                Part::Set(key, value) if self.watched.contains(&key) => Some((key, value)),
                _ => None,
            }));
            if !changes.is_empty() {
                writers.push((index, changes));
            }
        }
        if !indexes.is_sorted_by(|first, second| first < second) {
            return Err(format!("the indexes of the commits do not ascend: {indexes:?}"));
        }
        for watch in &self.watches {
            let groups = Vec::from_iter(watch.chunk_by(|first, second| first.version == second.version));
            let is_of = |(group, (index, changes)): (&&[Change], &Writer)| {
                index.is_none_or(|index| index == group[0].version)
                    && group.iter().map(|change| (change.key, change.value)).eq(changes.iter().copied())
            };
            let is_whole = groups.is_empty()
                || writers.windows(groups.len()).any(|writers| groups.iter().zip(writers).all(is_of));
            if !is_whole || !watch.is_sorted_by_key(|change| change.version) {
                return Err(format!("a watch does not have one version for each transaction: {watch:?}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{NotDone, Read, Unknown};
    use super::Part::{Add, Is, IsNot, Raise, Set};
    use super::*;

    fn call(began: Tick, outcome: Outcome, parts: &[Part]) -> Call {
        Call { text: String::new(), began, outcome, parts: parts.into() }
    }

    fn done(tick: Tick) -> Outcome {
        Outcome::Done(tick, None)
    }

    /// Sets both keys, between the ticks 3 and 10.
    fn write() -> Call {
        call(3, done(10), &[Is(0, 0), Set(0, 1), Set(1, 1)])
    }

    #[track_caller]
    fn expect(history: &History, journal: &[usize], finding: Option<&str>) {
        match (history.check(2, journal), finding) {
            (Ok(()), None) => {}
            (Err(found), Some(finding)) if found.contains(finding) => {}
            (result, _) => panic!("{history:?} gives {result:?}"),
        }
    }

    #[test]
    fn the_checker_tells_good_histories_from_bad_ones() {
        let add = [Add(0, 1)];
        let cases: [(Vec<Call>, &[usize], _); _] = [
            (vec![call(4, Read(5), &[Is(0, 0)]), call(6, Read(7), &[Is(0, 1), Is(1, 1)])], &[0], None),
            (vec![call(0, Read(20), &[Is(0, 0)])], &[0], None),
            (vec![call(1, Unknown, &add), call(11, Read(12), &[Is(0, 1)])], &[0, 1], None),
            (vec![call(1, Unknown, &add), call(2, NotDone, &add)], &[0], None),
            (vec![], &[], Some("is lost")),
            (vec![call(1, Unknown, &add)], &[0, 1, 1], Some("twice")),
            (vec![call(1, NotDone, &add)], &[0, 1], Some("after not done")),
            // A lost update, write skew, and a write with an old token.
            (vec![call(4, done(5), &[Is(0, 0), Set(0, 2)])], &[0, 1], Some("does not fit")),
            (vec![call(4, done(5), &[Is(1, 0), Add(0, 1)])], &[1, 0], Some("does not fit")),
            (vec![call(4, done(5), &[Raise(1, 0)])], &[0, 1], Some("does not fit")),
            // Reads of two states, a stale read, a refusal without a reason, and a read that goes back.
            (vec![call(4, Read(5), &[Is(0, 0), Is(1, 1)])], &[0], Some("no state")),
            (vec![call(11, Read(12), &[Is(0, 0)])], &[0], Some("no state")),
            (vec![call(11, Read(12), &[IsNot(0, 1)])], &[0], Some("no state")),
            (vec![call(4, Read(5), &[Is(0, 1)]), call(6, Read(7), &[Is(1, 0)])], &[0], Some("no state")),
            // A read of an effect that never happens, or that happens later.
            (vec![call(1, Unknown, &add), call(11, Read(12), &[Is(0, 2)])], &[0], Some("no state")),
            (vec![call(1, Read(2), &[Is(0, 1)])], &[0], Some("had ended")),
            // Serializable, but not in the order of real time.
            (vec![call(11, done(12), &[Add(1, 1)])], &[1, 0], Some("had ended")),
            (vec![call(11, Unknown, &[Add(1, 1)])], &[1, 0], Some("had ended")),
        ];
        for (others, journal, finding) in cases {
            expect(
                &History { calls: [vec![write()], others].concat(), ..History::default() },
                journal,
                finding,
            );
        }
    }

    #[test]
    fn the_checker_tells_good_watches_from_bad_ones() {
        let later = |index, value| call(11, Outcome::Done(12, Some(Index(index))), &[Set(0, value)]);
        let calls = vec![write(), later(8, 2), later(9, 3)];
        let bad = Some("one version");
        let cases: [(&[_], _); _] = [
            (&[(0, 1, 7), (1, 1, 7), (0, 2, 8)], None),
            (&[(0, 3, 9)], None),
            (&[(0, 1, 6), (1, 1, 7)], bad),
            (&[(1, 1, 7), (0, 2, 8)], bad),
            (&[(0, 1, 7), (1, 1, 7), (0, 3, 9)], bad),
            (&[(0, 1, 9), (1, 1, 9), (0, 2, 8)], bad),
            (&[(0, 2, 7)], bad),
        ];
        let mut history = History { calls, watched: [0, 1].into(), watches: Vec::new() };
        expect(&history, &[0, 2, 1], Some("do not ascend"));
        for (changes, finding) in cases {
            let change = |&(key, value, version)| Change { key, value, version: Index(version) };
            history.watches = vec![changes.iter().map(change).collect()];
            expect(&history, &[0, 1, 2], finding);
        }
    }
}
