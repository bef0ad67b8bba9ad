//! Compares the queue operations with a naive model, which keeps the tasks in a list and searches it at every
//! step. `step_model` has the operations that this one leaves out.

mod adding;
mod crashing;
mod managing;
mod working;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use atomix_resource::encoding::encode_value;
use atomix_resource::fencing::{Fencing, FencingToken};
use atomix_resource::grant::{GrantEvent, Refusal, Verdict, Wait};
use atomix_resource::{Index, Registry, Sequence, Transaction};
use atomix_testkit::loopback::{Loopback, ready};
use bytes::Bytes;
use test_histories::{Client, PATH, Step};

use self::crashing::Endings;
use super::{loopback, operations};
use crate::queue::op::*;
use crate::queue::{DistributedTaskQueue, Failure, Queue, QueueError, QueueSettings, TakenTask, TaskOptions};
use crate::register;

const STATES: [TaskState; 3] = [TaskState::Waiting, TaskState::InHand, TaskState::Dead];
/// A value that ends its page, and its batch of dead tasks.
const LARGE: usize = 256 << 10;
/// Times in steps of one millisecond. A wait below 4 ms has no jitter.
const PATIENCE: u64 = 2;
const TIME_LIMIT: u64 = 5;
const BACKOFF: [u64; 3] = [1, 2, 3];
const MS: Duration = Duration::from_millis(1);

/// A key or a group.
type Name = Option<&'static str>;

#[derive(Debug)]
struct Task {
    /// Zero until the queue has listed the task.
    id: Index,
    value: Bytes,
    state: TaskState,
    due: u64,
    priority: i8,
    key: Name,
    group: Name,
    /// When it became the current task of its group, and the number of that turn.
    turn: Option<(u64, u64)>,
    /// Its place among the tasks of one millisecond.
    number: u64,
    attempts: u32,
    has_run: bool,
    is_aborted: bool,
    endings: Endings,
    owner: Option<Owner>,
}

#[derive(Clone, Copy, Debug)]
struct Owner {
    /// Number of the hand-out.
    number: usize,
    began: u64,
    patience_ends: u64,
    limit: u64,
}

impl Task {
    fn is_spent(&self, settings: &QueueSettings) -> bool {
        Some(self.attempts) >= settings.get_attempts()
    }

    fn fail(&mut self, now: u64, settings: &QueueSettings) {
        if self.is_spent(settings) {
            (self.state, self.owner) = (TaskState::Dead, None);
        } else {
            (self.state, self.due) = (TaskState::Waiting, now + BACKOFF[self.attempts as usize - 1]);
        }
    }
}

struct World {
    loopback: Loopback,
    queue: DistributedTaskQueue<String>,
    /// Sends the operations that the handle does not send, or only at times.
    client: Client<Queue>,
    /// A worker that waits for a task, and does it at once.
    waiter: Client<Queue>,
    /// The request of `waiter`.
    claim: Option<Sequence>,
    /// The token of each claim of the handle, with the number of its hand-out.
    tokens: Vec<(usize, FencingToken)>,
    settings: QueueSettings,
    is_paused: bool,
    pause_end: Option<u64>,
    values: [Bytes; 3],
    now: u64,
    tasks: Vec<Task>,
    /// The time of each hand-out.
    hand_outs: Vec<u64>,
    /// Number of submissions and turns so far.
    numbers: u64,
    /// The attempts that the handle has, lost or not.
    taken: Vec<(usize, TakenTask<String>)>,
    /// The requests of `client` that wait for the outcome of a task.
    submitters: Vec<(Index, Sequence)>,
    /// The tracked tasks, each with its outcome once it has left the queue.
    tracked: BTreeMap<Index, Option<Outcome>>,
    /// The events for `client` in the present step.
    events: Vec<QueueEvent>,
    /// What the only schedule has covered.
    ticks: BTreeSet<u64>,
    local_ticks: BTreeSet<u64>,
    /// Number of records of the only import.
    imported: u64,
    /// The ids that count as imported, each with its exported queue.
    origins: BTreeSet<(u64, u64)>,
}

/// Opens the queue in a session whose expiry takes only one step of the model's clock.
fn open(loopback: &Loopback, settings: QueueSettings) -> DistributedTaskQueue<String> {
    ready(DistributedTaskQueue::open(&loopback.session_with_timeout(MS), PATH, settings)).unwrap()
}

/// Draws limits that a history reaches often.
fn with_limits(settings: QueueSettings, step: &Step) -> QueueSettings {
    settings.attempts(step.pick(&[1, 2, 3])).capacity(step.pick(&[2, 4, 6, 8]))
}

