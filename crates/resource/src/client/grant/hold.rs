//! Tracks a grant that this process holds: whether it is still valid (L2), and when to release it.

use std::fmt;
use std::future::pending;
use std::panic::Location;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use atomix_protocol::{ClusterId, Index, Sequence};
use atomix_session::{Guard, GuardOrigin, Session, SessionEnd, SessionState};
use futures_lite::future::or;
use thiserror::Error;
use tokio::sync::watch;

use super::owners::{Owner, Owning};
use super::requests::AnyRequests;
use super::revocations::{BY_OPERATOR, Revocable};
use super::running::run_while_valid;
use crate::client::fencing::Fencing;
use crate::client::joinable::Joinable;
use crate::client::meters::{count_loss, is_metered};
use crate::error::ResourceError;
use crate::wire::fencing::FencingToken;

/// A lock, permit or other grant that this process holds. Guard types, such as a lock's guard, are built on
/// it.
///
/// Dropping the hold releases the grant. This works even outside an async runtime.
///
/// Losing a grant is permanent. Once [`Hold::valid_for`] has returned zero or [`Hold::lost`] has resolved,
/// the grant never becomes valid again, even if the session recovers.
///
/// A grant counts as lost as soon as the client learns that it was revoked. To give your application time to
/// stop its work, a resource built on [`Grants`](crate::grant::Grants) waits until the grant is released or
/// the session ends before it grants the same thing to another client. If an operator revoked the grant, that
/// time is limited, as described in [`revocation`](crate::revocation).
#[must_use = "dropping this value releases the grant"]
pub struct Hold {
    grant: Arc<Grant>,
    /// Whether the servers may still consider the grant held, in which case dropping the hold must release
    /// it.
    held: bool,
}

/// The state that a [`Hold`] shares with each [`WeakHold`].
struct Grant {
    requests: Arc<dyn AnyRequests>,
    request: Sequence,
    index: Index,
    /// All grants that were issued at or before this entry number are revoked. This grant is therefore
    /// revoked once the value reaches `index`.
    revoked: watch::Receiver<Index>,
    /// Keeps `revoked` up to date if the resource revokes grants individually.
    _revocable: Option<Revocable>,
    /// Set once the grant is found to be lost, or is released, so that it never becomes valid again.
    over: AtomicBool,
    /// Whether a [`WeakHold`] has released the grant.
    is_given_back: AtomicBool,
    /// Blocks session recovery while the application has this hold (S14). If the client opened a new session,
    /// the application could carry on as if it still held the grant.
    guard: Mutex<Option<Guard>>,
    /// Tells the handles that were cloned under this grant what became of it.
    owner: Arc<Owner>,
}

/// The error returned when the lock or other grant that some work relied on was lost.
///
/// The work's future was dropped. The work may never have started, may be partly done, or may have finished
/// just as the grant was lost, so the effect of this error is *unknown*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the lock, permit, leadership or shard that this work relied on was lost")]
pub struct Lost;

/// The reason why a lock, permit or other grant was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Loss {
    /// An operator revoked the grant. You must drop the guard soon, or the cluster will end your session.
    #[error("an operator revoked it")]
    Revoked,
    /// The resource withdrew the grant, for example because the resource is being deleted or because a client
    /// evicted the elected leader.
    #[error("the resource took it back")]
    Withdrawn,
    /// The session that held the grant ended.
    #[error("{0}")]
    SessionEnded(SessionEnd),
    /// The cluster didn't confirm the session in time, so the client can no longer rely on the grant. The
    /// session itself may still be open.
    #[error("the cluster didn't confirm the session in time")]
    Lapsed,
}

