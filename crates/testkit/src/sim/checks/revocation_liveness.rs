//! [`Invariant::RevocationLiveness`]: once an operator revokes a grant or ends a session, the cluster
//! completes that action without any more help.

use crate::sim::checks::{Check, Invariant};
use crate::sim::nodes::client::Client;
use crate::sim::run::world::World;
use crate::sim::trace::Actor;

impl World {
    /// Each holder that ignores a revocation loses its session, and each expelled session ends.
    pub(crate) fn expect_revocations(&mut self) -> Check {
        // The longest grace period is a session timeout, and the expiry takes another one.
        let deadline = self.progress_deadline() + 2 * self.session_end();
        let ignores = |client: &&Client| {
            let is_ignoring = client.application.as_ref().is_some_and(|at| at.board.borrow().ignored > 0);
            is_ignoring && !client.is_over()
        };
        let problem = "a client keeps a revoked grant and its session";
        self.expect_none(Invariant::RevocationLiveness, deadline, problem, |world| {
            world.clients.iter().find(ignores).map(|client| Actor::Client(client.number))
        })?;
        let deadline = self.progress_deadline() + self.session_end();
        self.expect_none(Invariant::RevocationLiveness, deadline, "an expelled session stays open", |world| {
            let mut open = world.model.open.values().map(|open| open.session);
            open.find(|session| {
                world.model.sessions.get(session).is_some_and(|record| record.expelled_in.is_some())
            })
        })
    }
}
