//! A grant that this process holds.

use std::fmt;
use std::future::pending;
use std::panic::Location;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use atomix_protocol::{Index, Sequence};
use atomix_session::{Guard, Session, SessionEnd, SessionState};
use futures_lite::future::or;
use thiserror::Error;
use tokio::sync::watch;

use super::requests::AnyRequests;
use super::revocations::Revocable;
use super::running::run_while_valid;
use crate::client::fencing::Fencing;
use crate::client::joinable::Joinable;
use crate::error::ResourceError;
use crate::wire::fencing::FencingToken;

/// A grant that this process holds. Dropping it gives the grant back, also outside a runtime.
///
/// Guards such as that of a lock are built on it. A grant is lost for good: once [`Hold::valid_for`] has
/// returned zero, or [`Hold::lost`] has resolved, both stay so, even if the session recovers.
///
/// A revoked grant is lost at once. The server grants nothing to others until the hold is dropped or the
/// session has ended, so the program has the time to stop. After an operator's revocation that time is
/// limited: see [`revocation`](crate::revocation).
#[must_use = "dropping it gives the grant back"]
pub struct Hold {
    grant: Arc<Grant>,
    /// Whether the server may still count the grant.
    held: bool,
}

/// The part of a [`Hold`] that a [`WeakHold`] can reach.
struct Grant {
    requests: Arc<dyn AnyRequests>,
    request: Sequence,
    index: Index,
    /// All grants up to this index are revoked.
    revoked: watch::Receiver<Index>,
    /// Keeps `revoked` up to date, if the resource revokes single grants.
    _revocable: Option<Revocable>,
    /// The grant is lost, or was reported as lost.
    over: AtomicBool,
    /// Whether a [`WeakHold`] has given the grant back.
    is_given_back: AtomicBool,
    /// Keeps the client from opening its next session (S14). Otherwise the program could go on as if it still
    /// held the grant.
    guard: Mutex<Option<Guard>>,
}

/// A grant was lost. The work that relied on it has been dropped, so it is *unknown* how much of the work was
/// done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("what was held is lost")]
pub struct Lost;

/// Why a grant was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Loss {
    /// An operator has revoked it. Drop the guard soon, or the cluster ends the session.
    #[error("an operator has revoked it")]
    Revoked,
    /// The resource has taken it back. For example, the resource is being deleted, or a client has evicted
    /// the leader.
    #[error("the resource has taken it back")]
    Withdrawn,
    /// The session has ended.
    #[error("{0}")]
    SessionEnded(SessionEnd),
    /// The cluster has not confirmed the session in time. The session may go on.
    #[error("the cluster has not confirmed the session in time")]
    Lapsed,
}

/// Gives `run` its `join()`. *Unknown* is true of every error.
impl From<ResourceError> for Lost {
    fn from(_: ResourceError) -> Self {
        Lost
    }
}

impl Hold {
    pub(super) fn new(
        requests: Arc<dyn AnyRequests>,
        request: Sequence,
        index: Index,
        revocable: Option<Revocable>,
        location: &'static Location<'static>,
    ) -> Self {
        let grant = Grant {
            revoked: revocable.as_ref().map_or_else(|| requests.revoked(), |own| own.revoked.clone()),
            _revocable: revocable,
            guard: Mutex::new(requests.guard(location)),
            requests,
            request,
            index,
            over: AtomicBool::new(false),
            is_given_back: AtomicBool::new(false),
        };
        Hold { grant: Arc::new(grant), held: true }
    }

    /// Returns the index of the log entry that made the grant. Later grants have greater indices.
    #[must_use]
    pub fn index(&self) -> Index {
        self.grant.index
    }

    /// Returns the sequence number of the command that requested the grant. This number and the instance
    /// identify the grant.
    #[must_use]
    pub fn request(&self) -> Sequence {
        self.grant.request
    }

    /// Drops the hold without sending a release. Call this after another command has ended the grant, such as
    /// the completion of a task.
    pub fn ended(mut self) {
        self.held = false;
    }

    /// Returns the session that holds the grant.
    #[must_use]
    pub fn session(&self) -> &Arc<dyn Session> {
        self.grant.requests.session()
    }

    /// Returns how much longer the grant is valid, on the session's clock, if the cluster sends nothing more.
    /// Returns zero after the grant is lost, revoked or given back.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        self.grant.valid_for()
    }

    /// Returns why the grant is lost, or `None` while it is valid. [`Loss::Lapsed`] gives way to another
    /// reason when the client learns of one.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        if !self.valid_for().is_zero() {
            None
        } else if self.grant.is_revoked_by_operator() {
            Some(Loss::Revoked)
        } else if self.grant.is_revoked() {
            Some(Loss::Withdrawn)
        } else {
            Some(self.session().end().map_or(Loss::Lapsed, Loss::SessionEnded))
        }
    }

    /// Returns a reference through which a later request can end this grant once it is lost.
    #[must_use]
    pub fn downgrade(&self) -> WeakHold {
        WeakHold(Arc::downgrade(&self.grant))
    }

    /// Resolves when the grant is lost: its session has ended, it was revoked, or [`Hold::valid_for`] has
    /// reached zero. It is on time also while the client's runtime stands still.
    pub fn lost(&self) -> Joinable<impl Future<Output = ()> + Send> {
        Joinable::new(self.downgrade().wait_for_loss())
    }

    /// Runs a future as long as the grant is valid. Checks that before each poll, and drops the future as
    /// soon as the grant is lost.
    ///
    /// # Errors
    /// [`Lost`] if the grant is lost, even before the call or during the last poll of `work`.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        run_while_valid(|| !self.valid_for().is_zero(), self.downgrade().wait_for_loss(), work).await
    }

    /// Gives the grant back. Returns when the cluster has confirmed the release. From this call on, the grant
    /// is no longer valid.
    ///
    /// # Errors
    /// The call fails if the cluster has not confirmed the release. No retry is needed: the grant is given
    /// back as soon as the cluster can be reached, or when the session ends.
    pub fn release(self) -> impl Future<Output = Result<(), ResourceError>> + Send + use<> {
        self.grant.end();
        let release = self.grant.requests.leave(self.grant.request);
        async move {
            let mut hold = self;
            release.await.map_err(ResourceError::sent_again)?;
            hold.held = false;
            Ok(())
        }
    }
}