/// Lets you call `join()` on the future that `run` returns. Any error can be converted, because `Lost` says
/// only that the outcome is *unknown*.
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
        let origin = GuardOrigin::new(requests.path().into(), location);
        let grant = |grant: &Weak<Grant>| Grant {
            revoked: revocable.as_ref().map_or_else(|| requests.revoked(), |own| own.revoked.clone()),
            _revocable: revocable,
            guard: Mutex::new(requests.guard(location)),
            requests,
            request,
            index,
            over: AtomicBool::new(false),
            is_given_back: AtomicBool::new(false),
            owner: Owner::new(WeakHold(grant.clone()), origin),
        };
        Hold { grant: Arc::new_cyclic(grant), held: true }
    }

    /// Returns the index of the log entry that issued the grant. Newer grants have higher indexes.
    #[must_use]
    pub fn index(&self) -> Index {
        self.grant.index
    }

    /// Returns the sequence number of the command that requested the grant.
    ///
    /// Together with the handle's instance, this number identifies the grant.
    #[must_use]
    pub fn request(&self) -> Sequence {
        self.grant.request
    }

    /// Drops the hold without sending a release command.
    ///
    /// Call this method when another command has already ended the grant, for example by completing a task.
    pub fn ended(mut self) {
        self.grant.tell_owner();
        self.held = false;
    }

    /// Returns the session that holds the grant.
    #[must_use]
    pub fn session(&self) -> &Arc<dyn Session> {
        self.grant.requests.session()
    }

    /// Returns how much longer the grant remains valid if the client hears nothing more from the cluster.
    ///
    /// The time is measured on the session's clock. It is zero once the grant has been lost, revoked or
    /// released.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        self.grant.valid_for()
    }

    /// Returns the reason why the grant was lost, or `None` if the grant is still valid.
    ///
    /// The reason can change from [`Loss::Lapsed`] to a more specific one when the client learns what
    /// happened.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.valid_for().is_zero().then(|| self.grant.cause_of_loss())
    }

    /// Returns a weak reference to this hold. If the grant is lost, a later request can use the reference to
    /// release it.
    #[must_use]
    pub fn downgrade(&self) -> WeakHold {
        WeakHold(Arc::downgrade(&self.grant))
    }

    /// Waits until the grant is lost.
    ///
    /// A grant is lost when its session ends, when it is revoked, or when [`Hold::valid_for`] reaches zero.
    /// The future resolves on time even if the client's runtime is stalled, as long as the thread that polls
    /// the future is still running.
    pub fn lost(&self) -> Joinable<impl Future<Output = ()> + Send> {
        Joinable::new(self.downgrade().wait_for_loss())
    }

    /// Runs `work` for as long as the grant is valid, and returns its output.
    ///
    /// This method checks the grant before each poll of `work`, and drops `work` instead of polling it if the
    /// grant is lost. It can't interrupt a poll that is already running.
    ///
    /// A handle that `work` clones belongs to the grant, so its writes are rejected once the grant is lost.
    ///
    /// # Errors
    /// Returns [`Lost`] if the grant is lost. This includes a grant that was lost before the call, or during
    /// the poll in which `work` completed.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        let work = Owning::new(Some(self.grant.owner.clone()), work);
        run_while_valid(|| !self.valid_for().is_zero(), self.downgrade().wait_for_loss(), work).await
    }

    /// Records that the work under this grant was canceled. The handles that it cloned then count the grant as
    /// lost, even if it is released normally.
    #[doc(hidden)]
    pub fn note_canceled(&self) {
        self.grant.owner.end(|| Some(self.loss().unwrap_or(Loss::Withdrawn)));
    }

    /// Releases the grant and waits for the cluster to confirm the release.
    ///
    /// The grant stops being valid as soon as you call this method.
    ///
    /// # Errors
    /// Returns an error if the cluster didn't confirm the release. You don't need to retry, because the grant
    /// is released as soon as the client can reach the cluster, or when the session ends.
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
        let left = self.time_left();
        if left.is_zero() {
            self.lose();
        }
        left
    }

    fn time_left(&self) -> Duration {
        if self.over.load(Ordering::Acquire) {
            return Duration::ZERO;
        }
        let session = self.requests.session();
        let void = self.is_revoked() || session.state().is_final();
        // Read the deadline before the clock, so that any delay between the two reads shortens the result.
        let valid_until = session.valid_until();
        if void { Duration::ZERO } else { valid_until.since(session.now()) }
    }

    fn is_revoked(&self) -> bool {
        // The event callback updates `revoked` while it holds the session's lock. To avoid a deadlock, never
        // call into the session while `revoked` is borrowed.
        *self.revoked.borrow() >= self.index
    }

    fn is_revoked_by_operator(&self) -> bool {
        self.requests.revoked_by_operator() >= self.index || *self.revoked.borrow() == BY_OPERATOR
    }

    fn give_back(&self) {
        if !self.is_given_back.swap(true, Ordering::AcqRel) {
            self.requests.leave_detached(self.request);
        }
    }

    fn cause_of_loss(&self) -> Loss {
        if self.is_revoked_by_operator() {
            Loss::Revoked
        } else if self.is_revoked() {
            Loss::Withdrawn
        } else {
            self.requests.session().end().map_or(Loss::Lapsed, Loss::SessionEnded)
        }
    }

    fn lose(&self) {
        let session = &**self.requests.session();
        if !self.over.swap(true, Ordering::AcqRel) && is_metered(session) {
            count_loss(session, self.cause_of_loss());
        }
    }

    fn tell_owner(&self) {
        self.owner.end(|| self.time_left().is_zero().then(|| self.cause_of_loss()));
    }

    /// Ends the grant because the application gives it up.
    fn end(&self) {
        self.tell_owner();
        if is_metered(&**self.requests.session()) {
            // Count a loss that the application never checked for.
            self.valid_for();
        }
        self.over.store(true, Ordering::Release);
    }
}

