//! Lets a gateway's transaction complete a task on behalf of the delegated session that holds it (L31).

use std::collections::BTreeMap;

use atomix_protocol::SessionId;
use atomix_protocol::feature::Feature;
use atomix_session::Context as EntryContext;

use crate::server::registry::Registry;
use crate::state::context::Caller;
use crate::wire::transaction::Commit;

/// Determines which session each of a transaction's writes is applied for.
pub(crate) struct Actors {
    sender: SessionId,
    /// The tasks that the transaction completes for delegated sessions. Each entry maps the position of the
    /// write that completes a task to the request that took the task.
    pub(super) takes: BTreeMap<usize, Caller>,
}

impl Actors {
    pub(crate) fn of(&self, effect: usize) -> SessionId {
        self.takes.get(&effect).map_or(self.sender, |take| take.session)
    }
}

impl Registry {
    /// Decodes a transaction from a log entry. A transaction that acts for other sessions counts as malformed
    /// until the `AbsentCallers` feature is enabled, because older servers can't decode it.
    pub(crate) fn decode_commit(&self, cx: &EntryContext<'_>, encoded: &[u8]) -> Option<Commit> {
        Commit::decode(encoded)
            .filter(|commit| !commit.acts_for_others() || self.is_on(cx, Feature::AbsentCallers))
    }

    /// Redirects each effect that completes a delegated session's task to the instance that took the task.
    ///
    /// If the task was lost, the effect is left unchanged. The queue then rejects it, because the sender
    /// doesn't hold that task.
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
