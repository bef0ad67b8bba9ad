//! Delivers tasks to requests, and takes them back when an attempt fails or is abandoned.
//!
//! A [`Take`](crate::queue::op::Take) has the semantics of a plain queue: an item that isn't completed
//! immediately returns to its original position. A [`Claim`](crate::queue::op::Claim) gets a lease instead.
//! Its task is retried after a backoff, and the queue accepts a late result until the lease is revoked.

use std::time::Duration;

use atomix_resource::delegation::{Held, Standing};
use atomix_resource::grant::{Refusal, Verdict, Wait};
use atomix_resource::{Caller, ClusterTime, CommandContext, Context, Feature, Index, limits};
use serde::{Deserialize, Serialize};

use super::claimer::Claimer;
use super::measuring::waited_ms;
use super::task::Task;
use super::{BYTES_PER_ENTRY, Queue, decide};
use crate::queue::op::{Assignment, Extras, Given, Item, Marks, Reader, Retry, Returned, TaskState, Ticket};
use crate::queue::settings::Timing;

/// How long to wait before retrying delivery to a request that was skipped. This applies if the request's
/// session has too many undelivered events, or if the rule of version 0.1.4 reserves a task's last attempt
/// for another worker.
const CONGESTION_PAUSE: Duration = Duration::from_millis(50);

/// The number of times a task can be interrupted without using up an attempt. A task is *interrupted* if its
/// worker is dropped or its client is closed during the attempt.
///
/// Without this limit, a task that hangs would be redelivered forever to an application that drops its worker
/// after a timeout.
const FREE_INTERRUPTIONS: u32 = 3;

/// The overhead that is added to each delivered item's size when checking the `BYTES_PER_ENTRY` limit.
const ITEM_BYTES: usize = 64;

/// A request's ownership of a task.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Grant {
    pub(super) task: Index,
    /// The lease of a `Claim`, or `None` for a `Take`.
    pub(super) lease: Option<Lease>,
    /// The time when the task was delivered. This field is only used for display to operators. Snapshots
    /// don't include it, so it is `None` after a restore.
    #[serde(skip)]
    pub(super) handed_out: Option<ClusterTime>,
}

/// Prints only the replicated fields, so that equal states have the same output.
impl std::fmt::Debug for Grant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Grant { task, lease, handed_out: _ } = self;
        f.debug_struct("Grant").field("task", task).field("lease", lease).finish_non_exhaustive()
    }
}

/// The fencing token, start time and time limit of a worker's attempt.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Lease {
    pub(super) token: Index,
    pub(super) since: ClusterTime,
    /// The time when the attempt reaches its time limit and the lease is revoked.
    limit: Option<ClusterTime>,
}

impl Grant {
    pub(super) fn is_claim(&self) -> bool {
        self.lease.is_some()
    }

    pub(super) fn postpone_limit(&mut self, by: Duration) {
        if let Some(Lease { limit: Some(limit), .. }) = &mut self.lease {
            *limit = limit.plus(by);
        }
    }
}

impl Lease {
    /// Returns the time remaining until the time limit, or `None` if there is no limit.
    fn left(&self, now: ClusterTime) -> Option<Duration> {
        self.limit.map(|limit| limit.since(now))
    }
}

