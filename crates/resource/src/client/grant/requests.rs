//! Submits requests for grants, and routes the resource's verdicts and revocations to them (L4).

use std::fmt;
use std::panic::Location;
use std::pin::Pin;
use std::sync::Arc;

use atomix_protocol::{Index, LocalTime, ResourceId, Sequence, codec};
use atomix_session::{Guard, Session, Subscription};
use thiserror::Error;
use tokio::sync::watch;

use super::encoded::Encoded;
use super::pending::{Pending, Queued, Reply};
use super::request::Request;
use super::revocations::{BY_OPERATOR, BY_RESOURCE, Revocations};
use super::waiters::Waiters;
use crate::client::handle::{Handle, is_between_sessions};
use crate::client::per_session::PerSession;
use crate::client::retry::Backoff;
use crate::client::waiting::{before, sleep_until};
use crate::error::ResourceError;
use crate::state::operation::{Apply, Operation};
use crate::state::resource::{Resource, is_user_defined};
use crate::wire::grant::{GrantEvent, Refusal, Verdict, Wait};
use crate::wire::revocation::{notice_address, noticed_request};

/// A resource that hands out grants, such as locks, permits or tasks, to the clients that request them.
///
/// Implement this trait so that the resource's handle can use [`Requests`].
pub trait Granting: Resource + Apply<Self::Leave> {
    /// The data that the resource returns with a grant, in addition to the grant's entry number.
    type Grant: Send + 'static;

    /// The command that releases a grant or cancels a waiting request. It is built from the request's
    /// sequence number.
    type Leave: Operation<Reply: Send> + From<Sequence>;

    /// Whether the resource revokes grants individually.
    ///
    /// If this is `true`, the resource can revoke a grant by sending a second verdict, [`Refusal::Revoked`],
    /// for the request that received it.
    const REVOKES_SINGLE_GRANTS: bool = false;

    /// Returns the command that cancels a request whose grant the application hasn't seen.
    ///
    /// By default, this is the same command that releases a grant.
    fn cancel(request: Sequence) -> Self::Leave {
        request.into()
    }

    /// Extracts the [`GrantEvent`] from one of the resource's events, or returns `None` if the event isn't
    /// about requests or grants.
    fn told(event: Self::Event) -> Option<GrantEvent<Self::Grant>>;
}

/// The error returned when a request for a lock, permit or other grant ends without being granted.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Denied {
    /// The resource rejected the request.
    #[error("not done: {0}")]
    Refused(Refusal),
    /// The request failed, or its outcome is unknown. If the request was in fact granted, the client releases
    /// the grant automatically.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

impl Denied {
    pub(super) fn is_unknown(&self) -> bool {
        matches!(self, Denied::Resource(error) if !error.is_not_done())
    }
}

/// Sends requests for grants to an open resource, and tracks them until they are decided.
///
/// The typed handles of the resource share one `Requests` value.
///
/// [`request`](Requests::request) and [`wait`](Requests::wait) start when you first poll their futures. The
/// other methods submit their request when you call them, unless it first has to wait for session recovery or
/// for a cluster upgrade.
pub struct Requests<S: Granting> {
    handle: Handle<S>,
    present: PerSession<InSession<S>>,
}

/// The requests and grants of one session, none of which survive that session.
struct InSession<S: Granting> {
    _events: Subscription,
    /// The subscription to revocation notices, which tell the client that an operator ordered a revocation.
    _notices: Subscription,
    handle: Handle<S>,
    waiting: Arc<Waiters<S::Grant>>,
    revocations: Arc<Revocations>,
}

