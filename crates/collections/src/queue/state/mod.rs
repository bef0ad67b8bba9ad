//! The replicated state machine of a queue, which runs on the servers.
//!
//! Plain queues and task queues share this state machine. A queue becomes *extended* when it first applies a
//! command that only task queues use. Until then, it behaves exactly as in version 0.1.1 and writes the same
//! snapshot bytes. Servers of that version never apply such a command, so extending a queue can't make their
//! state diverge.
//!
//! The submodules use these terms:
//!
//! - A *taker* is a `Take` or `Claim` request that is waiting for a task.
//! - A task's *owner* is the request that the task was delivered to, and a *grant* records that ownership.
//! - An owner is *late* if it is a `Claim` whose visibility timeout expired. Its task is waiting again, but
//!   the owner can still complete the task until its lease is revoked.
//! - A *submitter* is a `Submit` request that is waiting for the outcome of its task.
//! - A *reader* identifies the type that a worker decodes its tasks into.

mod calendar;
mod claimer;
mod control;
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
mod measuring;
mod outcomes;
mod pacing;
mod participants;
mod quarantine;
mod results;
mod schedules;
#[cfg(test)]
mod search;
mod settings;
mod snapshot;
mod snapshot_steps;
mod steps;
mod task;
mod task_map;
mod tasks;
mod undo;
mod waiting;
mod workers;
mod worklog;

use atomix_resource::delegation::{Commands, Holdable};
use atomix_resource::grant::{GrantEvent, Granting, Refusal, Verdict};
use atomix_resource::parts::{Deadlines, WaitQueue, Watchers};
use atomix_resource::{
    BadConfiguration, Caller, ClusterTime, Context, Deletion, Feature, Hooks, Index, InstanceId, Operation,
    Participants, Resource, Sequence, SessionId, Slice, TimerId,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use self::claimer::Claimer;
use self::control::Control;
use self::grants::Grant;
use self::groups::Groups;
use self::health::Health;
use self::import::Origins;
use self::keys::TaskKeys;
use self::measuring::Tally;
use self::outcomes::Outcomes;
use self::pacing::Pacing;
use self::results::Results;
use self::task::Task;
use self::task_map::TaskMap;
use self::undo::Undos;
use self::waiting::WaitingTasks;
use self::workers::Workers;
use super::op::{
    BATCH_TASKS, Claim, ClaimWith, Complete, Done, Extend, Fail, Given, ImportId, Leave, Outcome, Policy,
    QueueEvent, QueueOperations, Returned, ScheduleRecord, Span, Take,
};
use super::settings::QueueSettings;

/// The number of bytes after which a log entry stops delivering items, and a response stops listing them.
const BYTES_PER_ENTRY: usize = 256 << 10;
/// The maximum number of an ended session's grants, submitters or claims that one log entry cleans up. The
/// limit applies to each of the three separately.
const PER_SLICE: usize = 128;
/// The smallest integer that an `f64` can't distinguish from the next integer.
const FIRST_ROUNDED: u64 = 1 << f64::MANTISSA_DIGITS;

/// The replicated state machine that servers run for both plain queues and task queues.
///
/// It holds a queue's items, settings and schedules, and tracks the clients that are waiting for an item or
/// processing one. Applications use it through a [`DistributedQueue`](crate::DistributedQueue) or
/// [`DistributedTaskQueue`](crate::DistributedTaskQueue) handle.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    settings: QueueSettings,
    policy: Policy,
    waiting: WaitingTasks,
    /// The tasks in progress. Invariant: each of these tasks has an owner.
    in_hand: TaskMap,
    dead: TaskMap,
    /// The grant of each request that owns a task. If the task is in `waiting`, its owner is late but can
    /// still complete it. If the task is in `dead`, its owner is undoing it.
    grants: OrdMap<Caller, Grant>,
    /// The owner of each task. Invariant: this map is the inverse of `grants`.
    owners: OrdMap<Index, Caller>,
    /// The request that holds each valid fencing token. Invariant: derived from `grants` and `control`.
    tokens: OrdMap<Index, Caller>,
    /// The owners of suspect tasks in progress, each with the latest end of its session's quarantine.
    /// Invariant: derived from `grants`, `in_hand` and `dead`.
    suspects: OrdMap<Caller, ClusterTime>,
    /// The index of deduplication keys. Invariant: derived from `waiting` and `in_hand`.
    keys: TaskKeys,
    /// The index of task groups. Invariant: derived from `waiting` and `in_hand`.
    groups: Groups,
    /// While a new limit is being applied to the groups, the ID of the last group that has it.
    regrouping: Deadlines<[u8; 16]>,
    pacing: Pacing,
    control: Control,
    health: Health,
    workers: Workers,
    /// The spans of local time that each cron schedule has already handled.
    local_ticks: OrdMap<String, Vec<Span>>,
    /// The most recent imports, newest first, each with the number of records received so far.
    imports: Vec<(ImportId, u64)>,
    origins: Origins,
    /// The requests that are waiting for an item. Invariant: if one of them could receive an item, `rest` or
    /// the alarm is set.
    takers: WaitQueue<()>,
    /// A timer that resumes deliveries. It is set when a log entry reaches its delivery limit, or when a
    /// taker has to be checked again later, for example because its session is congested.
    rest: Option<TimerId>,
    /// The next deadline of each grant, which is either its visibility timeout or its time limit.
    late: Deadlines<Caller>,
    /// The request that is waiting for each item's outcome. Invariant: the item is still in the queue.
    submitters: OrdMap<Index, Caller>,
    /// The item that each submitter is waiting for. Invariant: this map is the inverse of `submitters`.
    submitted: OrdMap<Caller, Index>,
    outcomes: Outcomes,
    results: Results,
    undos: Undos,
    watchers: Watchers<()>,
    extension: Extension,
    tally: Tally,
}

