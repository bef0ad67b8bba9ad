//! Implements `StateMachine` for the registry, by dispatching each request, timer and ended session to the
//! code that handles it.

use std::any::Any;
use std::io::Read;
use std::time::Duration;

use atomix_protocol::client::EndReason;
use atomix_protocol::envelope::{self, Envelope, OperationStatus};
use atomix_protocol::expulsion::Expulsion;
use atomix_protocol::feature::Feature;
use atomix_protocol::overview::ListParticipants;
use atomix_protocol::question::List;
use atomix_protocol::{ClusterTime, Index, InstanceId, SessionId, codec};
use atomix_session::{
    Access, Context as EntryContext, Digests, KindLevel, QueryContext as EntryQueryContext,
    ResourceParticipants, RestoreError, Sizes, Slice, SnapshotSource, StandIn, StateMachine, TimerId,
};
use bytes::Bytes;

use super::Registry;
use super::machine::Kind;
use super::stand_in::RegistryStandIn;
use super::state::State;
use super::stopped::Notification;
use crate::server::transaction::support::Support;
use crate::state::audit_log;
use crate::state::operation::Reply;
use crate::state::resource::{is_user_defined, kind_name};
use crate::wire::fencing as wire;
use crate::wire::grant::Wait;
use crate::wire::path::is_valid_path;
use crate::wire::request::{Query, Request};
use crate::wire::transaction::Commit;

/// The maximum number of steps in one slice of a session's cleanup. Each step notifies one resource or
/// removes one instance.
const STEPS_PER_SLICE: usize = 128;

fn malformed() -> Bytes {
    Reply::refused(OperationStatus::Malformed).into_bytes()
}

impl Registry {
    /// Returns the type of the resource that an instance refers to, if that is a custom type.
    fn custom_kind_of(&self, session: SessionId, instance: InstanceId) -> Option<&Kind> {
        let slot = self.state.resources.get(&self.state.instance_of(session, instance)?)?;
        is_user_defined(slot.kind).then(|| self.kinds.get(slot.kind))?
    }

    /// Does a bounded amount (a *slice*) of the cleanup for an ended session. Returns `Slice::More` if the
    /// cleanup must continue in another slice.
    fn clean_up(&mut self, cx: &mut EntryContext<'_>, session: SessionId) -> Slice {
        if cx.is_closing() {
            self.note_closing(session);
        }
        self.state.revocations.session_ended(cx.index(), session);
        // From now on, `Context::has_ended` returns `true` for this session in every resource.
        let mut cleaned = self.state.ending.get(&session).copied().flatten();
        self.state.ending.insert(session, cleaned);
        self.end_delegation(cx, session);
        for _ in 0..STEPS_PER_SLICE {
            let Some((resource, instance)) = self.state.first_opened(session) else {
                self.state.ending.remove(&session);
                return Slice::Done;
            };
            // Each resource is first told that the session ended. Only then are the session's instances of
            // that resource removed.
            if cleaned == Some(resource) {
                self.state.remove_instance(instance);
                continue;
            }
            if self.state.notify(cx, resource, Notification::End(session)) == Slice::More {
                return Slice::More;
            }
            cleaned = Some(resource);
            self.state.ending.insert(session, cleaned);
        }
        Slice::More
    }
}

