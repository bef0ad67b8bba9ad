//! Read snapshots and reservations, which help transactions finish under heavy write traffic (M17).
//!
//! Both exist only in the memory of the server that handles the transaction's reads, and no replicated state
//! depends on them. A commit still checks all of its reads, so losing either one only costs time.

mod reservations;
mod snapshots;

use std::sync::{Mutex, MutexGuard, PoisonError};

use atomix_protocol::{ClusterTime, Index, InstanceId};
use atomix_session::{QueryContext, Sizes};
use bytes::Bytes;

use self::reservations::Reservations;
use self::snapshots::Snapshots;
use crate::server::registry::Registry;
use crate::wire::transaction::support::{Answer, Id, Note, SupportQuery};
use crate::wire::transaction::{Reading, encode_decision};

/// One server's read snapshots and reservations. They are behind a mutex because queries change them.
#[derive(Default)]
pub(crate) struct Support(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    last_number: u64,
    snapshots: Snapshots,
    reservations: Reservations,
}

/// A clone of the registry starts with no read snapshots or reservations.
impl Clone for Support {
    fn clone(&self) -> Self {
        Support::default()
    }
}

impl Support {
    /// Locks the mutex, and drops the reservations that expired by `now`.
    fn at(&self, now: ClusterTime) -> MutexGuard<'_, Kept> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.reservations.expire(now);
        kept
    }
}

impl Kept {
    fn next_id(&mut self, index: Index) -> Id {
        self.last_number += 1;
        Id { index, number: self.last_number }
    }
}

impl Registry {
    pub(crate) fn answer_support(&self, cx: &QueryContext<'_>, query: &SupportQuery) -> Bytes {
        let answer = match query {
            SupportQuery::TakeSnapshot(reading) => return self.answer_reading(cx, reading, true),
            SupportQuery::ReadSnapshot { snapshot, reads, must_be_current } => {
                match self.support.at(cx.time).snapshots.read(self, cx, *snapshot, reads, *must_be_current) {
                    Some(decision) => return encode_decision(&decision),
                    None => Answer::No,
                }
            }
            SupportQuery::Reserve { renews, reads, hold_ms } => {
                let mut kept = self.support.at(cx.time);
                let id = renews.unwrap_or_else(|| kept.next_id(cx.index));
                if kept.reservations.take(self, cx, id, reads, *hold_ms) {
                    Answer::Reservation(id)
                } else {
                    Answer::No
                }
            }
            SupportQuery::MayWrite(commands) => {
                if self.support.at(cx.time).reservations.allow(self, cx.session, commands) {
                    Answer::Yes
                } else {
                    Answer::No
                }
            }
            SupportQuery::End(id) => {
                let mut kept = self.support.at(cx.time);
                kept.snapshots.end(cx.session, *id);
                kept.reservations.end(cx.session, *id);
                Answer::Yes
            }
        };
        answer.encode()
    }

    /// Builds the `Note` that is appended to the results of a batch of reads, which tells the client about
    /// reservations and snapshots. If `takes_snapshot` is set, first tries to take a read snapshot.
    pub(super) fn note_for(&self, cx: &QueryContext<'_>, reading: &Reading, takes_snapshot: bool) -> Note {
        let mut kept = self.support.at(cx.time);
        let is_open = |resource| {
            let instances =
                (cx.session, resource, InstanceId(0))..=(cx.session, resource, InstanceId(u64::MAX));
            self.state.opened.range(instances).next().is_some()
        };
        let has_reservations = kept.reservations.resources().any(is_open);
        let id = takes_snapshot.then(|| kept.next_id(cx.index));
        Note { has_reservations, snapshot: id.filter(|id| kept.snapshots.take(self, cx, *id, reading)) }
    }

    /// Drops read snapshots that are too old or use too much memory. Call this before each change, with the
    /// length of the command that causes it.
    pub(crate) fn follow_change(&mut self, now: ClusterTime, command_bytes: usize) {
        let state_bytes = self.state_bytes();
        let kept = self.support.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        kept.snapshots.follow_change(now, state_bytes, command_bytes as u64, &mut self.state.garbage);
    }
}
