//! Queries that wait until events have been delivered.

use atomix_protocol::question::Delivered;
use atomix_protocol::{Index, SessionId};
use atomix_session::{Completion, NotDone, Outcome, SessionError};
use tokio::sync::oneshot;

use super::World;

/// A query that waits until the events of an index have been delivered.
pub(super) struct Asked {
    session: SessionId,
    index: Index,
    answer: oneshot::Sender<Result<Outcome, SessionError>>,
}

impl World {
    /// Completes when all live sessions have received the events of this index.
    pub(super) fn await_delivery(&mut self, session: SessionId, index: Index) -> Completion {
        let (answer, completion) = Completion::new();
        self.asked.push(Asked { session, index, answer });
        self.answer_delivered();
        completion
    }

    /// Answers the queries whose events have been delivered, and the queries of ended sessions.
    pub(super) fn answer_delivered(&mut self) {
        for asked in std::mem::take(&mut self.asked) {
            let has_it = |receiver| self.clients[&receiver].delivered >= asked.index;
            // The caller may have dropped its future.
            if self.clients[&asked.session].state.borrow().is_final() {
                let _ = asked.answer.send(Err(SessionError::NotDone(NotDone::SessionEnded)));
            } else if self.table.awaited(asked.index).all(has_it) {
                let _ = asked
                    .answer
                    .send(Ok(Outcome { index: self.table.applied().0, body: Delivered::answer() }));
            } else {
                self.asked.push(asked);
            }
        }
    }
}
