//! Checks how queues and task queues deliver their items. No item may be lost or have two holders at once,
//! and every task must end up done or dead.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use atomix::collections::Taken;
use atomix::collections::queue::{Outcome, QueueSettings, TaskState};
use atomix::{Atomix, DistributedQueue, DistributedTaskQueue, QueueError};
use atomix_programs::simulate;
use atomix_sim::{Fault, mark, now};
use tokio::time::{sleep, timeout};

use crate::data::item::Item;
use crate::data::program::{PATIENCE, Program, Step, check, ends, excuse, run};

const MARKS: &str = "queue.take queue.take_for queue.inspect taken.done taken.fail taken.drop taken.run \
    tasks.submit tasks.full tasks.submit_and_wait.done tasks.submit_and_wait.dead tasks.work \
    tasks.dead tasks.revive tasks.discard tasks.inspect";

const ATTEMPTS: u32 = 3;
const CAPACITY: u64 = 12;

/// What the programs know of all items and tasks.
#[derive(Default)]
struct Ledger {
    records: RefCell<BTreeMap<i64, Record>>,
    /// Set in the end. Programs then add nothing more.
    is_closed: Cell<bool>,
}

#[derive(Debug, Default)]
struct Record {
    /// Whether the item was added. `None` if that is unknown.
    is_added: Option<bool>,
    /// Whether the item may leave the queue: a holder has finished it, or a program has discarded it.
    may_be_gone: bool,
    /// Time at which `done` has returned true.
    done_at: Option<Duration>,
    /// The attempts that holders have seen.
    attempts: BTreeSet<u32>,
    /// The present holder surely has the item until then.
    held_until: Duration,
    /// How often a worker has begun the task. A run that is cancelled, or whose report is refused, uses up no
    /// attempt.
    runs: u32,
    /// How often a program has tried to revive the task.
    revivals: u32,
}

impl Ledger {
    fn of(&self, item: Item) -> RefMut<'_, Record> {
        RefMut::map(self.records.borrow_mut(), |records| records.get_mut(&item.id).expect("an invented item"))
    }

    fn new_item(&self, program: &Program) -> Item {
        let item = Item { id: program.serial(), kib: if program.one_in(25) { 150 } else { 0 } };
        self.records.borrow_mut().insert(item.id, Record::default());
        item
    }

    /// Records the result of the call that adds an item.
    fn added<T>(&self, item: Item, result: Result<T, QueueError>) -> Step<Option<T>> {
        match &result {
            Ok(_) => self.of(item).is_added = Some(true),
            Err(error) if error.is_not_done() => self.of(item).is_added = Some(false),
            Err(_) => {}
        }
        if result.as_ref().is_err_and(|error| *error == QueueError::Full) {
            mark("tasks.full");
            return Ok(None);
        }
        Ok(Some(result?))
    }
}

async fn open(atomix: &Atomix) -> Step<(DistributedQueue<Item>, DistributedTaskQueue<Item>)> {
    let settings =
        QueueSettings::default().attempts(ATTEMPTS).patience(Duration::from_secs(1)).capacity(CAPACITY);
    Ok((atomix.queue("/items").await?, atomix.task_queue("/tasks", settings).await?))
}

#[test]
fn queues_lose_nothing() {
    check(MARKS, 8, |world| {
        let ledger = Rc::new(Ledger::default());
        let shared = ledger.clone();
        run(world, async move |program| {
            let (queue, tasks) = open(&program.atomix).await?;
            tokio::select! {
                end = program.repeat(async || use_queue(program, &queue, &shared).await) => end,
                end = program.repeat(async || use_tasks(program, &tasks, &shared).await) => end,
                end = work(program, &tasks, &shared) => end,
            }
        });
        ledger.is_closed.set(true);
        world.complete("auditor", PATIENCE, async move |process| {
            Ok(audit(&process.atomix().await?, &ledger).await?)
        });
    });
}

