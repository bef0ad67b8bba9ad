//! The registry, which is the state machine that hosts all of a server's resources (M1).
//!
//! This module and its submodules use these terms:
//!
//! - An *instance* is a session's reference to a resource. A session gets one by opening the resource's path,
//!   and then uses it to address its operations.
//! - A *kind* is a resource type. *Built-in* types come with Atomix. *Custom* types come from the
//!   application, so the registry guards against their panics and checks their copies for divergence.
//! - A *level* is a version number that the cluster commits to the log (M3). A resource type's level is the
//!   highest operation number that clients may use. A feature is enabled once its level is above zero.

mod access;
mod audit;
mod calls;
mod checksums;
mod comparison;
pub(crate) mod digest;
mod growth;
pub(crate) mod journal;
mod levels;
pub(crate) mod local;
pub(crate) mod machine;
mod participants;
mod parts;
mod reconfiguration;
pub(crate) mod releases;
mod sizes;
pub(crate) mod snapshot;
mod stand_in;
pub(crate) mod state;
mod state_machine;
pub(crate) mod stopped;
mod troubles;
mod undo;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use atomix_protocol::envelope::{
    self, DeleteReply, DeleteResource, OpenReply, OpenResource, OperationStatus, Sharing,
};
use atomix_protocol::feature::Feature;
use atomix_protocol::stop::{Resume, ResumeReply, revision_of};
use atomix_protocol::{InstanceId, ResourceId, SessionId};
use atomix_session::{Context as EntryContext, QueryContext as EntryQueryContext, StateMachine};
use bytes::Bytes;

use self::digest::has_digests;
use self::journal::Command;
use self::machine::{Kind, unshared};
use self::stand_in::EntryPoint;
use self::state::{Instance, Slot, State};
use self::stopped::{CallOutcome, guarded};
use crate::server::transaction::support::Support;
use crate::state::context::{Caller, QueryContext};
use crate::state::fencing::TokenCheck;
use crate::state::operation::Reply;
use crate::state::resource::{Deletion, Resource, is_user_defined};
use crate::state::size::StateSize;
use crate::wire::path::is_valid_path;
use crate::wire::transaction::Expectation;

/// The prefix of the error message for a query that panicked.
///
/// `stop_after_panic` removes it again, because a query returns only its encoded reply. The rest becomes
/// replicated state, which therefore doesn't depend on these words.
pub(crate) const QUERY_PANICKED: &str = "the resource can't answer this, but goes on: its code panicked: ";

/// The state machine that hosts a server's resources. It contains the supported resource types and all
/// existing resources.
///
/// Register each resource type once with [`Registry::with`]. A crate that provides resources has a function
/// that registers all of its types. Registering a type doesn't create any resources; clients create them by
/// opening them.
///
/// Cloning a registry is cheap, and the clone contains the same resources.
///
/// # Servers with different versions
/// The servers of a cluster may run different binaries. The cluster therefore agrees on a *feature version*
/// for each resource type, which is the highest operation number that all servers support. The registry
/// rejects operations with a higher number, and resource types that have no feature version yet.
///
/// A server's binary can still be missing an operation that the cluster has enabled. If that operation is a
/// query, the registry rejects it. If it is a command, the server stops before applying it, because the
/// server's state would otherwise diverge from the others.
#[derive(Clone, Default)]
pub struct Registry {
    pub(crate) kinds: BTreeMap<&'static str, Kind>,
    pub(crate) state: State,
    /// This server's read snapshots and reservations for running transactions. Not replicated.
    pub(crate) support: Support,
    /// The features that [`Registry::as_of`] removed to imitate an older binary.
    lacking: BTreeSet<Feature>,
}

impl Registry {
    /// Creates a registry with no resource types.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers the resource type `R`. You should register the same types on all servers of a cluster.
    ///
    /// # Panics
    /// Panics if `R::KIND` is empty, or if a resource type with the same name is already registered.
    #[must_use]
    pub fn with<R: Resource>(mut self) -> Self {
        assert!(!R::KIND.is_empty(), "a resource type needs a name, but its `KIND` is empty");
        let earlier = self.kinds.insert(R::KIND, Kind::of::<R>());
        assert!(
            earlier.is_none(),
            "two resource types are named {:?}; register each type only once, and give each a unique `KIND`",
            R::KIND
        );
        self
    }

