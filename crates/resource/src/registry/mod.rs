//! Runs on servers: the state machine that hosts many resources (M1). Each resource has a path. When a
//! session opens a resource, it gets an instance, which its operations name.

mod access;
mod audit;
mod calls;
mod comparison;
pub(crate) mod digest;
mod journal;
mod levels;
pub(crate) mod local;
pub(crate) mod machine;
mod participants;
mod reconfiguration;
pub(crate) mod releases;
mod sizes;
mod snapshot;
pub(crate) mod state;
pub(crate) mod stopped;
mod troubles;
mod undo;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use atomix_protocol::envelope::{
    self, DeleteReply, DeleteResource, Envelope, OpenReply, OpenResource, OperationStatus, Sharing,
};
use atomix_protocol::expulsion::Expulsion;
use atomix_protocol::overview::ListParticipants;
use atomix_protocol::question::List;
use atomix_protocol::sizes::ListSizes;
use atomix_protocol::stop::{Resume, ResumeReply, revision_of};
use atomix_protocol::trouble::FindTroubles;
use atomix_protocol::{Index, InstanceId, ResourceId, SessionId, codec};
use atomix_session::{
    Access, Context as EntryContext, KindLevel, QueryContext as EntryQueryContext, ResourceParticipants,
    RestoreError, Sizes, Slice, SnapshotSource, StateMachine, TimerId, Traced,
};
use bytes::Bytes;

use self::digest::has_digests;
use self::journal::Command;
use self::machine::{Kind, unshared};
use self::state::{Instance, Slot, State};
use self::stopped::{CallOutcome, Notification, guarded, is_guarded};
use crate::fencing::{TokenCheck, wire};
use crate::path::is_valid_path;
use crate::receipts;
use crate::revocation::Progress;
use crate::state::context::{Caller, QueryContext, with_query_revision};
use crate::state::operation::Reply;
use crate::state::resource::{Deletion, Resource, kind_name};
use crate::state::size::StateSize;
use crate::transaction::wire::{self as transactions, Reading};

/// Most steps in one slice of the clean-up after a session. A step calls one resource, or removes one
/// instance.
const STEPS_PER_SLICE: usize = 128;

/// Beginning of the error of a query that has panicked.
pub(crate) const QUERY_PANICKED: &str = "the resource can't answer this, but goes on: its code panicked: ";

/// The kinds of resources that a program knows, and all resources that exist.
///
/// Servers may run different binaries. So the cluster commits a level for each kind: the highest operation
/// that all servers know. The registry refuses operations above the level, and kinds without a level.
///
/// If this binary lacks an operation at or below the level, the registry panics. This stops the replica
/// before its state can differ from the others (M2).
///
/// Add each kind once, with [`Registry::with`]. A crate of resources has a function that adds all its kinds.
/// Adding a kind creates no resource: clients create resources when they open them. A clone is cheap, and has
/// the same resources.
#[derive(Clone, Default)]
pub struct Registry {
    pub(crate) kinds: BTreeMap<&'static str, Kind>,
    pub(crate) state: State,
    /// Set by [`Registry::as_of`]: the registry is that of a binary whose fenced commands do not ask locks.
    is_before_fencing: bool,
    /// Set by [`Registry::as_of`]: the registry is that of a binary that keeps unwritten resources.
    keeps_unwritten: bool,
    /// Whether this registry stands for a version without the level `(event room)`.
    is_before_event_room: bool,
    /// Whether this registry stands for a version without the level `(clients)`.
    is_before_clients: bool,
    /// Whether this registry stands for a version without the level `(revocations)`.
    is_before_revocations: bool,
    /// Whether this registry stands for a version without transactions.
    is_before_transactions: bool,
    /// Whether this registry stands for a version without idempotency keys.
    is_before_receipts: bool,
}

impl Registry {
    /// Creates a registry without any kinds.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a kind. All servers of a cluster should have the same kinds.
    ///
    /// # Panics
    /// If the name of the kind is empty, or was already added.
    #[must_use]
    pub fn with<R: Resource>(mut self) -> Self {
        assert!(!R::KIND.is_empty(), "a kind of resource needs a name");
        let earlier = self.kinds.insert(R::KIND, Kind::of::<R>());
        assert!(earlier.is_none(), "two kinds of resources are named {:?}", R::KIND);
        self
    }

