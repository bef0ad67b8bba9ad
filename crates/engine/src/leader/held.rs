//! Holds back responses and queries until every live session has acknowledged a write's confirmed events
//! (E6).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use atomix_protocol::client::ReplyHeader;
use atomix_protocol::{EntryNumber, SessionId};
use bytes::Bytes;

/// The held responses and queries, grouped by the entry number of the events that they are waiting for.
#[derive(Debug, Default)]
pub(crate) struct HeldReplies {
    by_index: BTreeMap<EntryNumber, Waiters>,
    /// The entry numbers that each session still has to acknowledge. Invariant: each entry number is in
    /// `by_index`, and adds one to `waits_for` there.
    by_session: BTreeMap<SessionId, BTreeSet<EntryNumber>>,
}

/// The response and queries that are waiting for the events of one log entry to be acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// The response to the command in that entry.
    pub(crate) reply: Option<(SessionId, ReplyHeader, Bytes)>,
    /// The numbers of the `Delivered` queries for that entry.
    pub(crate) reads: Vec<u64>,
    /// The number of sessions that haven't acknowledged the events yet.
    waits_for: usize,
}

impl HeldReplies {
    /// Returns the waiters for the events at `index`, which `sessions` still have to acknowledge. Returns
    /// `None` if there is nothing to wait for.
    pub(crate) fn hold(
        &mut self,
        index: EntryNumber,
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

    /// Records that a session acknowledged all events up to `through`. Removes and returns the waiters that
    /// no longer wait for any session.
    pub(crate) fn release(&mut self, session: SessionId, through: EntryNumber) -> Vec<Waiters> {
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
