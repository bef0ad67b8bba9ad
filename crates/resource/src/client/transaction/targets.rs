//! Tracks the resources that a transaction uses, called its *targets*, and submits its requests to their
//! session.

use std::sync::Arc;

use atomix_protocol::InstanceId;
use atomix_protocol::client::Consistency;
use atomix_session::{CallKind, Completion, NotDone, RecoveringSession, Session, SessionError};
use bytes::Bytes;

use crate::client::handle::refusal;
use crate::client::idempotency::Attempt;
use crate::client::instance::{InstanceRef, OpenInstance};
use crate::client::own_writes::ResourceInSession;
use crate::error::ResourceError;
use crate::state::footprint::KeysWritten;
use crate::state::hooks::KeysReadBy;
use crate::wire::transaction::support::{Id, SupportQuery};
use crate::wire::transaction::{Commit, Condition, EncodedOperation, Reading};

/// The information that a transaction keeps about a handle.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) instance: InstanceRef,
    /// The client, if it uses session recovery and the handle isn't pinned.
    pub(crate) client: Option<Arc<RecoveringSession>>,
    /// Whether the handle's calls wait for session recovery.
    pub(crate) waits_for_session: bool,
    pub(crate) path: Arc<str>,
    pub(crate) kind: &'static str,
    pub(crate) keys_read: KeysReadBy,
    pub(crate) keys_written: fn(u16, &Bytes) -> KeysWritten,
}

impl Target {
    pub(super) fn place(&self) -> ResourceInSession {
        ResourceInSession::new(&*self.instance.current().session, self.client.as_ref(), &self.path)
    }
}

/// A request that isn't ready to send yet. Instead of an instance ID, each of its operations contains an
/// index into `Targets`.
///
/// Instance IDs change with each session, so the real ones are filled in only when the request is submitted.
#[derive(Clone)]
pub(super) enum Request {
    Commit(Commit),
    Reading(Reading),
    Support(SupportQuery),
}

/// The handles that a transaction has used so far.
#[derive(Clone, Default)]
pub(super) struct Targets(Vec<Target>);

impl Targets {
    /// Adds a target if it is new, and returns its position for use as a placeholder instance ID. Returns
    /// `None` if the target belongs to a different client than the others.
    pub(super) fn add(&mut self, target: &Target) -> Option<InstanceId> {
        let known = self.0.iter().position(|known| known.instance.is(&target.instance));
        if known.is_none() {
            if let Some(first) = self.0.first() {
                let sessions = [first, target].map(|target| target.instance.current().session.clone());
                // A client has only one open session at a time, so two different open sessions mean two
                // clients.
                let are_open = || sessions.iter().all(|session| !session.state().is_final());
                if !Arc::ptr_eq(&sessions[0], &sessions[1]) && are_open() {
                    return None;
                }
            }
            self.0.push(target.clone());
        }
        Some(InstanceId(known.unwrap_or(self.0.len() - 1) as u64))
    }

    pub(super) fn of(&self, call: &EncodedOperation) -> &Target {
        &self.0[call.operation.instance.0 as usize]
    }

    /// Returns the current session, or `None` if the transaction hasn't used a handle yet.
    pub(super) fn session(&self) -> Option<Arc<dyn Session>> {
        Some(self.0.first()?.instance.current().session.clone())
    }

    /// Returns the session to use for timers. For a recovering client, this is the client itself, whose clock
    /// keeps working across sessions.
    pub(super) fn clock(&self) -> Option<Arc<dyn Session>> {
        Some(self.0.first()?.instance.session().clone())
    }

    /// Returns the client that provides session recovery, or `None` unless every target uses session
    /// recovery.
    pub(super) fn client(&self) -> Option<Arc<RecoveringSession>> {
        self.0.first()?.client.clone().filter(|_| self.0.iter().all(|target| target.client.is_some()))
    }

    /// Returns the path of a resource that the current session couldn't open, if there is one.
    pub(super) fn absent(&self) -> Option<Arc<str>> {
        let absent = self.0.iter().find(|target| target.instance.current().absence.is_some());
        absent.map(|target| target.path.clone())
    }

