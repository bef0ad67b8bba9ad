//! Keeps a client registered as a candidate in an election. The client registers again after each period as
//! the leader, and after a session recovery.

use std::fmt;
use std::future::poll_fn;
use std::panic::Location;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use atomix_resource::grant::{Denied, WeakHold};
use atomix_resource::{Backoff, Bytes};
use futures_core::Stream;
use futures_util::future::Either;

use super::pace::Pace;
use crate::election::op::{Stand, StandWith};
use crate::election::state::Election;
use crate::error::LockError;
use crate::guard::Leadership;
use crate::guard::contender::{Contender, PendingGuard};
use crate::guard::inner::Usage;

/// Represents this client as a candidate in an election. It yields a [`Leadership`] each time the client is
/// elected.
///
/// Dropping this value withdraws the candidacy, but doesn't end a leadership that you already hold.
///
/// This type also implements [`Stream`]. If the stream fails, the error is its last item.
#[must_use = "dropping this value withdraws the candidate"]
pub struct Elections {
    election: Arc<Contender<Election>>,
    /// The registration command for a candidate that has data. If this is `None`, the client sends `Stand`
    /// instead.
    with_data: Option<StandWith>,
    step: Step,
    backoff: Backoff,
    pace: Pace,
    /// Tracks which tasks used the `Leadership` guard that was returned most recently.
    last: Option<Arc<Usage>>,
    /// The place in the application's code that most recently registered or called `next`.
    location: &'static Location<'static>,
    /// Whether the [`Stream`] has returned its last item.
    is_over: bool,
}

enum Step {
    /// The application received a leadership and hasn't asked for the next one yet.
    Elected,
    /// The candidate hit the rate limit. The future resolves when it may register again.
    Pausing(Pin<Box<dyn Future<Output = ()> + Send>>),
    /// The client isn't registered as a candidate, and will register on the next poll.
    Idle,
    /// The client is waiting to be elected.
    Standing(PendingGuard),
    /// The registration failed. The future resolves when the client can retry, or fails if retrying can't
    /// help.
    Recovering(Pin<Box<dyn Future<Output = Result<Backoff, Denied>> + Send>>),
}

impl Elections {
    /// Registers a candidate. The future resolves once the cluster has accepted the registration.
    #[track_caller]
    pub(super) fn register(
        election: Arc<Contender<Election>>,
        data: Option<Bytes>,
    ) -> impl Future<Output = Result<Self, LockError>> + Send + use<> {
        let location = Location::caller();
        let with_data = data.map(StandWith::from);
        async move {
            election.lost.end_own(WeakHold::give_up_if_lost);
            let candidate = election.handle().in_open_session(|_| {
                let queued = match &with_data {
                    Some(command) => Either::Left(election.requests.enqueue_from(location, command)),
                    None => Either::Right(election.requests.enqueue_from(location, &Stand {})),
                };
                async move {
                    match queued.await {
                        Err(Denied::Resource(error)) => Err(error),
                        queued => Ok(queued),
                    }
                }
            });
            let step = Step::Standing(election.guarded(candidate.await??.granted(), location));
            let backoff = Backoff::default();
            let pace = Pace::new(election.handle().session().now());
            Ok(Elections { election, with_data, step, backoff, pace, last: None, location, is_over: false })
        }
    }