impl<S: Granting> InSession<S> {
    /// Subscribes to the resource's events and revocation notices in the session of `handle`.
    fn new(handle: Handle<S>) -> Self {
        let waiting = Arc::new(Waiters::new());
        let revocations = Arc::<Revocations>::default();
        let told = waiting.clone();
        let revocable = revocations.clone();
        let events = handle.events(move |index, event| match event.map(S::told) {
            Ok(Some(GrantEvent::Decided { request, verdict: Verdict::Refused(Refusal::Revoked) })) => {
                revocable.revoke(request, BY_RESOURCE);
            }
            Ok(Some(GrantEvent::Decided { request, verdict })) => {
                if let Some(decided) = decided(index, verdict) {
                    told.decide(request, decided);
                }
            }
            Ok(Some(GrantEvent::Revoked { through })) => {
                told.revoke(through);
                revocable.revoke_through(through);
            }
            // The missing event may have been a custom resource's verdict that was too large for a frame.
            // Fail all waiting requests, because one of them might otherwise wait forever.
            Err(ResourceError::Lagged) if is_user_defined(S::KIND) => {
                let reason =
                    "an event was lost, possibly because it contained a grant that was too large to send";
                told.fail(&ResourceError::Unknown(reason.into()).into());
            }
            // For built-in resources, the servers drop only optional events, which never include verdicts.
            Ok(None) | Err(ResourceError::Lagged) => {}
            // The event that couldn't be decoded may have been the verdict for any of the waiting requests.
            Err(error) => told.fail(&error.into()),
        });
        let (noted, revocable) = (waiting.clone(), revocations.clone());
        let note = move |_: Index, notice: &bytes::Bytes| {
            if let Ok(through) = codec::from_bytes(notice) {
                noted.note_operator(through);
            } else if let Some(request) = noticed_request(notice) {
                revocable.revoke(request, BY_OPERATOR);
            }
        };
        let notices = handle.session().events(notice_address(handle.instance()), Box::new(note));
        InSession { _events: events, _notices: notices, handle, waiting, revocations }
    }
}

impl<S: Granting> Requests<S> {
    /// Wraps an open resource so that a typed handle can request grants from it.
    #[must_use]
    pub fn new(handle: Handle<S>) -> Arc<Self> {
        Arc::new(Requests { handle, present: PerSession::default() })
    }

    /// Returns the handle to the underlying resource.
    #[must_use]
    pub fn handle(&self) -> &Handle<S> {
        &self.handle
    }

    /// Waits until a denied request can be retried. Returns `true` if you can retry the request, and `false`
    /// if you should report the error.
    ///
    /// If the request failed because the session ended, this method waits for the client's next session, or
    /// returns `false` if the client won't open one. After a temporary rejection, such as for a full disk, it
    /// only pauses briefly.
    ///
    /// Retrying is safe even if the request's outcome was unknown, because the client cancels such a request.
    /// However, if the client doesn't use session recovery, this method returns `false` for an unknown
    /// outcome.
    pub async fn recover_from(&self, denied: &Denied) -> bool {
        self.wait_to_recover(denied.clone(), &mut Backoff::default()).await.is_ok()
    }

    /// Behaves like [`Requests::recover_from`], but uses `backoff` so that the pause grows with each call.
    ///
    /// # Errors
    /// Returns the error to report if the request shouldn't be retried.
    #[doc(hidden)]
    pub async fn wait_to_recover(&self, denied: Denied, backoff: &mut Backoff) -> Result<(), Denied> {
        // If the client has no session recovery, an unknown outcome is how the application learns about an
        // outage. Report the error instead of retrying.
        let ends_with_outage = denied.is_unknown() && self.handle.session().client().is_none();
        if ends_with_outage { Err(denied) } else { self.wait_to_retry(denied, backoff).await }
    }

    /// Behaves like [`Handle::wait_to_retry`], but also treats a full request queue as a temporary error.
    ///
    /// # Errors
    /// Returns the error to report if retrying can't help.
    #[doc(hidden)]
    pub async fn wait_to_retry(&self, denied: Denied, backoff: &mut Backoff) -> Result<(), Denied> {
        match denied {
            Denied::Resource(error) => Ok(self.handle.wait_to_retry(error, backoff).await?),
            Denied::Refused(Refusal::QueueFull) => {
                backoff.pause(&**self.handle.session()).await;
                Ok(())
            }
            Denied::Refused(_) => Err(denied),
        }
    }

