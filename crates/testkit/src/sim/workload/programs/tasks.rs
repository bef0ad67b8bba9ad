//! A workload for task queues, including task options, leases, settings and schedules. It shares its queue
//! with the workload that acts as an older client.
//!
//! While any server runs an older version, the task queue can't be opened.

use std::time::Duration;

use atomix_collections::queue::op::{
    Abort, Aborted, Acquit, AddTracked, AwaitOutcome, Cancel, Declare, Extras, Find, Given, HasOrigins,
    Import, ImportId, ImportOnce, Imported, List, LocalTick, NewTask, Origin, Outcome, PauseFor, QueueRecord,
    ResumesIn, RunNow, Selector, Span, Stopping, Survey, TaskRecord, Tick, Track, Tracking, Waited,
};
use atomix_collections::queue::{Failure, Queue, TakenTask, TaskOptions, TaskState};
use atomix_collections::{DistributedQueue, DistributedTaskQueue};
use atomix_protocol::LocalTime;
use atomix_resource::encoding::encode_value;
use atomix_resource::fencing::Fencing;
use atomix_resource::grant::Requests;
use atomix_resource::{Consistency, Handle, Index, Sharing, management};

use super::queue::{ATTEMPTS, CAPACITY, ROUNDS};
use super::{Pass, QUEUE, Stop, User, before};
use crate::sim::checks::Invariant;

/// Names for the uniqueness of fencing tokens and of ticks.
const TOKENS: &str = "the fencing of the task queue";
const TICKS: &str = "the schedule of the task queue";
/// Number of different ticks. It is small, so that clients often send the same.
const TICK_COUNT: u64 = 24;
/// How long a queue must keep an outcome after the task leaves the queue, as documented for [`Tracking`].
const OUTCOME_RETENTION: Duration = Duration::from_mins(10);
/// The length of a timed pause. It is short, so that it often ends before the client checks it.
const PAUSE: Duration = Duration::from_millis(50);

type Tasks = DistributedTaskQueue<u64>;

/// Returns a task of an import. The second one is dead.
fn imported_task(place: u8) -> QueueRecord {
    QueueRecord::Task(TaskRecord {
        task: NewTask { value: vec![place].into(), delay_ms: 0, priority: 0, key: None },
        extras: Extras::default(),
        is_dead: place == 1,
        attempts: place.into(),
        returned: None,
        age_ms: 1,
        tick: None,
        errors: Vec::new(),
    })
}

impl User {
    /// Runs some rounds. After an error it goes on with the next one.
    pub(super) async fn use_task_queue(&mut self) -> Pass {
        let tasks = Tasks::open(&self.session, QUEUE, self.queue_settings()).await?;
        for _ in 0..ROUNDS {
            self.think().await?;
            let restores = self.results.lock().restores;
            let step = self.round(&tasks, restores).await;
            // A restore undoes what earlier replies have said.
            if matches!(step, Err(Stop::Violated(_))) && self.results.lock().restores == restores {
                return step;
            }
        }
        Ok(())
    }

    /// Makes a call of any kind, and then does a task.
    async fn round(&mut self, tasks: &Tasks, restores: u64) -> Pass {
        if self.random.chance(0.1) {
            return self.work_briefly(tasks).await;
        }
        if self.random.chance(0.1) {
            return self.import().await;
        }
        if self.random.chance(0.1) {
            return self.use_steps().await;
        }
        match self.random.below(8) {
            0 | 1 => self.submit_batch(tasks).await?,
            2 => self.submit_twice(tasks, restores).await?,
            3 => self.survey(tasks).await?,
            4 => self.configure(tasks).await?,
            5 => self.operate(tasks).await?,
            _ => self.tick(tasks).await?,
        }
        self.claim(tasks, restores).await
    }

    /// Draws a time of about the length of a task.
    fn task_time(&mut self) -> Duration {
        Duration::from_micros(self.random.exponential(self.settings.demand.hold))
    }

    /// As `check_unique`, unless a backup was restored after the request.
    fn check_once(&self, name: &'static str, number: u64, restores: u64) -> Pass {
        let is_restored = self.results.lock().restores != restores;
        if is_restored { Ok(()) } else { self.check_unique(name, number) }
    }

    async fn submit_batch(&mut self, tasks: &Tasks) -> Pass {
        let mut batch = Vec::new();
        for _ in 0..=self.random.below(3) {
            let options = TaskOptions::new().priority(self.random.below(3) as i8);
            let options = if self.random.chance(0.3) { options.delay(self.task_time()) } else { options };
            let group = self.random.below(8);
            let options = if group < 2 { options.group(group.to_string()).header("h", "v") } else { options };
            batch.push((self.random.next(), options));
        }
        let submitted = tasks.submit_all_with(batch.clone()).await?;
        let is_right = submitted.len() == batch.len()
            && submitted.iter().all(|task| task.is_new)
            && submitted.is_sorted_by(|one, next| one.id < next.id);
        Ok(check!(Invariant::ResourceGuarantees, is_right, "{batch:?} was submitted as {submitted:?}")?)
    }