impl World {
    fn new(loopback: Loopback, limits: &Step, longest_value: usize) -> World {
        let settings = with_limits(QueueSettings::default(), limits).backoff(MS, 3 * MS);
        let settings = settings.patience(PATIENCE as u32 * MS).time_limit(TIME_LIMIT as u32 * MS);
        let settings = if limits.one_in(4) { settings.rate_limit(2, 2 * MS) } else { settings };
        World {
            queue: open(&loopback, settings),
            client: Client::open(&loopback, &None),
            waiter: Client::open(&loopback, &None),
            loopback,
            claim: None,
            tokens: Vec::new(),
            settings,
            is_paused: false,
            pause_end: None,
            values: [0, 1, longest_value].map(|length| encode_value(&"v".repeat(length)).unwrap()),
            now: 0,
            tasks: Vec::new(),
            hand_outs: Vec::new(),
            numbers: 0,
            taken: Vec::new(),
            submitters: Vec::new(),
            tracked: BTreeMap::new(),
            events: Vec::new(),
            ticks: BTreeSet::new(),
            local_ticks: BTreeSet::new(),
            imported: 0,
            origins: BTreeSet::new(),
        }
    }

    fn take_step(&mut self, step: &Step) {
        match step.name {
            "Push" | "Submit" => self.push(step),
            "Add" if step.one_in(2) => self.submit(step),
            "Add" | "Enqueue" => self.add_batch(step),
            "AddTracked" => self.add_tracked(step),
            "AwaitOutcome" => self.await_outcome(step),
            "Track" => self.compare_outcomes(),
            "Waited" => self.compare_waits(),
            "Tick" | "LocalTick" => self.tick(step),
            "Unschedule" => self.unschedule(),
            "Schedules" => self.compare_schedule(),
            "Import" | "Imported" => self.import(step),
            "ImportOnce" | "HasOrigins" => self.import_once(step),
            "Claim" if step.one_in(8) => self.toggle_waiter(),
            "Claim" => self.claim(),
            "Take" => self.take(step),
            "Extend" | "Done" | "Fail" | "Leave" if self.taken.is_empty() => self.claim(),
            "Extend" => self.extend(step),
            "Done" | "Fail" | "Leave" => self.report(step),
            "Pass" => self.pass(),
            "Crash" => self.crash_loop(step),
            "Cancel" | "Revive" | "Discard" | "Acquit" | "Find" | "FindExtras" => self.manage_one(step),
            "Abort" | "RunNow" => self.control(step),
            "Pop" | "Peek" | "Remove" | "Contains" | "Clear" | "ReviveAll" | "DiscardAll" | "Dead" => {
                self.manage(step)
            }
            "Watch" => self.client.watch(Watch {}),
            "Unwatch" => self.client.run(Unwatch { watch: self.client.draw_watch(step) }),
            "List" | "ListExtras" | "Count" => self.compare(),
            _ => self.configure(step),
        }
    }

    fn with_key(&self, key: Name) -> Option<Index> {
        self.tasks
            .iter()
            .find(|task| key.is_some() && task.key == key && task.state != TaskState::Dead)
            .map(|task| task.id)
    }

    /// Returns whether a group has no current task.
    fn is_free(&self, group: Name) -> bool {
        let is_current =
            |task: &Task| task.group == group && task.state != TaskState::Dead && task.turn.is_some();
        group.is_none() || !self.tasks.iter().any(is_current)
    }

    /// Gives the oldest task of each group without a current one its turn.
    fn pass_turns(&mut self) {
        for at in 0..self.tasks.len() {
            if self.tasks[at].turn.is_none() && self.is_free(self.tasks[at].group) {
                self.numbers += 1;
                self.tasks[at].turn = Some((self.now, self.numbers));
            }
        }
    }

    /// Returns the positions of the tasks that may run now, in their order.
    fn due(&self) -> Vec<usize> {
        let is_due = |task: &Task| task.state == TaskState::Waiting && task.due <= self.now;
        let may_run =
            |task: &Task| task.turn.is_some() && self.with_key(task.key).is_none_or(|first| first == task.id);
        let place = |task: &Task| {
            task.turn.map(|(time, number)| (-task.priority, task.due.max(time), task.number.max(number)))
        };
        let mut due = Vec::from_iter(0..self.tasks.len());
        due.retain(|at| is_due(&self.tasks[*at]) && may_run(&self.tasks[*at]));
        due.sort_by_key(|at| place(&self.tasks[*at]));
        due
    }

    fn in_state(&self, state: TaskState) -> impl Iterator<Item = &Task> {
        self.tasks.iter().filter(move |task| task.state == state)
    }

    fn tell_watchers(&mut self, event: QueueEvent) {
        self.events.extend(self.client.is_watching().then_some(event));
    }

    fn tell_submitter(&mut self, id: Index, outcome: Outcome) {
        for (_, request) in self.submitters.extract_if(.., |(task, _)| *task == id) {
            let verdict = Verdict::Granted(Given::Outcome(outcome));
            self.events.push(QueueEvent::Grant(GrantEvent::Decided { request, verdict }));
        }
    }

    fn remove(&mut self, at: usize, outcome: Outcome) {
        let task = self.tasks.remove(at);
        self.tell_submitter(task.id, outcome);
        self.tracked.entry(task.id).and_modify(|kept| *kept = Some(outcome));
        self.tell_watchers(QueueEvent::Removed(task.value));
        self.pass_turns();
    }

