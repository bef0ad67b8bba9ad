//! Tracks a single request for a grant within one session, from its submission until its verdict (L4).

use std::future::pending;
use std::panic::Location;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use atomix_protocol::{LocalTime, Sequence};
use atomix_session::{NotDone, Session, SessionState};
use futures_lite::future::or;
use tokio::sync::oneshot;

use super::hold::{Hold, ended};
use super::pending::{GrantResult, Reply};
use super::requests::{AnyRequests, Denied};
use super::revocations::Revocable;
use super::waiters::Decision;
use crate::client::waiting::{before, sleep_until};
use crate::error::ResourceError;
use crate::wire::grant::{Refusal, Wait};

/// How often a granted request checks a session that is connected but whose validity has run out.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A request that is waiting for its verdict.
///
/// Dropping this value cancels the request on the servers, which also releases the grant if it was already
/// issued.
pub(super) struct Request<G> {
    pub(super) requests: Arc<dyn AnyRequests>,
    /// The request's sequence number, or `None` if there is nothing to cancel on the servers.
    pub(super) request: Option<Sequence>,
    /// Receives the verdict if the request has to wait. `None` if the request wasn't submitted.
    pub(super) event: Option<oneshot::Receiver<Decision<G>>>,
    /// Moves into the `Hold` when the request is granted. Set only if the resource revokes grants
    /// individually.
    pub(super) revocable: Option<Revocable>,
    /// The source location of the application's call, which identifies the grant in logs and errors.
    pub(super) location: &'static Location<'static>,
}

impl<G> Request<G> {
    /// Waits for the verdict, which arrives either in the reply or in an event.
    ///
    /// Both are awaited concurrently, because the event can arrive before the reply after a reconnect.
    async fn decision(
        &mut self,
        reply: impl Future<Output = Reply<G>>,
        time_up: impl Future<Output = ()>,
        session_ended: impl Fn() -> Denied,
    ) -> Decision<G> {
        let session = self.requests.session().clone();
        let told = async {
            match self.event.take() {
                // The sender is dropped without a verdict only after the session has ended.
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
        let decided = before(or(or(told, answered), over), time_up).await;
        let decided = decided.ok_or(Denied::Refused(Refusal::TimedOut))?;
        if let Err(error) = &decided {
            self.failed(error);
        }
        decided
    }

    /// Waits for a one-time grant that doesn't need to be released, such as permission to pass a barrier.
    pub(super) async fn pass(
        mut self,
        reply: impl Future<Output = Reply<G>>,
        until: Option<LocalTime>,
    ) -> Decision<G> {
        let ended = || ResourceError::Unknown("the session has ended".into()).into();
        let time_up = sleep_until(self.requests.session().clone(), until);
        let passed = self.decision(reply, time_up, ended).await?;
        self.decided();
        Ok(passed)
    }

    /// Waits for a grant that must be released later, and then until the application can safely rely on it.
    ///
    /// `wait` is how long the request may wait on the servers, and `until` is the client's own deadline.
    pub(super) async fn grant(
        mut self,
        reply: impl Future<Output = Reply<G>>,
        wait: Wait,
        until: Option<LocalTime>,
    ) -> GrantResult<G> {
        let requests = self.requests.clone();
        let session = requests.session();
        let session_ended = || Denied::Resource(requests.session_ended());
        let mut time_up = pin!(sleep_until(session.clone(), until));
        let (index, grant) = self.decision(reply, time_up.as_mut(), session_ended).await?;
        // Wait until the session is valid before creating the `Hold`. If the future is dropped during the
        // wait, the application never saw the grant, so the request must be canceled. Dropping a `Hold` would
        // release the grant as if it had been used, and a queue would count that as an attempt at the item.
        let left = session.settled_at().since(session.now());
        // The leader only knows the wait in the command, and the request may have been delayed.
        if !left.is_zero() && until.is_some_and(|until| until <= session.settled_at()) {
            let seconds_left = left.as_millis().div_ceil(1_000).try_into().unwrap_or(u32::MAX);
            return Err(ResourceError::NotDone(NotDone::WaitingPeriod { seconds_left }).into());
        }
        let usable = before(until_usable(&*requests, wait), time_up).await;
        usable.ok_or(Denied::Refused(Refusal::TimedOut))??;
        let Some(request) = self.decided() else { return Err(ResourceError::Undecodable.into()) };
        Ok((Hold::new(self.requests.clone(), request, index, self.revocable.take(), self.location), grant))
    }

    /// Handles a failed request. If the outcome is unknown, the request may still be queued on the servers,
    /// so it is left for `Drop` to cancel.
    pub(super) fn failed(&mut self, error: &Denied) {
        if !error.is_unknown() {
            self.decided();
        }
    }

    /// Stops tracking the request, so that dropping `self` won't cancel it. Returns its sequence number if it
    /// was still being tracked.
    pub(super) fn decided(&mut self) -> Option<Sequence> {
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

/// Waits until it is safe to rely on a grant in the session of `requests`. Fails if the session ends first.
///
/// A wait can be necessary right after the session was opened, after the client lost contact with the
/// cluster, or after the servers were restored from a backup.
///
/// A request that isn't supposed to wait has no deadline of its own, so the operation timeout keeps it from
/// hanging for a whole outage. That timeout starts after the waiting period that follows a restore, which has
/// a fixed end and occurs even if the cluster is healthy.
async fn until_usable(requests: &dyn AnyRequests, wait: Wait) -> Result<(), ResourceError> {
    let session = requests.session();
    let settled_at = session.settled_at();
    if settled_at > session.now() {
        or(session.sleep_until(settled_at), ended(&**session)).await;
    }
    let deadline = match wait {
        Wait::No | Wait::Milliseconds(0) => session.operation_timeout().map(|limit| session.now() + limit),
        Wait::Milliseconds(_) | Wait::Forever => None,
    };
    match before(is_valid(&**session), sleep_until(session.clone(), deadline)).await {
        Some(true) => Ok(()),
        Some(false) => Err(requests.session_ended()),
        // This must not be `Refusal::TimedOut`, which callers take to mean that the grant wasn't available.
        None => Err(ResourceError::NotDone(NotDone::TimedOut)),
    }
}

/// Waits until the session is known to be valid. Returns `false` if the session ends first.
async fn is_valid(session: &dyn Session) -> bool {
    let mut states = session.states();
    while session.valid_until() <= session.now() {
        let state = session.state();
        // After the process was paused, the session still counts as connected until its driver runs. If the driver
        // then finds a confirmation first, the session becomes valid again without any change of state.
        let recheck = (state == SessionState::Connected).then(|| session.now() + RECHECK_INTERVAL);
        let rechecks = async {
            match recheck {
                Some(at) => session.sleep_until(at).await,
                None => pending().await,
            }
        };
        if state.is_final() || matches!(before(states.changed(), rechecks).await, Some(Err(_))) {
            return false;
        }
    }
    !session.state().is_final()
}
