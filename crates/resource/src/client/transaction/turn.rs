//! Runs on clients: a closure takes a turn after repeated conflicts, and waits for the turns of others (M17).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::draft::Draft;
use super::error::Part;
use super::targets::{Lease, Request};
use crate::client::retry::pause_after_conflict;
use crate::wire::transaction::EncodedOperation;
use crate::wire::transaction::support::{Answer, MAX_TURN, SupportQuery};

/// A closure makes this many attempts without a turn, as many with one, and so on. So a closure that plain
/// writes keep disturbing does not hold up the other closures all the time.
const ATTEMPTS_PER_PHASE: u32 = 3;
const MIN_TURN: Duration = Duration::from_millis(500);
/// A turn lasts this many times as long as the last attempt.
const TURN_FACTOR: u32 = 4;
/// First pause between two questions about a turn.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
/// Maximum number of times that this pause doubles.
const MAX_DOUBLINGS: u32 = 5;

/// The turn of one closure, and what the closure needs it for.
#[derive(Default)]
pub(super) struct Turn {
    held: Option<Lease>,
    /// The resources that the closure writes, or at which it has had a conflict.
    paths: BTreeSet<Arc<str>>,
}

impl Turn {
    pub(super) fn end(&mut self) {
        self.held = None;
    }

    /// Takes, renews or ends the turn after this many conflicts. Returns whether the next attempt has it.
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
        let query = SupportQuery::TakeTurn {
            renews: self.held.as_ref().map(|held| held.id),
            reads: draft.reads.calls().filter(is_needed).cloned().collect(),
            hold_ms: attempt.saturating_mul(TURN_FACTOR).clamp(MIN_TURN, MAX_TURN).as_millis() as u32,
        };
        match (ask_until_allowed(draft, query).await, draft.targets.session()) {
            (Some(Answer::Turn(id)), _) if self.held.as_ref().is_some_and(|held| held.id == id) => {}
            (Some(Answer::Turn(id)), Some(session)) => self.held = Some(Lease { id, session }),
            _ => self.end(),
        }
        // Others may have written until now.
        draft.reads.is_old = true;
        self.held.is_some()
    }

    /// Waits until the effects of a draft disturb no closure that has a turn. A holder never waits.
    pub(super) async fn wait_for_reservations(&self, draft: &mut Draft) {
        let may_disturb = draft.reads.note.is_some_and(|note| note.has_turns) && !draft.effects.is_empty();
        if may_disturb && self.held.is_none() && draft.error.is_none() {
            let commands = draft.effects.iter().map(|effect| effect.call.clone()).collect();
            ask_until_allowed(draft, SupportQuery::MayWrite(commands)).await;
        }
    }
}

/// Repeats a query while the server answers [`Answer::No`], for the time of the longest turn. After an error,
/// the closure goes on, and its next request shows whether it can.
async fn ask_until_allowed(draft: &mut Draft, query: SupportQuery) -> Option<Answer> {
    let clock = draft.targets.clock()?;
    let give_up = clock.now() + MAX_TURN;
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
