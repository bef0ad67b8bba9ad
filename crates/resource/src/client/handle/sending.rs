//! Routes a handle's calls to a session.
//!
//! A call normally goes to the current session immediately. If the client is configured to make calls wait
//! for session recovery, a call that the ended session didn't carry out is repeated in the next session.

use std::sync::{Arc, Mutex, PoisonError};

use atomix_protocol::client::Consistency;
use atomix_protocol::question::Delivered;
use atomix_protocol::{EntryNumber, Index};
use atomix_session::{
    CallKind, Completion, NotDone, Outcome, RecoveringSession, Session, SessionError, Subscription,
};
use bytes::Bytes;
use tokio::sync::oneshot;

use super::Handle;
use super::untyped::{Request, Submission};
use crate::client::call::{Call, deleted};
use crate::client::instance::{Absence, OpenInstance};
use crate::client::retry::Backoff;
use crate::client::transaction::targets::Target;
use crate::error::ResourceError;
use crate::state::operation::{Operation, Operations};
use crate::state::resource::{CodecOf, Resource};
use crate::wire::fencing::FencingToken;

impl<R: Resource> Handle<R> {
    /// Runs `attempt` with a handle that is [bound to the current session](Handle::present), and returns its
    /// result.
    ///
    /// Use this method for a call that ties something to a session, such as a watch. Normally, `attempt` is
    /// called immediately.
    ///
    /// The application can configure its client to make calls wait for session recovery. In that case, an
    /// attempt that was *not done* because its session had ended is repeated in the next session.
    ///
    /// If the handle is still waiting for the upgrade that adds its resource type, the first attempt is made
    /// only when the returned future is polled. Later calls can then overtake it, unless the application
    /// awaits the future first.
    ///
    /// # Errors
    /// Returns the error of the last attempt.
    pub fn in_open_session<T, F, A>(
        &self,
        mut attempt: A,
    ) -> impl Future<Output = Result<T, ResourceError>> + Send + use<R, T, F, A>
    where
        T: Send,
        F: Future<Output = Result<T, ResourceError>> + Send,
        A: FnMut(Self) -> F + Send,
    {
        let waiting_client = self.waiting_client().map(|client| (client.clone(), client.now(), self.clone()));
        let first = if self.is_deferred() { Err(self.clone()) } else { Ok(attempt(self.present())) };
        async move {
            let mut result = match first {
                Ok(first) => first.await,
                Err(deferred) => deferred.attempt_when_open(&mut attempt).await,
            };
            let Some((client, since, handle)) = waiting_client else { return result };
            while result.as_ref().is_err_and(is_between_sessions) && client.reopened(since).await {
                result = handle.attempt_when_open(&mut attempt).await;
            }
            result
        }
    }

    async fn attempt_when_open<T, F>(&self, attempt: impl FnOnce(Self) -> F) -> Result<T, ResourceError>
    where
        F: Future<Output = Result<T, ResourceError>>,
    {
        self.until_open().await?;
        attempt(self.present()).await
    }

    /// Waits until the resource is open, if opening it was deferred. Fails if the operation timeout elapses
    /// first.
    pub(crate) fn until_open(&self) -> impl Future<Output = Result<(), ResourceError>> + Send {
        self.untyped.until_open()
    }

    /// Returns `true` if opening the resource is deferred until an upgrade is finished (M15).
    pub(crate) fn is_deferred(&self) -> bool {
        self.untyped.is_deferred()
    }