    /// Waits until this client is elected, and returns the guard for its leadership.
    ///
    /// If the client was the leader before, this call registers it again at the back of the queue. Dropping
    /// the future doesn't withdraw the candidacy.
    ///
    /// If the session is lost and the client recovers, the call continues in the new session, again at the
    /// back of the queue. The new session opens only after your application has dropped its other guards,
    /// unless the client was built with `recover_despite_guards()`.
    ///
    /// # The previous leadership
    /// You must stop the leader's work before you call this method again. If the previous [`Leadership`] is
    /// lost, the call gives it up even if you still have the guard, which allows another candidate to be
    /// elected.
    ///
    /// In two cases, the previous leadership is kept until you drop its guard:
    ///
    /// - The leadership is still valid when you make the call.
    /// - Another task was the last to use the guard. This gives that task time to stop.
    ///
    /// # Rate limit
    /// After 16 leaderships in quick succession, a candidacy registers at most five times per second. This
    /// keeps work that fails immediately from flooding the cluster. If your clients need to alternate faster
    /// than that, use a lock.
    ///
    /// # Example
    #[doc = example!(r#"
let mut elections = election.on_election().await?;
let mut leadership = elections.next().await?;
let first = leadership.epoch();
election.evict(first).await?;
leadership.lost().await;
leadership = elections.next().await?;
assert!(leadership.epoch() > first);
"#)]
    /// # Errors
    /// - [`LockError::Deleted`] if the election was deleted.
    /// - [`LockError::Resource`] if retrying can't help, for example because the session ended and the client
    ///   won't open another one, or because a lost guard has blocked the recovery for the operation timeout. A
    ///   client without session recovery also gets this error if the outcome of the registration is unknown.
    ///
    /// After other temporary failures, such as a full queue of candidates, the call pauses and registers
    /// again.
    #[expect(
        clippy::should_implement_trait,
        reason = "this method returns a future, like `next` on other streams"
    )]
    #[track_caller]
    pub fn next(&mut self) -> impl Future<Output = Result<Leadership, LockError>> + Send {
        self.location = Location::caller();
        async {
            self.give_up_last();
            poll_fn(|cx| self.poll_elected(cx)).await
        }
    }

    /// Releases the previous leadership if its guard is lost, unless a different task used that guard last.
    /// Also releases any other lost guards that only the current task has used.
    ///
    /// This must run only when the application asks for the next leadership, not on every poll. By a later
    /// poll, the leadership may have just been lost, and the application may still be stopping the leader's
    /// work.
    fn give_up_last(&self) {
        self.election.lost.end_own(WeakHold::give_up_if_lost);
        let Some(last) = self.last.as_ref().filter(|_| matches!(self.step, Step::Elected | Step::Idle))
        else {
            return;
        };
        if last.give_up_if_lost() {
            tracing::info!(
                path = self.election.handle().path(),
                asked_at = %self.location,
                "the application can't become the leader again until it drops its previous `Leadership`"
            );
        }
    }

    fn poll_elected(&mut self, cx: &mut Context<'_>) -> Poll<Result<Leadership, LockError>> {
        loop {
            match &mut self.step {
                Step::Elected => {
                    let session = self.election.handle().session().clone();
                    self.step = match self.pace.reserve(session.now()) {
                        Some(time) => Step::Pausing(Box::pin(async move { session.sleep_until(time).await })),
                        None => Step::Idle,
                    };
                }
                Step::Pausing(pause) => {
                    ready!(pause.as_mut().poll(cx));
                    self.step = Step::Idle;
                }
                Step::Idle => {
                    let requests = &self.election.requests;
                    let request = match &self.with_data {
                        Some(command) => requests.request_from(self.location, command, None),
                        None => requests.request_from(self.location, &Stand {}, None),
                    };
                    self.step = Step::Standing(self.election.guarded(request, self.location));
                }
                Step::Standing(request) => match ready!(Pin::new(request).poll(cx)) {
                    Ok(held) => {
                        self.step = Step::Elected;
                        self.backoff = Backoff::default();
                        self.last = Some(held.usage());
                        return Poll::Ready(Ok(Leadership(held)));
                    }
                    Err(denied) => {
                        let requests = self.election.requests.clone();
                        let mut backoff = self.backoff;
                        self.step = Step::Recovering(Box::pin(async move {
                            requests.wait_to_recover(denied, &mut backoff).await?;
                            Ok(backoff)
                        }));
                    }
                },
                Step::Recovering(recovery) => {
                    let recovered = ready!(recovery.as_mut().poll(cx));
                    self.step = Step::Idle;
                    self.backoff = recovered?;
                }
            }
        }
    }
}

impl Stream for Elections {
    type Item = Result<Leadership, LockError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        if matches!(self.step, Step::Elected | Step::Idle) {
            self.give_up_last();
        }
        let elected = ready!(self.poll_elected(cx));
        self.is_over = elected.is_err();
        Poll::Ready(Some(elected))
    }
}

impl fmt::Debug for Elections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Elections")
            .field("election", &self.election)
            .field("is_candidate", &matches!(self.step, Step::Standing(_)))
            .finish_non_exhaustive()
    }
}
