//! The system that the search explores: a queue with a few workers and tasks, and the steps that are possible
//! in each state.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use atomix_resource::grant::Wait;
use atomix_resource::{Bytes, Caller, Index, Registry, Sequence, SessionId};
use test_histories::Server;

use super::promises::{Monitor, Promise};
use crate::queue::QueueSettings;
use crate::queue::op::{Claim, Done, Enqueue, Fail, Leave, NewTask, Reader, Reconfigure, Retry, Returned};
use crate::queue::state::Queue;

/// Simulated time advances in steps of this length. One step equals the session timeout, and also a failing
/// worker's first backoff.
const PERIOD: Duration = Duration::from_secs(1);
/// Identifies the task type of an outdated worker, which can't decode the first task.
const OLD_READER: Reader = Reader(2);

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scope {
    /// How many tasks each worker can run at a time.
    pub(super) slots: &'static [usize],
    pub(super) tasks: u8,
    /// How many additional tasks the handlers may submit and wait for.
    pub(super) subtasks: u8,
    pub(super) attempts: u32,
    /// The worker that can't decode the first task.
    pub(super) old_worker: Option<usize>,
}

/// Tasks are numbered in the order of their submission, and workers by their position in [`Scope::slots`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    Ask {
        worker: usize,
    },
    /// The worker withdraws its request, and keeps running its tasks.
    Drain {
        worker: usize,
    },
    /// The worker announces that it takes no more tasks, and keeps running the ones that it has.
    Stop {
        worker: usize,
    },
    /// The worker's session expires, and a new process takes its place.
    Crash {
        worker: usize,
    },
    Succeed {
        worker: usize,
        task: u8,
    },
    Fail {
        worker: usize,
        task: u8,
    },
    /// The handler submits a subtask, and can't finish until that one is done or dead.
    AwaitSubtask {
        worker: usize,
        task: u8,
    },
    TimePasses,
}

#[derive(Clone)]
pub(super) struct Worker {
    pub(super) caller: Caller,
    pub(super) reader: Reader,
    pub(super) is_stopping: bool,
    pub(super) request: Option<Sequence>,
    /// The tasks that the worker is running. Each has the sequence number of its request, and the subtask
    /// that its handler is waiting for, if any.
    pub(super) running: BTreeMap<u8, (Sequence, Option<u8>)>,
}

impl Worker {
    pub(super) fn can_read(&self, task: u8) -> bool {
        self.reader != OLD_READER || task > 0
    }
}

#[derive(Clone)]
pub(super) struct World {
    scope: Scope,
    pub(super) server: Server,
    producer: Caller,
    submitted: u8,
    pub(super) workers: Vec<Worker>,
    pub(super) monitor: Monitor,
}

impl World {
    pub(super) fn new(registry: Registry, scope: Scope) -> Self {
        let mut server = Server::new(registry);
        let mut producer = connect(&mut server, scope);
        // Opening a queue doesn't set its backoff.
        server.command(&mut producer, &Reconfigure { settings: settings(scope).into() });
        let workers = Vec::from_iter((0..scope.slots.len()).map(|at| start_worker(&mut server, scope, at)));
        let monitor = Monitor::new(workers.len());
        let mut world = World { scope, server, producer, submitted: 0, workers, monitor };
        (0..scope.tasks).for_each(|_| _ = world.submit());
        // Advance the clock, so that a task that fails is requeued behind those that haven't run yet.
        world.take(Step::TimePasses);
        world
    }

    pub(super) fn queue(&self) -> &Queue {
        self.server.state()
    }

    pub(super) fn steps(&self) -> Vec<Step> {
        let mut steps = vec![Step::TimePasses];
        for (worker, state) in self.workers.iter().enumerate() {
            if state.request.is_some() {
                steps.push(Step::Drain { worker });
            } else if state.running.len() < self.scope.slots[worker] {
                steps.push(Step::Ask { worker });
            }
            if state.request.is_none() && !state.running.is_empty() && !state.is_stopping {
                steps.push(Step::Stop { worker });
            }
            for (&task, _) in state.running.iter().filter(|(_, (_, subtask))| !self.is_open(*subtask)) {
                steps.extend([Step::Succeed { worker, task }, Step::Fail { worker, task }]);
                if self.submitted < self.scope.tasks + self.scope.subtasks {
                    steps.push(Step::AwaitSubtask { worker, task });
                }
            }
            steps.push(Step::Crash { worker });
        }
        steps
    }

    pub(super) fn take(&mut self, step: Step) {
        match step {
            Step::Ask { worker } => {
                let Worker { caller, reader, request, is_stopping, .. } = &mut self.workers[worker];
                self.server.command(caller, &Claim { wait: Wait::Forever, reader: *reader });
                (*request, *is_stopping) = (Some(caller.sequence), false);
            }
            Step::Stop { worker } => {
                self.server.command(&mut self.workers[worker].caller, &Leave::STOPPING);
                self.workers[worker].is_stopping = true;
            }
            Step::Drain { worker } => {
                let Worker { caller, request, .. } = &mut self.workers[worker];
                self.server.command(
                    caller,
                    &Leave { request: request.take().unwrap(), because: Returned::Cancelled },
                );
            }
            Step::Crash { worker } => {
                self.server.end_session(self.workers[worker].caller.session);
                self.workers[worker] = start_worker(&mut self.server, self.scope, worker);
                self.monitor.note_restart(worker);
            }
            Step::Succeed { worker, task } | Step::Fail { worker, task } => {
                let has_failed = matches!(step, Step::Fail { .. });
                let Worker { caller, running, .. } = &mut self.workers[worker];
                let (request, _) = running.remove(&task).unwrap();
                if has_failed {
                    self.server
                        .command(caller, &Fail { request, error: String::new(), retry: Retry::AfterBackoff });
                } else {
                    self.server.command(caller, &Done { request });
                }
                self.monitor.note_result(worker, task, has_failed, self.server.now);
            }
            Step::AwaitSubtask { worker, task } => {
                let subtask = self.submit();
                self.workers[worker].running.get_mut(&task).unwrap().1 = Some(subtask);
            }
            Step::TimePasses => self.pass_time(),
        }
        self.receive_tasks();
    }