/// Waits until both queues are empty. Then checks that each item has left for a reason.
async fn audit(atomix: &Atomix, ledger: &Ledger) -> Step {
    let (queue, tasks) = open(atomix).await?;
    let mut is_busy = true;
    while is_busy {
        sleep(Duration::from_millis(500)).await;
        is_busy = [queue.inspect().await?, tasks.inspect().await?]
            .iter()
            .any(|found| found.ready + found.in_hand > 0);
    }
    mark("queue.inspect");
    let dead: BTreeSet<_> =
        tasks.dead().await?.into_iter().map(|dead| dead.task.expect("a task").id).collect();
    for (id, record) in ledger.records.borrow().iter() {
        let is_accounted_for = record.may_be_gone || dead.contains(id);
        match record.is_added {
            Some(true) => assert!(is_accounted_for, "{id} is lost: {record:?}"),
            Some(false) => {
                let was_seen = is_accounted_for || record.runs > 0 || !record.attempts.is_empty();
                assert!(!was_seen, "{id} was added after not done: {record:?}");
            }
            None => {}
        }
    }
    Ok(())
}

async fn use_queue(program: &Program, queue: &DistributedQueue<Item>, ledger: &Ledger) -> Step {
    if !ledger.is_closed.get() && program.one_in(2) {
        let item = ledger.new_item(program);
        ledger.added(item, queue.push(&item).await)?;
    }
    let asked_at = now();
    let limit = Duration::from_millis(program.random(0..300).unsigned_abs());
    let (method, taken) = if program.one_in(2) {
        ("queue.take_for", queue.take_for(limit).await?)
    } else {
        // The limit cancels some calls while their item is on its way.
        ("queue.take", timeout(limit, queue.take()).await.ok().transpose()?)
    };
    let Some(taken) = taken else { return Ok(()) };
    mark(method);
    let item = *taken;
    assert!(ledger.of(item).done_at.is_none_or(|done_at| done_at > asked_at), "{item:?} is back after done");
    assert!(ledger.of(item).attempts.insert(taken.attempts()), "two holders have {taken:?}");
    assert!(taken.attempts() == 1 || taken.returned().is_some(), "{taken:?} has returned without a reason");
    hold(program, &taken, ledger).await?;
    match program.random(0..8) {
        0 => taken.fail().await.map(|()| mark("taken.fail"))?,
        1 => mark("taken.drop"),
        _ => {
            ledger.of(item).may_be_gone = true;
            assert!(taken.done().await?, "{item:?} was taken away, although the queue has no patience");
            assert_eq!(ledger.of(item).done_at.replace(now()), None, "{item:?} was done twice");
            mark("taken.done");
        }
    }
    Ok(())
}

/// Keeps an item for a while. No other client may get it while it is valid.
async fn hold(program: &Program, taken: &Taken<Item>, ledger: &Ledger) -> Step {
    /// Ends the claim, also if the program crashes.
    struct Claim<'a>(&'a Ledger, Item, Duration);

    impl Drop for Claim<'_> {
        fn drop(&mut self) {
            let mut record = self.0.of(self.1);
            if record.held_until == self.2 {
                record.held_until = Duration::ZERO;
            }
        }
    }

    let item = **taken;
    // The time is that of this machine's clock, which can be fast.
    let claim = Claim(ledger, item, now() + taken.valid_for().div_f64(1.05));
    if !taken.valid_for().is_zero() {
        assert!(ledger.of(item).held_until <= now(), "{item:?} has two valid holders");
        ledger.of(item).held_until = claim.2;
    }
    let work = sleep(Duration::from_millis(if program.one_in(20) { 4_000 } else { 50 }));
    taken.run(work).await?;
    mark("taken.run");
    Ok(())
}