impl StateMachine for Registry {
    fn apply(&mut self, cx: &mut EntryContext<'_>, command: &Bytes) -> Bytes {
        let Some(session) = cx.session() else {
            return Reply::refused(OperationStatus::UnknownInstance).into_bytes();
        };
        self.state.idempotency.expire(cx.time());
        self.follow_change(cx.time(), command.len());
        let reply = match Request::decode(command) {
            Request::Operation { operation, body, is_marked } => {
                self.apply_operation(cx, session, operation, &body, is_marked)
            }
            Request::Open { open, is_marked } => self.apply_open(cx, session, open, is_marked),
            Request::Delete(delete) => {
                let reply = self.delete(cx, &delete);
                cx.intervene(audit_log::deletion(session, delete, reply));
                codec::to_bytes(&reply)
            }
            Request::Resume(resume) => {
                let reply = self.resume(cx, &resume);
                cx.intervene(audit_log::resumption(session, resume.path, reply));
                reply.map_or_else(malformed, |reply| codec::to_bytes(&reply))
            }
            Request::AnnounceFencing(_) if self.is_on(cx, Feature::Fencing) => self.state.announce_fencing(),
            Request::AnnounceRemovals(_) if self.is_on(cx, Feature::Unwritten) => self.announce_removals(),
            Request::Order(open) if self.is_on(cx, Feature::Revocations) => {
                self.state.apply_order(cx, session, &open)
            }
            Request::Commit(open) if self.is_on(cx, Feature::Transactions) && is_valid_path(&open.path) => {
                self.apply_transaction(cx, session, &open.configuration)
            }
            Request::Keyed(open) if self.is_on(cx, Feature::IdempotencyKeys) && is_valid_path(&open.path) => {
                self.apply_keyed(cx, session, &open)
            }
            Request::Delegation(command) if self.offers_delegation(cx, &command) => {
                self.apply_delegation(cx, session, *command).encode()
            }
            // If the feature for one of these requests isn't enabled, treat it as an ordinary open request.
            // Servers that don't have the feature do the same, so all servers reject it with the same
            // response.
            Request::AnnounceFencing(open)
            | Request::AnnounceRemovals(open)
            | Request::Order(open)
            | Request::Commit(open)
            | Request::Keyed(open) => codec::to_bytes(&self.open(cx, session, &open)),
            Request::Delegation(_) | Request::Query(_) | Request::Malformed => malformed(),
        };
        self.follow_events(cx);
        reply
    }

    fn query(&self, cx: &EntryQueryContext<'_>, query: &Bytes) -> Bytes {
        let unknown = || Reply::refused(OperationStatus::UnknownOperation);
        let query = match Request::decode(query) {
            Request::Operation { operation, body, .. } => {
                return self.answer_or(cx, operation, &body, |_, _| unknown()).into_bytes();
            }
            Request::Query(query) => query,
            _ => return malformed(),
        };
        self.state.last_call.clear();
        match query {
            Query::Exists(path) => {
                let found = self.state.paths.get(path.as_str());
                let slot = found.and_then(|resource| self.state.resources.get(resource));
                codec::to_bytes(&slot.map(|slot| kind_name(slot.kind)))
            }
            Query::Reading(reading)
                if reading.queries().any(|query| self.is_query_unsupported(cx, query.operation)) =>
            {
                unknown().into_bytes()
            }
            Query::Reading(reading) => self.answer_reading(cx, &reading, false),
            Query::Support(query)
                if query.calls().any(|call| self.is_query_unsupported(cx, call.operation)) =>
            {
                unknown().into_bytes()
            }
            Query::Support(query) => self.answer_support(cx, &query),
            Query::List(list) => List::answer(&self.state.list(&list)),
            Query::Progress(progress) => self.state.progress(&progress),
            Query::Sizes(list) => self.state.list_sizes(&list).encode(),
            Query::Troubles(find) => self.state.answer_troubles(&find, cx.time),
            Query::Delivered | Query::Kind | Query::Sessions | Query::Participants(_) => malformed(),
        }
    }

    fn admits(&self, session: SessionId, command: &Bytes) -> bool {
        // Built-in types admit every operation, so don't spend time decoding those.
        let instance = Envelope::instance(command);
        let custom_kind = instance.and_then(|instance| self.custom_kind_of(session, instance));
        if instance.is_some() && custom_kind.is_none() {
            return true;
        }
        match Request::decode(command) {
            Request::Operation { operation, body, .. } => custom_kind.is_none_or(|kind| {
                let (number, body) = wire::innermost(operation.number, body);
                (kind.admits)(Some(number), &body)
            }),
            Request::Open { open, .. } => match self.kinds.get(open.kind.as_str()) {
                Some(kind) => (kind.admits)(None, &open.configuration),
                None => !self.is_only_a_level(&open.kind),
            },
            Request::Commit(open) => self.admits_transaction(session, &open.configuration),
            Request::Keyed(open) => self.admits_keyed(session, &open.configuration),
            Request::Delete(_)
            | Request::Resume(_)
            | Request::AnnounceFencing(_)
            | Request::AnnounceRemovals(_)
            | Request::Order(_)
            | Request::Delegation(_)
            | Request::Query(_)
            | Request::Malformed => true,
        }
    }

