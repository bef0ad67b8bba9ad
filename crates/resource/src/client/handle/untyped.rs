//! The part of a handle that knows no type of resource or operation.
//!
//! A program compiles generic code once for each operation that it uses. So [`Handle`] only describes an
//! operation as a [`Request`], and the code here, which is compiled once, submits it.
//!
//! [`Handle`]: super::Handle

use std::sync::Arc;

use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::{self, Envelope, Sharing};
use atomix_protocol::{InstanceId, Sequence};
use atomix_session::{CallKind, Completion, RecoveringSession, Session};
use bytes::Bytes;

use super::sending::refusal;
use crate::client::call::UntypedCall;
use crate::client::instance::{InstanceRef, OpenInstance};
use crate::encoding::{Encoder, EncodingError};
use crate::fencing::{FencingToken, Form};
use crate::own_writes::footprint::KeysWritten;
use crate::own_writes::{Enclosing, OwnWrite, Place};
use crate::receipts::KeyedRequest;

/// An open resource of any kind.
pub(crate) struct UntypedHandle {
    pub(super) instance_ref: InstanceRef,
    /// The client, if it recovers. With it, errors distinguish whether a retry can help.
    pub(super) client: Option<Arc<RecoveringSession>>,
    pub(super) path: Arc<str>,
    pub(super) encoder: Encoder,
    /// The token that commands carry.
    pub(super) fence: Option<FencingToken>,
    /// Whether commands use reserved room.
    pub(super) is_reserved: bool,
    pub(super) sharing: Sharing,
    /// The closures that have cloned this handle, perhaps for a task that they spawn.
    pub(super) enclosing: Enclosing,
}

/// An operation that is about to be submitted.
pub(super) struct Request<'a> {
    pub(super) kind: &'static str,
    pub(super) number: u16,
    /// The kind's commands that are no writes of the program.
    pub(super) commands_of_readers: &'static [u16],
    pub(super) keys_written: fn(u16, &Bytes) -> KeysWritten,
    pub(super) encode: &'a Encode<'a>,
}

/// Encodes an operation behind a head. Stops at a maximum number of bytes.
type Encode<'a> = dyn Fn(&[u8], usize) -> Result<Bytes, EncodingError> + 'a;

impl Request<'_> {
    fn is_write(&self) -> bool {
        !self.commands_of_readers.contains(&self.number)
    }
}

