//! The part of a handle that doesn't depend on the resource type or the operation type.
//!
//! Generic code is compiled once for each operation that an application uses. To keep that code small,
//! [`Handle`] only describes an operation as a [`Request`], and the non-generic code in this module submits
//! it.
//!
//! [`Handle`]: super::Handle

use std::sync::Arc;

use atomix_protocol::client::Consistency;
use atomix_protocol::codec::Head;
use atomix_protocol::envelope::{self, Sharing};
use atomix_protocol::{ClusterId, InstanceId, Sequence};
use atomix_session::{CallKind, Completion, NotDone, RecoveringSession, Session};
use bytes::Bytes;

use super::sending::refusal;
use crate::client::call::UntypedCall;
use crate::client::fencing::{FOREIGN_GUARD, Form, is_foreign};
use crate::client::grant::owners::Owners;
use crate::client::idempotency::KeyedRequest;
use crate::client::instance::{InstanceRef, OpenInstance};
use crate::client::meters::CallTimer;
use crate::client::own_writes::{Enclosing, OwnWrite, ResourceInSession};
use crate::encoding::{Encoder, EncodingError};
use crate::error::ResourceError;
use crate::state::footprint::KeysWritten;
use crate::state::operation::Flagged;
use crate::wire::fencing::FencingToken;

/// A handle to an open resource of any type.
pub(crate) struct UntypedHandle {
    pub(super) instance_ref: InstanceRef,
    /// The client, if it uses session recovery and the handle isn't pinned. Errors use the client to report
    /// whether a retry can help.
    pub(super) client: Option<Arc<RecoveringSession>>,
    pub(super) path: Arc<str>,
    pub(super) encoder: Encoder,
    /// The fencing token that this handle's commands carry.
    pub(super) fence: Option<FencingToken>,
    /// Whether the handle was fenced with a guard from another cluster, in which case it declines all writes.
    pub(super) has_foreign_guard: bool,
    /// The request that provides the idempotency key for this handle's write.
    pub(super) keyed: Option<KeyedRequest>,
    /// Whether commands use the session's reserved capacity, so that backpressure doesn't reject them.
    pub(super) is_reserved: bool,
    pub(super) sharing: Sharing,
    /// Whether opening the resource was [deferred](crate::client::deferred) when this handle was created. If
    /// it wasn't, calls can skip checking the current instance.
    may_be_deferred: bool,
    /// The transaction and update closures inside which this handle was cloned. A write through the handle
    /// counts as a write by those closures, even if it comes from a task that they spawned.
    pub(super) enclosing: Enclosing,
    /// The guards that this handle belongs to. Cloning an `UntypedHandle` adds none, because only the library
    /// does that.
    pub(super) owners: Owners,
}

/// A type-erased operation that is about to be submitted.
pub(super) struct Request<'a> {
    pub(super) kind: &'static str,
    pub(super) number: u16,
    /// The commands that need only read permission, such as those that manage a watch or release a lock. They
    /// don't count as application writes.
    pub(super) commands_of_readers: &'static [u16],
    pub(super) flagged: &'static Flagged,
    pub(super) keys_written: fn(u16, &Bytes) -> KeysWritten,
    pub(super) encode: &'a Encode<'a>,
}

/// Encodes an operation after the given header bytes. Fails if the output exceeds the given size.
type Encode<'a> = dyn Fn(&[u8], usize) -> Result<Bytes, EncodingError> + 'a;

impl Request<'_> {
    pub(super) fn is_write(&self) -> bool {
        !self.commands_of_readers.contains(&self.number)
    }

    /// Returns a call that fails without being submitted, because its guard belongs to another cluster.
    pub(super) fn declined_for_foreign_guard(&self) -> UntypedCall {
        self.declined(ResourceError::Declined(format!("not done: {FOREIGN_GUARD}").into()))
    }

    fn declined(&self, error: ResourceError) -> UntypedCall {
        UntypedCall {
            completion: Err(Box::new(error)),
            kind: self.kind,
            operation: self.number,
            attempt: None,
            own_write: None,
            instance: None,
            timer: CallTimer::default(),
        }
    }
}

/// How a handle submits a command.
pub(super) enum Submission<'a> {
    /// Submit in the current session, and repeat in the next one if calls wait for session recovery.
    Plain,
    /// Submit in the current session only, and pass the command's sequence number to the callback.
    Numbered(&'a mut dyn FnMut(Sequence)),
    /// Submit in the current session only. The operation itself contains a fencing token.
    Fenced,
}

