//! Runs on servers: the replicated state of a queue.
//!
//! A queue is *extended* from its first operation of task queues on. Until then it behaves exactly as in
//! released servers, and its snapshot has their bytes. No earlier server applies such an operation, so none
//! can differ afterwards.

mod calendar;
mod dead;
pub(super) mod export;
mod grants;
mod groups;
mod health;
mod hooks;
mod import;
mod items;
mod keys;
mod last_attempts;
mod legacy;
mod outcomes;
mod pacing;
mod participants;
mod schedules;
#[cfg(test)]
mod search;
mod settings;
mod snapshot;
mod task;
mod task_map;
mod tasks;
mod waiting;
mod workers;

use atomix_resource::delegation::{Commands, Holdable};
use atomix_resource::grant::{GrantEvent, Granting, Refusal, Verdict};
use atomix_resource::parts::{Deadlines, WaitQueue, Watchers};
use atomix_resource::{
    BadConfiguration, Caller, Context, Deletion, Feature, Hooks, Index, InstanceId, Operation, Participants,
    Resource, Sequence, SessionId, Slice, TimerId,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::grants::Grant;
use self::groups::Groups;
use self::health::Health;
use self::import::Origins;
use self::keys::TaskKeys;
use self::outcomes::Outcomes;
use self::pacing::Pacing;
use self::task::Task;
use self::task_map::TaskMap;
use self::waiting::WaitingTasks;
use self::workers::Workers;
use super::op::{
    BATCH_TASKS, Claim, Done, Extend, Fail, Given, ImportId, Leave, Outcome, QueueEvent, QueueOperations,
    Reader, Returned, ScheduleRecord, Span, Take,
};
use super::settings::QueueSettings;

/// Bytes of items after which one log entry hands out no more, and one reply lists no more.
const BYTES_PER_ENTRY: usize = 256 << 10;
/// Maximum number of items of an ended session that return with one log entry.
const PER_SLICE: usize = 128;
/// Lowest integer that a float of 64 bits can't tell from the next one.
const FIRST_ROUNDED: u64 = 1 << f64::MANTISSA_DIGITS;

/// The replicated state machine that servers run for both plain queues and task queues.
///
/// It holds a queue's items, settings and schedules, and tracks the clients that are waiting for an item or
/// processing one. Applications use it through a [`DistributedQueue`](crate::DistributedQueue) or
/// [`DistributedTaskQueue`](crate::DistributedTaskQueue) handle.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    settings: QueueSettings,
    waiting: WaitingTasks,
    /// Invariant: each of these tasks has an owner.
    in_hand: TaskMap,
    dead: TaskMap,
    /// The requests that own a task. If the task waits, its owner is late, and can still finish it.
    grants: OrdMap<Caller, Grant>,
    /// The owner of each task. Invariant: derived from `grants`, one to one.
    owners: OrdMap<Index, Caller>,
    /// The request with each valid fencing token. Invariant: derived from `grants`.
    tokens: OrdMap<Index, Caller>,
    /// Invariant: derived from `waiting` and `in_hand`.
    keys: TaskKeys,
    /// Invariant: derived from `waiting` and `in_hand`.
    groups: Groups,
    pacing: Pacing,
    health: Health,
    workers: Workers,
    /// The local times that each schedule has covered.
    local_ticks: OrdMap<String, Vec<Span>>,
    /// The last imports, newest first, each with the number of records that it has added.
    imports: Vec<(ImportId, u64)>,
    origins: Origins,
    /// Requests for an item. Invariant: none waits while it can get an item, unless `rest` or the alarm is
    /// set.
    takers: WaitQueue<()>,
    /// Set if more items can be handed out than one entry does, or only to congested sessions. Fires to go
    /// on.
    rest: Option<TimerId>,
    /// Deadlines of the grants: the end of the patience, or the time limit.
    late: Deadlines<Caller>,
    /// The requests that wait for the outcome of an item. Invariant: the item exists.
    submitters: OrdMap<Index, Caller>,
    /// The items of `submitters`. Invariant: one to one.
    submitted: OrdMap<Caller, Index>,
    outcomes: Outcomes,
    watchers: Watchers<()>,
    extension: Extension,
}

