//! Waits for a delegated session's next loss by long polling.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use atomix::resource::delegation::{self, Action, Answer, Wakes};
use tokio::time::{Instant, timeout_at};

use super::{Contact, RECONNECTION, SessionRequest, kinds, unexpected};
use crate::holding::grant::LostGrant;
use crate::holding::refusals;
use crate::problem::{Problem, Result};

impl SessionRequest {
    /// Returns the session's recent losses as soon as one of them isn't `known`, or when the wait is over.
    pub(in crate::holding) async fn losses(
        &self,
        known: &BTreeSet<u64>,
        wait: Duration,
    ) -> Result<Vec<LostGrant>> {
        let shared = &self.caller.shared;
        let end = Instant::now() + wait.min(shared.limits.wait_time);
        let contact = self.contact().await?;
        let mut is_stopping = shared.is_stopping.subscribe();
        tokio::select! {
            biased;
            losses = contact.listen(known, end) => losses,
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => Err(Problem::stopping()),
            () = contact.is_lost(self.leader_timeout().max(RECONNECTION)) => Err(refusals::unconfirmed()),
        }
    }
}

impl Contact<'_> {
    async fn listen(&self, known: &BTreeSet<u64>, end: Instant) -> Result<Vec<LostGrant>> {
        delegation::check_listening(&*self.session).await?;
        let number = self.session_request.caller.shared.sessions.next_poll.fetch_add(1, Ordering::Relaxed);
        let wakes = Wakes::of_listener(self.session.clone(), number);
        loop {
            let Answer::Losses(losses) = self.send("", Action::Listen(number)).await?.answer else {
                return Err(unexpected());
            };
            let losses = Vec::from_iter(losses.into_iter().filter_map(kinds::describe_loss));
            let has_news = losses.iter().any(|loss| !known.contains(&loss.grant));
            if has_news || timeout_at(end, wakes.next()).await.is_err() {
                return Ok(losses);
            }
        }
    }
}