    fn may_be_large(&self, session: SessionId, command: &Bytes) -> bool {
        let resource = Envelope::instance(command).and_then(|it| self.state.instance_of(session, it));
        let slot = resource.and_then(|resource| self.state.resources.get(&resource));
        slot.and_then(|slot| self.kinds.get(slot.kind)).is_some_and(|kind| kind.has_large_commands)
    }

    fn serves_readers(&self, command: &Bytes) -> bool {
        match Request::decode(command) {
            Request::Operation { operation: envelope::Operation { instance, number }, .. } => {
                let resource = self.state.instances.get(&instance).map(|instance| instance.resource);
                let slot = resource.and_then(|resource| self.state.resources.get(&resource));
                slot.is_some_and(|slot| self.closes(slot.kind, number))
            }
            Request::Open { .. }
            | Request::AnnounceFencing(_)
            | Request::AnnounceRemovals(_)
            | Request::Order(_) => true,
            Request::Delete(_)
            | Request::Resume(_)
            | Request::Commit(_)
            | Request::Keyed(_)
            | Request::Delegation(_)
            | Request::Query(_)
            | Request::Malformed => false,
        }
    }

    fn wait_limit(&self, session: SessionId, command: &Bytes) -> Option<Duration> {
        let Request::Operation { operation, body, .. } = Request::decode(command) else { return None };
        let slot = self.state.resources.get(&self.state.instance_of(session, operation.instance)?)?;
        match (self.kinds.get(slot.kind)?.wait_of)(operation.number, &body)? {
            Wait::No => Some(Duration::ZERO),
            Wait::Milliseconds(limit) => Some(Duration::from_millis(limit)),
            Wait::Forever => None,
        }
    }

    fn session_ended(&mut self, cx: &mut EntryContext<'_>, session: SessionId) -> Slice {
        let slice = self.clean_up(cx, session);
        self.follow_events(cx);
        slice
    }

    fn timer_fired(&mut self, cx: &mut EntryContext<'_>, timer: TimerId) {
        self.follow_change(cx.time(), 0);
        self.state.delegations.excuse_stall(cx.time());
        self.state.end_grace(cx, timer);
        // Ignore a timer that has no resource or whose resource was deleted. This is safe because every
        // server ignores the same timers.
        if let Some(resource) = self.state.timers.remove(&timer) {
            self.state.notify(cx, resource, Notification::Timer(timer));
        }
        self.sweep_delegations(cx, timer);
        self.follow_events(cx);
    }

    fn last_delegated_request(&self, session: SessionId) -> Option<ClusterTime> {
        self.state.delegations.last_request(session)
    }

    fn path_of(&self, session: SessionId, request: &Bytes) -> Option<String> {
        let path_at = |operation: envelope::Operation| {
            let resource = self.state.instance_of(session, operation.instance)?;
            Some(self.state.resources.get(&resource)?.path.to_string())
        };
        match Request::decode(request) {
            Request::Operation { operation, .. } => path_at(operation),
            Request::Open { open, .. } | Request::Keyed(open) => Some(open.path),
            Request::Commit(open) => {
                path_at(Commit::decode(&open.configuration)?.commands().next()?.operation)
            }
            Request::Query(Query::Reading(reading)) => path_at(reading.queries().next()?.operation),
            Request::Delegation(command) => command.path().map(Into::into),
            _ => None,
        }
    }

    fn take_ended_session(&mut self) -> Option<(SessionId, EndReason)> {
        self.state.delegations.take_ended()
    }

