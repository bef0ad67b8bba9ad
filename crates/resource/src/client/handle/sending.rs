//! How an operation gets to a session: at once, or in the next session if calls wait for a recovery.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::{self, Envelope};
use atomix_protocol::question::Delivered;
use atomix_protocol::{Index, InstanceId, Sequence};
use atomix_session::{
    CallKind, Completion, NotDone, Outcome, RecoveringSession, Session, SessionError, Subscription,
};
use bytes::Bytes;
use tokio::sync::oneshot;

use super::Handle;
use crate::client::call::{Call, deleted};
use crate::client::instance::{Absence, InstanceRef, OpenInstance};
use crate::encoding::EncodingError;
use crate::error::ResourceError;
use crate::fencing::{FencingToken, Form};
use crate::receipts::KeyedRequest;
use crate::state::operation::Operation;
use crate::state::resource::{CodecOf, Resource};
use crate::transaction::Target;

/// Pause before a query is sent again that was refused.
const PAUSE: Duration = Duration::from_millis(100);

impl<R: Resource> Handle<R> {
    /// Immediately calls `attempt` with the [present](Handle::present) handle. Use it for a call that ties
    /// something to a session, such as a watch.
    ///
    /// If the program has asked that calls wait for the next session, an attempt is repeated there that was
    /// *not done* because its session had ended.
    ///
    /// # Errors
    /// Those of the last attempt.
    pub fn in_open_session<T, F, A>(
        &self,
        mut attempt: A,
    ) -> impl Future<Output = Result<T, ResourceError>> + Send + use<R, T, F, A>
    where
        T: Send,
        F: Future<Output = Result<T, ResourceError>> + Send,
        A: FnMut(Self) -> F + Send,
    {
        let patient = self.patient_client().map(|client| (client.clone(), client.now(), self.clone()));
        let first = attempt(self.present());
        async move {
            let mut result = first.await;
            let Some((client, since, handle)) = patient else { return result };
            while result.as_ref().is_err_and(is_between_sessions) && client.reopened(since).await {
                result = attempt(handle.present()).await;
            }
            result
        }
    }

    /// Immediately calls `attach` with the present handle. If calls wait for a recovery that is under way, it
    /// is called in the next session instead, before the later calls of the program. If no session opens in
    /// time, `attach` is dropped.
    pub(crate) fn attach_in_open_session(
        &self,
        attach: impl FnOnce(Self) -> Subscription + Send + 'static,
    ) -> Subscription {
        let present = self.present();
        let Some(client) = self.patient_client().filter(|_| present.session().state().is_final()) else {
            return attach(present);
        };
        let (attached, subscription) = oneshot::channel();
        let handle = self.clone();
        let pending = Mutex::new(Some((attach, attached)));
        let waiting = client.submit_across_sessions(CallKind::Query, 0, move || {
            let present = handle.present();
            if present.session().state().is_final() {
                return Completion::ready(Err(SessionError::NotDone(NotDone::SessionEnded)));
            }
            if let Some((attach, attached)) = pending.lock().unwrap_or_else(PoisonError::into_inner).take() {
                // The receiver keeps the subscription.
                let _ = attached.send(attach(present));
            }
            Completion::ready(Ok(Outcome { index: Index::ZERO, body: Bytes::new() }))
        });
        let waiting = client.spawn(Box::pin(async move { drop(waiting.await) }));
        Subscription::new(move || drop((waiting, subscription)))
    }

    /// Returns this handle for a write that goes through [`Handle::in_open_session`]. If the client holds a
    /// guard, the guard may protect the write. Then the returned handle ends with the present session, so
    /// that no later one repeats the write.
    #[must_use]
    pub fn for_write(&self) -> Self {
        if self.is_guarded() { self.present() } else { self.clone() }
    }