/// The part of the state that only an extended queue has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Extension {
    /// The last id or fencing token. `None` until the queue is extended.
    last_number: Option<Index>,
    /// Whether a client has declared the timing that belongs to the present limits.
    is_timing_declared: bool,
    /// Whether a call has set the settings, and no opening since.
    is_configured: bool,
    /// The sessions with leases that their clients have closed, until their clean-up is done.
    #[serde(with = "atomix_resource::ordered")]
    closed: OrdMap<SessionId, ()>,
    /// The takers that are workers.
    #[serde(with = "atomix_resource::ordered")]
    claims: OrdMap<Caller, Reader>,
    /// While takers wait, the time at which the next task becomes due.
    alarm: Deadlines<()>,
    #[serde(with = "atomix_resource::ordered")]
    schedules: OrdMap<String, ScheduleRecord>,
}

impl Resource for Queue {
    const KIND: &'static str = "std/queue";
    const IS_REMOVED_UNUSED: bool = true;
    const HOOKS: Hooks<Self> = Hooks {
        state_size: Some(Self::state_size),
        keys_read: Self::keys_read,
        keys_written: Self::keys_written,
        judge_token: Self::judge_token,
        request_of_token: |queue, token| queue.tokens.get(&token).copied(),
        opened_unused: Some(Self::opened_unused),
        session_closes: Some(Self::session_closes),
        queue_gauges: Self::gauges,
        holdable: Some(Holdable {
            standing: Self::standing,
            commands: Commands {
                requests: &[Take::NUMBER, Claim::NUMBER],
                changes: &[Extend::NUMBER],
                endings: &[Done::NUMBER, Fail::NUMBER, Leave::NUMBER],
            },
        }),
        read_in_pieces: Hooks::IN_PIECES,
        size_change: Self::size_change,
        completed_request: Self::completed_request,
        ..Hooks::NONE
    };
    type Operations = QueueOperations;
    type Configuration = Option<QueueSettings>;
    type Event = QueueEvent;

    fn create(settings: Option<QueueSettings>) -> Result<Self, BadConfiguration> {
        Ok(Queue { settings: settings.unwrap_or_default(), ..Queue::default() })
    }

    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let owners = of_session(&self.grants, session);
        let submitters = of_session(&self.submitted, session);
        let claims = of_session(&self.extension.claims, session);
        let is_closed = self.extension.closed.contains_key(&session);
        if owners.len() < PER_SLICE {
            self.extension.closed.remove(&session);
        }
        for owner in &owners {
            // A worker whose client closes has stopped in good order.
            let is_orderly = is_closed && self.grants.get(owner).is_some_and(Grant::is_claim);
            let because = if is_orderly { Returned::GivenBack } else { Returned::SessionEnded };
            self.take_back(cx, *owner, because);
        }
        for submitter in &submitters {
            self.forget(*submitter);
        }
        for claim in &claims {
            self.extension.claims.remove(claim);
        }
        self.health.forget_worker(session);
        self.workers.forget(session);
        self.pacing.legacy.forget(session);
        let waits = self.takers.end_session(cx, session);
        let watches = self.watchers.end_session(session);
        self.serve(cx);
        let has_full_slice = owners.len().max(submitters.len()).max(claims.len()) >= PER_SLICE;
        if has_full_slice || waits == Slice::More || watches == Slice::More {
            Slice::More
        } else {
            Slice::Done
        }
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        if self.rest == Some(timer) {
            self.rest = None;
        } else if let Some(taker) = self.takers.timed_out(cx, timer) {
            self.end_claim(cx, taker);
            decide(cx, taker, Verdict::Refused(Refusal::TimedOut));
        }
        while let Some(owner) = self.late.next_due(cx, timer) {
            self.on_timeout(cx, owner);
        }
        self.outcomes.expire(cx, timer);
        // The alarm only has to be cleared: `serve` hands out what has become due.
        while self.extension.alarm.next_due(cx, timer).is_some() {}
        self.serve(cx);
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, force: bool) -> Deletion {
        if !force && !self.grants.is_empty() {
            return Deletion::InUse;
        }
        let waiting: Vec<Caller> = self.takers.commands().chain(self.submitted.keys().copied()).collect();
        for request in waiting {
            decide(cx, request, Verdict::Refused(Refusal::Deleted));
        }
        for (worker, _) in self.grants.iter().filter(|(_, grant)| grant.is_claim()) {
            decide(cx, *worker, Verdict::Refused(Refusal::Revoked));
        }
        cx.publish(self.watchers.all(), &QueueEvent::Deleted);
        Deletion::Now
    }

    fn is_idle(&self) -> bool {
        self.takers.is_empty() && !self.survives_sessions()
    }

    fn participants(&self, list: &mut Participants) {
        self.list_in(list);
    }
}

/// Returns the first requests of a session, as many as one log entry handles.
fn of_session<V>(requests: &OrdMap<Caller, V>, session: SessionId) -> Vec<Caller> {
    requests_of(requests, session).map(|(request, _)| *request).take(PER_SLICE).collect()
}