impl Queue {
    /// Handles a request for a task. For a `Claim`, `claim` describes the worker. For a `Take`, it is `None`.
    pub(super) fn request(
        &mut self,
        cx: &mut CommandContext<'_>,
        wait: Wait,
        claim: Option<Claimer>,
    ) -> Verdict<Given> {
        let taker = cx.caller();
        if let Some(claimer) = claim {
            self.note_request(cx, taker.session, claimer);
        }
        // A new request may skip ahead of the waiting requests only if none of them can receive a task now,
        // for example because they are congested, throttled or unable to decode it. A request keeps its place
        // if it is waiting only because an earlier log entry reached its delivery limit.
        let is_first = self.takers.first(cx).is_none()
            || (self.has_task(cx) && !cx.is_congested(taker.session) && self.next_taker(cx).is_none());
        let asks_once = matches!(wait, Wait::No | Wait::Milliseconds(0));
        if is_first
            && (asks_once || !self.is_throttled(taker.session, cx.time()))
            && (asks_once || !self.awaits_legacy_peer_attempt(cx, taker.session))
            && self.is_open(cx.time())
            && !cx.is_expelled(taker.session)
            && !self.is_quarantined(cx, taker.session)
            && let Some(item) = self.deliver(cx, taker, claim)
        {
            return Verdict::Granted(Given::Item(item));
        }
        let limit = match wait {
            Wait::No | Wait::Milliseconds(0) => return Verdict::Refused(Refusal::Held),
            _ if self.takers.len() >= limits::LOCK_WAITERS => return Verdict::Refused(Refusal::QueueFull),
            Wait::Milliseconds(limit) => Some(Duration::from_millis(limit)),
            Wait::Forever => None,
        };
        self.takers.join(cx, taker, (), limit);
        if let Some(claimer) = claim {
            self.extension.claims.insert(taker, claimer);
        }
        if self.is_extended() {
            self.serve(cx);
        }
        Verdict::Waiting
    }

    fn has_task(&self, cx: &Context<'_>) -> bool {
        self.is_open(cx.time()) && self.next_for_anyone(cx.time()).is_some()
    }

    fn next_for_anyone(&self, now: ClusterTime) -> Option<Index> {
        self.undos.next(now).or_else(|| self.waiting.next(Claimer::ANY, now))
    }

    /// Returns the first waiting request that can receive a task now. Requests that are skipped keep their
    /// positions.
    fn next_taker(&mut self, cx: &mut Context<'_>) -> Option<Caller> {
        self.takers.first(cx)?;
        self.takers.commands().find(|taker| {
            let claim = self.extension.claims.get(taker).copied();
            is_reachable(cx, taker)
                && !self.is_throttled(taker.session, cx.time())
                && !self.is_quarantined(cx, taker.session)
                && !self.awaits_legacy_peer_attempt(cx, taker.session)
                && self.next_for(cx, *taker, claim).is_some()
        })
    }

    /// Delivers available tasks to the waiting requests in order, and then schedules the next check for
    /// deliverable tasks.
    pub(super) fn serve(&mut self, cx: &mut Context<'_>) {
        self.retire_legacy_streaks(cx);
        let mut bytes = 0;
        while self.has_task(cx) {
            let Some(taker) = self.next_taker(cx) else {
                // A session that is being forcibly ended (expelled) never becomes reachable again, so there
                // is no point in rechecking it.
                let may_return = |taker: Caller| {
                    (!is_reachable(cx, &taker) || self.awaits_legacy_peer_attempt(cx, taker.session))
                        && !cx.is_expelled(taker.session)
                };
                let needs_check = self.takers.commands().any(may_return);
                if needs_check && self.rest.is_none() {
                    self.rest = Some(cx.set_timer_after(CONGESTION_PAUSE));
                }
                break;
            };
            if bytes >= BYTES_PER_ENTRY {
                // This log entry has reached its delivery limit. Set a timer that fires immediately, so that
                // delivery continues in another entry.
                if self.rest.is_none() {
                    self.rest = Some(cx.set_timer(cx.time()));
                }
                break;
            }
            self.takers.leave(cx, taker);
            let claim = self.extension.claims.remove(&taker);
            if let Some(item) = self.deliver(cx, taker, claim) {
                bytes += item.value.len() + ITEM_BYTES;
                decide(cx, taker, Verdict::Granted(Given::Item(item)));
            }
        }
        self.set_alarm(cx);
    }