impl UntypedHandle {
    pub(crate) fn new(
        instance_ref: InstanceRef,
        client: Option<Arc<RecoveringSession>>,
        path: Arc<str>,
        sharing: Sharing,
    ) -> Self {
        let encoder = Encoder::new(instance_ref.current().session.command_bytes());
        let enclosing = Enclosing::default();
        let may_be_deferred = instance_ref.current().deferred.is_some();
        UntypedHandle {
            instance_ref,
            client,
            path,
            encoder,
            fence: None,
            has_foreign_guard: false,
            keyed: None,
            is_reserved: false,
            sharing,
            may_be_deferred,
            enclosing,
            owners: Owners::of_opener(),
        }
    }

    pub(super) fn present(&self) -> Self {
        UntypedHandle { instance_ref: InstanceRef::Single(self.instance_ref.current()), ..self.clone() }
    }

    pub(super) fn pinned(&self) -> Self {
        UntypedHandle { client: None, ..self.present() }
    }

    pub(super) fn reserved(&self) -> Self {
        UntypedHandle { is_reserved: true, ..self.clone() }
    }

    pub(super) fn keyed(&self, request: &KeyedRequest) -> Self {
        UntypedHandle { keyed: Some(request.clone()), ..self.clone() }
    }

    pub(super) fn for_fencing(&self, fence: Option<FencingToken>) -> Self {
        let pinned = UntypedHandle { fence, ..self.pinned() };
        pinned.announce_fencing();
        pinned
    }

    pub(super) fn for_guard_from(self, issuing_cluster: Option<ClusterId>) -> Self {
        let has_foreign_guard = is_foreign(issuing_cluster, &*self.instance_ref.current().session);
        UntypedHandle { has_foreign_guard, ..self }
    }

    /// Returns the client if this handle continues in the client's later sessions.
    pub(super) fn recovering_client(&self) -> Option<&Arc<RecoveringSession>> {
        self.client.as_ref().filter(|_| matches!(self.instance_ref, InstanceRef::Recovering(_)))
    }

    /// Returns the recovering client if this handle's calls wait for session recovery.
    pub(super) fn waiting_client(&self) -> Option<&Arc<RecoveringSession>> {
        self.recovering_client().filter(|client| client.lets_calls_wait())
    }

    pub(super) fn place(&self) -> ResourceInSession {
        ResourceInSession::new(&*self.instance_ref.current().session, self.client.as_ref(), &self.path)
    }

    /// Submits a command. If it is sent from inside any transaction or update closures, also records it as a
    /// write by those closures.
    pub(super) fn command(&self, command: &Request<'_>, submission: Submission<'_>) -> UntypedCall {
        if self.has_foreign_guard && command.is_write() {
            return command.declined_for_foreign_guard();
        }
        if let Err(error) = self.check_escape(command, &submission) {
            return command.declined(error);
        }
        let own_write = self.note(command);
        let is_reserved = self.is_reserved;
        let wrapped = self.fence.map(Form::Wrapped);
        let in_present_session = |numbered: &mut dyn FnMut(Sequence)| {
            self.call(command, |session, encoded| {
                submit(session, is_reserved, self.in_form(wrapped, encoded), numbered)
            })
        };
        let mut call = match submission {
            Submission::Plain if let Some(call) = self.keyed_call(command, wrapped) => call,
            Submission::Fenced if let Some(call) = self.keyed_call(command, Some(Form::Marked)) => call,
            Submission::Plain if let Some(client) = self.waiting_client() => {
                self.call_across_sessions(client, command, CallKind::Command, move |session, encoded| {
                    submit(session, is_reserved, encoded, &mut |_| ())
                })
            }
            Submission::Plain | Submission::Fenced if self.is_deferred() => {
                let is_marked = matches!(submission, Submission::Fenced);
                self.deferred_command(command, if is_marked { Some(Form::Marked) } else { wrapped })
            }
            Submission::Plain => in_present_session(&mut |_| ()),
            Submission::Numbered(numbered) => in_present_session(numbered),
            Submission::Fenced => self.call(command, |session, encoded| {
                session.submit(self.in_form(Some(Form::Marked), encoded), &mut |_| ())
            }),
        };
        call.own_write = own_write.inspect(|write| write.submitted());
        call
    }