    /// If a target isn't open yet because opening it was deferred, returns the error that explains why. Only
    /// the first such target is reported.
    pub(super) fn deferred_error(&self) -> Option<ResourceError> {
        self.0.iter().find_map(|target| Some(target.instance.current().deferred.as_ref()?.error()))
    }

    /// Submits a request immediately. The transaction must have at least one target.
    pub(super) fn submit(&self, request: Request, bytes: usize) -> Completion {
        let client = self.client();
        let completion = match &client {
            Some(client) if self.0.iter().all(|target| target.waits_for_session) => {
                let kind = request.kind();
                let targets = self.clone();
                client.submit_across_sessions(kind, bytes, move || targets.submit_now(request.clone(), None))
            }
            _ => self.submit_now(request, None),
        };
        completion.of(client)
    }

    /// Immediately submits a commit with an idempotency key. The transaction must have at least one target.
    pub(super) fn submit_keyed(&self, commit: Request, attempt: &Attempt) -> Completion {
        self.submit_now(commit, Some(attempt)).of(self.client())
    }

    fn submit_now(&self, request: Request, attempt: Option<&Attempt>) -> Completion {
        self.submit_to(self.0.iter().map(|target| target.instance.current()).collect(), request, attempt)
    }

    fn submit_to(
        &self,
        mut instances: Vec<Arc<OpenInstance>>,
        mut request: Request,
        attempt: Option<&Attempt>,
    ) -> Completion {
        let deferred =
            instances.iter().enumerate().find_map(|(at, instance)| Some((at, instance.deferred.clone()?)));
        if let Some((at, deferred)) = deferred.filter(|_| attempt.is_none()) {
            let targets = self.clone();
            return deferred.call(request.kind(), 0, move |open| {
                instances[at] = open.clone();
                targets.submit_to(instances, request, None)
            });
        }
        let session = &instances[0].session;
        if instances.iter().any(|instance| !Arc::ptr_eq(&instance.session, session)) {
            // The handles are in different sessions, so at least one of those sessions has ended.
            return Completion::ready(Err(SessionError::NotDone(NotDone::SessionEnded)));
        }
        if let Some(refusal) = instances.iter().find_map(|instance| refusal(instance)) {
            return refusal;
        }
        request.for_each_call(|call| {
            call.operation.instance = instances[call.operation.instance.0 as usize].id;
        });
        let path = &self.0[0].path;
        match &request {
            Request::Commit(commit) if let Some(attempt) = attempt => {
                attempt.submit(&**session, path, commit.encode(path))
            }
            Request::Commit(commit) => session.submit(commit.encode(path), &mut |_| ()),
            Request::Reading(reading) => session.query(reading.encode(), Consistency::Linearizable),
            Request::Support(query) => session.query(query.encode(), Consistency::Linearizable),
        }
    }
}

/// A snapshot or reservation that a server keeps for this client. Dropping the lease tells the server to
/// release it.
pub(super) struct Lease {
    pub(super) id: Id,
    pub(super) session: Arc<dyn Session>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        if !self.session.state().is_final() {
            let ending = self.session.query(SupportQuery::End(self.id).encode(), Consistency::Linearizable);
            self.session.spawn(Box::pin(async move { drop(ending.await) })).detach();
        }
    }
}

impl Request {
    fn kind(&self) -> CallKind {
        match self {
            Request::Commit(_) => CallKind::Command,
            Request::Reading(_) | Request::Support(_) => CallKind::Query,
        }
    }

    fn for_each_call(&mut self, mut change: impl FnMut(&mut EncodedOperation)) {
        let conditions = match self {
            Request::Commit(Commit { conditions, effects }) => {
                effects.iter_mut().for_each(|effect| change(&mut effect.call));
                conditions
            }
            Request::Reading(reading) | Request::Support(SupportQuery::TakeSnapshot(reading)) => {
                reading.reads.iter_mut().for_each(|(query, _)| change(query));
                &mut reading.conditions
            }
            Request::Support(
                SupportQuery::ReadSnapshot { reads: calls, .. }
                | SupportQuery::Reserve { reads: calls, .. }
                | SupportQuery::MayWrite(calls),
            ) => return calls.iter_mut().for_each(change),
            Request::Support(SupportQuery::End(_)) => return,
        };
        for condition in conditions {
            if let Condition::Query(query, _) = condition {
                change(query);
            }
        }
    }
}