    /// Sets the alarm for the next time at which a task becomes due or deliverable. Clears the alarm if no
    /// request is waiting or the queue is paused.
    pub(super) fn set_alarm(&mut self, cx: &mut Context<'_>) {
        let now = cx.time();
        // An alarm can be due while a command runs, if other timers came first. It must still deliver its task.
        if self.extension.alarm.remaining(&(), now) == Some(Duration::ZERO) && cx.is_on(Feature::Quarantine) {
            return;
        }
        let opening = || self.next_for_anyone(now).and_then(|_| self.next_opening(cx));
        let is_awaited = !self.takers.is_empty() && !self.pacing.is_paused;
        let times = || [self.waiting.next_due(now), self.undos.next_due(now), opening()];
        let due = is_awaited.then(|| times().into_iter().flatten().min()).flatten();
        match due {
            Some(due) => self.extension.alarm.set(cx, (), due.since(cx.time())),
            None => self.extension.alarm.clear_all(cx),
        }
    }

    /// Delivers the next task to `taker`. If a worker that timed out still has a lease on the task, that
    /// lease is revoked (L15).
    fn deliver(&mut self, cx: &mut Context<'_>, taker: Caller, claim: Option<Claimer>) -> Option<Item> {
        let now = cx.time();
        let id = self.next_for(cx, taker, claim)?;
        let is_undo = self.undos.next(now) == Some(id);
        let task = if is_undo {
            self.start_undo(id)?
        } else {
            if let Some(claimer) = claim {
                self.note_delivery(cx, taker.session, claimer.reader, id);
            }
            let mut task = self.waiting.remove(id)?;
            task.item.attempts = task.item.attempts.saturating_add(1);
            task
        };
        self.revoke(cx, id);
        self.note_attempt(taker.session, now);
        let limit = self.settings.get_time_limit().map(|limit| now.plus(limit));
        let lease = claim.map(|_| Lease { token: self.next_token(cx), since: now, limit });
        self.grant(taker, Grant { task: id, lease, handed_out: Some(now) });
        let limit = lease.and_then(|lease| lease.left(now));
        if let Some(time) = self.settings.get_patience().into_iter().chain(limit).min() {
            self.late.set(cx, taker, time);
        }
        let mut item = Item { attempts: task.attempt(), ..task.item.clone() };
        if let Some(Lease { token, .. }) = lease {
            let ticket = Ticket {
                id,
                token,
                is_last: !is_undo && self.has_no_attempt_left(&task),
                has_more: self.is_open(now) && self.next_for(cx, taker, claim).is_some(),
                is_suspect: task.is_suspect(),
                key: task.key().map(str::to_owned),
                tick: task.tick(),
                value: item.value,
            };
            let waited = waited_ms(&task, now).filter(|_| cx.is_on(Feature::TaskControl));
            let none = Extras::default();
            let encoded = match (task.extras().filter(|extras| !extras.is_empty()), waited) {
                (extras, _) if is_undo => {
                    postcard::to_allocvec(&(ticket, extras.unwrap_or(&none), 0u64, true))
                }
                (extras, Some(waited)) => postcard::to_allocvec(&(ticket, extras.unwrap_or(&none), waited)),
                (Some(extras), None) => postcard::to_allocvec(&(ticket, extras)),
                (None, None) => postcard::to_allocvec(&ticket),
            };
            item.value = encoded.expect("a ticket can be encoded").into();
        }
        if !is_undo {
            self.in_hand.insert(id, task);
        }
        self.review_suspect(taker);
        Some(item)
    }

    /// Returns whether a request is still waiting, holds a task, or is gone.
    pub(super) fn standing(&self, request: Caller) -> Standing {
        let Some(grant) = self.grants.get(&request) else { return self.takers.standing(request) };
        if self.is_aborted(grant.task) {
            return Standing::Aborted;
        }
        let Some((state, task)) = self.task(grant.task) else { return Standing::Gone };
        let until = if state == TaskState::InHand || self.is_undoing(grant.task) {
            self.late.remaining(&request, ClusterTime::ZERO)
        } else {
            // The visibility timeout has expired, so the task may be delivered to another request at any
            // time.
            Some(Duration::ZERO)
        };
        let is_undo = state == TaskState::Dead;
        let assignment = Assignment {
            id: grant.task,
            attempt: task.attempt(),
            is_last: !is_undo && self.has_no_attempt_left(task),
            key: task.key().map(str::to_owned),
            extras: task.extras().cloned().unwrap_or_default(),
        };
        let mut details = postcard::to_allocvec(&assignment).expect("an assignment can be encoded");
        let marks = Marks { is_undo, keeps_result: self.keep_ms(task) > 0 };
        if marks.is_undo || marks.keeps_result {
            details.extend(postcard::to_allocvec(&marks).expect("marks can be encoded"));
        }
        Standing::Held(Held {
            token: grant.lease.map(|lease| lease.token),
            until: until.map(|since_zero| ClusterTime::ZERO.plus(since_zero)),
            details: details.into(),
            data: task.item.value.clone(),
        })
    }

