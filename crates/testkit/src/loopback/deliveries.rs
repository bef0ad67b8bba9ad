//! Handles the `Delivered` query, with which a client waits until a command's events have been delivered.

use atomix_protocol::question::Delivered;
use atomix_protocol::{EntryNumber, SessionId};
use atomix_session::{Completion, NotDone, Outcome, SessionError};
use tokio::sync::oneshot;

use super::World;

/// A pending query that waits for the events at `index` to be delivered.
pub(super) struct Asked {
    session: SessionId,
    index: EntryNumber,
    answer: oneshot::Sender<Result<Outcome, SessionError>>,
}

impl World {
    /// Returns a future that completes once every session that must acknowledge the events at `index` has
    /// received them.
    pub(super) fn await_delivery(&mut self, session: SessionId, index: EntryNumber) -> Completion {
        let (answer, completion) = Completion::new();
        self.asked.push(Asked { session, index, answer });
        self.answer_delivered();
        completion
    }

    /// Responds to each pending query whose events were delivered, and fails those whose sessions have ended.
    pub(super) fn answer_delivered(&mut self) {
        for asked in std::mem::take(&mut self.asked) {
            let has_it = |receiver| self.clients[&receiver].delivered >= asked.index;
            // Ignore errors from `send`, because the caller may have dropped its future.
            if self.clients[&asked.session].state.borrow().is_final() {
                let _ = asked.answer.send(Err(SessionError::NotDone(NotDone::SessionEnded)));
            } else if self.table.awaited(asked.index).all(has_it) {
                let _ = asked.answer.send(Ok(Outcome {
                    index: self.table.applied_number().to_application(),
                    body: Delivered::answer(),
                }));
            } else {
                self.asked.push(asked);
            }
        }
    }
}
