//! Tells a caller promptly that it lost a grant or its session (L31).
//!
//! A gateway *listens* by registering a poll. The next loss sends one event to each of the session's polls
//! and removes them, and a gateway that is still waiting then listens again to find out what happened. A poll
//! has no deadline, because one that nobody waits for costs only an event that nobody receives.

use atomix_protocol::{InstanceId, SessionId};
use atomix_session::Context as EntryContext;
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::agent::Agent;
use super::session::{Delegate, MAX_POLLS, PollId};
use crate::wire::delegation::{Answer, Loss, wake_address};

/// The polls that are waiting for each session's next loss, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Listeners(#[serde(with = "crate::state::ordered")] OrdMap<SessionId, Vec<PollId>>);

impl Listeners {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add(&mut self, session: SessionId, poll: PollId) {
        let polls = self.0.entry(session).or_default();
        polls.retain(|other| *other != poll);
        if polls.len() >= MAX_POLLS {
            polls.remove(0);
        }
        polls.push(poll);
    }

    /// Wakes and removes the polls of a session.
    pub(super) fn wake(&mut self, cx: &mut EntryContext<'_>, session: SessionId) {
        if let Some(polls) = self.0.remove(&session) {
            let to = polls.into_iter().map(|PollId(gateway, number)| (gateway, wake_address(number)));
            cx.publish(to.collect(), Bytes::new());
        }
    }
}

fn lost_instances(session: &Delegate) -> impl Iterator<Item = InstanceId> {
    session.grants().filter(|(_, _, grant)| grant.loss.is_some()).map(|(instance, ..)| instance)
}

impl Agent<'_, '_> {
    /// Registers a poll for the session's next loss, and returns the recent losses.
    pub(super) fn listen(&mut self, poll: PollId) -> Answer {
        self.registry.state.delegations.listeners.add(self.id, poll);
        let mut losses = Vec::from_iter(self.session.grants().filter_map(|(_, name, grant)| {
            Some(Loss { number: grant.number, name: name.clone(), is_revoked: grant.loss?.is_revoked })
        }));
        losses.sort_unstable_by_key(|loss| loss.number);
        Answer::Losses(losses)
    }

    /// Runs `act`, and wakes the session's listeners if a grant was lost in the process.
    pub(super) fn noticing_losses<T>(&mut self, act: impl FnOnce(&mut Self) -> T) -> T {
        if !self.registry.state.delegations.listeners.0.contains_key(&self.id) {
            return act(self);
        }
        let earlier = Vec::from_iter(lost_instances(self.session));
        let result = act(self);
        if lost_instances(self.session).any(|instance| earlier.binary_search(&instance).is_err()) {
            self.registry.state.delegations.listeners.wake(self.cx, self.id);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use atomix_protocol::codec;

    use super::*;

    #[test]
    fn golden_bytes_of_the_latest_listeners_in_a_snapshot() {
        let mut listeners = Listeners::default();
        for number in (1..=9).chain([9]) {
            listeners.add(SessionId(3), PollId(SessionId(7), number));
        }
        let bytes = codec::to_bytes(&listeners);
        assert_eq!(bytes, vec![1_u8, 3, 8, 7, 2, 7, 3, 7, 4, 7, 5, 7, 6, 7, 7, 7, 8, 7, 9]);
        assert_eq!(codec::from_bytes::<Listeners>(&bytes).unwrap().0, listeners.0);
    }
}