    pub(super) fn grant(&mut self, owner: Caller, grant: Grant) {
        self.owners.insert(grant.task, owner);
        if let Some(lease) = grant.lease {
            self.tokens.insert(lease.token, owner);
        }
        self.grants.insert(owner, grant);
    }

    /// Ends a request's ownership of its task and cancels its timeout. The task itself isn't moved.
    pub(super) fn release(&mut self, cx: &mut Context<'_>, owner: Caller) -> Option<Grant> {
        self.late.clear(cx, &owner);
        let grant = self.grants.remove(&owner)?;
        self.owners.remove(&grant.task);
        self.review_suspect(owner);
        if let Some(lease) = grant.lease {
            self.tokens.remove(&lease.token);
        }
        Some(grant)
    }

    /// Ends a request's ownership of its task, and removes the task from the queue.
    pub(super) fn take_from(&mut self, cx: &mut Context<'_>, owner: Caller) -> Option<(Index, Task)> {
        let id = self.release(cx, owner)?.task;
        Some((id, self.in_hand.remove(&id).or_else(|| self.waiting.remove(id))?))
    }

    /// Revokes the lease on a task if a worker still holds it after timing out. That worker then cancels its
    /// handler (L17).
    pub(super) fn revoke(&mut self, cx: &mut Context<'_>, id: Index) {
        if let Some(owner) = self.owners.get(&id).copied() {
            self.release(cx, owner);
            decide(cx, owner, Verdict::Refused(Refusal::Revoked));
        }
    }

    /// Takes a task back from a request that didn't report a result. Returns whether the request owned a task
    /// (L15).
    pub(super) fn take_back(&mut self, cx: &mut Context<'_>, owner: Caller, because: Returned) -> bool {
        let Some(grant) = self.release(cx, owner) else { return false };
        self.interrupt_undo(cx, grant.task, because);
        // If the visibility timeout already expired, the task was returned to the queue at that point.
        let Some(mut task) = self.in_hand.remove(&grant.task) else { return true };
        task.item.returned = Some(because);
        if grant.is_claim() {
            self.note_presence(cx, owner.session, Reader::ANY);
        }
        let is_interrupted = because == Returned::GivenBack && grant.is_claim();
        let runs_once = self.settings.limits.attempts == Some(1) && cx.is_on(Feature::Evidence);
        let is_free_interruption = is_interrupted && !runs_once && task.interrupt() <= FREE_INTERRUPTIONS;
        self.tally.failed += u64::from(because != Returned::Cancelled && !is_free_interruption);
        if because == Returned::Cancelled || is_free_interruption {
            // The delivery doesn't count as an attempt, so undo its increment.
            task.item.attempts = task.item.attempts.saturating_sub(1);
            self.requeue(cx, grant.task, task);
        } else if grant.is_claim() {
            self.note_spent_attempt(cx, owner.session, grant.task, &task);
            task.record(cx.time(), because, String::new());
            self.retry(cx, grant.task, task, Retry::AfterBackoff);
        } else if self.has_no_attempt_left(&task) {
            self.mark_dead(cx, grant.task, task);
        } else {
            self.requeue(cx, grant.task, task);
        }
        true
    }

