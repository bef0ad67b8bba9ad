//! Lets a shard member poll for the shards that it must start and stop (L31).
//!
//! A membership and each of its shards are separate holdings, so a shard is promised, revoked and released
//! just like a lock. The poll only reports what the session holds and what it may claim. It is safe to repeat
//! through any gateway, because a lost response leaves nothing that the next one doesn't report.

use atomix_protocol::SessionId;

use super::Agent;
use crate::server::delegation::session::{Holding, MAX_POLLS, PollId, Stage};
use crate::wire::delegation::{Answer, Name, Poll};

impl Agent<'_, '_> {
    /// Renews the session, and reports what the resource offers to the grant with this name. If the poll
    /// waits, it is woken at the session's next event.
    pub(super) fn watch(&mut self, name: &Name, gateway: SessionId, poll: Poll) -> Answer {
        // Renew first, because that notices whether the grant was lost.
        let renewal = self.renew();
        let Some(instance) = self.session.find(name) else { return Answer::Watched(renewal, None) };
        if let Some(Holding { stage: Stage::Promised(promised), .. }) =
            self.session.holdings.get_mut(&instance)
            && poll.wait_ms > 0
        {
            let id = PollId(gateway, poll.number);
            promised.watchers.retain(|other| *other != id);
            if promised.watchers.len() >= MAX_POLLS {
                promised.watchers.remove(0);
            }
            promised.watchers.push(id);
        }
        let offers = self.slot(instance).and_then(|slot| slot.machine.offers(self.caller(instance)));
        Answer::Watched(renewal, offers)
    }

    /// Wakes and forgets the polls that are watching any of the session's grants.
    pub(in crate::server::delegation) fn wake_watchers(&mut self) {
        for holding in self.session.holdings.values_mut().filter(|it| it.promised().is_some()) {
            holding.wake(self.cx);
            if let Stage::Promised(promised) = &mut holding.stage {
                promised.watchers.clear();
            }
        }
    }
}
