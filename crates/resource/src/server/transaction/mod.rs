//! The server side of transactions: serves their reads, checks their conditions, and applies either all of
//! their effects or none (M7).

mod delegated;
pub(crate) mod support;

use std::collections::BTreeMap;

use atomix_protocol::envelope::OperationStatus;
use atomix_protocol::feature::Feature;
use atomix_protocol::stop::stop_reason;
use atomix_protocol::{Sequence, SessionId};
use atomix_session::{Context as EntryContext, QueryContext as EntryQueryContext};
use bytes::Bytes;

use self::delegated::Actors;
use crate::encoding::Encoding;
use crate::server::registry::digest::has_digests;
use crate::server::registry::journal::Command;
use crate::server::registry::state::Slot;
use crate::server::registry::stopped::{guarded, reason};
use crate::server::registry::{QUERY_PANICKED, Registry};
use crate::state::context::Caller;
use crate::state::fencing::TokenCheck;
use crate::state::operation::Reply;
use crate::wire::fencing::{FencingToken, token_in};
use crate::wire::transaction::{
    CHANGED_BYTES, Cause, Commit, Condition, Decision, Effect, EncodedOperation, Expectation, Failure, LEVEL,
    READ_BYTES, RESULT_BYTES, Reading, encode_decision,
};

/// The response bytes that a transaction may still use, and the cause to report if it exceeds them.
pub(super) struct Budget {
    left: usize,
    cause: Cause,
}

impl Budget {
    fn of_reads() -> Self {
        Budget { left: READ_BYTES, cause: Cause::ReadTooMuch }
    }

    pub(super) fn of_results() -> Self {
        Budget { left: RESULT_BYTES, cause: Cause::ResultsTooLarge }
    }

    pub(super) fn spend(&mut self, reply: Bytes) -> Result<Bytes, Cause> {
        self.left = self.left.checked_sub(reply.len()).ok_or_else(|| self.cause.clone())?;
        Ok(reply)
    }
}

/// Returns the cause of failure for an unexpected response, including the response unless it is too large.
fn unexpected(reply: Bytes) -> Cause {
    if reply.len() <= RESULT_BYTES { Cause::Reply(reply) } else { Cause::Unmet }
}

impl Registry {
    /// Applies an encoded [`Commit`].
    pub(crate) fn apply_transaction(
        &mut self,
        cx: &mut EntryContext<'_>,
        session: SessionId,
        commit: &[u8],
    ) -> Bytes {
        let Some(mut commit) = self.decode_commit(cx, commit) else {
            return Reply::refused(OperationStatus::Malformed).into_bytes();
        };
        let mut checked = self.check(&cx.for_query(session), &commit.conditions, &mut Budget::of_reads());
        self.trace_conditions(cx, session, &commit, checked.as_ref().err());
        if let Err(failure) = &mut checked {
            self.stop_after_panic(cx, session, &commit, failure);
        }
        let actors = self.redirect_completions(session, &mut commit);
        let decision = checked.and_then(|()| self.apply_all_or_none(cx, &actors, &commit));
        if decision.is_ok() {
            for take in actors.takes.into_values() {
                self.retire_completed(cx, take);
            }
        }
        encode_decision(&decision)
    }

    /// Responds to a batch of a transaction's reads, all from the current state. If `takes_snapshot` is set,
    /// the server tries to keep that state for later reads.
    pub(crate) fn answer_reading(
        &self,
        cx: &EntryQueryContext<'_>,
        reading: &Reading,
        takes_snapshot: bool,
    ) -> Bytes {
        if !self.offers(Feature::Transactions) || cx.level(LEVEL) == 0 {
            return Reply::refused(OperationStatus::Malformed).into_bytes();
        }
        let mut reads = Budget::of_reads();
        let mut results = Budget::of_results();
        let mut changes = Budget { left: CHANGED_BYTES, ..Budget::of_results() };
        let mut decision: Decision = self.check(cx, &reading.conditions, &mut reads).and_then(|()| {
            let mut read = |query, known: &Option<Expectation>| {
                let reply = self.evaluate(cx, query, &mut reads)?;
                match known {
                    None => results.spend(reply).map(Some),
                    Some(known) if known.is_met_by(&reply) => Ok(None),
                    Some(_) => Ok(Some(changes.spend(reply).unwrap_or_default())),
                }
            };
            let all = (reading.conditions.len()..).zip(&reading.reads);
            all.map(|(position, (query, known))| {
                read(query, known).map_err(|cause| Failure { position, cause })
            })
            .collect()
        });
        if let Ok(replies) = &mut decision {
            replies.push(Some(self.note_for(cx, reading, takes_snapshot).encode()));
        }
        encode_decision(&decision)
    }

