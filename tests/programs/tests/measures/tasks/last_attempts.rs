//! Checks that a queue saves last attempts for healthy workers.
//!
//! As long as a healthy worker is taking or running tasks, a broken worker may use up all the attempts of at
//! most two tasks, plus one more whenever its backoff runs out. A task that waits for the healthy worker must
//! not hold up other work.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use atomix::collections::queue::{Attempt, Failure, TaskOptions, TaskState};
use atomix::resource::SessionId;
use atomix::resource::fencing::Fencing;
use atomix::{DistributedTaskQueue, QueueSettings};
use atomix_programs::is_confirmed;
use atomix_sim::{Fault, Process, Result, Run, Simulation, World, mark, now};
use tokio::time::sleep;

use crate::measures::rules::Rules;
use crate::measures::situation::Dice;
use crate::measures::{MS, SECOND};

/// A task is its number. These fail at every worker.
const BAD: [u32; 2] = [5, 7];
/// Each handler gives this task up.
const HOPELESS: u32 = 6;
/// Far more than the slowest situation needs.
const DEADLINE: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Role {
    Sound,
    Sick,
    Hung,
    /// It fails three new tasks, and hangs in the next.
    SickThenHung,
}

#[derive(Clone, Copy, Debug)]
struct Worker {
    role: Role,
    concurrency: usize,
    handler_time: Duration,
    session_timeout: Duration,
    /// Time between two tasks, if it polls in a loop of its own.
    gap: Option<Duration>,
}

#[derive(Debug)]
struct Plan {
    settings: QueueSettings,
    workers: Vec<Worker>,
    tasks: u32,
    /// Number of ordered groups, if the tasks have any.
    groups: Option<u32>,
    /// Whether a worker hangs, and the queue has no time limit.
    stays_hung: bool,
}

impl Plan {
    fn draw(seed: u64, dice: &mut Dice) -> Plan {
        let backoff = dice.time(4 * MS);
        let settings = QueueSettings::default().attempts(2 + dice.below(4)).backoff(backoff, 2 * backoff);
        let limit = dice.time(20 * MS);
        let (roles, limited) = match seed % 8 {
            0 | 1 => (&[Role::Sound, Role::Sick][..], settings),
            2 | 3 => (&[Role::Sound, Role::Sound, Role::Sick, Role::Sound][..], settings),
            4 => (&[Role::Sick][..], settings),
            5 => (
                &[Role::Hung, Role::Sick][..],
                dice.pick([settings.time_limit(limit), settings.patience(limit)]),
            ),
            6 => (&[Role::Hung, Role::Sick][..], settings),
            _ => (&[Role::SickThenHung, Role::Sound][..], settings),
        };
        let hangs = matches!(roles[0], Role::Hung | Role::SickThenHung);
        let workers = Vec::from_iter(roles.iter().map(|&role| {
            let session_timeout = dice.time(200 * MS);
            let polls = !hangs && dice.below(4) == 0;
            Worker {
                role,
                concurrency: if hangs { 1 } else { dice.pick([1, 2, 4]) },
                handler_time: dice.time(if role == Role::Sound { 10 * MS } else { MS }),
                session_timeout,
                gap: polls.then(|| (session_timeout / 4).min(SECOND)),
            }
        }));
        Plan {
            settings: limited,
            workers,
            tasks: if hangs { 8 } else { 8 + dice.below(16) },
            groups: dice.pick([None, None, Some(4)]).filter(|_| !hangs),
            stays_hung: hangs && limited == settings,
        }
    }
}

/// The session and the beginning of a task's attempts, by their numbers.
type Attempts = BTreeMap<u32, (SessionId, Duration)>;

struct Service {
    plan: Plan,
    attempts: RefCell<BTreeMap<u32, Attempts>>,
    /// The task of each attempt, by its token.
    order: RefCell<BTreeMap<u64, u32>>,
    /// The times in which a worker that does not keep failing has surely taken or run tasks.
    witnesses: RefCell<BTreeMap<SessionId, Range<Duration>>>,
}

