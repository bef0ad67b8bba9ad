//! Checks exactly-once task processing. Each task increments a counter in the transaction that completes it,
//! so it must be counted once no matter how often it runs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use atomix::queue::{Attempt, Failure};
use atomix::{
    Atomix, DistributedLong, DistributedTaskQueue, Error, QueueSettings, Transaction, TransactionError,
};
use atomix_sim::{Process, mark};
use tokio::time::sleep;

use super::storm::{Storm, beat, retry};
use crate::data::program::{PATIENCE, Step, check, excuse};

const MARKS: &str = "task.done task.again task.lost task.fails_after_commit task.closure";

const TASKS: i64 = 60;
/// Number of beats with faults.
const BEATS: u32 = 20;
/// Time after which the queue takes a task away from its worker.
const LEASE: Duration = Duration::from_millis(400);

struct Service {
    process: Process,
    tasks: DistributedTaskQueue<i64>,
    count: DistributedLong,
    /// The sum of the tasks' numbers. With it, a lost task can't make up for one that counts twice.
    sum: DistributedLong,
    /// How often each task has begun.
    runs: Rc<RefCell<BTreeMap<i64, u32>>>,
}

// Rule: M7
#[test]
fn each_task_counts_once() {
    check(MARKS, 8, |world| {
        let runs = Rc::<RefCell<BTreeMap<_, _>>>::default();
        let shared = runs.clone();
        let storm = Storm::deploy(world, async move |process, atomix| {
            let service = Service::open(process, &atomix, shared.clone()).await?;
            tokio::select! {
                biased;
                end = service.work() => end,
                end = service.take(&atomix) => end,
            }
        });
        let shared = runs.clone();
        world.complete("submitter", PATIENCE, async move |process| {
            let service = Service::open(process, &process.atomix().await?, shared).await?;
            let txn = Transaction::new();
            (1..=TASKS).for_each(|task| drop(service.tasks.within(&txn).submit(&task)));
            Ok(txn.commit().await?)
        });
        storm.inject_faults(world, BEATS);
        let found = world.complete("auditor", PATIENCE, async move |process| {
            let audit =
                async || Service::open(process, &process.atomix().await?, runs.clone()).await?.audit().await;
            Ok(retry(audit).await)
        });
        assert_eq!(found, (TASKS, (1..=TASKS).sum()), "a task does not count exactly once");
    });
}

impl Service {
    async fn open(process: Process, atomix: &Atomix, runs: Rc<RefCell<BTreeMap<i64, u32>>>) -> Step<Self> {
        let settings = QueueSettings::default().time_limit(LEASE);
        let (tasks, count, sum) = tokio::try_join!(
            atomix.task_queue("/tasks", settings),
            atomix.long("/count"),
            atomix.long("/sum")
        )?;
        Ok(Service { process, tasks, count, sum, runs })
    }

    /// Runs a worker, which drops a handler that has lost its task.
    async fn work(&self) -> Step {
        let handler = async |task, attempt| {
            self.complete(task, &attempt).await?;
            if self.process.random(0..4) == 0 {
                mark("task.fails_after_commit");
                return Err(Failure::new("an error that must not matter"));
            }
            Ok(())
        };
        let Err(end) = self.tasks.worker().concurrency(2).run(handler).await;
        Err(end.into())
    }

    /// Takes tasks, and goes on with each even if it is lost.
    async fn take(&self, atomix: &Atomix) -> Step {
        while *atomix.states().borrow() != atomix::ClientState::Ended {
            match self.tasks.take().await {
                Ok(task) => drop(self.complete(*task, task.attempt()).await),
                Err(error) => {
                    excuse(&error.into());
                    beat().await;
                }
            }
        }
        Err(Error::SessionEnded)
    }

    /// Works for some beats, sometimes for longer than the lease. Then commits.
    async fn complete(&self, task: i64, attempt: &Attempt) -> Result<(), TransactionError> {
        if *self.runs.borrow_mut().entry(task).and_modify(|runs| *runs += 1).or_insert(1) > 1 {
            mark("task.again");
        }
        if self.process.random(0..6) == 0 {
            sleep(LEASE).await;
        }
        beat().await;
        beat().await;
        let result = if self.process.random(0..2) == 0 {
            let txn = Transaction::new();
            self.count.within(&txn).add(1);
            self.sum.within(&txn).add(task);
            attempt.within(&txn).done();
            txn.commit().await.map(drop)
        } else {
            mark("task.closure");
            let closure = async |txn: Transaction| {
                attempt.within(&txn).done();
                let count = self.count.within(&txn);
                count.set(count.get().await? + 1);
                self.sum.within(&txn).add(task);
                Ok(())
            };
            Transaction::run(closure).await
        };
        match &result {
            Ok(()) => mark("task.done"),
            Err(TransactionError::Refused(part, _)) if part.method() == "done" => mark("task.lost"),
            Err(error) => excuse(&error.clone().into()),
        }
        result
    }

    /// Waits until the queue is empty. Returns the counter and the sum.
    async fn audit(&self) -> Step<(i64, i64)> {
        while self.tasks.inspect().await.map(|tasks| tasks.ready + tasks.in_hand > 0)? {
            beat().await;
        }
        Ok((self.count.get().await?, self.sum.get().await?))
    }
}
