//! Requests for a grant, from the call until the grant is there or the call has ended (L4).

use std::fmt;
use std::future::{pending, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use atomix_protocol::{Index, LocalTime, ResourceId, Sequence};
use atomix_session::{Guard, NotDone, Session, Subscription};
use thiserror::Error;
use tokio::sync::{oneshot, watch};

use super::hold::{Hold, ended, first};
use super::protocol::{GrantEvent, Refusal, Verdict};
use super::waiting::{Decided, Waiting};
use crate::error::ResourceError;
use crate::handle::Handle;
use crate::operation::{Apply, Operation};
use crate::renewed::Renewed;
use crate::resource::Resource;
use crate::stopped::is_guarded;

/// A resource that grants something to the requests of clients.
pub trait Granting: Resource + Apply<Self::Leave> {
    /// Data that the resource returns with a grant, beside its index.
    type Grant: Send + 'static;

    /// The command that ends a grant, or the wait for one. It names the request.
    type Leave: Operation<Reply: Send> + From<Sequence>;

    /// Returns the command that ends a request whose grant the program has not seen.
    fn cancel(request: Sequence) -> Self::Leave {
        request.into()
    }

    /// Returns the part of an event that concerns requests and grants, if there is one.
    fn told(event: Self::Event) -> Option<GrantEvent<Self::Grant>>;
}

/// Why a request has ended without a grant.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Denied {
    /// The resource refused it.
    #[error("not done: {0}")]
    Refused(Refusal),
    /// Not done, or unknown. [`ResourceError`] distinguishes these. If the request did get a grant, the
    /// client gives it back.
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

impl Denied {
    fn is_unknown(&self) -> bool {
        matches!(self, Denied::Resource(error) if !error.is_not_done())
    }
}

/// An open resource that grants something. Its handles share it.
pub struct Requests<S: Granting> {
    handle: Handle<S>,
    present: Renewed<InSession<S>>,
}

/// The requests and grants of one session. They end with it.
struct InSession<S: Granting> {
    _events: Subscription,
    handle: Handle<S>,
    waiting: Arc<Waiting<S::Grant>>,
}

impl<S: Granting> InSession<S> {
    /// Follows the events of the resource.
    fn new(handle: Handle<S>) -> Self {
        let waiting = Arc::new(Waiting::new());
        let told = waiting.clone();
        let events = handle.events(move |index, event| match event.map(S::told) {
            Ok(Some(GrantEvent::Decided { request, verdict })) => {
                if let Some(decided) = decided(index, verdict) {
                    told.decide(request, decided);
                }
            }
            Ok(Some(GrantEvent::Revoked { through })) => told.revoke(through),
            // A program's own verdict may have been too large for a frame. The requests would then wait for ever.
            Err(ResourceError::Lagged) if is_guarded(S::KIND) => {
                told.fail(
                    &ResourceError::Unknown("an event is missing, which may have been a large grant".into())
                        .into(),
                );
            }
            // Otherwise a slow client misses only optional events. Verdicts are not optional.
            Ok(None) | Err(ResourceError::Lagged) => {}
            // The verdict of any request can be missing.
            Err(error) => told.fail(&error.into()),
        });
        InSession { _events: events, handle, waiting }
    }
}

impl<S: Granting> Requests<S> {
    /// Requests to an open resource.
    #[must_use]
    pub fn new(handle: Handle<S>) -> Arc<Self> {
        Arc::new(Requests { handle, present: Renewed::default() })
    }

    /// The open resource.
    #[must_use]
    pub fn handle(&self) -> &Handle<S> {
        &self.handle
    }

    /// Returns whether a request that has ended without a grant can be made again, in a later session of the client. Waits for that
    /// session. An unknown request was withdrawn. After a refusal that passes by itself, such as a full disk, it only pauses.
    pub async fn recover_from(&self, denied: &Denied) -> bool {
        use NotDone::{Busy, Full, Recovering, SessionEnded, TimedOut, TooFast, TooManyBytes};
        let Denied::Resource(error) = denied else { return false };
        if matches!(error, ResourceError::NotDone(TooFast | TooManyBytes | Busy | Full)) {
            let session = self.handle.session();
            session.sleep_until(session.now() + std::time::Duration::from_millis(50)).await;
            return true;
        }
        let is_over = matches!(error, ResourceError::NotDone(SessionEnded | Recovering | TimedOut));
        let recovers = self.handle.session().client().is_some();
        recovers && (is_over || denied.is_unknown()) && self.handle.recovered().await
    }

    /// Immediately submits a command that requests a grant. The request ends at `deadline`, even if the
    /// cluster can't be reached. Dropping the future ends the request, or gives the grant back.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn request<O>(self: &Arc<Self>, command: &O, deadline: Option<LocalTime>) -> Pending<S::Grant>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let (request, reply) = self.submit(command);
        Pending(Box::pin(request.grant(reply, deadline)))
    }

    /// Immediately submits a command that requests a grant which the resource does not keep, such as the
    /// passage of a barrier. Returns its index and data. Dropping the future ends the request.
    ///
    /// # Errors
    /// [`Denied`]. If the session ends meanwhile, it is unknown whether the request was granted.
    pub fn pass<O>(
        self: &Arc<Self>,
        command: &O,
        deadline: Option<LocalTime>,
    ) -> impl Future<Output = Result<(Index, S::Grant), Denied>> + Send + use<S, O>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let (request, reply) = self.submit(command);
        request.pass(reply, deadline)
    }

    /// Immediately submits a command that requests a grant. The future completes as soon as the request is in
    /// the queue.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn enqueue<O>(
        self: &Arc<Self>,
        command: &O,
    ) -> impl Future<Output = Result<Queued<S::Grant>, Denied>> + Send + use<S, O>
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let (mut request, reply) = self.submit(command);
        async move {
            match reply.await {
                Some(Err(error)) => {
                    request.failed(&error);
                    Err(error)
                }
                reply => Ok(Queued { request, reply }),
            }
        }
    }

    fn submit<O>(
        &self,
        command: &O,
    ) -> (Request<S::Grant>, impl Future<Output = Reply<S::Grant>> + Send + use<S, O>)
    where
        S: Apply<O>,
        O: Operation<Reply: Into<Verdict<S::Grant>> + Send> + 'static,
    {
        let handle = self.handle.present();
        let present = self.present.of(&handle, || InSession::new(handle.clone()));
        let mut joined = None;
        let call = handle.command_numbered(command, |request| {
            joined = Some((request, present.waiting.join(request)));
        });
        let (request, event) = joined.unzip();
        let reply = async move {
            match call.await {
                Ok((index, reply)) => decided(index, reply.into()),
                Err(error) => Some(Err(error.into())),
            }
        };
        (Request { requests: present, request, event }, reply)
    }
}

