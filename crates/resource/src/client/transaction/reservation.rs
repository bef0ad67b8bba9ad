//! Reservations for transaction closures (M17).
//!
//! After repeated conflicts, a closure reserves the keys that it reads. Other closures wait for the
//! reservation to end before they commit a write to those keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::draft::Draft;
use super::error::Part;
use super::targets::{Lease, Request};
use crate::client::retry::pause_after_conflict;
use crate::wire::transaction::EncodedOperation;
use crate::wire::transaction::support::{Answer, MAX_RESERVATION, SupportQuery};

/// A closure makes this many attempts without a reservation, then this many with one, and so on. The
/// alternation keeps a closure from blocking others indefinitely if it keeps conflicting with plain writes.
const ATTEMPTS_PER_PHASE: u32 = 3;
const MIN_RESERVATION: Duration = Duration::from_millis(500);
/// A reservation lasts for the duration of the last attempt multiplied by this factor. The result is clamped
/// between `MIN_RESERVATION` and `MAX_RESERVATION`.
const RESERVATION_FACTOR: u32 = 4;
/// The maximum length of the first pause when polling for another closure's reservation to end. The actual
/// pause is random.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
/// The maximum number of times that `FIRST_PAUSE` is doubled.
const MAX_DOUBLINGS: u32 = 5;

/// One closure's reservation, and the resources that it should cover.
#[derive(Default)]
pub(super) struct Reservation {
    held: Option<Lease>,
    /// The paths of the resources that the closure writes to or has had a conflict on.
    paths: BTreeSet<Arc<str>>,
}

impl Reservation {
    pub(super) fn end(&mut self) {
        self.held = None;
    }

    /// Takes, renews or ends the reservation, depending on the number of `conflicts` so far. Returns `true`
    /// if the next attempt has a reservation.
    pub(super) async fn follow_conflict(
        &mut self,
        draft: &mut Draft,
        part: Option<&Part>,
        conflicts: u32,
        attempt: Duration,
    ) -> bool {
        self.paths.extend(part.and_then(Part::path).map(Arc::from));
        self.paths.extend(
            draft.changes.iter().filter(|(_, changes)| changes.has_effects).map(|(path, _)| path.clone()),
        );
        if (conflicts / ATTEMPTS_PER_PHASE).is_multiple_of(2) || draft.reads.note.is_none() {
            self.end();
            return false;
        }
        let is_needed = |read: &&EncodedOperation| self.paths.contains(&draft.targets.of(read).path);
        let query = SupportQuery::Reserve {
            renews: self.held.as_ref().map(|held| held.id),
            reads: draft.reads.calls().filter(is_needed).cloned().collect(),
            hold_ms: attempt
                .saturating_mul(RESERVATION_FACTOR)
                .clamp(MIN_RESERVATION, MAX_RESERVATION)
                .as_millis() as u32,
        };
        match (ask_until_allowed(draft, query).await, draft.targets.session()) {
            (Some(Answer::Reservation(id)), _) if self.held.as_ref().is_some_and(|held| held.id == id) => {}
            (Some(Answer::Reservation(id)), Some(session)) => self.held = Some(Lease { id, session }),
            _ => self.end(),
        }
        // Other clients may have written while we waited for the reservation, so the cached replies may be
        // stale.
        draft.reads.is_old = true;
        self.held.is_some()
    }

    /// Waits until the draft's writes no longer overlap another closure's reservation, for at most
    /// `MAX_RESERVATION`. A closure that has its own reservation never waits.
    pub(super) async fn wait_for_reservations(&self, draft: &mut Draft) {
        let may_disturb =
            draft.reads.note.is_some_and(|note| note.has_reservations) && !draft.effects.is_empty();
        if may_disturb && self.held.is_none() && draft.error.is_none() {
            let commands = draft.effects.iter().map(|effect| effect.call.clone()).collect();
            ask_until_allowed(draft, SupportQuery::MayWrite(commands)).await;
        }
    }
}

/// Repeats `query` while the server responds with [`Answer::No`], for at most `MAX_RESERVATION`.
///
/// Returns `None` on a timeout or an error. The closure then continues anyway, and its next request will
/// report any persistent error.
async fn ask_until_allowed(draft: &mut Draft, query: SupportQuery) -> Option<Answer> {
    let clock = draft.targets.clock()?;
    let give_up = clock.now() + MAX_RESERVATION;
    let mut questions = 0;
    while clock.now() < give_up {
        let outcome = draft.targets.submit(Request::Support(query.clone()), draft.bytes).await.ok()?;
        match Answer::decode(&outcome.body)? {
            Answer::No => {
                pause_after_conflict(&*clock, FIRST_PAUSE, MAX_DOUBLINGS.min(questions), outcome.index.0)
                    .await
            }
            answer => return Some(answer),
        }
        questions += 1;
    }
    None
}