fn requests_of<V>(requests: &OrdMap<Caller, V>, session: SessionId) -> impl Iterator<Item = (&Caller, &V)> {
    let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
    requests.range(first..).take_while(move |(request, _)| request.session == session)
}

fn decide(cx: &mut Context<'_>, request: Caller, verdict: Verdict<Given>) {
    let decided = GrantEvent::Decided { request: request.sequence, verdict };
    cx.publish([request], &QueueEvent::Grant(decided));
}

impl Queue {
    fn is_extended(&self) -> bool {
        self.extension.last_number.is_some()
    }

    fn extend(&mut self) {
        self.extension.last_number.get_or_insert(Index::ZERO);
    }

    /// Returns the next id or fencing token. It follows from the index, so a later queue at the same path
    /// does not repeat it.
    fn next_number(&mut self, cx: &Context<'_>) -> Index {
        let Some(last) = &mut self.extension.last_number else { return cx.index() };
        *last = last.plus(1).max(Index(cx.index().0.saturating_mul(BATCH_TASKS as u64)));
        *last
    }

    /// Returns the next fencing token. A rounded token names no task, because large tokens are odd: a float of
    /// that size is even, and ends in a zero if it is printed with fewer digits.
    fn next_token(&mut self, cx: &Context<'_>) -> Index {
        let token = self.next_number(cx);
        let looks_rounded = token.0 >= FIRST_ROUNDED && token.0.is_multiple_of(2);
        if looks_rounded && cx.is_on(Feature::OddTokens) { self.next_number(cx) } else { token }
    }

    /// Returns the number of all tasks.
    fn len(&self) -> usize {
        self.waiting.len() + self.in_hand.len() + self.dead.len()
    }

    fn has_capacity(&self) -> bool {
        self.settings.limits.capacity.is_none_or(|capacity| (self.len() as u64) < capacity)
    }

    /// Adds a task, and returns its id. The caller has checked the capacity and the key.
    fn add(&mut self, cx: &mut Context<'_>, task: Task) -> Index {
        let id = self.next_number(cx);
        self.watchers.tell(cx, [()], &QueueEvent::Added(task.item.value.clone()));
        self.add_waiting(id, task);
        id
    }

    /// Lets a new or revived task wait.
    fn add_waiting(&mut self, id: Index, mut task: Task) {
        self.keys.insert(id, &task);
        self.groups.join(id, &mut task);
        self.waiting.insert(id, task);
    }

    /// Puts a task aside as dead.
    fn mark_dead(&mut self, cx: &mut Context<'_>, id: Index, task: Task) {
        self.settle(cx, id, &task, Outcome::Dead);
        self.dead.insert(id, task);
    }

    /// Publishes that a task was removed.
    fn remove(&mut self, cx: &mut Context<'_>, id: Index, task: Task, outcome: Outcome) {
        self.settle(cx, id, &task, outcome);
        self.watchers.tell(cx, [()], &QueueEvent::Removed(task.item.value));
    }

    /// Ends what refers to a task that will not run again: its key, its place in its group, a late owner, and
    /// the wait for its outcome.
    fn settle(&mut self, cx: &mut Context<'_>, id: Index, task: &Task, outcome: Outcome) {
        self.health.forget_task(id);
        self.waiting.unmark(id);
        self.free_key(id, task);
        self.leave_group(cx, id, task);
        self.revoke(cx, id);
        self.outcomes.record(cx, id, outcome);
        if let Some(submitter) = self.submitters.remove(&id) {
            self.submitted.remove(&submitter);
            decide(cx, submitter, Verdict::Granted(Given::Outcome(outcome)));
        }
    }

    /// Removes the request that waits for the outcome of an item. Returns whether there was one.
    fn forget(&mut self, submitter: Caller) -> bool {
        let id = self.submitted.remove(&submitter);
        id.and_then(|id| self.submitters.remove(&id)).is_some()
    }
}

impl Granting for Queue {
    const REVOKES_SINGLE_GRANTS: bool = true;
    type Grant = Given;
    type Leave = Leave;

    fn cancel(request: Sequence) -> Leave {
        Leave { request, because: Returned::Cancelled }
    }

    fn told(event: QueueEvent) -> Option<GrantEvent<Given>> {
        match event {
            QueueEvent::Grant(event) => Some(event),
            QueueEvent::Added(_) | QueueEvent::Removed(_) | QueueEvent::Deleted => None,
        }
    }
}
