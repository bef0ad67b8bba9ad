//! The calls that are waiting for permits, in one first-come, first-served line for each key.

use atomix_resource::{Caller, ClusterTime, Index, InstanceId, Sequence, SessionId, ordered};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::rate_limiter::op::{Call, Digest};

/// A key, and the index of the log entry in which a call joined its line.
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
    /// Invariant: between operations, has exactly the keys that have a waiting call.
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

impl Lines {
    /// Adds a call to the end of its line. You must then call [`Lines::plan`].
    pub(super) fn join(&mut self, index: Index, caller: Caller, call: Call) {
        self.calls.insert((call.key, index), (caller, call));
        self.places.insert(caller, (call.key, index));
        let line = self.lines.entry(call.key).or_default();
        line.cost = line.cost.saturating_add(call.cost.into());
    }

    /// Removes a call if it is waiting, and returns its key. You must then call [`Lines::plan`].
    pub(super) fn leave(&mut self, caller: Caller) -> Option<Digest> {
        let place @ (key, _) = self.places.remove(&caller)?;
        let (_, call) = self.calls.remove(&place)?;
        if let Some(line) = self.lines.get_mut(&key) {
            line.cost = line.cost.saturating_sub(call.cost.into());
        }
        Some(key)
    }

    /// Sets the time of a line's next turn to what `turn_of` returns for its first call, or removes the line
    /// if it is empty.
    pub(super) fn plan(&mut self, key: Digest, turn_of: impl FnOnce(Call) -> ClusterTime) {
        let Some(line) = self.lines.remove(&key) else { return };
        self.by_turn.remove(&(line.turn, key));
        if let Some((_, call)) = self.first(key) {
            let turn = turn_of(call);
            self.lines.insert(key, Line { turn, ..line });
            self.by_turn.insert((turn, key));
        }
    }

    pub(super) fn first(&self, key: Digest) -> Option<(Caller, Call)> {
        self.line(key).next()
    }

    pub(super) fn line(&self, key: Digest) -> impl Iterator<Item = (Caller, Call)> {
        self.calls.range((key, Index::ZERO)..=(key, Index(u64::MAX))).map(|(_, waiting)| *waiting)
    }

    /// Returns one of a session's waiting calls.
    pub(super) fn any_of(&self, session: SessionId) -> Option<Caller> {
        let lowest = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        self.places.range(lowest..).next().map(|(caller, _)| *caller).filter(|it| it.session == session)
    }

    /// Returns the earliest turn, and the key of its line.
    pub(super) fn next_turn(&self) -> Option<(ClusterTime, Digest)> {
        self.by_turn.get_min().copied()
    }

    /// Returns the total cost of the calls in a key's line.
    pub(super) fn cost(&self, key: Digest) -> u128 {
        self.lines.get(&key).map_or(0, |line| line.cost)
    }

    /// Returns each waiting call, with the index of the log entry in which it joined its line.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Index, Caller, Call)> {
        self.calls.iter().map(|((_, index), (caller, call))| (*index, *caller, *call))
    }

    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }
}
