//! Expires keys at individual deadlines, using a single timer.

use std::time::Duration;

use atomix_protocol::ClusterTime;
use atomix_session::TimerId;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::state::context::Context;

/// The maximum number of keys that expire in one timer callback.
const PER_ENTRY: usize = 8;
/// No more keys expire in a log entry once it has published this many bytes of events.
const EVENT_BYTES_PER_ENTRY: usize = 256 << 10;

/// A set of keys that each expire at their own deadline, for use in a resource's state.
///
/// All keys share a single timer. In your timer callback, call [`Deadlines::next_due`] in a loop to get the
/// keys that have expired:
///
/// ```
/// use std::collections::BTreeMap;
/// use std::time::Duration;
///
/// use atomix_resource::parts::Deadlines;
/// use atomix_resource::{Context, TimerId};
///
/// struct Table {
///     reserved: BTreeMap<u32, String>,
///     until: Deadlines<u32>,
/// }
///
/// impl Table {
///     fn reserve(&mut self, cx: &mut Context<'_>, seat: u32, guest: String) {
///         self.reserved.insert(seat, guest);
///         self.until.set(cx, seat, Duration::from_secs(600));
///     }
///
///     fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
///         while let Some(seat) = self.until.next_due(cx, timer) {
///             self.reserved.remove(&seat);
///         }
///     }
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SnapshotForm<K>", into = "SnapshotForm<K>")]
pub struct Deadlines<K: Ord + Clone> {
    deadlines: OrdMap<K, ClusterTime>,
    /// The keys ordered by deadline. Invariant: derived from `deadlines`.
    by_time: OrdSet<(ClusterTime, K)>,
    /// The pending timer and its time. Invariant: that time is the earliest deadline.
    timer: Option<(TimerId, ClusterTime)>,
    /// The timer that just fired. It is cleared once `next_due` has returned `None` for that timer.
    fired: Option<TimerId>,
}

/// The serialized form of [`Deadlines`], which omits the derived `by_time`.
#[derive(Serialize, Deserialize)]
#[serde(bound(serialize = "K: Ord + Clone + Serialize", deserialize = "K: Ord + Clone + Deserialize<'de>"))]
#[serde(rename = "Written")]
struct SnapshotForm<K: Ord + Clone> {
    #[serde(with = "crate::state::ordered")]
    deadlines: OrdMap<K, ClusterTime>,
    timer: Option<(TimerId, ClusterTime)>,
    fired: Option<TimerId>,
}

impl<K: Ord + Clone> From<SnapshotForm<K>> for Deadlines<K> {
    fn from(SnapshotForm { deadlines, timer, fired }: SnapshotForm<K>) -> Self {
        let by_time = deadlines.iter().map(|(key, deadline)| (*deadline, key.clone())).collect();
        Deadlines { deadlines, by_time, timer, fired }
    }
}

impl<K: Ord + Clone> From<Deadlines<K>> for SnapshotForm<K> {
    fn from(Deadlines { deadlines, timer, fired, .. }: Deadlines<K>) -> Self {
        SnapshotForm { deadlines, timer, fired }
    }
}

impl<K: Ord + Clone> Default for Deadlines<K> {
    fn default() -> Self {
        Deadlines { deadlines: OrdMap::new(), by_time: OrdSet::new(), timer: None, fired: None }
    }
}

impl<K: Ord + Clone> Deadlines<K> {
    /// Makes `key` expire once `after` has elapsed, replacing any deadline that the key already had.
    pub fn set(&mut self, cx: &mut Context<'_>, key: K, after: Duration) {
        let deadline = cx.time().plus(after);
        if let Some(earlier) = self.deadlines.insert(key.clone(), deadline) {
            self.by_time.remove(&(earlier, key.clone()));
        }
        self.by_time.insert((deadline, key));
        self.set_timer(cx);
    }

    /// Removes the deadline of `key`, and returns whether the key had one.
    pub fn clear(&mut self, cx: &mut Context<'_>, key: &K) -> bool {
        let Some(deadline) = self.deadlines.remove(key) else { return false };
        self.by_time.remove(&(deadline, key.clone()));
        self.set_timer(cx);
        true
    }

    /// Removes all deadlines.
    pub fn clear_all(&mut self, cx: &mut Context<'_>) {
        self.deadlines.clear();
        self.by_time.clear();
        self.set_timer(cx);
    }

    /// Removes and returns the next key whose deadline has passed.
    ///
    /// Call this method from your timer callback until it returns `None`. It also returns `None` if `timer`
    /// doesn't belong to this `Deadlines`, so you can pass it every timer that fires.
    ///
    /// To avoid delaying commands, one timer callback handles at most 8 keys, and stops early once its log
    /// entry has published 256 KiB of events. If more keys are due, the timer fires again immediately, and
    /// the next entry continues with them.
    // Implements L11 of protocol/data-and-messaging.md.
    pub fn next_due(&mut self, cx: &mut Context<'_>, timer: TimerId) -> Option<K> {
        if self.timer.is_some_and(|(pending, _)| pending == timer) {
            self.timer = None;
            self.fired = Some(timer);
        }
        if self.fired != Some(timer) {
            return None;
        }
        let is_full = cx.work.deadlines >= PER_ENTRY || cx.event_bytes() >= EVENT_BYTES_PER_ENTRY;
        let due = self.by_time.get_min().filter(|(deadline, _)| !is_full && *deadline <= cx.time()).cloned();
        if let Some((_, key)) = &due {
            cx.work.deadlines += 1;
            self.by_time.remove_min();
            self.deadlines.remove(key);
        } else {
            self.fired = None;
        }
        self.set_timer(cx);
        due.map(|(_, key)| key)
    }

    /// Returns the time from `now` until `key` expires, or `None` if the key has no deadline.
    ///
    /// The result is zero if the deadline has already passed.
    #[must_use]
    pub fn remaining(&self, key: &K, now: ClusterTime) -> Option<Duration> {
        self.deadlines.get(key).map(|deadline| Duration::from_millis(deadline.0.saturating_sub(now.0)))
    }

    /// Returns the number of keys with a deadline.
    #[must_use]
    pub fn len(&self) -> usize {
        self.deadlines.len()
    }

    /// Returns `true` if there are no deadlines.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.deadlines.is_empty()
    }

    /// Sets or moves the timer so that it fires at the earliest deadline, or cancels it if there are no
    /// deadlines.
    fn set_timer(&mut self, cx: &mut Context<'_>) {
        let earliest = self.by_time.get_min().map(|(deadline, _)| *deadline);
        if self.timer.map(|(_, time)| time) == earliest {
            return;
        }
        if let Some((timer, _)) = self.timer {
            cx.cancel_timer(timer);
        }
        self.timer = earliest.map(|time| (cx.set_timer(time), time));
    }
}