/// A weak reference to a [`Hold`], which doesn't keep the hold alive.
///
/// A `WeakHold` can release a grant that was lost while the application still has the hold. It never releases
/// a valid grant, and it releases nothing after the hold is dropped.
#[derive(Clone, Debug)]
pub struct WeakHold(Weak<Grant>);

impl WeakHold {
    /// Returns `true` if the application still has the hold and no [`WeakHold`] has released the grant.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.0.upgrade().is_some_and(|grant| !grant.is_given_back.load(Ordering::Acquire))
    }

    /// Releases the grant if it is no longer valid, unless the resource itself withdrew it.
    ///
    /// This covers a grant that ran out of time, or that an operator revoked, while its session may still be
    /// open. A grant that the resource withdrew is left in place so that its holder has time to stop.
    ///
    /// Even after the release, the hold prevents the client from opening a new session, unless the client was
    /// built with `recover_despite_guards()`.
    pub fn give_back_if_lapsed(&self) {
        if let Some(grant) = self.lost().filter(|grant| !grant.is_revoked() || grant.is_revoked_by_operator())
        {
            grant.give_back();
        }
    }

    /// Releases the grant if it is no longer valid, whatever the reason. Does nothing if it is still valid.
    ///
    /// The release has the same effect as dropping the [`Hold`], so the client can open a new session even
    /// though the application still has the `Hold`.
    pub fn give_up_if_lost(&self) {
        let Some(grant) = self.lost() else { return };
        grant.give_back();
        // Poisoning can be ignored, because nothing that runs under this lock can panic.
        let guard = grant.guard.lock().unwrap_or_else(PoisonError::into_inner).take();
        drop(guard);
    }

    /// Runs `work` for as long as the grant is valid. Use this method in a task that doesn't own the hold.
    ///
    /// This method behaves like [`Hold::run`]. It doesn't depend on the task that owns the hold, so it works
    /// even if that task is blocked.
    ///
    /// # Errors
    /// Returns [`Lost`] if the grant is lost or the hold was dropped.
    #[doc(hidden)]
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, Lost> {
        run_while_valid(|| self.is_valid(), self.clone().wait_for_loss(), self.owning(work)).await
    }

    /// Makes the handles that `work` clones belong to the grant, without canceling `work` if the grant is
    /// lost.
    #[doc(hidden)]
    pub fn owning<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        Owning::new(self.0.upgrade().map(|grant| grant.owner.clone()), work)
    }

    /// Waits until the grant is lost, like [`Hold::lost`].
    ///
    /// Dropping the hold doesn't wake this future, so the owner of the hold must notify or abort the waiting
    /// task.
    #[doc(hidden)]
    pub async fn wait_for_loss(self) {
        // Don't keep a strong reference to the grant while waiting, because its guard would delay the
        // client's next session.
        let (session, mut revocations, index) = match self.0.upgrade() {
            Some(grant) => (grant.requests.session().clone(), grant.revoked.clone(), grant.index),
            None => return,
        };
        let mut states = session.states();
        let expired = async {
            while self.is_valid() {
                // Also wake up on state changes, because closing the session invalidates the grant before its
                // deadline.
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
            grant.lose();
        }
    }

    fn is_valid(&self) -> bool {
        self.0.upgrade().is_some_and(|grant| !grant.valid_for().is_zero())
    }

    pub(super) fn loss(&self) -> Option<Loss> {
        self.lost().map(|grant| grant.cause_of_loss())
    }

    fn lost(&self) -> Option<Arc<Grant>> {
        self.0.upgrade().filter(|grant| grant.valid_for().is_zero())
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        // Releasing is idempotent (L5), so it is safe to send again if an earlier release wasn't confirmed.
        if self.held {
            self.grant.end();
            self.grant.requests.leave_detached(self.grant.request);
        }
    }
}

impl Fencing for Hold {
    fn fencing_token(&self) -> FencingToken {
        FencingToken { lock: self.grant.requests.resource(), token: self.grant.index }
    }

    fn issuing_cluster(&self) -> Option<ClusterId> {
        self.session().cluster().filter(|_| !self.session().state().is_final())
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

/// Waits until the session has ended.
pub(super) async fn ended(session: &dyn Session) {
    let mut states = session.states();
    if states.wait_for(|state: &SessionState| state.is_final()).await.is_err() {
        pending().await
    }
}