    pub(crate) fn open(
        &mut self,
        cx: &EntryContext<'_>,
        session: SessionId,
        open: &OpenResource,
    ) -> OpenReply {
        if !is_valid_path(&open.path) {
            return OpenReply::BadPath;
        }
        let level = cx.level(&open.kind);
        if level == 0 {
            return OpenReply::UnknownKind;
        }
        let Some(kind) = self.kinds.get(open.kind.as_str()) else {
            panic!(
                "index {}: a client opens a {} of level {level}, but this binary lacks the kind",
                cx.index(),
                open.kind
            );
        };
        let resource = match self.state.paths.get(open.path.as_str()) {
            Some(found) => *found,
            None => {
                let Ok(Ok(machine)) = guarded(|| (kind.create)(&open.configuration)) else {
                    return OpenReply::BadConfiguration;
                };
                let id = ResourceId(cx.index().0);
                let path = Arc::from(open.path.as_str());
                if has_digests(cx, kind.name) {
                    self.state.digester.begin(cx.index(), cx.time(), id, &*machine);
                }
                self.state
                    .add_resource(id, Slot { path, kind: kind.name, machine, size: StateSize::default() })
            }
        };
        if let Some(found) = self.state.resources.get(&resource).filter(|found| found.kind != kind.name) {
            return OpenReply::WrongKind(found.kind.into());
        }
        if let Some(slot) = self.state.resources.get(&resource).filter(|_| kind.revision.is_some()) {
            self.state.releases.note(cx, slot);
        }
        if open.sharing == Sharing::Shared
            && let Some(instance) = self.state.shared.get(&(session, resource)).copied()
        {
            if kind.close.is_some() {
                *self.state.openings.entry(instance).or_default() += 1;
            }
            return OpenReply::Opened { instance, resource };
        }
        let instance = InstanceId(cx.index().0);
        self.state.add_instance(instance, Instance { session, resource, sharing: open.sharing });
        OpenReply::Opened { instance, resource }
    }

    fn closes(&self, kind: &str, number: u16) -> bool {
        self.kinds.get(kind).is_some_and(|kind| kind.close == Some(number))
    }

    pub(crate) fn command(
        &mut self,
        cx: &mut EntryContext<'_>,
        session: SessionId,
        operation: envelope::Operation,
        body: &Bytes,
        checked: Option<TokenCheck>,
    ) -> Reply {
        let envelope::Operation { instance, number } = operation;
        let Some(resource) = self.state.instance_of(session, instance) else {
            return Reply::refused(OperationStatus::UnknownInstance);
        };
        if let Some(slot) = self.state.resources.get(&resource) {
            let level = cx.level(slot.kind);
            if number > level {
                return Reply::refused(OperationStatus::UnknownOperation);
            }
            let kind = self.expect_known(cx.index(), slot.kind, level, number);
            if kind.is_some_and(|kind| kind.close == Some(number)) {
                self.state.close(instance);
                return Reply::ok(&());
            }
        } else if let Some(kind) = self.state.deleted_kinds.get(&resource)
            && number <= cx.level(kind)
        {
            // The resource was deleted, but its instances can still be closed.
            self.expect_known(cx.index(), kind, cx.level(kind), number);
            if self.closes(kind, number) {
                self.state.close(instance);
                return Reply::ok(&());
            }
        }
        let caller = Caller { session, instance, sequence: cx.sequence() };
        let command = Command { caller, number, body: body.clone(), checked };
        let reply = match self.state.apply_command(cx, resource, &command) {
            CallOutcome::Done(reply) => reply,
            CallOutcome::Stopped(reason) => Reply::stopped(&reason),
            CallOutcome::Missing => return Reply::refused(OperationStatus::Deleted),
        };
        self.state.totals.note_command(resource, body.len());
        let slot = self.state.resources.get(&resource);
        let is_first_write = self.state.unwritten.contains(resource)
            && slot.is_some_and(|slot| slot.machine.has_written(number));
        if is_first_write {
            self.state.unwritten.forget(resource);
        }
        if slot.is_some_and(|slot| has_digests(cx, slot.kind)) {
            self.state.digester.note_effects(cx.index(), resource, reply.as_bytes());
        }
        reply
    }

    pub(crate) fn answer(
        &self,
        cx: &EntryQueryContext<'_>,
        operation: envelope::Operation,
        body: &Bytes,
    ) -> Reply {
        let envelope::Operation { instance, number } = operation;
        let EntryQueryContext { index, time, session, .. } = *cx;
        let Some(resource) = self.state.instance_of(session, instance) else {
            return Reply::refused(OperationStatus::UnknownInstance);
        };
        let Some(slot) = self.state.resources.get(&resource) else {
            return Reply::refused(OperationStatus::Deleted);
        };
        let level = cx.level(slot.kind);
        if number > level {
            return Reply::refused(OperationStatus::UnknownOperation);
        }
        self.expect_known(index, slot.kind, level, number);
        if let Some(stopped) = self.state.stopped.get(&resource) {
            return Reply::stopped(&stopped.reason);
        }
        let answer = || slot.machine.query(&QueryContext { index, time, session, instance }, number, body);
        if !is_guarded(slot.kind) {
            return answer();
        }
        let revision = slot.agreed_revision(index, |name| cx.level(name));
        // A query changes nothing, so the resource goes on.
        with_query_revision(revision, || guarded(answer))
            .unwrap_or_else(|message| Reply::stopped(&format!("{QUERY_PANICKED}{message}")))
    }

