//! The calls that are waiting for permits, in one first-come, first-served line for each bucket.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use atomix_resource::{Caller, ClusterTime, Index, InstanceId, Sequence, SessionId, ordered};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::rate_limiter::op::{Call, Digest};
use crate::rate_limiter::rate::Rate;

/// The name of a bucket, and the index of the log entry in which a call joined its line.
type Place = (Digest, Index);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Line {
    /// The total cost of the calls.
    cost: u128,
    /// The time at which the first call can be served.
    turn: ClusterTime,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "SnapshotForm")]
pub(super) struct Lines {
    #[serde(with = "ordered")]
    calls: OrdMap<Place, (Caller, Call)>,
    /// Invariant: between operations, has exactly the buckets that have a waiting call.
    #[serde(with = "ordered")]
    lines: OrdMap<Digest, Line>,
    /// Invariant: derived from `calls`.
    #[serde(skip)]
    places: OrdMap<Caller, Place>,
    /// Invariant: derived from `lines`.
    #[serde(skip)]
    by_turn: OrdSet<(ClusterTime, Digest)>,
}

#[derive(Deserialize)]
struct SnapshotForm {
    #[serde(with = "ordered")]
    calls: OrdMap<Place, (Caller, Call)>,
    #[serde(with = "ordered")]
    lines: OrdMap<Digest, Line>,
}

impl From<SnapshotForm> for Lines {
    fn from(SnapshotForm { calls, lines }: SnapshotForm) -> Self {
        let places = calls.iter().map(|(place, (caller, _))| (*caller, *place)).collect();
        let by_turn = lines.iter().map(|(key, line)| (line.turn, *key)).collect();
        Lines { calls, lines, places, by_turn }
    }
}

fn places_in(names: RangeInclusive<Digest>) -> RangeInclusive<Place> {
    (*names.start(), Index::ZERO)..=(*names.end(), Index(u64::MAX))
}

impl Lines {
    /// Adds a call to the line of the bucket `name`. You must then call [`Lines::plan`].
    pub(super) fn join(&mut self, name: Digest, index: Index, caller: Caller, call: Call) {
        self.calls.insert((name, index), (caller, call));
        self.places.insert(caller, (name, index));
        let line = self.lines.entry(name).or_default();
        line.cost = line.cost.saturating_add(call.cost.into());
    }

    /// Removes a call if it is waiting, and returns the name of its line. You must then call [`Lines::plan`].
    pub(super) fn leave(&mut self, caller: Caller) -> Option<Digest> {
        let place @ (name, _) = self.places.remove(&caller)?;
        let (_, call) = self.calls.remove(&place)?;
        if let Some(line) = self.lines.get_mut(&name) {
            line.cost = line.cost.saturating_sub(call.cost.into());
        }
        Some(name)
    }

    /// Raises the rates of a line's calls to at least `rate`, and returns whether any of them was lower. You
    /// must then call [`Lines::plan`].
    pub(super) fn hurry(&mut self, name: Digest, rate: Rate) -> bool {
        if !self.lines.contains_key(&name) {
            return false;
        }
        // Each call hurried those ahead of it, so the slowest calls are at the end.
        let line = self.calls.range(places_in(name..=name)).rev();
        let slower = line.take_while(|(_, (_, call))| call.rate.at_least(rate) != call.rate);
        let slower = Vec::from_iter(slower.map(|(place, _)| *place));
        for place in &slower {
            if let Some((_, call)) = self.calls.get_mut(place) {
                call.rate = call.rate.at_least(rate);
            }
        }
        !slower.is_empty()
    }

    /// Moves the calls that are waiting for a key's shared bucket to the lines of their periods, and returns
    /// whether there were any. You must then call [`Lines::plan`] for each of the key's lines.
    pub(super) fn split(&mut self, key: Digest) -> bool {
        if !self.lines.contains_key(&key) {
            return false;
        }
        let line = self.calls.range(places_in(key..=key)).rev();
        let mut later_rates = BTreeMap::new();
        for (index, (caller, call)) in Vec::from_iter(line.map(|((_, index), waiting)| (*index, *waiting))) {
            let rate = later_rates.entry(call.bucket()).or_insert(call.rate);
            *rate = call.rate.at_least(*rate);
            self.leave(caller);
            self.join(call.bucket(), index, caller, Call { rate: *rate, ..call });
        }
        true
    }

    /// Sets the time of a line's next turn to what `turn_of` returns for its first call, or removes the line
    /// if it is empty.
    pub(super) fn plan(&mut self, name: Digest, turn_of: impl FnOnce(Call) -> ClusterTime) {
        let Some(line) = self.lines.remove(&name) else { return };
        self.by_turn.remove(&(line.turn, name));
        if let Some((_, call)) = self.first(name) {
            let turn = turn_of(call);
            self.lines.insert(name, Line { turn, ..line });
            self.by_turn.insert((turn, name));
        }
    }

    pub(super) fn first(&self, name: Digest) -> Option<(Caller, Call)> {
        self.calls_in(name..=name).next()
    }

    pub(super) fn calls_in(&self, names: RangeInclusive<Digest>) -> impl Iterator<Item = (Caller, Call)> {
        self.calls.range(places_in(names)).map(|(_, waiting)| *waiting)
    }

    /// Returns the names of the lines that exist among `names`.
    pub(super) fn among(&self, names: RangeInclusive<Digest>) -> Vec<Digest> {
        self.lines.range(names).map(|(name, _)| *name).collect()
    }

    /// Returns one of a session's waiting calls.
    pub(super) fn any_of(&self, session: SessionId) -> Option<Caller> {
        let lowest = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        self.places.range(lowest..).next().map(|(caller, _)| *caller).filter(|it| it.session == session)
    }

    /// Returns the earliest turn, and the name of its line.
    pub(super) fn next_turn(&self) -> Option<(ClusterTime, Digest)> {
        self.by_turn.get_min().copied()
    }

    /// Returns the total cost of the calls in a line.
    pub(super) fn cost(&self, name: Digest) -> u128 {
        self.lines.get(&name).map_or(0, |line| line.cost)
    }

    /// Returns each waiting call, with the index of the log entry in which it joined its line.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Index, Caller, Call)> {
        self.calls.iter().map(|((_, index), (caller, call))| (*index, *caller, *call))
    }

    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }
}
