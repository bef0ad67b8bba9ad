//! Replies and queries that wait until sessions acknowledge the events of an atomic write.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::client::ReplyHeader;
use atomix_protocol::{Index, SessionId};
use bytes::Bytes;

/// Replies and queries that wait until sessions acknowledge the events of an index.
#[derive(Debug, Default)]
pub(crate) struct HeldReplies {
    by_index: BTreeMap<Index, Waiters>,
    /// The indexes that each session has not acknowledged. Invariant: each is in `by_index`, and counts once
    /// in its `waits_for`.
    by_session: BTreeMap<SessionId, BTreeSet<Index>>,
}

/// What waits until the events of one index are acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// The reply of that index.
    pub(crate) reply: Option<(SessionId, ReplyHeader, Bytes)>,
    /// Queries that ask whether the events have arrived.
    pub(crate) reads: Vec<u64>,
    /// Number of sessions that have not acknowledged the events.
    waits_for: usize,
}

impl HeldReplies {
    /// Returns what waits for the events of an index, or `None` if no session is left to acknowledge them.
    pub(crate) fn hold(
        &mut self,
        index: Index,
        sessions: impl Iterator<Item = SessionId>,
    ) -> Option<&mut Waiters> {
        match self.by_index.entry(index) {
            Entry::Occupied(held) => Some(held.into_mut()),
            Entry::Vacant(place) => {
                let mut held = Waiters::default();
                for session in sessions {
                    self.by_session.entry(session).or_default().insert(index);
                    held.waits_for += 1;
                }
                if held.waits_for == 0 {
                    return None;
                }
                Some(place.insert(held))
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_index.is_empty()
    }

    /// Notes that a session has acknowledged all events through `through`. Returns what waits for no other
    /// session.
    pub(crate) fn release(&mut self, session: SessionId, through: Index) -> Vec<Waiters> {
        let Some(indexes) = self.by_session.get_mut(&session) else {
            return Vec::new();
        };
        let later = indexes.split_off(&through.next());
        let released = core::mem::replace(indexes, later);
        if indexes.is_empty() {
            self.by_session.remove(&session);
        }
        let mut ready = Vec::new();
        for index in released {
            let Entry::Occupied(mut held) = self.by_index.entry(index) else { continue };
            held.get_mut().waits_for -= 1;
            if held.get().waits_for == 0 {
                ready.push(held.remove());
            }
        }
        ready
    }
}