    pub(super) fn command_detached(&self, command: &Request<'_>) {
        if self.has_foreign_guard && command.is_write() {
            return;
        }
        let instance = self.instance_ref.current();
        // Fence only writes, because a former holder must still be able to cancel its watches and release
        // what it holds.
        let fence = self.fence.filter(|_| command.is_write());
        if instance.deferred.is_some() {
            self.deferred_command(command, fence.map(Form::Wrapped));
        } else if let Ok(encoded) = self.encode(instance.id, command) {
            let own_write = self.note(command);
            instance.session.submit_detached(self.in_form(fence.map(Form::Wrapped), encoded));
            own_write.inspect(|write| write.submitted());
        }
    }

    pub(super) fn query(&self, query: &Request<'_>, consistency: Consistency) -> UntypedCall {
        let send = move |session: &dyn Session, encoded| session.query(encoded, consistency);
        match self.waiting_client() {
            Some(client) => self.call_across_sessions(client, query, CallKind::Query, send),
            None if self.is_deferred() => self.deferred_call(query, CallKind::Query, send),
            None => self.call(query, send),
        }
    }

    /// Returns `true` if opening the resource is deferred until an upgrade is finished (M15).
    pub(super) fn is_deferred(&self) -> bool {
        self.may_be_deferred && self.instance_ref.current().deferred.is_some()
    }

    pub(super) async fn until_open(&self) -> Result<(), ResourceError> {
        let Some(deferred) = self.instance_ref.current().deferred.clone() else { return Ok(()) };
        deferred.until_open().await.map_err(|error| match (error, &self.client) {
            (ResourceError::NotDone(NotDone::SessionEnded), Some(client)) => {
                ResourceError::NotDone(client.refusal())
            }
            (error, _) => error,
        })
    }

    fn deferred_command(&self, command: &Request<'_>, form: Option<Form>) -> UntypedCall {
        if form.is_some() {
            self.announce_fencing();
        }
        let is_reserved = self.is_reserved;
        self.deferred_call(command, CallKind::Command, move |session, encoded| {
            let encoded = form.into_iter().fold(encoded, |encoded, form| form.of(encoded));
            submit(session, is_reserved, encoded, &mut |_| ())
        })
    }

    /// Like [`UntypedHandle::call`], but waits for the deferred resource to open before it submits the
    /// operation.
    fn deferred_call(
        &self,
        request: &Request<'_>,
        kind: CallKind,
        send: impl FnOnce(&dyn Session, Bytes) -> Completion + Send + 'static,
    ) -> UntypedCall {
        let instance = self.instance_ref.current();
        let completion = self.encode(instance.id, request).map(|bytes| {
            Encoded { kind, instance: instance.id, number: request.number, bytes }.send_to(&instance, send)
        });
        self.await_reply(request, completion, instance)
    }

    /// Records a command that is about to be submitted in the logs of the enclosing closures.
    ///
    /// Returns `None` if there are no such closures, or if the command changes nothing or can't be encoded.
    fn note(&self, command: &Request<'_>) -> Option<Arc<OwnWrite>> {
        let enclosing = self.enclosing.and_running();
        if enclosing.is_empty() {
            return None;
        }
        let body = (command.encode)(&[], self.encoder.max).ok()?;
        let keys = (command.keys_written)(command.number, &body);
        (keys != KeysWritten::Nothing).then(|| enclosing.note(self.place(), keys))
    }

    fn encode(&self, instance: InstanceId, request: &Request<'_>) -> Result<Bytes, EncodingError> {
        (request.encode)(&head(instance, request.number), self.encoder.max)
    }

    /// Converts an encoded command to its fenced `form`, if it has one. The fencing announcement is submitted
    /// first, so that it precedes the command in the log (L16).
    fn in_form(&self, form: Option<Form>, command: Bytes) -> Bytes {
        let Some(form) = form else { return command };
        self.announce_fencing();
        form.of(command)
    }

    fn announce_fencing(&self) {
        let instance = self.instance_ref.current();
        instance.announcement.submit(&*instance.session, &self.path);
    }

