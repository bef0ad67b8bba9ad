//! The last attempt of a task waits for another worker: random histories, and the rare cases.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use atomix_resource::{Feature, Index, Registry};
use atomix_testkit::loopback::{Loopback, ready};
use test_histories::Step;

use super::tasks::{MS, SECOND, defaults, numbers, take};
use super::{Numbers, loopback, poll};
use crate::queue::*;
use crate::register;

const DAY: Duration = Duration::from_secs(86_400);

type Request = Pin<Box<dyn Future<Output = Result<TakenTask<u8>, QueueError>>>>;

struct Instance {
    number: usize,
    tasks: Numbers,
    timeout: Duration,
    failure_percent: u64,
    request: Option<Request>,
    running: Vec<TakenTask<u8>>,
    present_until: Duration,
    /// Failures since its last success, and those of first attempts among them.
    failures: u32,
    first_failures: u32,
}

struct History {
    loopback: Loopback,
    dice: Step,
    settings: QueueSettings,
    producer: Numbers,
    now: Duration,
    workers: Vec<Instance>,
    started: usize,
    /// The worker of each attempt.
    attempts: BTreeMap<Index, Vec<usize>>,
}

/// Draws from 1 to 4,096 times `min`.
fn time(dice: &Step, min: Duration) -> Duration {
    min * (1 << dice.below(13))
}

impl History {
    fn new(seed: u64) -> History {
        let dice = Step::new("history", seed);
        let loopback = Loopback::new(register(Registry::new()));
        let backoff = time(&dice, MS) - MS;
        let settings = defaults().attempts(dice.pick(&[2, 2, 3, 4])).backoff(backoff, 4 * backoff);
        let producer = numbers(&loopback, settings);
        let attempts = BTreeMap::new();
        History {
            loopback,
            dice,
            settings,
            producer,
            now: Duration::ZERO,
            workers: Vec::new(),
            started: 0,
            attempts,
        }
    }

    fn start_worker(&mut self) {
        let timeout = time(&self.dice, 200 * MS);
        self.started += 1;
        self.workers.push(Instance {
            number: self.started,
            tasks: ready(Numbers::open(&self.loopback.session_with_timeout(timeout), "/q", self.settings))
                .unwrap(),
            timeout,
            failure_percent: self.dice.pick(&[0, 50, 100]),
            request: None,
            running: Vec::new(),
            present_until: Duration::ZERO,
            failures: 0,
            first_failures: 0,
        });
    }

    fn step(&mut self) {
        let at = self.dice.index(self.workers.len());
        match self.dice.below(64) {
            0 => {
                let worker = self.workers.remove(at);
                self.loopback.expire(worker.tasks.handle().session().id());
                self.loopback.settle();
                self.start_worker();
            }
            1 => _ = self.loopback.snapshot_and_restore(register(Registry::new())),
            2..8 => {
                let options = TaskOptions::new().priority(self.dice.pick(&[0, 0, 0, 1]));
                ready(self.producer.submit_with(&0, options)).unwrap();
            }
            8..18 => {
                let time = time(&self.dice, 10 * MS);
                self.loopback.advance(time);
                self.now += time;
                // Queries see the time of the last entry.
                assert_eq!(ready(self.producer.cancel(Index::ZERO)), Ok(false));
            }
            18..42 => self.ask(at),
            _ => self.report(at),
        }
        for at in 0..self.workers.len() {
            match self.workers[at].request.as_mut().map(|request| poll(&mut request.as_mut())) {
                Some(Poll::Ready(task)) => {
                    self.workers[at].request = None;
                    self.begin(at, task.unwrap());
                }
                // After more failures, the worker may be in a pause.
                Some(Poll::Pending) if self.workers[at].failures <= 3 => self.check_refusal(at),
                _ => {}
            }
        }
    }

