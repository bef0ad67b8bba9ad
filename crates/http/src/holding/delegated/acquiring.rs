//! Acquires locks, tasks and other grants for a delegated session by long polling.
//!
//! The cluster stores the request and its position in the wait queue. The gateway only waits for a wake-up
//! event, and then asks the cluster again.

use std::sync::atomic::Ordering;
use std::time::Duration;

use atomix::resource::LocalTime;
use atomix::resource::delegation::{
    self, Action, Answer, Poll, Promise, Shortage, Wakes, keyed_terms, open_error,
};
use atomix::resource::encoding::decode_value;
use atomix::resource::grant::Wait;
use atomix::{DistributedSemaphore, ResourceError, Sharing};
use tokio::time::timeout;

use super::kinds::{self, Request};
use super::{Contact, RECONNECTION, Reply, SessionRequest, unexpected};
use crate::holding::grant::{Ending, Grant, Kind, Wanted};
use crate::holding::{WAIT_FACTOR, refusals};
use crate::json::milliseconds;
use crate::problem::{Code, Problem, Result};
use crate::request::json::Data;

/// The longest that a long poll waits before it sends the cluster another command. This also limits how long
/// the poll remains active in the cluster after its gateway dies.
const ROUND: Duration = Duration::from_secs(10);

impl SessionRequest {
    /// Acquires the lock, task or other grant that `wanted` describes. Returns `None` if it didn't become
    /// available in time.
    ///
    /// If there is a `key`, only a request with the same key can share the grant or the wait with this one.
    pub(in crate::holding) async fn acquire(
        &self,
        path: &str,
        wanted: &Wanted,
        key: Option<&str>,
        wait_ms: Option<u64>,
    ) -> Result<Option<Grant>> {
        let shared = &self.caller.shared;
        let longest = shared.limits.wait_time.min(self.id.ttl.saturating_mul(WAIT_FACTOR));
        let wait = Duration::from_millis(wait_ms.unwrap_or(0)).min(longest);
        let contact = self.contact().await?;
        // Open a handle in order to validate the semaphore's total number of permits. The handle also keeps a
        // newly created semaphore alive until the delegated session has opened it.
        let _semaphore: Option<DistributedSemaphore> = match wanted {
            Wanted::Permits { permits, .. } => {
                let client = self.caller.client().await?;
                let opened = client.atomix.open(path, permits, Sharing::Shared).await;
                Some(opened.map_err(|error| client.explain(path, Problem::from(error).of_read()))?)
            }
            _ => None,
        };
        let number = shared.sessions.next_poll.fetch_add(1, Ordering::Relaxed);
        let name = kinds::name(wanted.kind(), path, wanted.key());
        let wakes = Wakes::new(contact.session.clone(), self.id.key, name, number);
        let polling = Polling { contact: &contact, path, wanted, key, number, wakes: &wakes, wait };
        let mut is_stopping = shared.is_stopping.subscribe();
        let grant = tokio::select! {
            biased;
            grant = polling.run() => grant,
            _ = is_stopping.wait_for(|is_stopping| *is_stopping) => Err(Problem::stopping()),
            () = contact.is_lost(self.leader_timeout().max(RECONNECTION)) => {
                Err(Problem { code: Code::OutcomeUnknown, ..refusals::unconfirmed() })
            }
        };
        // After most errors, the session may still be queued for the grant, or even hold it, without the
        // caller knowing. In that case, drop `wakes` without calling `end`, which tells the cluster to
        // abandon the poll.
        let is_final = |problem: &Problem| {
            matches!(problem.code, Code::SessionEnded | Code::Forbidden | Code::AlreadyHeld)
        };
        if grant.as_ref().err().is_none_or(is_final) {
            wakes.end();
        }
        grant
    }
}

/// One HTTP request that is polling for a grant.
struct Polling<'a> {
    contact: &'a Contact<'a>,
    path: &'a str,
    wanted: &'a Wanted,
    key: Option<&'a str>,
    number: u64,
    wakes: &'a Wakes,
    wait: Duration,
}