    /// Returns a future that requests a grant with `command`, and waits for it.
    ///
    /// The request is submitted when you first poll the future. If its session ends, use
    /// [`Requests::recover_from`] to find out whether you can repeat it. Dropping the future cancels the request, or releases the grant
    /// if it was already issued.
    ///
    /// If you pass a `deadline`, the request times out at that time, even if the cluster is unreachable.
    /// Without one, it can wait for a whole outage, even if the resource granted the request immediately,
    /// because the future returns a grant only once the client knows that its session is valid.
    ///
    /// # Errors
    /// - Returns [`Denied::Refused`] if the resource rejects the request, for example because its queue is
    ///   full.
    /// - Returns [`Denied::Resource`] if the request fails, for example because the session ends.
    #[track_caller]
    pub fn request<O>(self: &Arc<Self>, command: &O, deadline: Option<LocalTime>) -> Pending<S::Grant>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let location = Location::caller();
        let (requests, command) = (self.clone(), Encoded::<S, O>::new(command));
        Pending(Box::pin(async move {
            let request = requests.request_from(location, &command.get()?, deadline);
            request.await
        }))
    }

    /// Immediately submits a request for a lock, permit or other grant. The request is attributed to
    /// `location`, which is the source location of an earlier call by the application.
    ///
    /// Unless calls wait for recovery, the request ends with the current session.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Requests::request`].
    #[doc(hidden)]
    pub fn request_from<O>(
        self: &Arc<Self>,
        location: &'static Location<'static>,
        command: &O,
        deadline: Option<LocalTime>,
    ) -> Pending<S::Grant>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        self.request_with_wait(location, command, Wait::Forever, deadline)
    }

    /// Behaves like [`Requests::request_from`], for a `command` that tells the resource how long to `wait`.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Requests::request`]. A request that isn't supposed to wait also fails,
    /// as *not done*, if it is granted but the session isn't confirmed within the operation timeout.
    #[doc(hidden)]
    pub fn request_with_wait<O>(
        self: &Arc<Self>,
        location: &'static Location<'static>,
        command: &O,
        wait: Wait,
        deadline: Option<LocalTime>,
    ) -> Pending<S::Grant>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let attempt = move |requests: &Self, command: &O| {
            let (request, reply) = requests.submit(command, location);
            request.grant(reply, wait, deadline)
        };
        Pending(Box::pin(self.across_sessions(command, deadline, Repetition::Always, attempt)))
    }

    /// Runs `attempt` immediately, or once the resource is open if opening it was deferred.
    ///
    /// If the session ends and calls wait for recovery, `repetition` determines whether the attempt is
    /// repeated in the next session.
    fn across_sessions<O, T, F, A>(
        self: &Arc<Self>,
        command: &O,
        deadline: Option<LocalTime>,
        repetition: Repetition,
        attempt: A,
    ) -> impl Future<Output = Result<T, Denied>> + Send + use<S, O, T, F, A>
    where
        O: Operation,
        T: Send,
        F: Future<Output = Result<T, Denied>> + Send,
        A: Fn(&Self, &O) -> F + Send,
    {
        let may_repeat = |_: &_| match repetition {
            Repetition::Always => true,
            Repetition::AsWrite => !self.handle.holds_guards(),
            Repetition::Never => false,
        };
        let waiting_client = self.handle.waiting_client().filter(may_repeat).cloned();
        let is_deferred = self.handle.is_deferred();
        let keep = || (self.clone(), self.handle.present(), Encoded::<S, O>::new(command));
        let kept = (is_deferred || waiting_client.is_some()).then(keep);
        let first = (!is_deferred).then(|| attempt(self, command));
        async move {
            let mut result = match first {
                Some(first) => Some(first.await),
                None => None,
            };
            let Some((requests, mut present, encoded)) = kept else {
                return result.expect("only a deferred request has no first attempt");
            };
            loop {
                if let Some(result) = result.take() {
                    let (Err(denied), Some(client)) = (&result, &waiting_client) else { return result };
                    let was_not_done =
                        matches!(denied, Denied::Resource(error) if is_between_sessions(error));
                    let is_void = repetition == Repetition::Always
                        && denied.is_unknown()
                        && present.session().state().is_final();
                    if !was_not_done && !is_void {
                        return result;
                    }
                    match before(client.reopened(client.now()), sleep_until(client.clone(), deadline)).await {
                        Some(true) => present = requests.handle.present(),
                        Some(false) => return result,
                        None => return Err(Denied::Refused(Refusal::TimedOut)),
                    }
                }
                let time_up = sleep_until(present.session().clone(), deadline);
                result = Some(match before(present.until_open(), time_up).await {
                    Some(Ok(())) => {
                        let next = attempt(&requests, &encoded.get()?);
                        next.await
                    }
                    Some(Err(error)) => Err(error.into()),
                    None => return Err(Denied::Refused(Refusal::TimedOut)),
                });
            }
        }
    }

    /// Immediately submits a request for a one-time grant, such as permission to pass a barrier. Unlike a
    /// lock, such a grant doesn't need to be released.
    ///
    /// The resource doesn't keep track of such a grant, so the future resolves to the grant's entry number
    /// and data instead of a hold. Dropping the future cancels the request.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Requests::request`]. If the session ends during the wait, it is
    /// unknown whether the request was granted.
    pub fn pass<O>(
        self: &Arc<Self>,
        command: &O,
        deadline: Option<LocalTime>,
    ) -> impl Future<Output = Result<(Index, S::Grant), Denied>> + Send + use<S, O>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let attempt = move |requests: &Self, command: &O| {
            let (request, reply) = requests.submit(command, Location::caller());
            request.pass(reply, deadline)
        };
        // Box the future, because it is large and applications often join several of them.
        Box::pin(self.across_sessions(command, deadline, Repetition::AsWrite, attempt))
    }

    /// Returns a future that submits a command whose only purpose is to wait, for example for a latch to
    /// reach zero.
    ///
    /// This method behaves like [`Requests::pass`], except that the wait starts when you first poll the
    /// future, and continues in the next session if the client recovers.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Requests::request`].
    pub fn wait<O>(
        self: &Arc<Self>,
        command: &O,
        deadline: Option<LocalTime>,
    ) -> impl Future<Output = Result<(Index, S::Grant), Denied>> + Send + use<S, O>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let (requests, command) = (self.clone(), Encoded::<S, O>::new(command));
        async move {
            let attempt = || {
                let request = command.get().map(|command| requests.pass(&command, deadline));
                async move { request?.await }
            };
            requests.keep_waiting_until(deadline, attempt).await
        }
    }

    /// Immediately submits a request for a lock, permit or other grant. The returned future resolves as soon
    /// as the request is queued.
    ///
    /// Use the returned [`Queued`] to wait for the grant itself.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Requests::request`].
    #[track_caller]
    pub fn enqueue<O>(
        self: &Arc<Self>,
        command: &O,
    ) -> impl Future<Output = Result<Queued<S::Grant>, Denied>> + Send + use<S, O>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        self.enqueue_from(Location::caller(), command)
    }

    /// Queues a request for a lock, permit or other grant. The request is attributed to `location`, which is
    /// the source location of an earlier call by the application.
    ///
    /// The library uses this method instead of [`Requests::enqueue`] when it makes the request after that
    /// call has returned.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Requests::request`].
    #[doc(hidden)]
    pub fn enqueue_from<O>(
        self: &Arc<Self>,
        location: &'static Location<'static>,
        command: &O,
    ) -> impl Future<Output = Result<Queued<S::Grant>, Denied>> + Send + use<S, O>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let attempt = move |requests: &Self, command: &O| {
            let (mut request, reply) = requests.submit(command, location);
            async move {
                match reply.await {
                    Some(Err(error)) => {
                        request.failed(&error);
                        Err(error)
                    }
                    reply => Ok(Queued { request, reply }),
                }
            }
        };
        Box::pin(self.across_sessions(command, None, Repetition::Never, attempt))
    }

    fn submit<O>(
        &self,
        command: &O,
        location: &'static Location<'static>,
    ) -> (Request<S::Grant>, impl Future<Output = Reply<S::Grant>> + Send + use<S, O>)
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let handle = self.handle.present();
        let present = self.present.of(&handle, || InSession::new(handle.clone()));
        let mut joined = None;
        let mut revocable = None;
        let call = handle.command_numbered(command, |request| {
            joined = Some((request, present.waiting.join(request)));
            if S::REVOKES_SINGLE_GRANTS {
                revocable = Some(present.revocations.add(request));
            }
        });
        let (request, event) = joined.unzip();
        let reply = async move {
            match call.await {
                Ok((index, reply)) => decided(index, reply.into()),
                Err(error) => Some(Err(error.into())),
            }
        };
        (Request { requests: present, request, event, revocable, location }, reply)
    }
}