    fn pass_time(&mut self) {
        let end = self.server.now.plus(PERIOD);
        while let Some(timer) = self.server.next_timer().filter(|timer| *timer <= end) {
            self.server.now = timer.max(self.server.now);
            self.server.fire_timers();
            self.receive_tasks();
        }
        self.server.now = end;
    }

    fn submit(&mut self) -> u8 {
        let task = NewTask { value: Bytes::from(vec![self.submitted]), delay_ms: 0, priority: 0, key: None };
        self.server.command(&mut self.producer, &Enqueue { tasks: vec![task] });
        self.submitted += 1;
        self.submitted - 1
    }

    /// Starts the tasks that the queue has handed out. A worker returns a task that it can't decode.
    fn receive_tasks(&mut self) {
        while let Some((worker, request, id)) = self.next_delivery() {
            let task = self.queue().in_hand[&id].clone();
            let number = task.item.value[0];
            self.workers[worker].request = None;
            if task.item.attempts == self.scope.attempts {
                self.check_last_attempt(worker, id, &task);
            }
            self.monitor.note_progress(worker, self.server.now);
            if self.workers[worker].can_read(number) {
                self.workers[worker].running.insert(number, (request, None));
            } else {
                let decline = Fail { request, error: String::new(), retry: Retry::Unreadable(OLD_READER) };
                self.server.command(&mut self.workers[worker].caller, &decline);
            }
        }
        self.check_progress();
    }

    fn next_delivery(&self) -> Option<(usize, Sequence, Index)> {
        self.workers.iter().enumerate().find_map(|(at, worker)| {
            let sequence = worker.request?;
            Some((at, sequence, self.queue().grants.get(&Caller { sequence, ..worker.caller })?.task))
        })
    }

    /// Returns `true` if `subtask` is `Some` and that task is still waiting or in progress.
    pub(super) fn is_open(&self, subtask: Option<u8>) -> bool {
        let mut open = self.queue().waiting.tasks().values().chain(self.queue().in_hand.values());
        subtask.is_some_and(|subtask| open.any(|task| task.item.value[0] == subtask))
    }

    pub(super) fn take_broken(&mut self) -> Vec<Promise> {
        std::mem::take(&mut self.monitor.broken)
    }

    /// Returns a hash of the state that determines which worker gets which task.
    ///
    /// To keep the number of states finite, the hash uses task and worker numbers instead of IDs, and ages
    /// (in multiples of `PERIOD`) instead of times. It ignores the pauses that `Health` imposes and the exact
    /// backoff of an undecodable task. States that differ only in those details count as one, so the search
    /// explores just one of them.
    pub(super) fn fingerprint(&self) -> u64 {
        let (queue, now, mut hasher) = (self.queue(), self.server.now, DefaultHasher::new());
        let age = |since, until| self.monitor.age(since, until);
        let position = |session: SessionId| self.workers.iter().position(|it| it.caller.session == session);
        let open = BTreeMap::from_iter(queue.waiting.tasks().iter().chain(queue.in_hand.iter()));
        let times =
            BTreeSet::from_iter(queue.waiting.tasks().values().map(|task| task.details.due).chain([now]));
        for (id, task) in &open {
            let waits = queue.waiting.tasks().contains_key(*id);
            let order = waits.then(|| (times.range(..task.details.due).count(), task.details.due.cmp(&now)));
            let is_last = waits && task.item.attempts + 1 == self.scope.attempts;
            is_last.then(|| age(task.details.due, now)).hash(&mut hasher);
            let only_at = queue.waiting.failed_only_at(**id).and_then(position);
            (task.item.value[0], task.item.attempts, order, only_at, task.decliners().is_empty())
                .hash(&mut hasher);
        }
        for worker in &self.workers {
            let running =
                worker.running.iter().map(|(task, (_, sub))| (*task, sub.filter(|_| self.is_open(*sub))));
            let record = queue.workers.records().get(&worker.caller.session).map(|record| {
                let idle = record.activity.map(|activity| age(activity.at, now));
                (now < record.present_until, record.failed_tasks, record.is_sick, idle)
            });
            (Vec::from_iter(running), worker.is_stopping, record).hash(&mut hasher);
        }
        Vec::from_iter(queue.takers.commands().map(|taker| position(taker.session))).hash(&mut hasher);
        let timer = self.server.next_timer().map(|timer| age(now, timer));
        (self.submitted, timer).hash(&mut hasher);
        self.monitor.hash(now, &mut hasher);
        hasher.finish()
    }
}

fn settings(scope: Scope) -> QueueSettings {
    QueueSettings::default().attempts(scope.attempts).backoff(Duration::ZERO, Duration::ZERO)
}

fn connect(server: &mut Server, scope: Scope) -> Caller {
    server.connect::<Queue>(&Some(settings(scope)), PERIOD)
}

fn start_worker(server: &mut Server, scope: Scope, at: usize) -> Worker {
    let reader = if scope.old_worker == Some(at) { OLD_READER } else { Reader(1) };
    Worker {
        caller: connect(server, scope),
        reader,
        is_stopping: false,
        request: None,
        running: BTreeMap::new(),
    }
}