    /// Returns whether the leader may log an encoded [`Commit`].
    pub(crate) fn admits_transaction(&self, session: SessionId, commit: &[u8]) -> bool {
        let admits = |command: &EncodedOperation| {
            let kind = self.slot_of(session, command).and_then(|slot| self.kinds.get(slot.kind));
            kind.is_none_or(|kind| (kind.admits)(Some(command.operation.number), &command.body))
        };
        Commit::decode(commit).is_some_and(|commit| commit.commands().all(admits))
    }

    /// If a write completes an earlier request, such as the request that took a task, returns that request.
    /// Returns `None` if the transaction could still commit after the completion failed.
    pub(crate) fn completion_by(&self, session: SessionId, effect: &Effect) -> Option<Caller> {
        let EncodedOperation { operation, body } = &effect.call;
        let kind = self.kinds.get(self.slot_of(session, &effect.call)?.kind)?;
        let sequence = (kind.completed_request)(operation.number, body)?;
        let is_required = effect.expectation == Expectation::done(&[true.into()]);
        is_required.then_some(Caller { session, instance: operation.instance, sequence })
    }

    pub(crate) fn slot_of(&self, session: SessionId, call: &EncodedOperation) -> Option<&Slot> {
        self.state.resources.get(&self.state.instance_of(session, call.operation.instance)?)
    }

    /// Rejects an operation that isn't allowed in transactions. An operation without a resource is let
    /// through, so that it fails with its usual response.
    fn allow(&self, session: SessionId, call: &EncodedOperation) -> Result<(), Cause> {
        let kind = self.slot_of(session, call).and_then(|slot| self.kinds.get(slot.kind));
        let is_allowed = kind.is_none_or(|kind| kind.is_for_transactions(call.operation.number));
        if is_allowed { Ok(()) } else { Err(Cause::NotAllowed) }
    }

    fn evaluate(
        &self,
        cx: &EntryQueryContext<'_>,
        query: &EncodedOperation,
        reads: &mut Budget,
    ) -> Result<Bytes, Cause> {
        self.allow(cx.session, query)?;
        reads.spend(self.answer(cx, query.operation, &query.body).into_bytes())
    }

    fn is_granted(&self, token: FencingToken, session: SessionId, request: Sequence) -> bool {
        let Some(slot) = self.state.resources.get(&token.lock) else { return false };
        let grants = guarded(|| slot.machine.revocable_grants(Some(session))).ok().flatten();
        let wanted = (session, request, token.token);
        grants.into_iter().flatten().any(|(caller, token)| (caller.session, caller.sequence, token) == wanted)
    }

    fn check(
        &self,
        cx: &EntryQueryContext<'_>,
        conditions: &[Condition],
        reads: &mut Budget,
    ) -> Result<(), Failure> {
        let mut check = |condition: &Condition| match condition {
            Condition::Held(token) if self.state.is_held(*token) => Ok(()),
            Condition::Granted(token, session, request) if self.is_granted(*token, *session, *request) => {
                Ok(())
            }
            Condition::Held(_) | Condition::Granted(..) => Err(Cause::Unmet),
            // The write that completes the task checks this condition instead, because it can distinguish a
            // deleted queue from a lost task.
            Condition::Delegated(_) => Ok(()),
            Condition::Query(query, expectation) => {
                let reply = self.evaluate(cx, query, reads)?;
                // Include the actual response if the client needs it. The client may have to compare the
                // value using the application's type, or to report an error status.
                let is_needed = matches!(expectation, Expectation::Value(_))
                    || reply.first() != Some(&(OperationStatus::Ok as u8));
                match expectation.is_met_by(&reply) {
                    true => Ok(()),
                    false if is_needed => Err(unexpected(reply)),
                    false => Err(Cause::Unmet),
                }
            }
        };
        let mut all = conditions.iter().enumerate();
        all.try_for_each(|(position, condition)| {
            check(condition).map_err(|cause| Failure { position, cause })
        })
    }

    /// Stops a resource whose query panicked while it was checked as a condition (M5).
    ///
    /// Otherwise, a newer build that doesn't panic would apply the effects when it replayed this entry, and
    /// no server would notice the divergence.
    fn stop_after_panic(
        &mut self,
        cx: &EntryContext<'_>,
        session: SessionId,
        commit: &Commit,
        failure: &mut Failure,
    ) {
        if let Some(Condition::Query(query, _)) = commit.conditions.get(failure.position)
            && let Cause::Reply(reply) = &failure.cause
            && let Some(text) = stop_reason(reply)
            && let Some(resource) = self.state.instance_of(session, query.operation.instance)
            && !self.state.stopped.contains_key(&resource)
        {
            let reason = reason(cx.index(), text.strip_prefix(QUERY_PANICKED).unwrap_or(&text));
            failure.cause = Cause::Reply(Reply::stopped(&reason).into_bytes());
            self.state.stop(cx, resource, Some(cx.index()), false, reason);
        }
    }

