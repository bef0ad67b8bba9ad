//! Runs on servers: lets a gateway's transaction complete the task of a delegated session (L31).

use std::collections::BTreeMap;

use atomix_protocol::SessionId;
use atomix_protocol::feature::Feature;
use atomix_session::Context as EntryContext;

use crate::server::registry::Registry;
use crate::state::context::Caller;
use crate::wire::transaction::Commit;

/// The session for which each effect of a transaction acts.
pub(crate) struct Actors {
    sender: SessionId,
    /// The takes of delegated sessions, by the positions of the effects that complete them.
    pub(super) takes: BTreeMap<usize, Caller>,
}

impl Actors {
    pub(crate) fn of(&self, effect: usize) -> SessionId {
        self.takes.get(&effect).map_or(self.sender, |take| take.session)
    }
}

impl Registry {
    /// Decodes the commit of an entry. While a server may be unable to decode it, no server does.
    pub(crate) fn decode_commit(&self, cx: &EntryContext<'_>, encoded: &[u8]) -> Option<Commit> {
        Commit::decode(encoded)
            .filter(|commit| !commit.acts_for_others() || self.is_on(cx, Feature::AbsentCallers))
    }

    /// Directs each effect that completes the task of a delegated session to the instance of its take. If the task
    /// is lost, the effect stays the sender's own. The sender has no such task, so the queue refuses it.
    pub(crate) fn redirect_completions(&self, sender: SessionId, commit: &mut Commit) -> Actors {
        let tokens = Vec::from_iter(commit.delegated_tokens());
        let effects = commit.effects.iter_mut().enumerate();
        let completions = effects.filter(|(_, effect)| self.completion_by(sender, effect).is_some());
        let mut takes = BTreeMap::new();
        for (token, (position, effect)) in tokens.into_iter().zip(completions) {
            let take =
                self.slot_of(sender, &effect.call).and_then(|slot| slot.machine.request_of_token(token));
            if let Some(take) = take.filter(|take| self.state.delegations.has_promised(*take)) {
                effect.call.operation.instance = take.instance;
                takes.insert(position, take);
            }
        }
        Actors { sender, takes }
    }
}