    /// Reads all pages of a list.
    fn list(&self, state: TaskState) -> Vec<Summary> {
        let mut all = Vec::<Summary>::new();
        loop {
            let after = all.last().map_or(Index::ZERO, |last| last.id);
            let page = self.client.ask(List { state, after });
            let Some(first) = page.first() else { return all };
            assert!(first.id > after, "a page repeats a task");
            all.extend(page);
        }
    }

    fn compare(&self) {
        for state in STATES {
            let listed = self.list(state);
            let found = listed.iter().map(|task| (task.id, task.item.attempts, task.delay_ms));
            let delay =
                |task: &Task| if state == TaskState::Waiting { task.due.saturating_sub(self.now) } else { 0 };
            let expected =
                Vec::from_iter(self.in_state(state).map(|task| (task.id, task.attempts, delay(task))));
            assert_eq!(Vec::from_iter(found), expected, "{state:?}");
            let page = ready(self.queue.list(state, None)).unwrap();
            let page = Vec::from_iter(
                page.iter().map(|task| (task.id, task.attempts, task.delay.as_millis() as u64)),
            );
            let large = self.in_state(state).position(|task| task.value.len() >= LARGE);
            assert_eq!(page, expected[..large.map_or(expected.len(), |at| at + 1)], "{state:?}");
        }
        let delayed = self.in_state(TaskState::Waiting).filter(|task| task.due > self.now);
        assert_eq!(ready(self.queue.counts()).unwrap().delayed, delayed.count() as u64);
        for (number, taken) in &self.taken {
            assert_eq!(taken.valid_for().is_zero(), self.owned_by(*number).is_none(), "hand-out {number}");
        }
    }

    fn compare_outcomes(&self) {
        let ids = self.tasks.iter().map(|task| task.id).chain(self.tracked.keys().copied());
        for id in ids.chain([Index::ZERO]) {
            assert_eq!(self.client.ask(Track { task: id }), self.tracking(id), "task {id}");
        }
    }

    fn tracking(&self, id: Index) -> Tracking {
        let is_dead = self.in_state(TaskState::Dead).any(|task| task.id == id);
        match self.tracked.get(&id) {
            None => Tracking::Untracked,
            Some(None) if is_dead => Tracking::Ended(Outcome::Dead),
            Some(None) => Tracking::Pending,
            Some(Some(outcome)) => Tracking::Ended(*outcome),
        }
    }

    /// Compares the events of one step, in any order.
    fn compare_events(&mut self) {
        for id in Vec::from_iter(self.in_state(TaskState::Dead).map(|task| task.id)) {
            self.tell_submitter(id, Outcome::Dead);
        }
        for event in self.client.events() {
            let position = self.events.iter().position(|expected| *expected == event);
            self.events.remove(position.unwrap_or_else(|| panic!("unexpected: {event:?}")));
        }
        assert!(self.events.is_empty(), "missing: {:?}", self.events);
    }

    /// Ends all requests, and removes each task by itself: `Clear` would reset the counters.
    fn undo(&mut self) {
        if self.claim.is_some() {
            self.toggle_waiter();
        }
        self.taken.clear();
        self.unschedule();
        while self.client.is_watching() {
            self.client.run(Unwatch { watch: self.client.pop_watch() });
        }
        for task in self.tasks.iter().filter(|task| !task.is_aborted) {
            assert!(
                ready(self.queue.cancel(task.id)).unwrap() || ready(self.queue.discard(task.id)).unwrap()
            );
        }
    }
}

// Rule: L17
#[test]
fn a_task_queue_does_what_its_model_does() {
    let weights = [
        ("Add", 12),
        ("Submit", 3),
        ("AddTracked", 4),
        ("AwaitOutcome", 3),
        ("Track", 2),
        ("LocalTick", 2),
        ("Claim", 14),
        ("Take", 3),
        ("Done", 3),
        ("Fail", 10),
        ("Leave", 2),
        ("Extend", 4),
        ("Cancel", 2),
        ("Abort", 4),
        ("RunNow", 2),
        ("PauseFor", 2),
        ("Revive", 3),
        ("Pause", 3),
        ("Pass", 16),
        ("Crash", 4),
    ];
    // These histories have a rate limit, the smallest capacity, large values, and a single attempt.
    test_histories::check_costly(&[0, 1, 3, 14], operations(false), &weights, |limits, steps| {
        // The audit of a large state takes too long.
        let is_large = limits.one_in(4);
        let loopback = if is_large { Loopback::new(register(Registry::new())) } else { loopback() };
        let mut world = World::new(loopback, limits, if is_large { LARGE } else { 2 });
        let first_size = world.client.size();
        for step in steps {
            world.take_step(step);
            world.pass_turns();
            world.serve_waiter();
            world.compare();
            world.try_token(step);
            world.compare_events();
            if !is_large && step.one_in(4) {
                world.loopback.snapshot_and_restore(register(Registry::new()));
            }
        }
        world.compare_outcomes();
        world.undo();
        // The outcomes expire.
        world.loopback.advance(Duration::from_secs(1_201));
        world.client.assert_size(first_size);
        if !is_large {
            world.loopback.assert_undone();
        }
    });
}