impl Service {
    async fn work(&self, process: Process, worker: Worker) -> Result {
        let atomix = process
            .client()
            .end_with_session()
            .session_timeout(worker.session_timeout)
            .connect(process.servers())
            .await?;
        let jobs: DistributedTaskQueue<u32> = atomix.task_queue("/jobs", self.plan.settings).await?;
        let session = atomix.session().await?;
        let new_tasks = Cell::new(0);
        let handler = async |task: u32, attempt: Attempt| {
            self.note(worker.role, session.id(), task, &attempt);
            if worker.role == Role::Hung || (worker.role == Role::SickThenHung && new_tasks.get() == 3) {
                pending::<()>().await;
            }
            sleep(worker.handler_time).await;
            if task == HOPELESS {
                return Err(Failure::permanent("hopeless"));
            }
            new_tasks.set(new_tasks.get() + u32::from(attempt.number() == 1));
            if worker.role == Role::Sound && !BAD.contains(&task) { Ok(()) } else { Err("no".into()) }
        };
        let working = async {
            let Some(gap) = worker.gap else {
                let Err(error) = jobs.worker().concurrency(worker.concurrency).run(&handler).await;
                return Err(error.into());
            };
            loop {
                if let Some(task) = jobs.take_for(Duration::ZERO).await? {
                    match handler(*task, task.attempt().clone()).await {
                        Ok(()) => task.done().await?,
                        Err(failure) => task.fail(failure).await?,
                    };
                }
                sleep(gap).await;
            }
        };
        let witnessing = async {
            loop {
                sleep(250 * MS).await;
                if is_confirmed(&*session) {
                    self.witnesses.borrow_mut().entry(session.id()).and_modify(|time| time.end = now());
                }
            }
        };
        tokio::select! {
            biased;
            ended = working => ended,
            never = witnessing => never,
        }
    }

    fn note(&self, role: Role, session: SessionId, task: u32, attempt: &Attempt) {
        self.attempts.borrow_mut().entry(task).or_default().insert(attempt.number(), (session, now()));
        self.order.borrow_mut().insert(attempt.fencing_token().token.0, task);
        if role == Role::Sound || (role == Role::Hung && self.plan.stays_hung) {
            self.witnesses.borrow_mut().entry(session).or_insert(now()..now());
        }
    }

    async fn submit(&self, process: Process) -> Result {
        let atomix = process.atomix().await?;
        let jobs: DistributedTaskQueue<u32> = atomix.task_queue("/jobs", self.plan.settings).await?;
        let options = |task: u32| match self.plan.groups {
            Some(groups) => TaskOptions::new().group((task % groups).to_string()),
            None => TaskOptions::new(),
        };
        jobs.submit_all_with((0..self.plan.tasks).map(|task| (task, options(task)))).await?;
        Ok(())
    }

    /// Waits until each task is done or dead. Only last attempts may wait for a hung worker that has not failed.
    async fn await_end(&self, process: Process) -> Result {
        let atomix = process.client().session_timeout(60 * SECOND).connect(process.servers()).await?;
        let jobs: DistributedTaskQueue<u32> = atomix.task_queue("/jobs", self.plan.settings).await?;
        let may_wait = self.plan.stays_hung && self.plan.workers[0].role == Role::Hung;
        loop {
            assert!(now() < DEADLINE, "a task waits without a reason");
            sleep(SECOND).await;
            let left = jobs.counts().await?;
            if left.delayed > 0 || left.in_hand > u64::from(self.plan.stays_hung) {
                continue;
            }
            if left.due == 0 {
                break;
            }
            if may_wait {
                let waiting = jobs.list(TaskState::Waiting, None).await?;
                let details = format!("{:?}", atomix.participants("/jobs").await?);
                if waiting.iter().all(|task| Some(task.attempts + 1) == self.plan.settings.get_attempts())
                    && waiting
                        .iter()
                        .any(|task| details.contains(&format!("last attempt of task {}", task.id)))
                {
                    mark("operators see a waiting task");
                    sleep(10 * SECOND).await;
                    break;
                }
            }
        }
        for task in jobs.list(TaskState::Dead, None).await? {
            mark("dead");
            let is_hopeless = task.errors.iter().filter(|error| error.text == "hopeless").count() == 1;
            assert!(is_hopeless || Some(task.attempts) == self.plan.settings.get_attempts(), "{task:?}");
        }
        Ok(())
    }