/// Whether a request that failed because its session ended is repeated in the next session.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repetition {
    /// Repeat the request even if its outcome is unknown. This is safe because anything that the request was
    /// granted ended with the old session.
    Always,
    /// Repeat the request only if it definitely had no effect, and only if the client held no guard. The
    /// request might have relied on the lock or other grant behind such a guard.
    AsWrite,
    Never,
}

/// Converts a verdict into the request's result, or `None` if the request is still waiting.
fn decided<G>(index: Index, verdict: Verdict<G>) -> Reply<G> {
    match verdict {
        Verdict::Granted(grant) => Some(Ok((index, grant))),
        Verdict::Waiting => None,
        Verdict::Refused(refusal) => Some(Err(Denied::Refused(refusal))),
    }
}

/// A type-erased interface to one session's requests to a resource.
pub(super) trait AnyRequests: Send + Sync {
    fn session(&self) -> &Arc<dyn Session>;
    /// Returns the error for an operation that was *not done* because the session ended.
    fn session_ended(&self) -> ResourceError;
    /// See [`Handle::hold_back_recovery_from`].
    fn guard(&self, location: &'static Location<'static>) -> Option<Guard>;
    fn resource(&self) -> ResourceId;
    fn path(&self) -> &str;
    /// Returns a receiver that tracks revocations. All grants that were issued at or before the entry number
    /// in the receiver are revoked.
    fn revoked(&self) -> watch::Receiver<Index>;
    /// Returns an entry number such that an operator revoked all grants that were issued at or before it.
    fn revoked_by_operator(&self) -> Index;
    /// Releases a grant or cancels a waiting request, and returns a future for the confirmation.
    fn leave(&self, request: Sequence) -> Pin<Box<dyn Future<Output = Result<(), ResourceError>> + Send>>;
    /// Like `leave`, but doesn't wait for the reply, so that it can be called from `Drop`.
    fn leave_detached(&self, request: Sequence);
    /// Cancels a request. The resource may already have granted it, but the application hasn't seen the
    /// grant.
    fn cancel(&self, request: Sequence);
    /// Stops waiting for a request's verdict, without notifying the servers.
    fn forget(&self, request: Sequence);
}

