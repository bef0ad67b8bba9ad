//! Acquires grants in a bound session by long polling.
//!
//! A *request* is one attempt to get a grant from the cluster, and a *poll* is an HTTP request that waits for
//! it. Repeated polls share the same request, so the caller keeps its position in the wait queue between
//! them.
//!
//! Each request runs in a dedicated tokio task. This matters because requesting a lock releases the current
//! task's lost guards for that lock, and the caller may still be relying on those.

use std::collections::hash_map::Entry;
use std::sync::{Arc, Weak};
use std::time::Duration;

use atomix::resource::LocalTime;
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::held::Held;
use super::{Name, Session, SessionRequest, State};
use crate::holding::WAIT_FACTOR;
use crate::holding::grant::Grant;
use crate::holding::refusals;
use crate::holding::rejection::Rejection;
use crate::problem::{Code, Problem, Result};

/// How long a request keeps its position in the wait queue without a poll. Other clients may have to wait
/// this long for a caller that is gone.
const LINGER: Duration = Duration::from_secs(2);

/// The parameters of a poll.
pub(super) struct GrantRequest {
    pub(super) name: Name,
    /// The parameters that must be the same when the caller repeats the request.
    pub(super) terms: String,
    pub(super) wait_ms: Option<u64>,
}

/// The result of the first attempt to get a grant, which doesn't wait.
pub(super) enum FirstAnswer {
    Granted(Held),
    /// The grant isn't available yet. The future waits for it, and only runs if the caller wants to wait.
    Busy(BoxFuture<'static, Result<Held>>),
}

impl FirstAnswer {
    pub(super) fn or_wait(
        granted: Option<Held>,
        wait: impl Future<Output = Result<Held>> + Send + 'static,
    ) -> Self {
        granted.map_or_else(|| FirstAnswer::Busy(Box::pin(wait)), FirstAnswer::Granted)
    }
}

/// A request whose grant hasn't been promised to the caller yet. Dropping it cancels the request, or releases
/// the grant if there is one.
pub(super) struct Request {
    terms: String,
    progress: Progress,
    may_wait: bool,
    polls: usize,
    /// When the request is canceled, unless a poll is in progress.
    lingers_until: LocalTime,
    /// Wakes the polls. The channel's identity also distinguishes this request from a later one with the same
    /// name.
    changed: watch::Sender<()>,
    task: AbortHandle,
}

enum Progress {
    Asking,
    Waiting,
    /// The request has finished. `None` means that the grant isn't available and the caller didn't want to
    /// wait.
    Decided(Result<Option<Held>>),
}

impl Request {
    pub(super) fn unwanted_at(&self) -> Option<LocalTime> {
        (self.polls == 0).then_some(self.lingers_until)
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A reference to one specific request, which never resolves to a later request with the same name.
#[derive(Clone)]
struct Ticket {
    name: Name,
    changes: watch::Receiver<()>,
}

impl Ticket {
    fn request<'a>(&self, state: &'a mut State) -> Option<&'a mut Request> {
        let request = state.requests.get_mut(&self.name)?;
        request.changed.subscribe().same_channel(&self.changes).then_some(request)
    }

    /// Records the request's progress and wakes its polls. Returns `true` if the request still exists and its
    /// caller wants to wait.
    fn report(&self, session: &Weak<Session>, progress: impl FnOnce(&Request) -> Progress) -> bool {
        let Some(session) = session.upgrade() else { return false };
        let mut state = session.state.lock();
        let Some(request) = self.request(&mut state) else { return false };
        request.progress = progress(request);
        request.changed.send_replace(());
        request.may_wait
    }

    async fn run(self, session: Weak<Session>, ask: impl Future<Output = Result<FirstAnswer>>) {
        let decided = match ask.await {
            Ok(FirstAnswer::Granted(held)) => Ok(Some(held)),
            Ok(FirstAnswer::Busy(wait)) => {
                let busy = |request: &Request| {
                    if request.may_wait { Progress::Waiting } else { Progress::Decided(Ok(None)) }
                };
                if !self.report(&session, busy) {
                    return;
                }
                wait.await.map(Some)
            }
            Err(problem) => Err(problem),
        };
        self.report(&session, |_| Progress::Decided(decided));
    }
}

/// One HTTP request that waits for a [`Request`].
struct Poll<'a> {
    session_request: &'a SessionRequest,
    ticket: Ticket,
}