    /// Submits two tasks with one key, finds the first, and cancels or removes it.
    async fn submit_twice(&mut self, tasks: &Tasks, restores: u64) -> Pass {
        let task = self.random.next();
        let options = TaskOptions::new().key(task.to_string()).delay(self.task_time());
        let both = tasks.submit_all_with([(task, options.clone()), (task, options)]).await?;
        let is_one =
            matches!(both[..], [first, second] if first.is_new && !second.is_new && first.id == second.id);
        check!(Invariant::ResourceGuarantees, is_one, "two tasks with one key were submitted as {both:?}")?;
        let found = tasks.get_by_key(&task.to_string()).await?;
        let is_right = found.as_ref().is_none_or(|found| found.id == both[0].id && found.task == Ok(task));
        check!(Invariant::ResourceGuarantees, is_right, "the key of {both:?} names {found:?}")?;
        let is_removed = if self.random.chance(0.6) {
            tasks.cancel(both[0].id).await?
        } else {
            let queue = DistributedQueue::<u64>::open(&self.session, QUEUE).await?;
            queue.contains(&task).await? && queue.remove(&task).await?
        };
        if !is_removed {
            return Ok(());
        }
        self.check_once(QUEUE, task, restores)?;
        let found = tasks.get(both[0].id).await?;
        Ok(check!(Invariant::ResourceGuarantees, found.is_none(), "{found:?} was removed")?)
    }

    /// Imports three tasks into a queue of its own, in batches that overlap, as after an interruption. Each must
    /// arrive once, and so must a fourth that has an origin.
    async fn import(&mut self) -> Pass {
        let number = self.random.next();
        let path = format!("{QUEUE}-{number}");
        let queue = Handle::<Queue>::open(&self.session, &path, &None, Sharing::Shared).await?;
        let import = ImportId(u128::from(number).to_le_bytes());
        let mut totals = Vec::new();
        for (first, end) in [(0, 2), (0, 1), (1, 3)] {
            let records = (first..end).map(|place| imported_task(place as u8)).collect();
            totals.push(queue.command(&Import { import, first, records }).await?.1?);
        }
        totals.push(queue.query(&Imported { import }, Consistency::Linearizable).await?.1);
        let origin = Origin { queue: number, id: Index(2) };
        queue.command(&ImportOnce { records: vec![(origin, imported_task(3)); 2] }).await?.1?;
        let known = queue.query(&HasOrigins { origins: vec![origin] }, Consistency::Linearizable).await?.1;
        let tasks = queue.query(&Survey {}, Consistency::Linearizable).await?.1.tasks;
        self.track(&queue).await?;
        self.control(&queue).await?;
        management::delete(&self.session, &path, false).await?;
        let is_right = totals == [2, 2, 3, 3] && known == [true] && tasks == [3, 0, 1];
        Ok(check!(
            Invariant::ResourceGuarantees,
            is_right,
            "an import has counted {totals:?}, and left {tasks:?}"
        )?)
    }

    /// Cancels a tracked task in a queue without workers, and checks that the queue keeps the task's outcome.
    async fn track(&self, queue: &Handle<Queue>) -> Pass {
        let task = NewTask { value: vec![0].into(), delay_ms: 0, priority: 0, key: None };
        let id = queue.command(&AddTracked { task, extras: Extras::default() }).await?.1?.id;
        let canceled = self.session.now();
        let outcome = Requests::new(queue.clone()).pass(&AwaitOutcome { task: id }, None);
        if queue.command(&Cancel { task: Selector::Id(id) }).await?.1
            && let Ok((_, told)) = outcome.await
        {
            let is_removed = told == Given::Outcome(Outcome::Removed);
            check!(
                Invariant::ResourceGuarantees,
                is_removed,
                "the submitter of a canceled task got {told:?}"
            )?;
        }
        self.check_outcome(queue, id, canceled).await?;
        let wait = self.settings.additions.outcome_wait;
        if wait > 0 {
            self.sleep(wait).await;
            self.check_outcome(queue, id, canceled).await?;
        }
        Ok(())
    }