    pub(crate) fn is_guarded(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.holds_guards())
    }

    /// Returns the client, if the calls of this handle wait for its next session.
    pub(crate) fn patient_client(&self) -> Option<&Arc<RecoveringSession>> {
        self.client.as_ref().filter(|client| {
            client.lets_calls_wait() && matches!(self.instance_ref, InstanceRef::Recovering(_))
        })
    }

    /// Returns what a transaction keeps of this handle.
    pub(crate) fn target(&self) -> Target {
        Target {
            instance: self.instance_ref.clone(),
            client: self.client.clone(),
            is_patient: self.patient_client().is_some(),
            path: self.path.clone(),
            kind: R::KIND,
            keys_read: R::keys_read,
            keys_written: R::keys_written,
        }
    }

    /// Returns the token that the commands of this handle carry.
    pub(crate) fn fence(&self) -> Option<FencingToken> {
        self.fence
    }

    pub(super) fn encode<O: Operation>(
        &self,
        instance: InstanceId,
        operation: &O,
    ) -> Result<Bytes, EncodingError> {
        CodecOf::<R>::encode_request(&head::<O>(instance), operation, self.encoder.most)
    }

    /// Encodes an operation, and lets `send` submit it in the present session.
    pub(super) fn call<O: Operation>(
        &self,
        operation: &O,
        send: impl FnOnce(&dyn Session, Bytes) -> Completion,
    ) -> Call<O::Reply> {
        let instance = self.instance_ref.current();
        let completion = match refusal(&instance) {
            Some(refusal) => Ok(refusal),
            None => self.encode(instance.id, operation).map(|encoded| send(&*instance.session, encoded)),
        };
        self.await_reply::<O>(completion, instance)
    }

    /// Submits a command with the key of the present request. `None` if there is no such request, or if the
    /// command is no write of the program.
    pub(super) fn keyed_call<O: Operation>(&self, command: &O, form: Option<Form>) -> Option<Call<O::Reply>> {
        let request = KeyedRequest::current()?;
        if self.is_reserved || R::COMMANDS_OF_READERS.contains(&O::NUMBER) {
            return None;
        }
        let attempt = request.attempt();
        let call = self.call(command, |session, encoded| {
            attempt.submit(session, &self.path, self.in_form(form, encoded))
        });
        Some(Call { attempt: Some(attempt), ..call })
    }

    /// As [`Handle::call`], and again in the next session if the present one has ended without doing the
    /// operation.
    pub(super) fn patient_call<O: Operation>(
        &self,
        operation: &O,
        kind: CallKind,
        send: impl Fn(&dyn Session, Bytes) -> Completion + Send + Sync + 'static,
    ) -> Call<O::Reply> {
        let Some(client) = self.patient_client() else { return self.call(operation, send) };
        let instance_ref = self.instance_ref.clone();
        let instance = self.instance_ref.current();
        let first = instance.id;
        let head_of = head::<O> as fn(InstanceId) -> Bytes;
        let completion = self.encode(first, operation).map(|encoded| {
            client.submit_across_sessions(kind, encoded.len(), move || {
                let instance = instance_ref.current();
                let request = if instance.id == first {
                    encoded.clone()
                } else {
                    // A later session has another instance, which the head of the request names.
                    [&head_of(instance.id), &encoded[head_of(first).len()..]].concat().into()
                };
                refusal(&instance).unwrap_or_else(|| send(&*instance.session, request))
            })
        });
        self.await_reply::<O>(completion, instance)
    }

    fn await_reply<O: Operation>(
        &self,
        completion: Result<Completion, EncodingError>,
        instance: Arc<OpenInstance>,
    ) -> Call<O::Reply> {
        Call {
            completion: completion.map(|completion| completion.of(self.client.clone())),
            kind: R::KIND,
            operation: O::NUMBER,
            decode: CodecOf::<R>::decode,
            attempt: None,
            own_write: None,
            _instance: Some(instance).filter(|instance| instance.can_be_closed()),
        }
    }
}

/// Returns the bytes that precede an operation's own.
fn head<O: Operation>(instance: InstanceId) -> Bytes {
    Envelope::Operation(envelope::Operation { instance, number: O::NUMBER }, Bytes::new()).encode()
}

/// Returns the outcome of each operation, if the session could not open the resource.
pub(crate) fn refusal(instance: &OpenInstance) -> Option<Completion> {
    Some(Completion::ready(match instance.absence? {
        Absence::Deleted => Ok(deleted()),
        Absence::Denied(why) => Err(SessionError::NotDone(why)),
    }))
}

pub(super) fn submit(
    session: &dyn Session,
    is_reserved: bool,
    command: Bytes,
    numbered: &mut dyn FnMut(Sequence),
) -> Completion {
    if is_reserved { session.submit_reserved(command, numbered) } else { session.submit(command, numbered) }
}

/// Waits until all live clients have the events of the entry at `index`.
pub(crate) async fn delivered(
    session: &dyn Session,
    client: Option<Arc<RecoveringSession>>,
    index: Index,
) -> Result<(), ResourceError> {
    loop {
        let query = session.query(Delivered { index }.encode(), Consistency::Linearizable);
        match query.of(client.clone()).await {
            Ok(outcome) if outcome.body == Delivered::answer() => return Ok(()),
            Ok(_) => return Err(ResourceError::Unconfirmed("a server has an earlier version".into())),
            // A client that does not answer may take longer than a query may.
            Err(SessionError::NotDone(NotDone::TimedOut)) => {}
            Err(SessionError::NotDone(NotDone::Busy)) => session.sleep_until(session.now() + PAUSE).await,
            Err(error) => return Err(ResourceError::Unconfirmed(error.to_string())),
        }
    }
}

/// Returns whether a call was not done because its session has ended.
pub(crate) fn is_between_sessions(error: &ResourceError) -> bool {
    matches!(error, ResourceError::NotDone(NotDone::SessionEnded | NotDone::Recovering))
}