    fn ask(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        if worker.request.is_some() && !self.dice.one_in(4) {
            return;
        }
        worker.present_until = self.now + worker.timeout;
        if worker.request.is_some() {
            worker.request = None;
        } else if self.dice.one_in(2) {
            let tasks = worker.tasks.clone();
            worker.request = Some(Box::pin(async move { tasks.take().await }));
        } else if let Some(task) = take(&worker.tasks) {
            self.begin(at, task);
        } else {
            self.check_refusal(at);
        }
    }

    fn report(&mut self, at: usize) {
        let worker = &mut self.workers[at];
        let Some(task) = worker.running.pop() else { return };
        worker.present_until = self.now + worker.timeout;
        if self.dice.below(100) >= worker.failure_percent {
            (worker.failures, worker.first_failures) = (0, 0);
            return assert_eq!(ready(task.done()), Ok(true));
        }
        worker.failures += 1;
        worker.first_failures += u32::from(task.attempt().number() == 1);
        let failure =
            if self.dice.one_in(4) { Failure::retry_after(time(&self.dice, MS), "no") } else { "no".into() };
        assert_eq!(ready(task.fail(failure)), Ok(true));
    }

    fn others_present(&self, at: usize) -> impl Iterator<Item = &Instance> {
        let others = self.workers.iter().filter(move |other| other.number != self.workers[at].number);
        others.filter(|other| {
            other.request.is_some() || !other.running.is_empty() || self.now < other.present_until
        })
    }

    /// Checks the promise.
    fn begin(&mut self, at: usize, task: TakenTask<u8>) {
        let number = self.workers[at].number;
        let has_sound_peer = self.others_present(at).any(|other| other.failures < 3);
        let workers = self.attempts.entry(task.attempt().id()).or_default();
        let has_all = task.attempt().is_last() && workers.iter().all(|earlier| *earlier == number);
        assert!(!(has_all && has_sound_peer), "one worker uses up the attempts of a task");
        workers.push(number);
        self.workers[at].running.push(task);
    }

    /// Checks the opposites, for a worker that gets no task.
    fn check_refusal(&self, at: usize) {
        let worker = &self.workers[at];
        let waiting = ready(self.producer.list(TaskState::Waiting, None)).unwrap();
        for task in waiting.iter().filter(|task| task.delay.is_zero()) {
            assert_eq!(Some(task.attempts + 1), self.settings.get_attempts(), "an earlier attempt waits");
            assert!(self.others_present(at).next().is_some(), "a lone worker waits");
            if worker.failures < 3 {
                let is_own = self.attempts[&task.id].iter().all(|number| *number == worker.number);
                assert!(is_own, "a sound worker does not get the task that another one has failed");
                let has_sound_peer = self.others_present(at).any(|other| other.first_failures < 3);
                assert!(has_sound_peer, "an attempt waits for a worker that keeps failing");
            }
        }
    }

    /// Lets all workers go on until each task is done or dead.
    fn drain(&mut self) {
        self.workers.iter_mut().for_each(|worker| worker.request = None);
        for _ in 0..1_000 {
            self.loopback.advance(20 * SECOND);
            self.now += 20 * SECOND;
            for at in 0..self.workers.len() {
                self.report(at);
                let worker = &mut self.workers[at];
                worker.running.extend(take(&worker.tasks));
            }
            let left = ready(self.producer.counts()).unwrap();
            if left.due + left.delayed + left.in_hand == 0 {
                return;
            }
        }
        panic!("the workers leave a task to each other");
    }
}

#[test]
fn l28_one_worker_uses_up_the_attempts_of_a_task_only_if_no_sound_one_is_present() {
    for seed in test_sizes::seeds(0..240) {
        println!("replay: {}", test_sizes::replay(seed));
        let mut history = History::new(seed);
        (0..=seed % 4).for_each(|_| history.start_worker());
        (0..300).for_each(|_| history.step());
        history.drain();
    }
}