    /// Makes a delayed task due and aborts it, and pauses its queue for a while. The queue has no workers.
    async fn control(&self, queue: &Handle<Queue>) -> Pass {
        let task = NewTask { value: vec![0].into(), delay_ms: u64::MAX, priority: 0, key: None };
        let id = queue.command(&AddTracked { task, extras: Extras::default() }).await?.1?.id;
        let is_waiting = queue.command(&RunNow { task: Selector::Id(id) }).await?.1;
        let found = queue.query(&Find { task: Selector::Id(id) }, Consistency::Linearizable).await?.1;
        let is_due = is_waiting && found.as_ref().is_some_and(|task| task.delay_ms == 0);
        check!(Invariant::ResourceGuarantees, is_due, "a task that was told to run now is {found:?}")?;
        let waited = queue.query(&Waited { token: id }, Consistency::Linearizable).await?.1;
        check!(Invariant::ResourceGuarantees, waited.is_none(), "a task without a worker waited {waited:?}")?;
        let began = self.session.now();
        queue.command(&Stopping { worker: self.session.id() }).await?;
        queue.command(&PauseFor { ms: PAUSE.as_millis() as u64 }).await?;
        queue.command(&PauseFor { ms: 1 }).await?;
        queue.command(&Abort { task: Selector::Id(id) }).await?;
        let aborted = queue.query(&Aborted { first: id, last: id }, Consistency::Linearizable).await?.1;
        check!(Invariant::ResourceGuarantees, aborted.is_empty(), "a task without a worker remains aborted")?;
        if queue.query(&ResumesIn {}, Consistency::Linearizable).await?.1.is_none() {
            self.check_not_early("a queue's pause", PAUSE, began)?;
        }
        self.check_outcome(queue, id, began).await
    }

    /// Checks the outcome of a task that the client canceled no earlier than `canceled`.
    async fn check_outcome(&self, queue: &Handle<Queue>, task: Index, canceled: LocalTime) -> Pass {
        Ok(match queue.query(&Track { task }, Consistency::Linearizable).await?.1 {
            Tracking::Ended(Outcome::Removed) => Ok(()),
            Tracking::Untracked => {
                self.check_not_early("an outcome's retention", OUTCOME_RETENTION, canceled)
            }
            other => fail!(Invariant::ResourceGuarantees, "a canceled task is {other:?}"),
        }?)
    }

    async fn survey(&mut self, tasks: &Tasks) -> Pass {
        let counts = tasks.counts().await?;
        let all = counts.due + counts.delayed + counts.unreadable + counts.in_hand + counts.dead;
        check!(Invariant::ResourceGuarantees, all <= CAPACITY, "the queue has {counts:?}")?;
        let states = [TaskState::Waiting, TaskState::InHand, TaskState::Dead];
        let state = self.random.pick(&states).unwrap_or(TaskState::Waiting);
        for task in tasks.list(state, None).await? {
            let is_right = match state {
                TaskState::Waiting => task.attempts < ATTEMPTS,
                _ => (1..=ATTEMPTS).contains(&task.attempts),
            };
            check!(
                Invariant::ResourceGuarantees,
                is_right && task.state == state,
                "the list of {state:?} has {task:?}"
            )?;
        }
        Ok(())
    }

    /// Pauses the queue for a moment, handles dead tasks in bulk, or asks as a client of version 0.1.2 does.
    async fn operate(&mut self, tasks: &Tasks) -> Pass {
        let queue = Handle::<Queue>::open(&self.session, QUEUE, &None, Sharing::Shared).await?;
        match self.random.below(4) {
            0 => {
                // Both are in progress at once, so that a crash of this client seldom leaves the queue paused.
                let (paused, resumed) = (tasks.pause(), tasks.resume());
                paused.await?;
                resumed.await?;
            }
            1 => _ = tasks.revive_all().await?,
            2 => _ = tasks.discard_all().await?,
            _ => {
                let settings = queue.query(&Survey {}, Consistency::Linearizable).await?.1.settings;
                queue.command(&atomix_collections::queue::op::Configure { settings }).await?;
                queue.command(&Declare { settings: Some(settings) }).await?;
                let list = List { state: TaskState::Waiting, after: Index::ZERO };
                let Some(task) = queue.query(&list, Consistency::Linearizable).await?.1.pop() else {
                    return Ok(());
                };
                queue.query(&Find { task: Selector::Id(task.id) }, Consistency::Linearizable).await?;
                queue.command(&Acquit { attempts: vec![(task.id, task.item.attempts)] }).await?;
            }
        }
        Ok(())
    }

    /// Changes the backoff, the time limit and the rate limit. The other settings stay.
    async fn configure(&mut self, tasks: &Tasks) -> Pass {
        let limits = self.queue_settings();
        let wait = self.task_time();
        let settings = limits.backoff(wait, 2 * wait);
        let limit = self.random.chance(0.5).then(|| (8 * self.task_time()).max(Duration::from_millis(1)));
        let settings = limit.map_or(settings, |limit| settings.time_limit(limit));
        let settings = if self.random.chance(0.2) { settings.rate_limit(4, wait) } else { settings };
        tasks.configure(settings).await?;
        let found = tasks.inspect().await?.settings;
        let is_right =
            (found.get_attempts(), found.get_patience()) == (limits.get_attempts(), limits.get_patience());
        Ok(check!(
            Invariant::ResourceGuarantees,
            is_right,
            "the queue was configured with {settings}, and has {found}"
        )?)
    }