impl<S: Granting> AnyRequests for InSession<S> {
    fn session(&self) -> &Arc<dyn Session> {
        self.handle.session()
    }

    fn session_ended(&self) -> ResourceError {
        self.handle.session_ended()
    }

    fn guard(&self, location: &'static Location<'static>) -> Option<Guard> {
        self.handle.hold_back_recovery_from(location)
    }

    fn resource(&self) -> ResourceId {
        self.handle.resource()
    }

    fn path(&self) -> &str {
        self.handle.path()
    }

    fn revoked(&self) -> watch::Receiver<Index> {
        self.waiting.revoked()
    }

    fn revoked_by_operator(&self) -> Index {
        self.waiting.revoked_by_operator()
    }

    fn leave(&self, request: Sequence) -> Pin<Box<dyn Future<Output = Result<(), ResourceError>> + Send>> {
        let call = self.handle.reserved().command(&S::Leave::from(request));
        Box::pin(async move { call.await.map(drop) })
    }

    fn leave_detached(&self, request: Sequence) {
        self.handle.command_detached(&S::Leave::from(request));
    }

    fn cancel(&self, request: Sequence) {
        self.handle.command_detached(&S::cancel(request));
    }

    fn forget(&self, request: Sequence) {
        self.waiting.leave(request);
    }
}

impl<S: Granting> fmt::Debug for Requests<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests").field("handle", &self.handle).finish_non_exhaustive()
    }
}
