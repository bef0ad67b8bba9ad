//! Submits a transaction's draft, and interprets the servers' decision.

use atomix_protocol::{HasEffect, Index};
use atomix_session::{Completion, NotDone, SessionError};
use bytes::Bytes;

use super::draft::{Draft, DraftCondition, DraftEffect};
use super::error::{Part, Refusal, TransactionError};
use super::failures::{decision_in, error_of_cause};
use super::targets::Request;
use crate::client::call::own_reply;
use crate::client::fencing::{FOREIGN_GUARD, is_foreign};
use crate::client::handle::delivered;
use crate::client::idempotency::Attempt;
use crate::client::meters::CallTimer;
use crate::error::ResourceError;
use crate::wire::transaction::{
    Cause, Commit, Condition, Effect, EncodedOperation, Expectation, Failure, Reading, entry_in,
};

/// The maximum number of times to resubmit a commit that failed only because a stored value was encoded
/// differently from the expected one. See `Draft::accept_equal_value`.
const MAX_COMPARISONS: usize = 64;

/// Upper bounds on what is added to a commit when it is submitted: an instance ID for each part, and an
/// envelope with a path and an idempotency key.
const INSTANCE_BYTES: usize = 10;
const ENVELOPE_BYTES: usize = 8 << 10;

/// A request that is in flight. The `Attempt` is set if the request has an idempotency key.
type Submitted = (Completion, Option<Attempt>);

impl Draft {
    /// Submits the draft immediately.
    ///
    /// Returns `None` if the draft contains only reads. No request is needed then, because the reads already
    /// reflect one consistent state (M8).
    pub(super) fn submit(&mut self) -> Result<Option<Submitted>, TransactionError> {
        if self.error.is_none() {
            self.reject_nested_commit()?;
            self.decline_foreign_guards()?;
            self.decline_lost_owners()?;
            self.protect_enclosing()?;
        }
        self.send()
    }

    fn decline_foreign_guards(&self) -> Result<(), TransactionError> {
        let is_other = |cluster| self.targets.session().is_some_and(|own| is_foreign(Some(cluster), &*own));
        match self.guard_clusters.iter().find(|(_, cluster)| is_other(*cluster)) {
            Some((part, _)) => Err(TransactionError::declined(part.clone(), FOREIGN_GUARD)),
            None => Ok(()),
        }
    }

    /// Rejects the commit if a write's handle belongs to a lost guard. If the transaction requires a guard,
    /// the servers decide instead, as they do for a fenced write.
    fn decline_lost_owners(&self) -> Result<(), ResourceError> {
        let is_fenced = self.conditions.iter().any(|condition| condition.part.is_guard());
        if is_fenced { Ok(()) } else { self.owners.check() }
    }