impl Drop for Poll<'_> {
    fn drop(&mut self) {
        let session = &self.session_request.session;
        let mut state = session.state.lock();
        let Some(request) = self.ticket.request(&mut state) else { return };
        request.polls -= 1;
        request.lingers_until = session.cluster.now() + LINGER.min(session.ttl);
        // A take must not linger, because it could claim an item that an actively waiting worker should get.
        let may_linger =
            !self.ticket.name.kind.is_taken() && !*self.session_request.shared.is_stopping.borrow();
        if request.polls == 0 && !may_linger {
            state.requests.remove(&self.ticket.name);
        }
    }
}

impl Poll<'_> {
    /// Waits for the request to be decided. Returns `false` if it is still waiting for the grant at `until`.
    async fn decided(&mut self, until: LocalTime) -> Result<bool> {
        let SessionRequest { session, shared, arrived } = self.session_request;
        let mut is_stopping = shared.is_stopping.subscribe();
        loop {
            self.ticket.changes.mark_unchanged();
            let is_waiting =
                match self.ticket.request(&mut *session.open_state()?).map(|request| &request.progress) {
                    Some(Progress::Asking) => false,
                    Some(Progress::Waiting) => true,
                    Some(Progress::Decided(_)) | None => return Ok(true),
                };
            // Always wait for the cluster's first response, even after `until`. Otherwise, a short wait could
            // report a free grant as held.
            let give_up = if is_waiting { until } else { *arrived + shared.limits.operation_time };
            tokio::select! {
                biased;
                _ = is_stopping.wait_for(|is_stopping| *is_stopping) => return Err(Problem::stopping()),
                _ = self.ticket.changes.changed() => {}
                () = session.cluster.sleep_until(give_up) => {
                    let silence = Problem::new(Code::Unavailable, "the cluster didn't respond in time: retry the request");
                    return if is_waiting { Ok(false) } else { Err(silence) };
                }
            }
        }
    }
}

impl SessionRequest {
    /// Acquires the grant that `wanted` names, or returns `None` if none became available in time. `ask` only
    /// runs if the session neither holds that grant nor is already waiting for it.
    pub(super) async fn acquire_with(
        &self,
        wanted: GrantRequest,
        ask: impl Future<Output = Result<FirstAnswer>> + Send + 'static,
    ) -> Result<Option<Grant>> {
        let longest = self.shared.limits.wait_time.min(self.session.ttl.saturating_mul(WAIT_FACTOR));
        let wait = Duration::from_millis(wanted.wait_ms.unwrap_or(0)).min(longest);
        let mut poll = self.join(&wanted, !wait.is_zero(), ask)?;
        if let Some(poll) = &mut poll
            && !poll.decided(self.arrived + wait).await?
        {
            return self.give_up(&wanted);
        }
        self.confirmed(self.session.ttl / 4).await?;
        let outcome = self.collect(&wanted, poll.as_ref().map(|poll| &poll.ticket));
        // The client releases the grant after any error, so the request is *not done*.
        outcome.map_err(|problem| self.explain(problem.of_read()))
    }