    /// Adds the outcome of the conditions to the digest of each custom resource that they check (M6).
    ///
    /// If such a resource responded differently on different servers, the transaction could commit on only
    /// some of them. Every resource in the transaction could then diverge.
    fn trace_conditions(
        &mut self,
        cx: &EntryContext<'_>,
        session: SessionId,
        commit: &Commit,
        failure: Option<&Failure>,
    ) {
        let result = failure.map_or(u64::MAX, |failure| failure.position as u64).to_le_bytes();
        for condition in &commit.conditions {
            let resource = match condition {
                Condition::Query(query, _) => self.state.instance_of(session, query.operation.instance),
                Condition::Held(token) | Condition::Granted(token, ..) => Some(token.lock),
                Condition::Delegated(_) => None,
            };
            if let Some(resource) = resource
                && self.state.resources.get(&resource).is_some_and(|slot| has_digests(cx, slot.kind))
            {
                self.state.digester.note_effects(cx.index(), resource, &result);
            }
        }
    }

    fn apply_all_or_none(&mut self, cx: &mut EntryContext<'_>, actors: &Actors, commit: &Commit) -> Decision {
        let held = commit.conditions.iter().filter_map(|condition| match condition {
            Condition::Held(token) => Some(*token),
            Condition::Query(..) | Condition::Granted(..) | Condition::Delegated(_) => None,
        });
        let held: Vec<_> = held.collect();
        if self.is_on(cx, Feature::TaskQueues) {
            let effects = commit.effects.iter().enumerate();
            let completions = effects.filter_map(|(at, effect)| self.completion_by(actors.of(at), effect));
            self.state.completions = completions.collect();
        }
        let savepoint = cx.savepoint();
        let timers = self.state.timers.clone();
        let tokens = self.state.tokens.clone();
        let mut savepoints = BTreeMap::new();
        let mut results = Budget::of_results();
        let apply = |(position, effect): (usize, &Effect)| {
            let session = actors.of(position - commit.conditions.len());
            let resource = self.state.instance_of(session, effect.call.operation.instance);
            let first_change = resource.filter(|resource| !savepoints.contains_key(resource));
            savepoints.extend(first_change.map(|resource| (resource, self.state.savepoint(resource))));
            self.apply_effect(cx, session, effect, &held, &mut results).map_err(|cause| {
                if let Some(resource) =
                    first_change.filter(|_| self.has_only_checked(session, &effect.call, &cause))
                {
                    savepoints.remove(&resource);
                }
                Failure { position, cause }
            })
        };
        let decision: Decision = (commit.conditions.len()..).zip(&commit.effects).map(apply).collect();
        self.state.completions.clear();
        if decision.is_err() {
            for savepoint in savepoints.into_values().flatten() {
                self.state.return_to(cx, savepoint);
            }
            self.state.timers = timers;
            self.state.tokens = tokens;
            cx.undo(savepoint);
        }
        decision
    }

    /// Returns whether a command failed the transaction by returning `Err`, and is declared as
    /// `checks_first`. Such a command changed nothing, so it doesn't need to be undone.
    fn has_only_checked(&self, session: SessionId, call: &EncodedOperation, cause: &Cause) -> bool {
        let (Cause::Reply(reply), Some(slot)) = (cause, self.slot_of(session, call)) else { return false };
        let error: &[u8] = match slot.machine.encoding() {
            Encoding::Postcard => &[1],
            // The start of a map whose only key is `Err`.
            Encoding::SelfDescribing => b"\x81\xa3Err",
        };
        let declares =
            self.kinds.get(slot.kind).is_some_and(|kind| kind.checks_first.contains(&call.operation.number));
        declares && Expectation::done(error).is_met_by(reply)
    }

    /// Applies one effect. `held` lists the fencing tokens that the conditions already checked.
    fn apply_effect(
        &mut self,
        cx: &mut EntryContext<'_>,
        session: SessionId,
        Effect { call, expectation, wants_reply }: &Effect,
        held: &[FencingToken],
        results: &mut Budget,
    ) -> Result<Option<Bytes>, Cause> {
        self.allow(session, call)?;
        // If the conditions already checked a fenced operation's token, pass that result on. The resource
        // then records the token, which older clients rely on.
        let slot = if held.is_empty() { None } else { self.slot_of(session, call) };
        let token = slot.and_then(|slot| token_in(slot.machine.encoding(), &call.body));
        let checked = token.filter(|token| held.contains(token)).map(TokenCheck::passed);
        let caller = Caller { session, instance: call.operation.instance, sequence: cx.sequence() };
        let command = Command { caller, number: call.operation.number, body: call.body.clone(), checked };
        let reply = self.run_command(cx, &command, Some(expectation)).into_bytes();
        if !expectation.is_met_by(&reply) {
            return Err(unexpected(reply));
        }
        if cx.exceeds_a_frame() {
            return Err(Cause::EventsTooLarge);
        }
        if *wants_reply { results.spend(reply).map(Some) } else { Ok(None) }
    }
}