    fn send(&self) -> Result<Option<Submitted>, TransactionError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if self.effects.is_empty() && self.conditions.is_empty() {
            return Ok(None);
        }
        if self.targets.session().is_none() {
            let reason = "not done: a transaction can't contain only guards; add at least one operation on \
                a resource";
            return Err(ResourceError::Declined(reason.into()).into());
        }
        let reads = self.reads.seen().map(|(read, same)| Condition::Query(read.call.clone(), same.clone()));
        let conditions = reads.chain(self.conditions.iter().map(|draft| draft.condition.clone())).collect();
        let effect = |draft: &DraftEffect| Effect {
            call: draft.call.clone(),
            expectation: draft.expectation.clone(),
            wants_reply: draft.result.strong_count() > 0,
        };
        let request =
            if self.effects.is_empty() {
                Request::Reading(Reading { conditions, reads: Vec::new() })
            } else {
                Request::Commit(self.with_preferred(Commit {
                    conditions,
                    effects: self.effects.iter().map(effect).collect(),
                }))
            };
        let attempt = self.keyed.as_ref().filter(|_| !self.effects.is_empty()).map(|keyed| keyed.attempt());
        let completion = match &attempt {
            Some(attempt) => self.targets.submit_keyed(request, attempt),
            None => self.targets.submit(request, self.bytes),
        };
        self.nesting.writes.iter().for_each(|write| write.submitted());
        Ok(Some((completion, attempt)))
    }

    /// Returns `commit` with the preferred forms of its writes, unless they could make it too large.
    fn with_preferred(&self, commit: Commit) -> Commit {
        if self.effects.iter().all(|effect| effect.preferred.is_none()) {
            return commit;
        }
        let mut larger = commit.clone();
        for (effect, draft) in larger.effects.iter_mut().zip(&self.effects) {
            if let Some(preferred) = &draft.preferred {
                effect.call = preferred.clone();
            }
        }
        let parts = commit.conditions.len() + commit.effects.len();
        let bytes = larger.encode("").len() + parts * INSTANCE_BYTES + ENVELOPE_BYTES;
        let fits = self.targets.session().is_some_and(|session| bytes <= session.command_bytes());
        if fits { larger } else { commit }
    }

    /// Replaces each write that has an older form with that form. Returns whether there was any.
    fn use_older_forms(&mut self) -> bool {
        let mut has_changed = false;
        for effect in &mut self.effects {
            if let Some(older) = effect.older.take() {
                (effect.call.operation.number, effect.call.body) = older;
                effect.preferred = None;
                has_changed = true;
            }
        }
        has_changed
    }

    /// Waits for the outcome of [`Draft::submit`].
    pub(super) async fn finish(&mut self, submitted: Option<Submitted>) -> Result<Index, TransactionError> {
        let session = submitted.as_ref().and_then(|_| self.targets.session());
        let mut timer = session.map(|session| CallTimer::start(&session, "transaction")).unwrap_or_default();
        let result = self.await_decision(submitted).await;
        let effect = result.as_ref().map_or_else(HasEffect::effect, |_| atomix_protocol::Effect::Done);
        timer.stop(effect);
        self.nesting.writes.iter().for_each(|write| write.ended(effect));
        result
    }

    async fn await_decision(&mut self, mut submitted: Option<Submitted>) -> Result<Index, TransactionError> {
        let mut comparisons = 0;
        while let Some((completion, attempt)) = submitted {
            let outcome = match &attempt {
                Some(attempt) => attempt.settle(completion.await)?,
                None => completion.await,
            };
            let is_full = matches!(outcome, Err(SessionError::NotDone(NotDone::OverQuota | NotDone::Full)));
            if is_full && std::mem::take(&mut self.may_shrink) {
                self.effects.iter_mut().for_each(|effect| effect.preferred = None);
                submitted = self.send()?;
                continue;
            }
            if matches!(outcome, Err(SessionError::NotDone(NotDone::UnknownKind))) && self.use_older_forms() {
                submitted = self.send()?;
                continue;
            }
            let (index, decision) = decision_in(outcome, &self.targets, self.all_parts(), &self.effects)?;
            match decision {
                Ok(replies) => return self.complete(index, replies).await,
                Err(failure) if comparisons < MAX_COMPARISONS && self.accept_equal_value(&failure) => {
                    comparisons += 1;
                    submitted = self.send()?;
                }
                Err(Failure { cause: Cause::NotAllowed, .. }) if self.use_older_forms() => {
                    submitted = self.send()?;
                }
                Err(failure) => {
                    let error = self.error_of(failure);
                    if matches!(error, TransactionError::Failed(_, ResourceError::NotUnderstood { .. }))
                        && self.use_older_forms()
                    {
                        submitted = self.send()?;
                        continue;
                    }
                    self.reads.index = index;
                    self.reads.is_old = true;
                    return Err(self.diagnosed(error).await);
                }
            }
        }
        Ok(self.reads.index)
    }

    /// If a resource rejected a write, gives that resource's handle a chance to provide a better error
    /// message.
    async fn diagnosed(&mut self, mut error: TransactionError) -> TransactionError {
        if let TransactionError::Refused(part, refusal) = &mut error
            && let Some(diagnose) = part.path().and_then(|path| self.changes.get_mut(path)?.diagnose.take())
            && let Some(text) = diagnose(refusal).await
        {
            refusal.make_permanent(text);
        }
        error
    }

    /// Finishes a successful commit. Stores the results of the writes, and waits for event delivery if a
    /// write asked for that.
    async fn complete(
        &mut self,
        index: Index,
        replies: Vec<Option<Bytes>>,
    ) -> Result<Index, TransactionError> {
        for (effect, reply) in self.effects.iter().zip(replies) {
            if let Some((slot, reply)) = effect.result.upgrade().zip(reply) {
                let reply = self.own_reply(&effect.call, &reply).unwrap_or_default();
                slot.get_or_init(|| reply);
            }
        }
        if self.awaits_delivery
            && let Some(session) = self.targets.session()
        {
            delivered(&*session, self.targets.client(), index).await?;
        }
        Ok(index)
    }

    /// Returns the parts in the order in which they appear in the request.
    fn all_parts(&self) -> impl Iterator<Item = &Part> {
        let reads = self.reads.seen().map(|(read, _)| &read.part);
        let conditions = self.conditions.iter().map(|condition| &condition.part);
        reads.chain(conditions).chain(self.effects.iter().map(|effect| &effect.part))
    }

    fn own_reply(&self, call: &EncodedOperation, reply: &Bytes) -> Result<Bytes, ResourceError> {
        own_reply(reply, self.targets.of(call).kind, call.operation.number)
    }

    /// Checks whether a value condition failed only because the stored value is encoded differently. If so,
    /// updates the condition to expect the stored bytes and returns `true`.
    ///
    /// This can happen if another release of the application wrote the value, for example without a field
    /// that has a default. It may also have unknown fields, which a write to the same key must keep.
    fn accept_equal_value(&mut self, Failure { position, cause }: &Failure) -> bool {
        let position = position.checked_sub(self.reads.seen().count());
        if let Some(DraftCondition {
            condition: Condition::Query(_, Expectation::Value(expected)),
            reencode: Some(reencode),
            part,
        }) = position.and_then(|position| self.conditions.get_mut(position))
            && let Cause::Reply(reply) = cause
            && let Some((stored, _)) = entry_in(reply)
            && reencode(stored).is_some_and(|stored| Some(stored) == reencode(expected))
        {
            *expected = Bytes::copy_from_slice(stored);
            let (part, stored) = (part.clone(), expected.clone());
            self.carry_compared(&part, &stored);
            return true;
        }
        false
    }

    fn error_of(&self, Failure { position, cause }: Failure) -> TransactionError {
        let part = self.all_parts().nth(position);
        let (Some(part), Cause::Unmet | Cause::Reply(_)) = (part.cloned(), &cause) else {
            return error_of_cause(part, &cause);
        };
        let Some(position) = position.checked_sub(self.reads.seen().count()) else {
            return TransactionError::Conflict(part);
        };
        let effect =
            position.checked_sub(self.conditions.len()).and_then(|position| self.effects.get(position));
        let call = match (effect, self.conditions.get(position)) {
            (Some(effect), _) => Some(&effect.call),
            (_, Some(DraftCondition { condition: Condition::Query(query, _), .. })) => Some(query),
            _ => None,
        };
        let reply = match (call, &cause) {
            (Some(call), Cause::Reply(reply)) => self.own_reply(call, reply),
            _ => Ok(Bytes::new()),
        };
        match (reply, effect) {
            (Err(error), _) => TransactionError::Failed(part, error),
            (Ok(_), None) if let Some(refusal) = self.nesting.refusals.get(&position) => refusal.clone(),
            (Ok(_), None) => TransactionError::Unmet(part),
            (Ok(reply), Some(effect)) => {
                let refusal = Refusal::new((effect.explain)(&reply), effect.encoding, reply);
                TransactionError::Refused(part, refusal)
            }
        }
    }
}
