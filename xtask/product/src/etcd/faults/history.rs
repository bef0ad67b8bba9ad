//! Records the history of the etcd fault test, and checks it against a reference model.
//!
//! An auditor reads all keys at every revision. Each write stores its own number as the value, which reveals
//! the write that created each revision. The model then replays the writes in revision order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use atomix_etcd::wire::messages::KeyValue;

use crate::task::Result;

/// Number of keys. Each transaction also puts the last one.
pub(super) const KEYS: usize = 8;
pub(super) const SIGNATURE: usize = KEYS - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    /// Number of the write.
    pub(super) value: usize,
    pub(super) created: i64,
    pub(super) modified: i64,
    pub(super) version: i64,
}

pub(super) type State = [Option<Cell>; KEYS];

/// Returns the number of a key, and its cell unless it was deleted.
pub(super) fn cell_of(kv: &KeyValue) -> Result<(usize, Option<Cell>)> {
    let number = |bytes| -> Result<usize> { Ok(str::from_utf8(bytes)?.trim_end().parse()?) };
    let KeyValue { create_revision: created, mod_revision: modified, version, .. } = *kv;
    let cell = if version == 0 {
        None
    } else {
        Some(Cell { value: number(&kv.value)?, created, modified, version })
    };
    Ok((number(&kv.key)?, cell))
}

pub(super) fn state_of(kvs: &[KeyValue]) -> Result<State> {
    let mut state = State::default();
    for kv in kvs {
        let (key, cell) = cell_of(kv)?;
        state[key] = cell;
    }
    Ok(state)
}

#[derive(Clone, Debug)]
pub(super) enum Write {
    Put(usize),
    /// Deletes these keys, and signs.
    Delete(Range<usize>),
    /// Puts the key and signs, if the key was last changed at this revision.
    Swap(usize, i64),
}

impl Write {
    /// Returns the state after this write, or `None` if its condition does not hold.
    fn apply(&self, number: usize, mut state: State, revision: i64) -> Option<State> {
        let put = |cell: &mut Option<Cell>| {
            let (created, version) = cell.map_or((revision, 0), |cell| (cell.created, cell.version));
            *cell = Some(Cell { value: number, created, modified: revision, version: version + 1 });
        };
        match self {
            Write::Swap(key, seen) if state[*key].map_or(0, |cell| cell.modified) != *seen => return None,
            Write::Put(key) | Write::Swap(key, _) => put(&mut state[*key]),
            Write::Delete(keys) => state[keys.clone()].fill(None),
        }
        if !matches!(self, Write::Put(_)) {
            put(&mut state[SIGNATURE]);
        }
        Some(state)
    }
}

/// A call that has its answer.
#[derive(Debug)]
pub(super) struct Answer {
    /// Highest revision of the answers that had arrived before this call began.
    pub(super) floor: i64,
    pub(super) revision: i64,
    /// Number of writes that had begun when the answer arrived.
    pub(super) begun: usize,
    pub(super) outcome: Outcome,
}

#[derive(Debug)]
pub(super) enum Outcome {
    Read(Box<State>),
    /// The write with this number, and whether it was applied.
    Written(usize, bool),
}

/// A change of a key: its revision, its number, and its cell afterwards and before.
pub(super) type Event = (i64, usize, Option<Cell>, Option<Cell>);

/// What one response has told a watcher: these are all events of these keys in these revisions.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) keys: Range<usize>,
    pub(super) revisions: Range<i64>,
    pub(super) events: Vec<Event>,
}

#[derive(Default)]
pub(super) struct History {
    /// All writes that have begun, by their numbers.
    pub(super) writes: Vec<Write>,
    pub(super) answers: Vec<Answer>,
    pub(super) claims: Vec<Claim>,
    /// The state at each revision from 1 on.
    pub(super) states: Vec<State>,
    /// How often things have happened.
    pub(super) counts: BTreeMap<&'static str, usize>,
}

impl History {
    pub(super) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn state(&self, revision: i64) -> Result<&State> {
        let state = usize::try_from(revision - 1).ok().and_then(|at| self.states.get(at));
        Ok(state.ok_or(format!("revision {revision} was reported, but the final history lacks it"))?)
    }

    /// Returns the number of the write that made a revision.
    fn writer(&self, revision: i64) -> Result<usize> {
        let cell = self.state(revision)?.iter().flatten().find(|cell| cell.modified == revision);
        Ok(cell.ok_or(format!("no write made revision {revision}"))?.value)
    }

    pub(super) fn check(&self) -> Result<()> {
        // For each revision, the number of writes that must have begun before it existed.
        let mut needed = vec![0, 0];
        let mut applied = BTreeSet::new();
        for revision in 2..=self.states.len() as i64 {
            // The holders of leases write other keys. Each write with an answer must still be found below.
            if self.state(revision)? == self.state(revision - 1)? {
                needed.push(needed[needed.len() - 1]);
                continue;
            }
            let number = self.writer(revision)?;
            ensure!(applied.insert(number), "write {number} was applied again at revision {revision}");
            let write = self
                .writes
                .get(number)
                .ok_or(format!("revision {revision} has a value that was never written"))?;
            let (expected, found) =
                (write.apply(number, *self.state(revision - 1)?, revision), self.state(revision)?);
            ensure!(
                expected.as_ref() == Some(found),
                "revision {revision} is not the result of {write:?}: {found:?}"
            );
            needed.push(needed[needed.len() - 1].max(number + 1));
        }
        for answer in &self.answers {
            let Answer { floor, revision, begun, outcome } = answer;
            let state = self.state(*revision)?;
            let is_write = matches!(outcome, Outcome::Written(_, true));
            ensure!(
                *revision >= floor + i64::from(is_write),
                "not linearizable: an earlier answer was newer: {answer:?}"
            );
            ensure!(
                needed[*revision as usize] <= *begun,
                "not linearizable: it shows a later write: {answer:?}"
            );
            let fits = match outcome {
                Outcome::Read(read) => **read == *state,
                Outcome::Written(number, true) => self.writer(*revision)? == *number,
                Outcome::Written(number, false) => {
                    !applied.contains(number)
                        && self.writes[*number].apply(*number, *state, revision + 1).is_none()
                }
            };
            ensure!(fits, "an answer differs from the history: {answer:?} at {state:?}");
        }
        self.claims.iter().try_for_each(|claim| self.check_claim(claim))
    }

    fn check_claim(&self, claim: &Claim) -> Result<()> {
        let Claim { keys, revisions, events } = claim;
        ensure!(revisions.start <= revisions.end, "a watch has gone back: {claim:?}");
        let mut expected = Vec::new();
        for revision in revisions.clone() {
            let (before, after) = (self.state(revision - 1)?, self.state(revision)?);
            let changed = keys.clone().filter(|key| before[*key] != after[*key]);
            expected.extend(changed.map(|key| (revision, key, after[key], before[key])));
        }
        let first = (0..)
            .find(|at| expected.get(*at) != events.get(*at) || *at >= expected.len())
            .unwrap_or_default();
        let (missing, sent) = (expected.get(first), events.get(first));
        ensure!(
            missing == sent,
            "a watch of {keys:?} in {revisions:?} differs from the history: {sent:?} for {missing:?}"
        );
        Ok(())
    }
}