/// The part of the state that only an extended queue has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Extension {
    /// The most recently allocated number, such as a task ID or fencing token. This is `None` until the queue
    /// is extended.
    last_number: Option<Index>,
    /// Whether a client has declared the backoff and time limit that go with the current limits.
    is_timing_declared: bool,
    /// Whether the settings were set by `Configure` or `Reconfigure`, and haven't been replaced by opening
    /// the queue since.
    is_configured: bool,
    /// The sessions that their clients closed while they owned tasks. A session remains here until all of its
    /// tasks have been taken back.
    #[serde(with = "atomix_resource::ordered")]
    closed: OrdMap<SessionId, ()>,
    /// The waiting `Claim` requests, each with a description of its worker.
    #[serde(with = "atomix_resource::ordered")]
    claims: OrdMap<Caller, Claimer>,
    /// The next time at which a waiting taker may be able to receive a task, for example because a delay
    /// elapses or the rate limit allows another attempt.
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
                requests: &[Take::NUMBER, Claim::NUMBER, ClaimWith::NUMBER],
                changes: &[Extend::NUMBER],
                endings: &[Done::NUMBER, Fail::NUMBER, Leave::NUMBER, Complete::NUMBER],
            },
        }),
        read_in_pieces: Hooks::IN_PIECES,
        is_removal: Self::is_removal,
        size_change: Self::size_change,
        completed_request: Self::completed_request,
        wait_of: |command, body| match command {
            Take::NUMBER => Some(postcard::from_bytes::<Take>(body).ok()?.wait),
            Claim::NUMBER => Some(postcard::from_bytes::<Claim>(body).ok()?.wait),
            ClaimWith::NUMBER => Some(postcard::from_bytes::<ClaimWith>(body).ok()?.wait),
            _ => None,
        },
        before_time_skip: Some(Self::before_time_skip),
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
        for owner in &owners {
            self.finish_abort(cx, *owner);
        }
        let is_closed = self.extension.closed.contains_key(&session);
        if owners.len() < PER_SLICE {
            self.extension.closed.remove(&session);
        }
        for owner in &owners {
            // If the client closed its session, the worker didn't crash, so treat this as an interruption.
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
            if !self.finish_abort(cx, owner) {
                self.on_timeout(cx, owner);
            }
        }
        self.end_pause(cx, timer);
        self.continue_regrouping(cx, timer);
        self.outcomes.expire(cx, timer);
        self.results.expire(cx, timer);
        // An expired alarm only needs to be removed, because `serve` delivers the tasks that became due.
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

