//! A workload in which an operator revokes grants and ends sessions, and some holders ignore the revocation.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use atomix_protocol::SessionId;
use atomix_resource::grant::Loss;
use atomix_resource::revocation::{Revocation, Revoked, end_session, revoke};

use super::{ELECTION, LOCK, Pass, READ_WRITE_LOCK, SEMAPHORE, SHARDS, User};
use crate::sim::workload::operation::SharedResource;

/// Probability that a pass revokes grants.
const REVOKES: f64 = 0.4;
/// Probability that a pass ends a session. It is low, because the other workloads need long sessions.
const ENDS: f64 = 0.08;
/// Probability that a holder keeps a revoked grant.
const IGNORES: f64 = 0.3;
/// Number of the latest sessions among which the operator chooses.
const RECENT: usize = 4;

impl User {
    /// Revokes grants or ends a session, as long as there are faults.
    pub(super) async fn intervene(&mut self) -> Pass {
        if self.results.lock().operators_rest {
            return Ok(());
        }
        let target = self.draw_session();
        if let Some(session) = target.filter(|_| self.random.chance(ENDS)) {
            end_session(&self.session, session).await?;
        } else if self.random.chance(REVOKES) {
            let selected = match target {
                Some(session) if self.random.chance(0.3) => Revocation::new().session(session),
                _ if self.random.chance(0.5) => Revocation::new().all(),
                _ => Revocation::new(),
            };
            self.revoke_somewhere(selected).await?;
        }
        Ok(())
    }

    /// Makes the own session known to other operators, and draws one of the latest others.
    fn draw_session(&mut self) -> Option<SessionId> {
        let own = self.session.id();
        let mut results = self.results.lock();
        results.sessions.insert(own);
        let others = results.sessions.iter().rev().copied().filter(|session| *session != own);
        self.random.pick(&Vec::from_iter(others.take(RECENT)))
    }

    /// Tries one resource after another, because few of them are held at a time.
    async fn revoke_somewhere(&mut self, mut revocation: Revocation) -> Pass {
        if self.random.chance(0.3) {
            let grace = self.random.below(self.settings.session_timeout.1);
            revocation = revocation.grace(Duration::from_micros(grace));
        }
        let shared = SharedResource::Lock(0).path();
        let mut paths = vec![shared.as_str()];
        if self.settings.demand.current {
            paths.extend([LOCK, READ_WRITE_LOCK, SEMAPHORE, ELECTION, SHARDS]);
        }
        let first = self.random.below(paths.len() as u64) as usize;
        paths.rotate_left(first);
        for path in paths {
            if let Revoked::Begun(handover) = revoke(&self.session, path, revocation).await? {
                self.briefly(handover.completed()).await;
                break;
            }
        }
        Ok(())
    }

    /// Sometimes keeps a grant that an operator has revoked, until the session has ended. Meanwhile the
    /// checks count the grant as held, as long as the session is valid.
    pub(super) async fn may_ignore(&mut self, loss: Option<Loss>) {
        if loss != Some(Loss::Revoked) || !self.random.chance(IGNORES) {
            return;
        }
        self.board.borrow_mut().ignored += 1;
        poll_fn(|_| if self.session.state().is_final() { Poll::Ready(()) } else { Poll::Pending }).await;
        self.board.borrow_mut().ignored -= 1;
    }
}