impl Grant {
    fn valid_for(&self) -> Duration {
        if self.over.load(Ordering::Acquire) {
            return Duration::ZERO;
        }
        let session = self.requests.session();
        let void = self.is_revoked() || session.state().is_final();
        // The deadline is read before the clock: the time between the two counts against the grant.
        let valid_until = session.valid_until();
        let left = if void { Duration::ZERO } else { valid_until.since(session.now()) };
        if left.is_zero() {
            self.end();
        }
        left
    }

    fn is_revoked(&self) -> bool {
        // The event sink changes `revoked` with the session's lock held. So the session is not called while
        // it is borrowed.
        *self.revoked.borrow() >= self.index
    }

    fn is_revoked_by_operator(&self) -> bool {
        self.requests.revoked_by_operator() >= self.index
    }

    fn give_back(&self) {
        if !self.is_given_back.swap(true, Ordering::AcqRel) {
            self.requests.leave_detached(self.request);
        }
    }

    fn end(&self) {
        self.over.store(true, Ordering::Release);
    }
}

/// A reference to a [`Hold`] that does not keep it. It gives nothing back after the hold was dropped, or
/// while the grant is valid.
#[derive(Clone, Debug)]
pub struct WeakHold(Weak<Grant>);

impl WeakHold {
    /// Returns whether the program still has the hold, and no [`WeakHold`] has given the grant back.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.0.upgrade().is_some_and(|grant| !grant.is_given_back.load(Ordering::Acquire))
    }

    /// Gives the grant back if its validity has run out or an operator has revoked it, while its session may
    /// go on.
    ///
    /// A grant that the resource has taken back stays, so that its holder has the time to stop. The hold
    /// still keeps the client from opening its next session.
    pub fn give_back_if_lapsed(&self) {
        if let Some(grant) = self.lost().filter(|grant| !grant.is_revoked() || grant.is_revoked_by_operator())
        {
            grant.give_back();
        }
    }

    /// Acts as dropping the hold would, if the grant is lost for any reason.
    pub fn give_up_if_lost(&self) {
        let Some(grant) = self.lost() else { return };
        grant.give_back();
        // Nothing that can panic runs while the lock is held.
        let guard = grant.guard.lock().unwrap_or_else(PoisonError::into_inner).take();
        drop(guard);
    }

    /// As [`Hold::run`], for another task than the one that has the hold. It does not rely on that task, which
    /// may be blocked.
    ///
    /// # Errors
    /// [`Lost`], also after the hold was dropped.
    #[doc(hidden)]
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        run_while_valid(|| self.is_valid(), self.clone().wait_for_loss(), work).await
    }

    /// As [`Hold::lost`]. Dropping the hold does not wake this future, so the owner of the hold must tell the
    /// waiting task, or abort it.
    #[doc(hidden)]
    pub async fn wait_for_loss(self) {
        // The wait must not keep the grant, because that would delay the client's next session.
        let (session, mut revocations, index) = match self.0.upgrade() {
            Some(grant) => (grant.requests.session().clone(), grant.revoked.clone(), grant.index),
            None => return,
        };
        let mut states = session.states();
        let expired = async {
            while self.is_valid() {
                // A session that is being closed ends before its time is up.
                let changed = async {
                    if states.changed().await.is_err() {
                        pending().await
                    }
                };
                or(changed, session.sleep_until(session.valid_until())).await;
            }
        };
        let revoked = async {
            if revocations.wait_for(|revoked| *revoked >= index).await.is_err() {
                pending().await
            }
        };
        or(expired, revoked).await;
        if let Some(grant) = self.0.upgrade() {
            grant.end();
        }
    }

    fn is_valid(&self) -> bool {
        self.0.upgrade().is_some_and(|grant| !grant.valid_for().is_zero())
    }

    fn lost(&self) -> Option<Arc<Grant>> {
        self.0.upgrade().filter(|grant| grant.valid_for().is_zero())
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        // A second release changes nothing, so one that was refused or lost is sent again.
        if self.held {
            self.grant.requests.leave_detached(self.grant.request);
        }
    }
}

impl Fencing for Hold {
    fn fencing_token(&self) -> FencingToken {
        FencingToken { lock: self.grant.requests.resource(), token: self.grant.index }
    }
}

impl fmt::Debug for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hold")
            .field("index", &self.grant.index)
            .field("session", &self.session().id())
            .finish_non_exhaustive()
    }
}

/// Resolves when the session has ended.
pub(super) async fn ended(session: &dyn Session) {
    let mut states = session.states();
    if states.wait_for(|state: &SessionState| state.is_final()).await.is_err() {
        pending().await
    }
}