    /// Opens the resource at a path for `session`, creating the resource if it doesn't exist.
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
                "log entry {} opens a resource of type {} (level {level}), but this binary doesn't include \
                 that type; start this server with a binary that registers it",
                cx.index(),
                open.kind
            );
        };
        let resource = match self.state.paths.get(open.path.as_str()) {
            Some(found) => *found,
            None => {
                let path = Arc::from(open.path.as_str());
                self.state.last_call.note(cx.index(), &path, kind.name, EntryPoint::Other("the creation"));
                let Ok(Ok(mut machine)) = guarded(|| (kind.create)(&open.configuration)) else {
                    return OpenReply::BadConfiguration;
                };
                unshared(&mut machine).created(cx.index());
                let id = ResourceId(cx.index().0);
                if has_digests(cx, kind.name) {
                    self.state.digester.begin(cx.index(), id, &*machine);
                }
                let (known, size) = (kind.known_operations(), StateSize::default());
                self.state.add_resource(id, Slot { path, kind: kind.name, known, machine, size })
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

    /// Returns whether `number` is the operation that closes an instance of the resource type `kind`.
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
        let caller = Caller { session, instance: operation.instance, sequence: cx.sequence() };
        self.run_command(cx, &Command { caller, number: operation.number, body: body.clone(), checked }, None)
    }

    /// Applies a command. If it is part of a transaction, `expected` is the response that the transaction
    /// needs in order to commit.
    pub(crate) fn run_command(
        &mut self,
        cx: &mut EntryContext<'_>,
        command: &Command,
        expected: Option<&Expectation>,
    ) -> Reply {
        let Command { caller: Caller { session, instance, .. }, number, .. } = *command;
        let Some(resource) = self.state.instance_of(session, instance) else {
            return Reply::refused(OperationStatus::UnknownInstance);
        };
        let slot = self.state.resources.get(&resource);
        let is_digested = slot.is_some_and(|slot| has_digests(cx, slot.kind));
        if let Some(slot) = slot {
            self.state.last_call.note_at(cx.index(), slot, EntryPoint::Command(number));
            let level = cx.level(slot.kind);
            if number > level {
                return Reply::refused(OperationStatus::UnknownOperation);
            }
            if number > slot.known.highest {
                self.expect_known(cx.index(), slot.kind, level, number);
            }
            if slot.known.close == Some(number) {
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
        let reply = match self.state.apply_command(cx, resource, command, expected) {
            CallOutcome::Done(reply) => reply,
            CallOutcome::Stopped(reason) => Reply::stopped(&reason),
            CallOutcome::Missing => return Reply::refused(OperationStatus::Deleted),
        };
        self.state.totals.note_command(resource, command.body.len());
        // The command may have removed the resource.
        let is_first_write = self.state.unwritten.contains(resource)
            && self.state.resources.get(&resource).is_some_and(|slot| slot.machine.has_written(number));
        if is_first_write {
            self.state.unwritten.forget(resource);
        }
        if is_digested && self.state.resources.contains_key(&resource) {
            self.state.digester.note_effects(cx.index(), resource, reply.as_bytes());
        }
        reply
    }

    /// Runs a query that is part of a transaction.
    ///
    /// Panics if the cluster has enabled the operation but this binary doesn't support it. Callers that
    /// aren't applying a log entry must rule that out first, with `is_query_unsupported`.
    pub(crate) fn answer(
        &self,
        cx: &EntryQueryContext<'_>,
        operation: envelope::Operation,
        body: &Bytes,
    ) -> Reply {
        self.answer_or(cx, operation, body, |kind, level| {
            self.expect_known(cx.index, kind, level, operation.number);
            Reply::refused(OperationStatus::UnknownOperation)
        })
    }

    /// Runs a query. If the cluster has enabled the operation but this binary doesn't support it, `lacking`
    /// produces the response instead. It receives the resource type and that type's enabled level.
    fn answer_or(
        &self,
        cx: &EntryQueryContext<'_>,
        operation: envelope::Operation,
        body: &Bytes,
        lacking: impl FnOnce(&str, u16) -> Reply,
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
        if number > slot.known.highest {
            return lacking(slot.kind, level);
        }
        if let Some(stopped) = self.state.stopped.get(&resource) {
            return Reply::stopped(&stopped.reason);
        }
        self.state.last_call.note_at(index, slot, EntryPoint::Query(number));
        let answer = |revision| {
            slot.machine.query(&QueryContext { index, time, session, instance, revision }, number, body)
        };
        if !is_user_defined(slot.kind) {
            return answer(1);
        }
        let revision = slot.agreed_revision(index, |name| cx.level(name));
        // A query can't change the state, so a panic fails the query without stopping the resource.
        guarded(|| answer(revision))
            .unwrap_or_else(|message| Reply::stopped(&format!("{QUERY_PANICKED}{message}")))
    }

    /// Deletes the resource at a path, if the resource allows it.
    fn delete(&mut self, cx: &mut EntryContext<'_>, delete: &DeleteResource) -> DeleteReply {
        let Some(resource) = self.state.paths.get(delete.path.as_str()).copied() else {
            return DeleteReply::NotThere;
        };
        self.state.note_entry_point(cx, resource, "the deletion");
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

    /// Calls the `session_closes` hook of each resource that `session` has open, because its client closed
    /// the session.
    ///
    /// This must happen in the first cleanup entry, because later entries don't know why the session ended.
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

    /// Reports a leader change to every resource whose type has a `leader_changed` hook.
    fn note_leader(&mut self, cx: &mut EntryContext<'_>) {
        for kind in self.kinds.values().filter(|kind| kind.notes_leaders) {
            let resources = self.state.resources.iter().filter(|(_, slot)| slot.kind == kind.name);
            for resource in Vec::from_iter(resources.map(|(resource, _)| *resource)) {
                self.state.change(cx, resource, |machine, mut context| machine.leader_changed(&mut context));
            }
        }
    }

    /// Resumes a stopped resource if the cluster has enabled a newer revision of its code since it stopped
    /// (M5).
    ///
    /// Returns `None` if there is no stopped resource at the path.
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