#[test]
fn a_backlog_survives_a_sick_worker_at_any_speed_of_the_others() {
    for run_time in [300 * MS, 5 * SECOND, DAY] {
        let loopback = Loopback::new(register(Registry::new()));
        let [sick, sound @ ..] = [(); 4].map(|()| numbers(&loopback, defaults().attempts(5)));
        ready(sick.submit_all(0..72)).unwrap();
        let mut failing = pin!(sick.worker().concurrency(4).run(async |_, _| Err("disk full".into())));
        for _ in 0..20 {
            let running = Vec::from_iter(sound.iter().cycle().take(12).filter_map(take));
            for _ in 0..10 {
                (0..20).for_each(|_| assert!(poll(&mut failing).is_pending()));
                loopback.advance(run_time / 10);
            }
            running.into_iter().for_each(|task| assert_eq!(ready(task.done()), Ok(true)));
        }
        assert_eq!(ready(sick.counts()), Ok(TaskCounts::default()), "{run_time:?}");
    }
}

fn two_attempts() -> QueueSettings {
    defaults().attempts(2).backoff(Duration::ZERO, Duration::ZERO)
}

/// Lets a worker take a new task.
fn begin_new(worker: &Numbers) -> TakenTask<u8> {
    ready(worker.submit(&7)).unwrap();
    take(worker).unwrap()
}

fn fail_new(worker: &Numbers, tasks: usize) {
    for task in Vec::from_iter((0..tasks).map(|_| begin_new(worker))) {
        ready(task.fail("no")).unwrap();
    }
}

#[test]
fn only_a_time_limit_or_the_patience_ends_the_wait_for_a_hung_worker() {
    let endless = two_attempts();
    for settings in [endless, endless.time_limit(DAY), endless.patience(DAY)] {
        let loopback = loopback();
        let [sick, hung] = [(); 2].map(|()| numbers(&loopback, settings));
        let running = begin_new(&hung);
        fail_new(&sick, 1);
        loopback.advance(DAY - SECOND);
        assert!(take(&sick).is_none());
        loopback.advance(SECOND);
        loopback.advance(5 * SECOND);
        let is_own = take(&sick).map(|task| task.attempt().id() != running.attempt().id());
        assert_eq!(is_own, (settings != endless).then_some(true));
    }
}

#[test]
fn a_last_attempt_waits_only_for_workers_that_can_read_the_task() {
    let loopback = loopback();
    let [sick, sound] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    let other =
        ready(DistributedTaskQueue::<String>::open(&loopback.session(), "/q", two_attempts())).unwrap();
    let running = begin_new(&sound);
    fail_new(&sick, 1);
    let mut declining = pin!(other.take());
    assert!(poll(&mut declining).is_pending());
    assert_eq!(ready(sick.counts()).unwrap().unreadable, 1);
    assert!(take(&sick).is_none());
    ready(running.done()).unwrap();
    loopback.close(sound.handle().session().id());
    assert!(take(&sick).is_some());
}

#[test]
fn two_sick_workers_leave_each_other_s_tasks_to_a_sound_one() {
    let loopback = loopback();
    let [one, two, sound] = [(); 3].map(|()| numbers(&loopback, two_attempts()));
    let _running = begin_new(&sound);
    drop([&one, &two].map(|sick| [(); 3].map(|()| begin_new(sick))));
    assert!(take(&one).is_none() && take(&two).is_none());
    assert!(take(&sound).unwrap().attempt().is_last());
}

#[test]
fn bad_tasks_at_the_sound_worker_give_the_sick_one_no_last_attempt_of_its_own() {
    let loopback = loopback();
    let [sick, sound] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    let bad = [(); 9].map(|()| begin_new(&sound));
    fail_new(&sick, 3);
    drop(bad);
    while take(&sick).is_some() {}
    assert_eq!(ready(sick.counts()).unwrap().due, 3);
}

#[test]
fn a_worker_that_has_been_busy_since_before_the_upgrade_counts() {
    let loopback = Loopback::new(register(Registry::new()).as_of(Feature::LastAttempts.name(), 0));
    let [sick, sound] = [(); 2].map(|()| numbers(&loopback, two_attempts()));
    let _running = begin_new(&sound);
    loopback.snapshot_and_restore(register(Registry::new()));
    fail_new(&sick, 1);
    loopback.advance(DAY);
    assert!(take(&sick).is_none());
}