    /// Deletes the resource at a path, if the resource allows it.
    fn delete(&mut self, cx: &mut EntryContext<'_>, delete: &DeleteResource) -> DeleteReply {
        let Some(resource) = self.state.paths.get(delete.path.as_str()).copied() else {
            return DeleteReply::NotThere;
        };
        let deletion = self
            .state
            .change(cx, resource, |machine, mut context| machine.delete(&mut context, delete.force));
        match deletion {
            CallOutcome::Done(Deletion::InUse) => DeleteReply::InUse,
            CallOutcome::Done(Deletion::Later) if self.state.alive.contains(&resource) => {
                DeleteReply::Revoking
            }
            _ => {
                let slot = self.state.resources.get(&resource);
                if slot.is_some_and(|slot| self.is_removed_unwritten(slot.kind)) {
                    self.state.unwritten.note_deletion(resource);
                }
                self.state.remove(resource);
                DeleteReply::Deleted
            }
        }
    }

    /// Tells the resources of a session that its client has closed it. Later entries of the clean-up don't
    /// know why a session has ended.
    fn note_closing(&mut self, session: SessionId) {
        let opened = self.state.opened.range((session, ResourceId(0), InstanceId(0))..);
        for (_, resource, _) in opened.take_while(|(owner, ..)| *owner == session) {
            let kind = self.state.resources.get(resource).and_then(|slot| self.kinds.get(slot.kind));
            if kind.is_some_and(|kind| kind.notes_closing)
                && let Some(slot) = self.state.resources.get_mut(resource)
            {
                unshared(&mut slot.machine).session_closes(session);
                self.state.journals.forget(*resource);
            }
        }
    }

    /// Resumes a stopped resource, if all servers have later code. `None` if none has stopped at the path.
    fn resume(&mut self, cx: &mut EntryContext<'_>, resume: &Resume) -> Option<ResumeReply> {
        let resource = *self.state.paths.get(resume.path.as_str())?;
        let stopped = self.state.stopped.get(&resource)?;
        let slot = self.state.resources.get(&resource)?;
        if cx.level(&revision_of(slot.kind)) <= stopped.revision {
            return Some(ResumeReply::SameCode);
        }
        Some(self.state.resume(cx, resource))
    }
}

impl StateMachine for Registry {
    fn apply(&mut self, cx: &mut EntryContext<'_>, command: &Bytes) -> Bytes {
        let Some(session) = cx.session() else {
            return Reply::refused(OperationStatus::UnknownInstance).into_bytes();
        };
        self.state.receipts.expire(cx.time());
        match Envelope::decode(command) {
            Ok(envelope) if let Some(reply) = self.apply_fenced(cx, session, command, &envelope) => reply,
            Ok(Envelope::Open(open)) if self.is_order(cx, &open) => {
                self.state.apply_order(cx, session, &open)
            }
            Ok(Envelope::Open(open)) if self.is_transaction(cx, &open) => {
                self.apply_transaction(cx, session, &open.configuration)
            }
            Ok(Envelope::Open(open)) if self.is_keyed(cx, &open) => self.apply_keyed(cx, session, &open),
            Ok(Envelope::Open(open)) => self.apply_open(cx, session, command, open),
            Ok(Envelope::Operation(operation, body)) => {
                self.command(cx, session, operation, &body, None).into_bytes()
            }
            Ok(Envelope::Delete(delete)) => codec::to_bytes(&self.delete(cx, &delete)),
            // `Exists` is a query, not a command.
            Ok(Envelope::Exists(_)) => Reply::refused(OperationStatus::Malformed).into_bytes(),
            Err(_) => match Resume::decode(command).and_then(|resume| self.resume(cx, &resume)) {
                Some(reply) => codec::to_bytes(&reply),
                None => Reply::refused(OperationStatus::Malformed).into_bytes(),
            },
        }
    }