async fn use_tasks(program: &Program, tasks: &DistributedTaskQueue<Item>, ledger: &Ledger) -> Step {
    if ledger.is_closed.get() {
        return Ok(());
    }
    match program.random(0..12) {
        0..3 => {
            let burst = if program.one_in(12) { CAPACITY } else { 1 };
            let items = (0..burst).map(|_| ledger.new_item(program));
            for (item, submit) in items.map(|item| (item, tasks.submit(&item))).collect::<Vec<_>>() {
                ledger.added(item, submit.await)?.inspect(|()| mark("tasks.submit"));
            }
        }
        3..5 => {
            let item = ledger.new_item(program);
            match ledger.added(item, tasks.submit_and_wait(&item).await)? {
                Some(Outcome::Done) => {
                    assert!(ledger.of(item).may_be_gone, "{item:?} is done, but no worker has finished it");
                    mark("tasks.submit_and_wait.done");
                }
                Some(Outcome::Dead) => mark("tasks.submit_and_wait.dead"),
                Some(outcome) => panic!("{item:?} has the outcome {outcome:?}"),
                None => {}
            }
        }
        5 => {
            let found = tasks.inspect().await?;
            assert!(found.ready + found.in_hand + found.dead <= CAPACITY, "{found:?}");
            for task in tasks.list(TaskState::Waiting, None).await? {
                assert!(task.attempts < ATTEMPTS, "a task waits after its last attempt: {task:?}");
            }
            mark("tasks.inspect");
        }
        6 => tend_dead(program, tasks, ledger).await?,
        _ => {}
    }
    Ok(())
}

/// Revives or discards each dead task.
async fn tend_dead(program: &Program, tasks: &DistributedTaskQueue<Item>, ledger: &Ledger) -> Step {
    for dead in tasks.dead().await? {
        assert!(dead.attempts == ATTEMPTS && dead.returned.is_some(), "{dead:?}");
        mark("tasks.dead");
        let item = dead.task?;
        if ledger.is_closed.get() {
            break;
        } else if program.one_in(2) {
            ledger.of(item).revivals += 1;
            tasks.revive(dead.id).await?.then(|| mark("tasks.revive"));
        } else {
            ledger.of(item).may_be_gone = true;
            tasks.discard(dead.id).await?.then(|| mark("tasks.discard"));
        }
    }
    Ok(())
}

/// Does tasks. Some fail until they are revived, some fail once, and some take longer than the patience.
async fn work(program: &Program, tasks: &DistributedTaskQueue<Item>, ledger: &Ledger) -> Step {
    let worker = async |item: Item| {
        ledger.of(item).runs += 1;
        let is_doomed = item.id % 7 == 0 && ledger.of(item).revivals == 0;
        sleep(Duration::from_millis(if program.one_in(30) { 1_500 } else { 30 })).await;
        if is_doomed || program.one_in(8) {
            return Err(());
        }
        ledger.of(item).may_be_gone = true;
        mark("tasks.work");
        Ok(())
    };
    let Err(end) = tasks.work(&worker).await;
    excuse(&end.clone().into());
    assert!(ends(&program.atomix).await, "the worker has ended before its client: {end}");
    // The other loops end the program, after they have checked that this client may end.
    std::future::pending().await
}

#[test]
fn a_worker_and_its_server_outlast_a_full_disk() {
    simulate(&["done"], 2, |world| {
        world.cluster(1);
        world.processes(["alice"], async |process| {
            let tasks =
                process.atomix().await?.task_queue::<String>("/tasks", QueueSettings::default()).await?;
            // The state grows beyond the buffer of the snapshot's writer before the disk is full.
            while tasks.submit(&"x".repeat(20_000)).await.is_ok() {
                sleep(Duration::from_millis(100)).await;
            }
            let handler = async |_| {
                mark("done");
                Ok::<_, ()>(())
            };
            panic!("the worker has ended: {:?}", tasks.work(handler).await);
        });
        world.run_for(Duration::from_secs(3));
        world.inject("server-1", Fault::FullDisk, Duration::from_secs(5));
        world.run_for(Duration::from_secs(10));
    });
}