/// How a handle submits a command.
pub(super) enum Submission<'a> {
    /// In the present session, or in the next one if calls wait for a recovery.
    Plain,
    /// In the present session. The closure gets the command's sequence number.
    Numbered(&'a mut dyn FnMut(Sequence)),
    /// In the present session. The command contains a fencing token.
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
        UntypedHandle {
            instance_ref,
            client,
            path,
            encoder,
            fence: None,
            is_reserved: false,
            sharing,
            enclosing,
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

    pub(super) fn for_fencing(&self, fence: Option<FencingToken>) -> Self {
        let pinned = UntypedHandle { fence, ..self.pinned() };
        pinned.announce_fencing();
        pinned
    }

    pub(super) async fn recovered(&self) -> bool {
        let is_open = || !self.instance_ref.current().session.state().is_final();
        match (&self.client, &self.instance_ref) {
            (Some(client), InstanceRef::Recovering(_)) => client.recovered(is_open).await,
            _ => is_open(),
        }
    }

    /// Returns the client, if the calls of this handle wait for its next session.
    pub(super) fn patient_client(&self) -> Option<&Arc<RecoveringSession>> {
        self.client.as_ref().filter(|client| {
            client.lets_calls_wait() && matches!(self.instance_ref, InstanceRef::Recovering(_))
        })
    }

    pub(super) fn place(&self) -> Place {
        Place::new(&*self.instance_ref.current().session, self.client.as_ref(), &self.path)
    }

    /// Submits a command, which the enclosing closures note as their write.
    pub(super) fn command(&self, command: &Request<'_>, submission: Submission<'_>) -> UntypedCall {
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
            Submission::Plain if let Some(client) = self.patient_client() => {
                self.patient_call(client, command, CallKind::Command, move |session, encoded| {
                    submit(session, is_reserved, encoded, &mut |_| ())
                })
            }
            Submission::Plain => in_present_session(&mut |_| ()),
            Submission::Numbered(numbered) => in_present_session(numbered),
            Submission::Fenced if let Some(call) = self.keyed_call(command, Some(Form::Marked)) => call,
            Submission::Fenced => self.call(command, |session, encoded| {
                session.submit(self.in_form(Some(Form::Marked), encoded), &mut |_| ())
            }),
        };
        call.own_write = own_write.inspect(|write| write.submitted());
        call
    }

    pub(super) fn command_detached(&self, command: &Request<'_>) {
        let instance = self.instance_ref.current();
        if let Ok(encoded) = self.encode(instance.id, command) {
            // A former holder must still be able to end its watches, and to give back what it has.
            let fence = self.fence.filter(|_| command.is_write());
            let own_write = self.note(command);
            instance.session.submit_detached(self.in_form(fence.map(Form::Wrapped), encoded));
            own_write.inspect(|write| write.submitted());
        }
    }

    pub(super) fn query(&self, query: &Request<'_>, consistency: Consistency) -> UntypedCall {
        let send = move |session: &dyn Session, encoded| session.query(encoded, consistency);
        match self.patient_client() {
            Some(client) => self.patient_call(client, query, CallKind::Query, send),
            None => self.call(query, send),
        }
    }

    /// Notes a command that is about to be submitted. `None` outside of closures, and if it changes nothing.
    fn note(&self, command: &Request<'_>) -> Option<Arc<OwnWrite>> {
        let enclosing = self.enclosing.and_running();
        if enclosing.is_empty() {
            return None;
        }
        let body = (command.encode)(&[], self.encoder.most).ok()?;
        let keys = (command.keys_written)(command.number, &body);
        (keys != KeysWritten::Nothing).then(|| enclosing.note(self.place(), keys))
    }

    fn encode(&self, instance: InstanceId, request: &Request<'_>) -> Result<Bytes, EncodingError> {
        (request.encode)(&head(instance, request.number), self.encoder.most)
    }

    /// Prepares an encoded command that is about to be submitted.
    fn in_form(&self, form: Option<Form>, command: Bytes) -> Bytes {
        let Some(form) = form else { return command };
        self.announce_fencing();
        form.of(command)
    }

    fn announce_fencing(&self) {
        let instance = self.instance_ref.current();
        instance.announcement.submit(&*instance.session, &self.path);
    }

    /// Encodes an operation, and lets `send` submit it in the present session.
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

    /// Submits a command with the key of the present request. `None` if there is no such request, or if the
    /// command is no write of the program.
    fn keyed_call(&self, command: &Request<'_>, form: Option<Form>) -> Option<UntypedCall> {
        let request = KeyedRequest::current()?;
        if self.is_reserved || !command.is_write() {
            return None;
        }
        let attempt = request.attempt();
        let call = self.call(command, |session, encoded| {
            attempt.submit(session, &self.path, self.in_form(form, encoded))
        });
        Some(UntypedCall { attempt: Some(attempt), ..call })
    }

    /// As [`UntypedHandle::call`], and again in the next session if the present one has ended without doing
    /// the operation.
    fn patient_call(
        &self,
        client: &Arc<RecoveringSession>,
        request: &Request<'_>,
        kind: CallKind,
        send: impl Fn(&dyn Session, Bytes) -> Completion + Send + Sync + 'static,
    ) -> UntypedCall {
        let instance_ref = self.instance_ref.clone();
        let instance = self.instance_ref.current();
        let first = instance.id;
        let number = request.number;
        let completion = self.encode(first, request).map(|encoded| {
            client.submit_across_sessions(kind, encoded.len(), move || {
                let instance = instance_ref.current();
                let request = if instance.id == first {
                    encoded.clone()
                } else {
                    // A later session has another instance, which the head of the request names.
                    [&head(instance.id, number), &encoded[head(first, number).len()..]].concat().into()
                };
                refusal(&instance).unwrap_or_else(|| send(&*instance.session, request))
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
            completion: completion.map(|completion| completion.of(self.client.clone())),
            kind: request.kind,
            operation: request.number,
            attempt: None,
            own_write: None,
            _instance: Some(instance).filter(|instance| instance.can_be_closed()),
        }
    }
}

impl Clone for UntypedHandle {
    fn clone(&self) -> Self {
        UntypedHandle {
            instance_ref: self.instance_ref.clone(),
            client: self.client.clone(),
            path: self.path.clone(),
            enclosing: self.enclosing.and_running(),
            ..*self
        }
    }
}

/// Returns the bytes that precede an operation's own.
fn head(instance: InstanceId, number: u16) -> Bytes {
    Envelope::Operation(envelope::Operation { instance, number }, Bytes::new()).encode()
}

fn submit(
    session: &dyn Session,
    is_reserved: bool,
    command: Bytes,
    numbered: &mut dyn FnMut(Sequence),
) -> Completion {
    if is_reserved { session.submit_reserved(command, numbered) } else { session.submit(command, numbered) }
}