    /// Starts a poll on the existing request with this name, or on a new one. Returns `None` if the session
    /// already holds the grant.
    fn join(
        &self,
        GrantRequest { name, terms, .. }: &GrantRequest,
        may_wait: bool,
        ask: impl Future<Output = Result<FirstAnswer>> + Send + 'static,
    ) -> Result<Option<Poll<'_>>> {
        let session = &self.session;
        let mut state = session.open_state()?;
        state.grants.sweep(&*session.cluster, session.ttl);
        let check =
            |earlier: &str| if earlier == terms { Ok(()) } else { Err(refusals::other_terms(&name.path)) };
        if let Some((_, earlier)) = state.grants.find(name) {
            return check(earlier).map(|()| None);
        }
        state.grants.check_unused(name)?;
        // Discard a failure that no poll is waiting for anymore, so that this poll makes a new attempt.
        if let Some(Request { polls: 0, progress: Progress::Decided(Err(_) | Ok(None)), .. }) =
            state.requests.get(name)
        {
            state.requests.remove(name);
        }
        let max = self.shared.limits.session_grants;
        let is_full = state.requests.len() + state.grants.len() >= max;
        let request = match state.requests.entry(name.clone()) {
            Entry::Occupied(request) => request.into_mut(),
            Entry::Vacant(_) if is_full => return Err(refusals::too_many_grants(max)),
            Entry::Vacant(place) => {
                let (changed, changes) = watch::channel(());
                let ticket = Ticket { name: name.clone(), changes };
                let asker = session.askers.subscribe();
                let run = ticket.run(Arc::downgrade(session), ask);
                let task = tokio::spawn(async move {
                    let _asker = asker;
                    run.await;
                });
                place.insert(Request {
                    terms: terms.clone(),
                    progress: Progress::Asking,
                    may_wait,
                    polls: 0,
                    lingers_until: LocalTime::ZERO,
                    changed,
                    task: task.abort_handle(),
                })
            }
        };
        check(&request.terms)?;
        request.may_wait |= may_wait;
        request.polls += 1;
        Ok(Some(Poll {
            session_request: self,
            ticket: Ticket { name: name.clone(), changes: request.changed.subscribe() },
        }))
    }

    /// Takes the result of a decided request and promises its grant. If a concurrent poll already took the
    /// result, promises that poll's grant again.
    fn collect(&self, wanted: &GrantRequest, ticket: Option<&Ticket>) -> Result<Option<Grant>> {
        let mut state = self.session.open_state()?;
        if let Some(request) = ticket.and_then(|ticket| ticket.request(&mut state)) {
            if let Progress::Decided(Err(problem)) = &request.progress {
                return Err(problem.clone());
            }
            let progress = std::mem::replace(&mut request.progress, Progress::Asking);
            state.requests.remove(&wanted.name);
            if let Progress::Decided(Ok(Some(held))) = progress {
                return self.promise_new(&mut state.grants, wanted, held).map(Some);
            }
        }
        self.conclude(&mut state, wanted)
    }

    /// Returns the result of a poll that timed out.
    fn give_up(&self, wanted: &GrantRequest) -> Result<Option<Grant>> {
        self.conclude(&mut *self.session.open_state()?, wanted)
    }

    /// Finishes a poll that didn't get a grant itself, promising the grant of a concurrent poll if there is
    /// one.
    ///
    /// Otherwise, a take is canceled and its key is marked as used. The caller will continue with a new key,
    /// so it would never collect a task that a delayed duplicate of this request took.
    fn conclude(
        &self,
        state: &mut State,
        GrantRequest { name, terms, .. }: &GrantRequest,
    ) -> Result<Option<Grant>> {
        if let Some((number, _)) = state.grants.find(name).filter(|(_, found)| found == terms) {
            return self.promise_again(&mut state.grants, number).map(Some);
        }
        if name.kind.is_taken() {
            state.requests.remove(name);
            state.grants.note_empty(name);
        }
        Ok(None)
    }

    /// Returns `true` if the session holds or is waiting for a grant with this name.
    pub(super) fn has_asked_for(&self, name: &Name) -> bool {
        let state = self.session.state.lock();
        state.grants.find(name).is_some() || state.requests.contains_key(name)
    }

    /// Cancels a waiting request. This never releases a grant, because a delayed duplicate of the
    /// cancellation could then release a grant that the caller acquired later.
    pub(in crate::holding) fn withdraw(&self, name: &Name) -> Result<(), Rejection> {
        let mut state = self.session.open_state()?;
        if let Some((number, _)) = state.grants.find(name) {
            return Err(refusals::held(number, &name.path));
        }
        state.requests.remove(name);
        Ok(())
    }
}
