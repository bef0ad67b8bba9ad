//! One request for a grant in one session, from its command until its verdict (L4).

use std::future::pending;
use std::panic::Location;
use std::pin::pin;
use std::sync::Arc;

use atomix_protocol::{LocalTime, Sequence};
use atomix_session::Session;
use futures_lite::future::or;
use tokio::sync::oneshot;

use super::hold::{Hold, ended};
use super::pending::{GrantResult, Reply};
use super::requests::{AnyRequests, Denied};
use super::revocations::Revocable;
use super::waiters::Decision;
use crate::client::waiting::{before, sleep_until};
use crate::error::ResourceError;
use crate::wire::grant::Refusal;

/// A request without a verdict. Dropping it ends the request on the server too, which gives back a grant that
/// is on the way.
pub(super) struct Request<G> {
    pub(super) requests: Arc<dyn AnyRequests>,
    /// `None`: there is nothing to end on the server.
    pub(super) request: Option<Sequence>,
    /// The event that brings the verdict if the request waits. `None` if the request was not submitted.
    pub(super) event: Option<oneshot::Receiver<Decision<G>>>,
    /// Passes to the grant, if the resource revokes single grants.
    pub(super) revocable: Option<Revocable>,
    /// The program's call, by which logs and errors name the grant.
    pub(super) location: &'static Location<'static>,
}

impl<G> Request<G> {
    /// Waits for the reply, or for the event that follows it. After a lost connection, the event can arrive
    /// before the reply.
    async fn decision(
        &mut self,
        reply: impl Future<Output = Reply<G>>,
        time_up: impl Future<Output = ()>,
        session_ended: impl Fn() -> Denied,
    ) -> Decision<G> {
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
        let decided = before(or(or(told, answered), over), time_up).await;
        let decided = decided.ok_or(Denied::Refused(Refusal::TimedOut))?;
        if let Err(error) = &decided {
            self.failed(error);
        }
        decided
    }

    /// Waits for a grant that the resource does not keep.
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

    /// Waits for a grant that the resource keeps, until it is valid.
    pub(super) async fn grant(
        mut self,
        reply: impl Future<Output = Reply<G>>,
        until: Option<LocalTime>,
    ) -> GrantResult<G> {
        let requests = self.requests.clone();
        let session = requests.session();
        let session_ended = || Denied::Resource(requests.session_ended());
        let mut time_up = pin!(sleep_until(session.clone(), until));
        let (index, grant) = self.decision(reply, time_up.as_mut(), session_ended).await?;
        // The program has not seen the grant yet. So a drop during this wait must still cancel the request: a
        // hold would give the grant back as used, which costs an item one of its attempts.
        match before(is_valid(&**session), time_up).await {
            Some(true) => {}
            Some(false) => return Err(session_ended()),
            None => return Err(Denied::Refused(Refusal::TimedOut)),
        }
        let Some(request) = self.decided() else { return Err(ResourceError::Undecodable.into()) };
        Ok((Hold::new(self.requests.clone(), request, index, self.revocable.take(), self.location), grant))
    }

    /// After an unknown outcome, the request may still be in the queue. Then dropping this ends it.
    pub(super) fn failed(&mut self, error: &Denied) {
        if !error.is_unknown() {
            self.decided();
        }
    }

    /// There is nothing to end on the server any more. Returns the request, if there was one.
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

/// Waits until a grant of this session has a known validity. Returns false if the session ends before.
///
/// There is none right after the session was opened or was out of contact, or after the servers' data was
/// restored.
async fn is_valid(session: &dyn Session) -> bool {
    let settled_at = session.settled_at();
    if settled_at > session.now() {
        or(session.sleep_until(settled_at), ended(session)).await;
    }
    let mut states = session.states();
    while session.valid_until() <= session.now() {
        if session.state().is_final() || states.changed().await.is_err() {
            return false;
        }
    }
    !session.state().is_final()
}