/// A request until its grant. Dropping it ends the request, or gives the grant back.
#[must_use = "the request was submitted, but only awaiting this returns the grant"]
pub struct Pending<G>(Pin<Box<dyn Future<Output = Granted<G>> + Send>>);

/// The grant and its data.
type Granted<G> = Result<(Hold, G), Denied>;

impl<G> Future for Pending<G> {
    type Output = Granted<G>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

impl<G> fmt::Debug for Pending<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pending")
    }
}

/// The reply to a request. `None` if the request waits for an event.
type Reply<G> = Option<Decided<G>>;

/// A request in the queue. Dropping it ends the request, or gives the grant back.
pub struct Queued<G> {
    request: Request<G>,
    reply: Reply<G>,
}

impl<G: Send + 'static> Queued<G> {
    /// Waits for the grant.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn granted(self) -> Pending<G> {
        Pending(Box::pin(self.request.grant(ready(self.reply), None)))
    }

    /// Waits for a grant that the resource does not keep: see [`Requests::pass`].
    ///
    /// # Errors
    /// [`Denied`].
    pub fn passed(self) -> impl Future<Output = Decided<G>> + Send + use<G> {
        self.request.pass(ready(self.reply), None)
    }
}

impl<G> Queued<G> {
    /// The command that made the request.
    #[must_use]
    pub fn request(&self) -> Option<Sequence> {
        self.request.request
    }

    /// Returns the data of the grant, if the request got it immediately.
    #[must_use]
    pub fn decided(&self) -> Option<&G> {
        self.reply.as_ref()?.as_ref().ok().map(|(_, grant)| grant)
    }

    /// Leaves the request in the queue, and ignores its outcome.
    pub fn detach(mut self) {
        self.request.decided();
    }
}

impl<G> fmt::Debug for Queued<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queued").field("request", &self.request.request).finish_non_exhaustive()
    }
}

/// `None` if the request waits.
fn decided<G>(index: Index, verdict: Verdict<G>) -> Reply<G> {
    match verdict {
        Verdict::Granted(grant) => Some(Ok((index, grant))),
        Verdict::Waiting => None,
        Verdict::Refused(refusal) => Some(Err(Denied::Refused(refusal))),
    }
}

/// Requests to any resource, in one session.
pub(super) trait AnyRequests: Send + Sync {
    fn session(&self) -> &Arc<dyn Session>;
    /// Returns the error of an operation that was not done because the session has ended.
    fn session_ended(&self) -> ResourceError;
    /// See [`Handle::hold_back_recovery`].
    fn guard(&self) -> Option<Guard>;
    fn resource(&self) -> ResourceId;
    /// All grants up to this index are revoked.
    fn revoked(&self) -> watch::Receiver<Index>;
    /// Ends a grant, or the wait for one.
    fn leave(&self, request: Sequence) -> Pin<Box<dyn Future<Output = Result<(), ResourceError>> + Send>>;
    /// The same from a `Drop`.
    fn leave_detached(&self, request: Sequence);
    /// Ends a request whose grant the program has not seen.
    fn cancel(&self, request: Sequence);
    /// Ignores the verdict on a request.
    fn forget(&self, request: Sequence);
}