    /// Sends a tick with a made-up time, because a real schedule reads the wall clock. Some ticks begin a
    /// schedule that is then forgotten.
    async fn tick(&mut self, tasks: &Tasks) -> Pass {
        let queue =
            Handle::<Queue>::open(&self.session, QUEUE, &Some(self.queue_settings()), Sharing::Shared)
                .await?;
        let from = self.random.below(TICK_COUNT);
        let number = self.random.next();
        let is_own = self.random.chance(0.4);
        let name = if is_own { number.to_string() } else { "shared".into() };
        let task = NewTask { value: encode_value(&number)?, delay_ms: 0, priority: 0, key: None };
        let span = Span { from, to: from + 1 };
        let tick = Tick { name: name.clone(), text: "made up".into(), span, task: (!is_own).then_some(task) };
        let record = if self.random.chance(0.5) {
            queue.command(&tick).await?.1?
        } else {
            let Tick { name, text, span, task } = tick;
            let task = task.map(|task| (task, Extras::default()));
            queue.command(&LocalTick { name, text, span, local: Some(span), task }).await?.1?
        };
        let is_covered =
            record.covered.iter().any(|covered| covered.from <= span.from && span.to <= covered.to);
        check!(Invariant::ResourceGuarantees, is_covered, "{span:?} has left {record:?}")?;
        if is_own {
            check!(
                Invariant::ResourceGuarantees,
                tasks.forget_schedule(&name).await?,
                "schedule {name} was not kept"
            )?;
        }
        let is_listed = tasks.schedules().await?.iter().any(|schedule| schedule.name == name);
        Ok(check!(
            Invariant::ResourceGuarantees,
            is_listed != is_own,
            "schedule {name} is listed: {is_listed}"
        )?)
    }

    /// Runs a worker for a short time. Half of the tasks fail.
    async fn work_briefly(&mut self, tasks: &Tasks) -> Pass {
        let hold = self.settings.demand.hold;
        let handler = async |task: u64| {
            self.sleep(hold / 2).await;
            if task.is_multiple_of(2) { Ok(()) } else { Err("an odd task") }
        };
        before(Box::pin(tasks.work(handler)), self.sleep(2 * hold)).await.transpose()?;
        Ok(())
    }

    /// Takes a task under a lease. No token is given twice, and no task or tick leaves the queue twice.
    async fn claim(&mut self, tasks: &Tasks, restores: u64) -> Pass {
        let Some(task) = tasks.take_for(self.task_time()).await? else { return Ok(()) };
        let number = *task;
        let attempt = task.attempt().clone();
        let is_right = attempt.number() <= ATTEMPTS && attempt.is_last() == (attempt.number() == ATTEMPTS);
        check!(Invariant::ResourceGuarantees, is_right, "task {number} was handed out as {attempt:?}")?;
        self.check_once(TOKENS, attempt.fencing_token().token.0, restores)?;
        self.work_until(task.lost()).await;
        let is_aborted = number.is_multiple_of(8) && tasks.abort(attempt.id()).await?;
        let is_lost = is_aborted || (self.random.chance(0.4) && !attempt.extend(self.task_time()).await?);
        if self.random.chance(0.2) {
            // This result is often late.
            self.sleep(4 * self.settings.demand.hold).await;
        }
        let is_done = self.random.chance(0.5);
        let has_counted = if is_done { task.done().await? } else { self.fail(task).await? };
        check!(
            Invariant::ResourceGuarantees,
            !(is_lost && has_counted),
            "the result of {attempt:?} counts after its loss"
        )?;
        if !is_done && self.random.chance(0.5) {
            // Only a dead task is revived.
            tasks.revive(attempt.id()).await?;
            return Ok(());
        }
        let is_gone = if is_done { has_counted } else { tasks.discard(attempt.id()).await? };
        if !is_gone {
            return Ok(());
        }
        self.check_once(QUEUE, number, restores)?;
        let tick = attempt.tick().and_then(|tick| tick.duration_since(std::time::UNIX_EPOCH).ok());
        tick.map_or(Ok(()), |tick| self.check_once(TICKS, tick.as_millis() as u64, restores))
    }

    /// Ends an attempt without doing its task. Returns whether this client still owned the task.
    async fn fail(&mut self, task: TakenTask<u64>) -> Result<bool, Stop> {
        let failure = match self.random.below(6) {
            0 => return Ok(task.give_back().await?),
            1 => Failure::permanent("never"),
            2 => Failure::retry_after(self.task_time(), "later"),
            3 => Failure::postpone(self.task_time(), "not yet"),
            _ => Failure::new("an error"),
        };
        Ok(task.fail(failure).await?)
    }
}