    /// Calls `attach` with a handle that is bound to the current session, normally immediately.
    ///
    /// If that session has ended and calls wait for recovery, `attach` runs in the next session instead,
    /// before any calls that the application makes later. If no session opens in time, `attach` is dropped
    /// without being called.
    pub(crate) fn attach_in_open_session(
        &self,
        attach: impl FnOnce(Self) -> Subscription + Send + 'static,
    ) -> Subscription {
        let present = self.present();
        let Some(client) = self.waiting_client().filter(|_| present.session().state().is_final()) else {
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
                // The channel holds the subscription until its receiver is dropped.
                let _ = attached.send(attach(present));
            }
            Completion::ready(Ok(Outcome { index: Index::ZERO, body: Bytes::new() }))
        });
        let waiting = client.spawn(Box::pin(async move { drop(waiting.await) }));
        Subscription::new(move || drop((waiting, subscription)))
    }

    /// Returns the copy of this handle that you should use to send a write through
    /// [`Handle::in_open_session`].
    ///
    /// If the client holds any guard, the write may depend on that guard for protection. The returned handle
    /// is then bound to the current session, so that the write isn't repeated in a new session after the
    /// guard is lost.
    #[must_use]
    pub fn for_write(&self) -> Self {
        if self.holds_guards() { self.present() } else { self.clone() }
    }

    pub(crate) fn holds_guards(&self) -> bool {
        self.untyped.client.as_ref().is_some_and(|client| client.holds_guards())
    }

    /// Returns the client if this handle continues in the client's later sessions.
    pub(crate) fn recovering_client(&self) -> Option<&Arc<RecoveringSession>> {
        self.untyped.recovering_client()
    }

    /// Returns the recovering client if this handle's calls wait for session recovery.
    pub(crate) fn waiting_client(&self) -> Option<&Arc<RecoveringSession>> {
        self.untyped.waiting_client()
    }

    /// Returns the information about this handle that a transaction needs.
    pub(crate) fn target(&self) -> Target {
        Target {
            instance: self.untyped.instance_ref.clone(),
            client: self.untyped.client.clone(),
            waits_for_session: self.waiting_client().is_some(),
            path: self.untyped.path.clone(),
            kind: R::KIND,
            keys_read: R::HOOKS.keys_read,
            keys_written: R::HOOKS.keys_written,
        }
    }

    /// Returns the fencing token that this handle's commands carry, if any.
    pub(crate) fn fence(&self) -> Option<FencingToken> {
        self.untyped.fence
    }

    /// Returns `true` if this handle was fenced with a guard from another cluster.
    pub(crate) fn has_foreign_guard(&self) -> bool {
        self.untyped.has_foreign_guard
    }

    /// Builds a type-erased `Request` for `operation` and passes it to `submit`.
    pub(super) fn request<O: Operation, T>(operation: &O, submit: impl FnOnce(&Request<'_>) -> T) -> T {
        submit(&Request {
            kind: R::KIND,
            number: O::NUMBER,
            commands_of_readers: R::COMMANDS_OF_READERS,
            flagged: &<R::Operations as Operations<R>>::FLAGGED,
            keys_written: R::HOOKS.keys_written,
            encode: &|head, max| CodecOf::<R>::encode_request(head, operation, max),
        })
    }

    pub(super) fn submit<O: Operation>(&self, command: &O, submission: Submission<'_>) -> Call<O::Reply> {
        let untyped = Self::request(command, |command| self.untyped.command(command, submission));
        Call { untyped, decode: CodecOf::<R>::decode }
    }
}

/// If the session couldn't open the resource, returns the result that every operation on `instance` should
/// get. Returns `None` if the resource is open.
pub(crate) fn refusal(instance: &OpenInstance) -> Option<Completion> {
    Some(Completion::ready(match instance.absence? {
        Absence::Deleted => Ok(deleted()),
        Absence::Denied(why) => Err(SessionError::NotDone(why)),
    }))
}

/// Waits until all live clients have received the events of the log entry at `index` (E6).
pub(crate) async fn delivered(
    session: &dyn Session,
    client: Option<Arc<RecoveringSession>>,
    index: Index,
) -> Result<(), ResourceError> {
    let mut backoff = Backoff::default();
    loop {
        let query = session.query(
            Delivered { index: EntryNumber::from_application(index) }.encode(),
            Consistency::Linearizable,
        );
        match query.of(client.clone()).await {
            Ok(outcome) if outcome.body == Delivered::answer() => return Ok(()),
            Ok(_) => {
                return Err(ResourceError::Unconfirmed(
                    "a server is running an older version of Atomix that can't confirm delivery".into(),
                ));
            }
            // Waiting for an unresponsive client can take longer than the query timeout, so ask again.
            Err(SessionError::NotDone(NotDone::TimedOut)) => {}
            Err(SessionError::NotDone(NotDone::Busy)) => backoff.pause(session).await,
            Err(error) => return Err(ResourceError::Unconfirmed(error.to_string())),
        }
    }
}

/// Returns `true` if a call was *not done* because its session ended or the client is still recovering.
pub(crate) fn is_between_sessions(error: &ResourceError) -> bool {
    matches!(error, ResourceError::NotDone(NotDone::SessionEnded | NotDone::Recovering))
}