impl Polling<'_> {
    async fn run(&self) -> Result<Option<Grant>> {
        let Polling { contact, path, wanted, .. } = *self;
        let mut poll = self.poll(self.sit_out_waiting_period().await?);
        let (mut request, mut reply) = self.ask(poll).await?;
        loop {
            let Reply { answer, index, sent } = reply;
            reply = match answer {
                Answer::Waiting => {
                    // This error abandons the poll, so the caller can retry with the same key.
                    contact.session_request.caller.check_may_wait()?;
                    let _ = timeout(Duration::from_millis(poll.wait_ms), self.wakes.next()).await;
                    poll = self.poll(contact.session.now());
                    contact
                        .send(path, Action::Resume(request.ask.name.clone(), request.ask.terms, poll))
                        .await?
                }
                Answer::Dismissed => {
                    poll = self.poll(contact.session.now());
                    (request, reply) = self.ask(poll).await?;
                    reply
                }
                Answer::Granted(promise, repeat) => {
                    repeat.as_ref().map_or(Ok(()), kinds::check_repeat)?;
                    if wanted.kind() == Kind::Membership {
                        contact.await_delivery(index).await?;
                    }
                    return contact.grant_with_data(wanted.kind(), &promise, sent).await.map(Some);
                }
                Answer::Busy => return Ok(None),
                Answer::Refused(reply) => return (request.refusal)(&reply).map(|()| None),
                refusal => return Err(self.problem(&request, refusal)),
            };
        }
    }

    /// Waits until the waiting period after a restore is over, or fails if the request would time out before
    /// then (S13). Returns the time at which the first round of the poll starts.
    async fn sit_out_waiting_period(&self) -> Result<LocalTime> {
        let Contact { session, session_request, arrived, .. } = self.contact;
        // Start from the arrival time, so that a short wait doesn't run out before the request is even
        // queued.
        let mut now = *arrived;
        while now < session.settled_at() {
            // Like any poll, this one keeps its session open, and fails if the session has ended.
            self.contact.send("", Action::Renew).await.map_err(Problem::of_read)?;
            let end = session.settled_at();
            if *arrived + self.wait <= end {
                return Err(refusals::waiting_period(end.since(session.now())));
            }
            session_request.caller.check_may_wait()?;
            session.sleep_until(end.min(now + session_request.id.ttl / 3)).await;
            now = session.now();
        }
        Ok(now)
    }

    /// Returns the parameters for the next round of the poll.
    fn poll(&self, now: LocalTime) -> Poll {
        let left = (self.contact.arrived + self.wait).since(now);
        Poll {
            number: self.number,
            wait_ms: milliseconds(left.min(self.contact.session_request.id.ttl).min(ROUND)),
        }
    }

    async fn ask(&self, poll: Poll) -> Result<(Request, Reply)> {
        let wait = if poll.wait_ms == 0 { Wait::No } else { Wait::Forever };
        let (request, reply) = match self.wanted.before_upgrade() {
            // Decide this before sending the request, because a rejected take may use up its key. Steps arrived
            // in the same release as numbered writes.
            Some(older) if !self.contact.client.accepts_numbers().await? => {
                self.send(Request::of(self.path, &older, wait)?, poll).await?
            }
            // The cluster may enable the queue's operations slightly later than that feature.
            older => match (self.send(Request::of(self.path, self.wanted, wait)?, poll).await, older) {
                (Err(problem), Some(older)) if problem.code == Code::NeedsUpgrade => {
                    self.send(Request::of(self.path, &older, wait)?, poll).await?
                }
                (sent, _) => sent?,
            },
        };
        if let Answer::NotOpened(refusal) = &reply.answer
            && let ResourceError::WrongKind { found, .. } = open_error(refusal.clone(), "", "")
            && let Some(legacy) = Request::legacy(self.path, self.wanted, wait, &found)
        {
            return self.send(legacy, poll).await;
        }
        Ok((request, reply))
    }

    /// Sends a request. Returns it with the terms that the cluster has recorded, along with the reply.
    async fn send(&self, mut request: Request, poll: Poll) -> Result<(Request, Reply)> {
        request.ask.max_holdings = self.max_grants() as u64;
        let action = match self.key {
            Some(key) if self.contact.client.can_contend().await? => {
                request.ask.terms = keyed_terms(request.ask.terms, key.as_bytes());
                Action::Contend(request.ask.clone().into(), poll)
            }
            _ => Action::Ask(request.ask.clone().into(), poll),
        };
        Ok((request, self.contact.send(self.path, action).await?))
    }

    fn max_grants(&self) -> usize {
        self.contact.session_request.caller.shared.limits.session_grants
    }

    fn problem(&self, request: &Request, refusal: Answer) -> Problem {
        match refusal {
            Answer::NotOpened(reply) => open_error(reply, request.resource_kind, self.path).into(),
            Answer::Deleted => ResourceError::Deleted.into(),
            Answer::OtherTerms => refusals::other_terms(self.path),
            Answer::StillHeld(number) => refusals::already_held(Some(number), self.path),
            Answer::AlreadyWaiting => refusals::already_held(None, self.path),
            Answer::KeyUsed => refusals::key_used(),
            Answer::Full(Shortage::Bytes) => Problem::new(
                Code::Limit,
                "this session has reached the limit on the total size of its tasks' headers: complete or \
                 release a task first",
            ),
            Answer::Full(_) => refusals::too_many_grants(self.max_grants()),
            Answer::Lost => Problem::new(
                Code::Lost,
                "the request succeeded, but the session lost the grant before the response could be sent; \
                 send the request again",
            ),
            _ => unexpected(),
        }
    }
}

impl Contact<'_> {
    /// Waits until the group's watchers have been notified of a new member. Joining a group through the Rust
    /// API waits in the same way.
    async fn await_delivery(&self, index: atomix::Index) -> Result<()> {
        let max_wait = self.session_request.caller.shared.limits.operation_time;
        // Use the caller's ordinary client. The holding client also carries session renewals, whose responses
        // would have to wait behind this query.
        let session = self.session_request.caller.client().await?.atomix.session().await?;
        let delivered = timeout(max_wait, delegation::await_delivery(&*session, index)).await;
        Ok(delivered.map_err(|_| {
            Problem::new(
                Code::OutcomeUnknown,
                "the member joined, but not all clients have been notified yet: retry the request",
            )
        })??)
    }

    /// Converts the cluster's `Promise` into the `Grant` that the caller receives, including the value of an
    /// item or task. If that value can't be decoded, puts the item or task back in its queue and fails.
    pub(super) async fn grant_with_data(
        &self,
        kind: Kind,
        promise: &Promise,
        sent: LocalTime,
    ) -> Result<Grant> {
        let grant = self.grant(kind, promise, sent)?;
        if !kind.is_taken() {
            return Ok(grant);
        }
        let detail = match decode_value(&promise.data) {
            Ok(value) => return Ok(Grant { data: Some(Data(value)), ..grant }),
            Err(error) => format!("can't decode a queue item: {error}"),
        };
        let call = Some(kinds::unreadable(kind, detail.clone()));
        let (name, number) = (promise.name.clone(), promise.number);
        self.send(&promise.name.path, Action::End { name, number, how: Ending::Release.code(), call })
            .await?;
        Err(Problem::new(Code::Unreadable, detail))
    }
}