    fn leader_changed(&mut self, cx: &mut EntryContext<'_>) {
        self.postpone_delegations(cx);
        if self.is_on(cx, Feature::LeaderChanges) {
            self.note_leader(cx);
        }
    }

    fn kinds(&self) -> Vec<KindLevel> {
        self.kinds.values().map(|kind| KindLevel { kind: kind.name.into(), level: kind.level }).collect()
    }

    fn further_levels(&self) -> Vec<KindLevel> {
        self.revisions_and_features()
    }

    fn needs(&self, session: SessionId, command: &Bytes) -> Vec<KindLevel> {
        self.levels_of(session, &Request::decode(command))
    }

    fn uses(&self, kind: &str) -> bool {
        self.state.resources.values().any(|slot| slot.kind == kind)
    }

    fn participants(
        &self,
        query: &ListParticipants,
    ) -> Box<dyn Iterator<Item = ResourceParticipants<'_>> + '_> {
        self.state.participants(query)
    }

    fn expulsion(&self, session: SessionId) -> Option<Expulsion> {
        self.state.revocations.expulsion(session)
    }

    fn access(&self) -> Option<&dyn Access> {
        Some(self)
    }

    fn sizes(&self) -> Option<&dyn Sizes> {
        Some(self)
    }

    fn sizes_mut(&mut self) -> Option<&mut dyn Sizes> {
        Some(self)
    }

    fn digests(&mut self) -> Option<&mut dyn Digests> {
        Some(self)
    }

    fn stand_in(&self) -> Option<Box<dyn StandIn>> {
        Some(Box::new(RegistryStandIn::of(self)))
    }

    /// Assigns a command to a category, so that the leader can learn how long such commands take.
    ///
    /// An operation on a custom resource is categorized by its resource type and number. A transaction uses
    /// the category of its first such operation or, if it has none, the base-2 logarithm of its length.
    fn timed_operation(&self, session: SessionId, command: &Bytes) -> Option<(&'static str, u16)> {
        let own = |operation: envelope::Operation| {
            let slot = self.state.resources.get(&self.state.instance_of(session, operation.instance)?)?;
            is_user_defined(slot.kind).then_some((slot.kind, operation.number))
        };
        match Request::decode(command) {
            Request::Operation { operation, .. } => own(operation),
            Request::Commit(open) => {
                let magnitude = u16::try_from(command.len().ilog2()).ok()?;
                let own =
                    Commit::decode(&open.configuration)?.commands().find_map(|call| own(call.operation));
                own.or(Some(("transaction", magnitude)))
            }
            _ => None,
        }
    }

    fn after_entry(&mut self, took: Duration) -> Option<Box<dyn Send>> {
        self.state.journals.charge(took);
        self.state.garbage.take()
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(self.state.clone())
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.restore_from(&mut &snapshot[..])
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        self.state = State::read(&self.kinds, snapshot)?;
        Ok(())
    }

    fn cluster_restored(&mut self, last: Index, first: Index) -> Result<(), RestoreError> {
        self.state.cluster_restored(first, first.since(last))
    }

    fn before_time_skip(&mut self, cx: &mut EntryContext<'_>, by: Duration) {
        self.state.delegations.postpone_promises(cx, by);
        let notes_skips = |kind| self.kinds.get(kind).is_some_and(|kind| kind.notes_time_skips);
        let resources = self.state.resources.iter().filter(|(_, slot)| notes_skips(slot.kind));
        for resource in Vec::from_iter(resources.map(|(resource, _)| *resource)) {
            self.state
                .change(cx, resource, |machine, mut context| machine.before_time_skip(&mut context, by));
        }
        self.follow_events(cx);
    }

    fn for_local_reads(&self) -> Option<&dyn Any> {
        Some(self)
    }

    fn fresh(&self) -> Option<Box<dyn StateMachine>> {
        Some(Box::new(Registry {
            kinds: self.kinds.clone(),
            state: State::default(),
            support: Support::default(),
            lacking: self.lacking.clone(),
        }))
    }
}