    /// Handles a delivery whose visibility timeout or time limit has expired (L17).
    pub(super) fn on_timeout(&mut self, cx: &mut Context<'_>, owner: Caller) {
        let Some(Grant { task: id, lease: Some(lease), .. }) = self.grants.get(&owner).copied() else {
            self.take_back(cx, owner, Returned::TooSlow);
            return;
        };
        self.interrupt_undo(cx, id, Returned::TooSlow);
        let running = self.in_hand.remove(&id);
        self.review_suspect(owner);
        if let Some(mut task) = running {
            if cx.is_on(Feature::Evidence) {
                self.note_failure(cx, owner.session, id, &task);
            } else {
                self.note_legacy_failure(cx, owner.session, &task);
            }
            self.note_spent_attempt(cx, owner.session, id, &task);
            self.tally.failed += 1;
            task.record(cx.time(), Returned::TooSlow, String::new());
            self.retry(cx, id, task, Retry::AfterBackoff);
        }
        match lease.left(cx.time()) {
            Some(Duration::ZERO) => self.revoke(cx, id),
            Some(left) if self.grants.contains_key(&owner) => self.late.set(cx, owner, left),
            _ => {}
        }
    }

    /// Lets a worker keep its task for at least `by` from now, but not beyond the time limit. Returns whether
    /// the worker still owns the task.
    pub(super) fn extend_grant(&mut self, cx: &mut Context<'_>, owner: Caller, by: Duration) -> bool {
        let Some(Grant { task: id, lease: Some(lease), .. }) = self.grants.get(&owner).copied() else {
            return false;
        };
        if self.is_aborted(id) {
            return false;
        }
        let left = match self.waiting.remove(id) {
            // The visibility timeout expired, but the task hasn't been redelivered yet, so the attempt can
            // continue.
            Some(mut task) => {
                task.remove_last_error();
                task.details.due = task.details.due.min(cx.time());
                self.in_hand.insert(id, task);
                self.review_suspect(owner);
                Some(Duration::ZERO)
            }
            None if self.dead.contains_key(&id) && !self.is_undoing(id) => {
                self.change_undo(id, |undo| undo.due = None);
                self.review_suspect(owner);
                Some(Duration::ZERO)
            }
            None => self.late.remaining(&owner, cx.time()),
        };
        if let Some(left) = left {
            let until_limit = lease.left(cx.time()).unwrap_or(Duration::MAX);
            self.late.set(cx, owner, left.max(by).min(until_limit));
        }
        true
    }

    /// Queues a task for its next attempt. If the task failed permanently or has no attempts left, moves it
    /// to the dead-letter queue instead.
    pub(super) fn retry(&mut self, cx: &mut Context<'_>, id: Index, mut task: Task, retry: Retry) {
        if !matches!(retry, Retry::Unreadable(_)) {
            task.forget_decliners();
        }
        if matches!(retry, Retry::Unreadable(_) | Retry::Postponed(_)) {
            task.item.attempts = task.item.attempts.saturating_sub(1);
        } else if retry == Retry::Never || self.has_no_attempt_left(&task) {
            return self.mark_dead(cx, id, task);
        }
        let random = scrambled(id.0 ^ cx.index().0.rotate_left(32));
        let wait = match retry {
            Retry::After(wait) | Retry::Postponed(wait) => Duration::from_millis(wait),
            // Use the default backoff rather than the queue's, which may be zero. Decoding failures don't use
            // up attempts, so without a backoff the task could be redelivered in a tight loop.
            Retry::Unreadable(reader) => Timing::default().wait_after(task.decline(reader), random),
            Retry::AfterBackoff | Retry::Never => self.settings.timing.wait_after(task.item.attempts, random),
        };
        task.details.due = cx.time().plus(wait);
        self.requeue(cx, id, task);
    }

    fn has_no_attempt_left(&self, task: &Task) -> bool {
        self.settings.limits.attempts.is_some_and(|attempts| task.item.attempts >= attempts)
    }
}

/// Returns whether the request's session can currently be sent a task.
pub(super) fn is_reachable(cx: &Context<'_>, taker: &Caller) -> bool {
    !cx.is_congested(taker.session) && !cx.has_ended(taker.session) && !cx.is_expelled(taker.session)
}

/// Returns a pseudorandom number, using Fibonacci hashing. The result is the same on every server.
pub(super) fn scrambled(number: u64) -> u64 {
    let product = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ (product >> 32)
}