    /// Encodes an operation and calls `send` to submit it in the current session.
    fn call(
        &self,
        request: &Request<'_>,
        send: impl FnOnce(&dyn Session, Bytes) -> Completion,
    ) -> UntypedCall {
        let instance = self.instance_ref.current();
        let completion = match refusal(&instance) {
            Some(refusal) => Ok(refusal),
            None => self.encode(instance.id, request).map(|encoded| send(&*instance.session, encoded)),
        };
        self.await_reply(request, completion, instance)
    }

    /// Submits a command with the handle's idempotency key.
    ///
    /// Returns `None` without submitting anything if the handle has no key or the command isn't an
    /// application write.
    fn keyed_call(&self, command: &Request<'_>, form: Option<Form>) -> Option<UntypedCall> {
        let request = self.keyed.as_ref()?;
        if self.is_reserved || !command.is_write() {
            return None;
        }
        let attempt = request.attempt();
        let call = self.call(command, |session, encoded| {
            attempt.submit(session, &self.path, self.in_form(form, encoded))
        });
        Some(UntypedCall { attempt: Some(attempt), ..call })
    }

    /// Like [`UntypedHandle::call`], but submits the operation again in the next session if the current
    /// session ends without carrying it out.
    fn call_across_sessions(
        &self,
        client: &Arc<RecoveringSession>,
        request: &Request<'_>,
        kind: CallKind,
        send: impl Fn(&dyn Session, Bytes) -> Completion + Copy + Send + Sync + 'static,
    ) -> UntypedCall {
        let instance_ref = self.instance_ref.clone();
        let instance = self.instance_ref.current();
        let completion = self.encode(instance.id, request).map(|bytes| {
            let length = bytes.len();
            let encoded = Encoded { kind, instance: instance.id, number: request.number, bytes };
            client.submit_across_sessions(kind, length, move || {
                encoded.clone().send_to(&instance_ref.current(), send)
            })
        });
        self.await_reply(request, completion, instance)
    }

    fn await_reply(
        &self,
        request: &Request<'_>,
        completion: Result<Completion, EncodingError>,
        instance: Arc<OpenInstance>,
    ) -> UntypedCall {
        UntypedCall {
            completion: completion
                .map(|completion| completion.of(self.client.clone()))
                .map_err(|error| Box::new(error.of_operation())),
            kind: request.kind,
            operation: request.number,
            attempt: None,
            own_write: None,
            timer: CallTimer::start(&instance.session, request.kind),
            instance: Some(instance)
                .filter(|instance| instance.can_be_closed() || instance.deferred.is_some()),
        }
    }
}

impl Clone for UntypedHandle {
    fn clone(&self) -> Self {
        UntypedHandle {
            instance_ref: self.instance_ref.clone(),
            client: self.client.clone(),
            path: self.path.clone(),
            keyed: self.keyed.clone(),
            enclosing: self.enclosing.and_running(),
            owners: self.owners.clone(),
            ..*self
        }
    }
}

/// An encoded operation that is waiting to be sent. Its instance ID may have to be replaced first, if opening
/// the resource was deferred or if the resource was reopened in a new session.
#[derive(Clone)]
struct Encoded {
    kind: CallKind,
    instance: InstanceId,
    number: u16,
    bytes: Bytes,
}

impl Encoded {
    /// Calls `send` to submit the operation to `instance`, as soon as that instance is open.
    fn send_to(
        self,
        instance: &OpenInstance,
        send: impl FnOnce(&dyn Session, Bytes) -> Completion + Send + 'static,
    ) -> Completion {
        match &instance.deferred {
            Some(deferred) => deferred
                .call(self.kind, self.bytes.len(), |open| send(&*open.session, self.bytes_for(open.id))),
            None => {
                refusal(instance).unwrap_or_else(|| send(&*instance.session, self.bytes_for(instance.id)))
            }
        }
    }

    fn bytes_for(self, instance: InstanceId) -> Bytes {
        if instance == self.instance {
            return self.bytes;
        }
        [&head(instance, self.number)[..], &self.bytes[head(self.instance, self.number).len()..]]
            .concat()
            .into()
    }
}

/// Returns the header that precedes an operation's encoded arguments.
fn head(instance: InstanceId, number: u16) -> Head {
    envelope::Operation { instance, number }.head()
}

fn submit(
    session: &dyn Session,
    is_reserved: bool,
    command: Bytes,
    numbered: &mut dyn FnMut(Sequence),
) -> Completion {
    if is_reserved { session.submit_reserved(command, numbered) } else { session.submit(command, numbered) }
}