    fn query(&self, cx: &EntryQueryContext<'_>, query: &Bytes) -> Bytes {
        match Envelope::decode(query) {
            Ok(Envelope::Operation(operation, body)) => self.answer(cx, operation, &body).into_bytes(),
            Ok(Envelope::Exists(path)) => {
                let found = self.state.paths.get(path.as_str());
                let slot = found.and_then(|resource| self.state.resources.get(resource));
                codec::to_bytes(&slot.map(|slot| kind_name(slot.kind)))
            }
            Err(_) if let Some(reading) = Reading::decode(query) => self.answer_reading(cx, &reading),
            Err(_) if let Some(list) = List::decode(query) => List::answer(&self.state.list(&list)),
            Err(_) if let Some(progress) = Progress::decode(query) => self.state.progress(&progress),
            Err(_) if let Some(list) = ListSizes::decode(query) => self.state.list_sizes(&list).encode(),
            Err(_) if let Some(find) = FindTroubles::decode(query) => self.state.troubles(&find).encode(),
            // `Open` and `Delete` are commands, not queries.
            _ => Reply::refused(OperationStatus::Malformed).into_bytes(),
        }
    }

    fn admits(&self, session: SessionId, command: &Bytes) -> bool {
        let (kind, number, body) = match Envelope::decode(command) {
            Ok(Envelope::Open(open)) if open.kind == transactions::LEVEL => {
                return self.admits_transaction(session, &open.configuration);
            }
            Ok(Envelope::Open(open)) if open.kind == receipts::LEVEL => {
                return self.admits_keyed(session, &open.configuration);
            }
            Ok(Envelope::Open(open)) if self.is_only_a_level(&open.kind) => return false,
            Ok(Envelope::Open(open)) => (self.kinds.get(open.kind.as_str()), None, open.configuration),
            Ok(Envelope::Operation(operation, body)) => {
                let resource = self.state.instance_of(session, operation.instance);
                let slot = resource.and_then(|resource| self.state.resources.get(&resource));
                // Atomix's own kinds admit all commands.
                let slot = slot.filter(|slot| is_guarded(slot.kind));
                let (number, body) = wire::innermost(operation.number, body);
                (slot.and_then(|slot| self.kinds.get(slot.kind)), Some(number), body)
            }
            _ => return true,
        };
        kind.is_none_or(|kind| (kind.admits)(number, &body))
    }

    fn serves_readers(&self, command: &Bytes) -> bool {
        match Envelope::decode(command) {
            Ok(Envelope::Open(open)) => open.kind != transactions::LEVEL && open.kind != receipts::LEVEL,
            Ok(Envelope::Operation(envelope::Operation { instance, number }, _)) => {
                let resource = self.state.instances.get(&instance).map(|instance| instance.resource);
                let slot = resource.and_then(|resource| self.state.resources.get(&resource));
                slot.is_some_and(|slot| self.closes(slot.kind, number))
            }
            _ => false,
        }
    }

    fn session_ended(&mut self, cx: &mut EntryContext<'_>, session: SessionId) -> Slice {
        if cx.is_closing() {
            self.note_closing(session);
        }
        self.state.revocations.session_ended(cx.index(), session);
        // From now on, `Context::has_ended` returns `true` for this session in every resource.
        let mut cleaned = self.state.ending.get(&session).copied().flatten();
        self.state.ending.insert(session, cleaned);
        for _ in 0..STEPS_PER_SLICE {
            let Some((resource, instance)) = self.state.first_opened(session) else {
                self.state.ending.remove(&session);
                return Slice::Done;
            };
            // The resource learns of the end first. Its instances go afterwards.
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

    fn timer_fired(&mut self, cx: &mut EntryContext<'_>, timer: TimerId) {
        self.state.end_grace(cx, timer);
        // The timer may have no resource, or a deleted one. This is the same on every replica, so the timer
        // is ignored.
        if let Some(resource) = self.state.timers.remove(&timer) {
            self.state.notify(cx, resource, Notification::Timer(timer));
        }
    }

    fn kinds(&self) -> Vec<KindLevel> {
        self.kinds.values().map(|kind| KindLevel { kind: kind.name.into(), level: kind.level }).collect()
    }

    fn further_levels(&self) -> Vec<KindLevel> {
        self.revisions_and_features()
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

    fn traced(&mut self) -> Option<&mut dyn Traced> {
        Some(self)
    }

    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(self.state.clone())
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        self.state = State::read(&self.kinds, snapshot)?;
        Ok(())
    }

    fn cluster_restored(&mut self, last: Index, first: Index) -> Result<(), RestoreError> {
        self.state.cluster_restored(first.since(last))
    }

    fn for_local_reads(&self) -> Option<&dyn Any> {
        Some(self)
    }

    fn fresh(&self) -> Option<Box<dyn StateMachine>> {
        Some(Box::new(Registry { kinds: self.kinds.clone(), state: State::default(), ..*self }))
    }
}

impl From<Registry> for Box<dyn StateMachine> {
    fn from(registry: Registry) -> Self {
        Box::new(registry)
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry")
            .field("kinds", &self.kinds.keys())
            .field("resources", &self.state.resources.len())
            .field("instances", &self.state.instances.len())
            .finish_non_exhaustive()
    }
}