impl<S: Granting> AnyRequests for InSession<S> {
    fn session(&self) -> &Arc<dyn Session> {
        self.handle.session()
    }

    fn session_ended(&self) -> ResourceError {
        self.handle.session_ended()
    }

    fn guard(&self) -> Option<Guard> {
        self.handle.hold_back_recovery()
    }

    fn resource(&self) -> ResourceId {
        self.handle.resource()
    }

    fn revoked(&self) -> watch::Receiver<Index> {
        self.waiting.revoked()
    }

    fn leave(&self, request: Sequence) -> Pin<Box<dyn Future<Output = Result<(), ResourceError>> + Send>> {
        let call = self.handle.command(&S::Leave::from(request));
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

/// A request without a verdict. Dropping it ends the request on the server too, which gives back a grant that is on the way.
struct Request<G> {
    requests: Arc<dyn AnyRequests>,
    /// `None`: there is nothing to end on the server.
    request: Option<Sequence>,
    /// The event that brings the verdict if the request waits. `None` if the request was not submitted.
    event: Option<oneshot::Receiver<Decided<G>>>,
}

impl<G> Request<G> {
    /// Waits for the reply, or for the event that follows it. After a lost connection, the event can arrive before the reply.
    async fn decision(
        &mut self,
        reply: impl Future<Output = Reply<G>>,
        time_up: impl Future<Output = ()>,
        session_ended: impl Fn() -> Denied,
    ) -> Decided<G> {
        let session = self.requests.session().clone();
        let told = async {
            match self.event.take() {
                // The sender is dropped only after the session has ended.
                Some(event) => event.await.unwrap_or_else(|_| Err(session_ended())),
                None => pending().await,
            }
        };
        let answered = async {
            match reply.await {
                Some(decided) => decided,
                None => pending().await,
            }
        };
        let over = async {
            ended(&*session).await;
            Err(session_ended())
        };
        let decided = before(first(first(told, answered), over), time_up).await;
        let decided = decided.ok_or(Denied::Refused(Refusal::TimedOut))?;
        if let Err(error) = &decided {
            self.failed(error);
        }
        decided
    }

    /// Waits for a grant that the resource does not keep.
    async fn pass(mut self, reply: impl Future<Output = Reply<G>>, until: Option<LocalTime>) -> Decided<G> {
        let ended = || ResourceError::Unknown("the session has ended".into()).into();
        let time_up = sleep_until(self.requests.session().clone(), until);
        let passed = self.decision(reply, time_up, ended).await?;
        self.decided();
        Ok(passed)
    }

    /// Waits for a grant that the resource keeps, until it is valid.
    async fn grant(mut self, reply: impl Future<Output = Reply<G>>, until: Option<LocalTime>) -> Granted<G> {
        let requests = self.requests.clone();
        let (session, session_ended) = (requests.session(), || Denied::Resource(requests.session_ended()));
        let mut time_up = pin!(sleep_until(session.clone(), until));
        let (index, grant) = self.decision(reply, time_up.as_mut(), session_ended).await?;
        let Some(request) = self.decided() else { return Err(ResourceError::Undecodable.into()) };
        let hold = Hold::new(self.requests.clone(), request, index);
        match before(is_valid(&**session), time_up).await {
            Some(true) => Ok((hold, grant)),
            Some(false) => {
                drop(hold);
                Err(session_ended())
            }
            None => Err(Denied::Refused(Refusal::TimedOut)),
        }
    }

    /// After an unknown outcome, the request may still be in the queue. Then dropping this ends it.
    fn failed(&mut self, error: &Denied) {
        if !error.is_unknown() {
            self.decided();
        }
    }

    /// There is nothing to end on the server any more. Returns the request, if there was one.
    fn decided(&mut self) -> Option<Sequence> {
        let request = self.request.take()?;
        self.requests.forget(request);
        Some(request)
    }
}

impl<G> Drop for Request<G> {
    fn drop(&mut self) {
        if let Some(request) = self.decided() {
            self.requests.cancel(request);
        }
    }
}

/// Waits until a grant of this session has a known validity. Returns false if the session ends before.
///
/// There is none right after the session was opened or was out of contact, or after the servers' data was restored.
async fn is_valid(session: &dyn Session) -> bool {
    let settled_at = session.settled_at();
    if settled_at > session.now() {
        first(session.sleep_until(settled_at), ended(session)).await;
    }
    let mut states = session.states();
    while session.valid_until() <= session.now() {
        if session.state().is_final() || states.changed().await.is_err() {
            return false;
        }
    }
    !session.state().is_final()
}

/// Without a deadline, this never resolves.
async fn sleep_until(session: Arc<dyn Session>, deadline: Option<LocalTime>) {
    match deadline {
        Some(deadline) => session.sleep_until(deadline).await,
        None => pending().await,
    }
}

/// The output of a future, unless the other is ready before.
async fn before<T>(future: impl Future<Output = T>, other: impl Future<Output = ()>) -> Option<T> {
    let over = async {
        other.await;
        None
    };
    first(async { Some(future.await) }, over).await
}
