//! Searches for an order of calls that explains a recorded history.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};
use std::fmt::Write;
use std::rc::Rc;

use super::history::{Call, History, Outcome, Role, Watch};
use super::table::{ALL_KEYS, Change, Table};

/// Maximum number of states that the search visits. A history that has an order needs about as many as it has calls.
const MAX_STATES: usize = 300_000;
/// The search tries other orders of this many calls before it assumes that an unknown call was done. After
/// many unknown calls, one cost can lead it astray, so it starts again with the next.
const COSTS_OF_UNKNOWN: [i64; 3] = [6, 40, 1];

/// The result of an order of some calls.
#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    /// Position of the next call in each lane.
    next: Vec<usize>,
    table: Table,
    /// The registered watches, each with the number of its events that this order explains.
    watches: Vec<(usize, usize)>,
}

/// Panics if no order explains the history.
pub(super) fn check(history: &History) {
    let mut failure = String::new();
    for cost in COSTS_OF_UNKNOWN {
        match search(history, cost) {
            Ok(()) => return,
            Err(description) => failure = description,
        }
    }
    panic!("{failure}");
}

fn search(history: &History, cost_of_unknown: i64) -> Result<(), String> {
    let first = State { next: vec![0; history.lanes.len()], table: Table::default(), watches: Vec::new() };
    let mut states = vec![Rc::new(first)];
    let mut known = HashSet::new();
    // The most promising state comes first: score, place in `states`, lane of its last call if that is
    // unknown.
    let mut open = BinaryHeap::from([(0, 0, None)]);
    let mut furthest = (0, Reverse(0));
    while let Some((score, place, unknown_lane)) = open.pop()
        && states.len() < MAX_STATES
    {
        let state = states[place].clone();
        let deadline = state.deadline(history);
        let are_events_left = state.watches.iter().any(|(id, seen)| *seen < history.watches[*id].seen.len());
        if deadline == u64::MAX && !are_events_left {
            return Ok(());
        }
        furthest = furthest.max((deadline, Reverse(place)));
        for (lane, outcome, next) in state.successors(history, deadline) {
            let next = Rc::new(next);
            if known.insert(next.clone()) {
                open.push(match outcome {
                    Outcome::Done(_) => (score + 1, states.len(), None),
                    // The calls of a burst mostly share their fate.
                    _ if unknown_lane == Some(lane) => (score, states.len(), Some(lane)),
                    _ => (score - cost_of_unknown, states.len(), Some(lane)),
                });
                states.push(next);
            }
        }
    }
    let verdict = if open.is_empty() { "no order explains the calls" } else { "the search found no order" };
    Err(format!("{verdict}; the longest attempt ends with\n{}", states[furthest.1.0].describe(history)))
}

impl State {
    /// Returns the earliest end of a call that has succeeded and is not in the order yet.
    fn deadline(&self, history: &History) -> u64 {
        let end = |call: &Call| if let Outcome::Done(end) = call.outcome { Some(end) } else { None };
        let lanes = history.lanes.iter().zip(&self.next);
        lanes.filter_map(|(calls, next)| calls[*next..].iter().find_map(end)).min().unwrap_or(u64::MAX)
    }

    /// Returns the states after each call that can come next.
    fn successors(&self, history: &History, deadline: u64) -> Vec<(usize, Outcome, State)> {
        let mut successors = Vec::new();
        for (lane, calls) in history.lanes.iter().enumerate() {
            let mut skips_unknown = false;
            for (position, call) in calls.iter().enumerate().skip(self.next[lane]) {
                if call.outcome == Outcome::NotDone {
                    continue;
                }
                let next = if call.began < deadline { self.after(history, lane, position) } else { None };
                let next = next.map(|next| (lane, call.outcome, next));
                if call.outcome == Outcome::Unknown {
                    successors.extend(next.filter(|(.., next)| next.table != self.table));
                    skips_unknown = true;
                    continue;
                }
                // A read that fits now rules out no other order.
                if call.role == Role::Read && !skips_unknown && next.is_some() {
                    return next.into_iter().collect();
                }
                successors.extend(next);
                break;
            }
        }
        successors
    }

    /// Applies a call. Returns `None` if its reply or an event contradicts the history.
    fn after(&self, history: &History, lane: usize, position: usize) -> Option<State> {
        let call = &history.lanes[lane][position];
        let mut state = self.clone();
        if !(call.apply)(&mut state.table) {
            return None;
        }
        for (keys, change) in std::mem::take(&mut state.table.changes) {
            for (id, seen) in &mut state.watches {
                let watch = &history.watches[*id];
                let is_concerned = keys.iter().any(|key| watch.keys.contains(key));
                match watch.seen.get(*seen) {
                    Some(event) if reports(*event, change) && may_get(watch, is_concerned, change) => {
                        *seen += 1
                    }
                    _ if !is_concerned => {}
                    None if self.next[watch.lane] > watch.complete_through => {}
                    _ => return None,
                }
            }
        }
        state.next[lane] = position + 1;
        if let Role::Watch(id) = call.role {
            match history.watches[id].seen.first() {
                Some(Change::Variable(item)) if *item != state.table.get(0) => return None,
                Some(Change::Variable(_)) => state.watches.push((id, 1)),
                _ => state.watches.push((id, 0)),
            }
            state.watches.sort_unstable();
        }
        state.watches.retain(|(id, seen)| {
            let watch = &history.watches[*id];
            *seen < watch.seen.len() || state.next[watch.lane] <= watch.complete_through
        });
        Some(state)
    }

    fn describe(&self, history: &History) -> String {
        let mut text = format!("{:?}\n", self.table.entries(..));
        for (calls, next) in history.lanes.iter().zip(&self.next) {
            for call in calls[*next..].iter().filter(|call| call.outcome != Outcome::NotDone).take(2) {
                let _ = writeln!(text, "  next call: {}", call.text);
            }
        }
        for (id, seen) in &self.watches {
            let Watch { keys, seen: events, .. } = &history.watches[*id];
            let _ = writeln!(text, "  next event of the watch of {keys:?}: {:?}", events.get(*seen));
        }
        text
    }
}

fn reports(event: Change, change: Change) -> bool {
    matches!((event, change), (Change::Variable(item), Change::Entry(_, new)) if item == new)
        || event == change
}

/// A watch of a range can report a clearing although the range was empty.
fn may_get(watch: &Watch, is_concerned: bool, change: Change) -> bool {
    let is_range = watch.keys != ALL_KEYS && watch.keys.end - watch.keys.start > 1;
    is_concerned || is_range && change == Change::Cleared
}