    fn check(&self) {
        let last = self.plan.settings.get_attempts().expect("a limit");
        let mut used_up = BTreeMap::<SessionId, Vec<u32>>::new();
        for (task, attempts) in self.attempts.borrow().iter().filter(|(_, all)| all.len() == last as usize) {
            let (worker, before) = attempts[&(last - 1)];
            if attempts.values().any(|(session, _)| *session != worker) {
                mark("several workers share the attempts");
                continue;
            }
            mark("one worker makes all attempts");
            let begin = attempts[&last].1;
            let is_witness = |(other, time): (&SessionId, &Range<Duration>)| {
                *other != worker && time.contains(&before) && time.contains(&begin)
            };
            if self.witnesses.borrow().iter().any(is_witness) {
                used_up.entry(worker).or_default().push(*task);
            }
        }
        let attempts = self.attempts.borrow();
        for (worker, tasks) in used_up {
            let end = tasks.iter().map(|task| attempts[task][&last].1).max().unwrap_or_default();
            let starts =
                attempts.values().flat_map(BTreeMap::values).filter(|(session, _)| *session == worker);
            let begin = starts.map(|(_, time)| *time).min().unwrap_or_default();
            assert!(
                // The servers' clocks may run a little fast.
                tasks.len() <= 2 + backoffs_within((end - begin) * 21 / 20),
                "one worker uses up the attempts of tasks {tasks:?} by {end:?}, in session {worker}: {:?}",
                self.plan
            );
        }
        let Some(groups) = self.plan.groups else { return };
        for group in 0..groups {
            let order = self.order.borrow();
            assert!(
                order.values().filter(|task| *task % groups == group).is_sorted(),
                "a task overtakes its group"
            );
        }
    }
}

/// Returns how many of a failing worker's waits fit into `time`. They double from a second to a minute.
fn backoffs_within(time: Duration) -> usize {
    let waits = std::iter::successors(Some(SECOND), |wait| Some((2 * *wait).min(60 * SECOND)));
    let ends = waits.scan(Duration::ZERO, |end, wait| {
        *end += wait;
        Some(*end)
    });
    ends.take_while(|end| *end <= time).count()
}

fn play(world: &mut World, rules: Rules) {
    let mut dice = Dice(world.seed());
    let plan = Plan::draw(world.seed(), &mut dice);
    let service = Rc::new(Service {
        plan,
        attempts: RefCell::default(),
        order: RefCell::default(),
        witnesses: RefCell::default(),
    });
    world.coarse_timers();
    world.cluster_with(dice.pick([1, 1, 1, 3]), move |replica| {
        replica.snapshot_log_bytes(2 << 10).registry(|registry| rules.restrict(registry))
    });
    // The leader logs its levels before a client asks for them.
    world.leader();
    world.run_for(SECOND);
    let shop = service.clone();
    world.complete("shop", DEADLINE, async move |process| shop.submit(process).await);
    for (number, &worker) in service.plan.workers.iter().enumerate() {
        let service = service.clone();
        world.processes([format!("web-{number}")], async move |process| service.work(process, worker).await);
        world.run_for(dice.time(MS));
    }
    for _ in 0..dice.below(4) {
        world.run_for(dice.time(4 * MS));
        let number = dice.below(service.plan.workers.len() as u32) as usize;
        // The wait for the end of a long session would be most of the cost.
        let is_at_worker = dice.below(2) == 0 && service.plan.workers[number].session_timeout < 10 * SECOND;
        let machine = if is_at_worker { format!("web-{number}") } else { world.leader() };
        let time = dice.time(8 * MS);
        world.inject(&machine, dice.pick([Fault::Crash, Fault::Crash, Fault::ResetConnections]), time);
        world.run_for(time);
    }
    world.leader();
    let auditor = service.clone();
    world.complete("auditor", 2 * DEADLINE, async move |process| auditor.await_end(process).await);
    service.check();
}

fn simulation(seeds: Range<u64>) -> Simulation {
    Simulation::seeds(seeds).tick(25 * MS)
}

// Rule: L28
#[test]
fn one_sick_worker_uses_up_the_attempts_of_few_tasks() {
    let rules = Rules::chosen();
    let runs = simulation(test_sizes::seeds(0..40)).run(move |world| play(world, rules));
    for Run { seed, time, marks, failure, .. } in &runs {
        println!("seed {seed}: {time:.0?}, {marks:?}, {failure:?}");
    }
    let failed = Vec::from_iter(runs.iter().filter(|run| run.failure.is_some()).map(|run| run.seed));
    if let Some(first) = failed.first() {
        let command = "cargo test -p atomix-programs --test programs one_sick_worker";
        panic!("{} seeds fail: {failed:?}\nreplay: {} {command}", failed.len(), test_sizes::replay(*first));
    }
}

#[test]
fn the_rules_of_0_1_4_let_one_worker_use_up_the_attempts() {
    let runs = simulation(14..15).run(|world| play(world, Rules::V0_1_4));
    let failure = runs[0].failure.as_ref().expect("the check fails").to_string();
    assert!(failure.contains("one worker uses up"), "{failure}");
}