/// Returns a session's first requests, up to the number that one log entry cleans up.
fn of_session<V>(requests: &OrdMap<Caller, V>, session: SessionId) -> Vec<Caller> {
    requests_of(requests, session).map(|(request, _)| *request).take(PER_SLICE).collect()
}

fn requests_of<V>(requests: &OrdMap<Caller, V>, session: SessionId) -> impl Iterator<Item = (&Caller, &V)> {
    let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
    requests.range(first..).take_while(move |(request, _)| request.session == session)
}

/// Sends the verdict on a request to the client that made it.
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

    /// Allocates the next task ID or fencing token.
    ///
    /// The number is derived from the entry number, so a queue that is later created at the same path doesn't
    /// reuse it. A queue that isn't extended uses the entry number itself.
    fn next_number(&mut self, cx: &Context<'_>) -> Index {
        let Some(last) = &mut self.extension.last_number else { return cx.index() };
        *last = last.plus(1).max(Index(cx.index().0.saturating_mul(BATCH_TASKS as u64)));
        // An imported result has the ID that another queue gave its task.
        while self.results.kept().contains_key(last) {
            *last = last.plus(1);
        }
        *last
    }

    /// Allocates the next fencing token.
    ///
    /// Large tokens are odd, so that a token that was rounded to an `f64` never matches a valid one. A float
    /// of that size is always even, and it ends in a zero if it is printed with fewer significant digits.
    fn next_token(&mut self, cx: &Context<'_>) -> Index {
        let token = self.next_number(cx);
        let looks_rounded = token.0 >= FIRST_ROUNDED && token.0.is_multiple_of(2);
        if looks_rounded && cx.is_on(Feature::OddTokens) { self.next_number(cx) } else { token }
    }

    /// Returns the total number of tasks, including those that are in progress or dead.
    fn len(&self) -> usize {
        self.waiting.len() + self.in_hand.len() + self.dead.len()
    }

    fn has_capacity(&self) -> bool {
        self.settings.limits.capacity.is_none_or(|capacity| (self.len() as u64) < capacity)
    }

    /// Adds a task and returns its ID. The caller is responsible for checking the capacity and the
    /// deduplication key.
    fn add(&mut self, cx: &mut Context<'_>, task: Task) -> Index {
        let id = self.next_number(cx);
        self.watchers.tell(cx, [()], &QueueEvent::Added(task.item.value.clone()));
        self.add_waiting(id, task);
        id
    }

    /// Inserts a new or revived task into the waiting tasks, and registers its key and group.
    fn add_waiting(&mut self, id: Index, mut task: Task) {
        self.keys.insert(id, &task);
        self.groups.join(id, &mut task, self.group_limit());
        self.waiting.insert(id, task);
    }

    /// Moves a task to the dead-letter queue. The caller must already have removed the task from `waiting` or
    /// `in_hand`.
    fn mark_dead(&mut self, cx: &mut Context<'_>, id: Index, task: Task) {
        self.bury(cx, id, task, Outcome::Dead);
        self.tally.dead_lettered += 1;
    }

    /// Settles a task that the caller permanently removed from the queue, and notifies the watchers.
    fn remove(&mut self, cx: &mut Context<'_>, id: Index, task: Task, outcome: Outcome) {
        self.settle(cx, id, &task, outcome);
        self.watchers.tell(cx, [()], &QueueEvent::Removed(task.item.value));
    }

    /// Cleans up after a task that was completed, dead-lettered or removed.
    ///
    /// This method releases the task's key and its position in its group, revokes the lease of a late owner,
    /// and reports the outcome to the submitter.
    fn settle(&mut self, cx: &mut Context<'_>, id: Index, task: &Task, outcome: Outcome) {
        self.health.forget_task(id);
        self.waiting.unmark(id);
        self.free_key(id, task);
        self.leave_group(cx, id, task);
        self.revoke(cx, id);
        self.outcomes.record(cx, id, outcome);
        self.keep_result(cx, id, task, outcome);
        if let Some(submitter) = self.submitters.remove(&id) {
            self.submitted.remove(&submitter);
            decide(cx, submitter, Verdict::Granted(Given::Outcome(outcome)));
        }
    }

    /// Removes a request that is waiting for an item's outcome. Returns whether the request was waiting.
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
