//! Contract rows for queues and task queues.

use std::cell::RefCell;
use std::future::pending;

use atomix::collections::Taken;
use atomix::collections::queue::QueueSettings;
use atomix::{DistributedQueue, DistributedTaskQueue, Index};
use tokio::sync::Notify;

use crate::contract::frame::{Background, Input, Item, Step, Table, TableOf, burst, burst_calls, user_code};

type Queue = DistributedQueue<Item>;
type Tasks = DistributedTaskQueue<Item>;

pub(super) fn queue() -> Table {
    let table = TableOf::new(async |x| x.atomix.queue::<Item>(&x.path).await)
        .reset(async |queue, x| Ok(tokio::try_join!(queue.clear(), queue.push(&x.old()))?))
        .contents(async |queue, _| Ok(queue.len().await?))
        .claims(async |queue, _| Ok(queue.inspect().await?.in_hand))
        .reader(async |queue, _| {
            let mut changes = queue.watch().await?;
            loop {
                changes.next().await?;
            }
        })
        .order(async |queue, _| {
            queue.clear().await?;
            let push_all = || burst(&**queue, async |queue: &Queue, n| Ok(queue.push(&n.into()).await?));
            let take_all = || {
                burst(&**queue, async |queue: &Queue, _| {
                    let item = queue.take().await?;
                    let number = item.number();
                    assert!(item.done().await?, "the item was lost");
                    Ok(number)
                })
            };
            // The takes wait for their items at first, and then find a backlog.
            let (awaited, _) = tokio::try_join!(biased; take_all(), push_all())?;
            push_all().await?;
            assert!(take_all().await? == awaited, "takes that wait get their items in another order");
            Ok(awaited)
        });
    rows!(table, |queue, x| {
        DistributedQueue {
            writes push: queue.push(&x.value()).await?;
            writes pop: queue.pop().await?;
            writes remove: queue.remove(&x.old()).await?;
            writes clear: queue.clear().await?;
            writes fenced: { let guard = x.guard().await?; queue.fenced(&guard).push(&x.value()).await? };
            calls peek: queue.peek().await?;
            calls contains: queue.contains(&x.old()).await?;
            calls len: queue.len().await?;
            calls is_empty: queue.is_empty().await?;
            calls inspect: queue.inspect().await?;
            calls watch: queue.watch().await?;
            calls take: queue.take().await?;
            waits take: empty(x).await?.take().await?;
            calls take_for: assert!(queue.take_for(x.time()).await?.is_some());
            waits take_for: empty(x).await?.take_for(x.time()).await?;
        }
        Taken {
            calls done: pushed_and_taken(queue, x).await?.done().await?;
            calls fail: queue.take().await?.fail().await?;
            calls run: queue.take().await?.run(async { user_code("a future") }).await?;
            waits run: queue.take().await?.run(pending::<()>()).await?;
            waits lost: queue.take().await?.lost().await;
        }
        QueueStream {
            calls next: { let mut changes = queue.watch().await?; queue.push(&x.value()).await?; changes.next().await? };
            calls resubscribing: { let mut changes = queue.watch().await?.resubscribing(); queue.push(&x.value()).await?; changes.next().await? };
            waits next: queue.watch().await?.next().await?;
        }
        QueueSettings {
            calls patience: patient(x).await?.submit(&Item::default()).await?;
        }
    })
}

async fn empty(x: &Input) -> Step<Queue> {
    x.atomix.queue(&format!("{}-empty", x.path)).await
}

async fn pushed_and_taken(queue: &Queue, x: &Input) -> Step<Taken<Item>> {
    queue.push(&x.value()).await?;
    Ok(queue.take().await?)
}

/// Opens a queue with a patience, and takes an item from it.
async fn patient(x: &Input) -> Step<Tasks> {
    let path = format!("{}-{}", x.path, x.time().as_secs());
    let tasks: Tasks = x.atomix.task_queue(&path, QueueSettings::default().patience(x.time())).await?;
    let queue: Queue = x.atomix.queue(&path).await?;
    queue.clear().await?;
    queue.push(&Item::default()).await?;
    assert!(queue.take().await?.done().await?, "the patience has passed");
    Ok(tasks)
}

/// A task queue with a worker.
pub(super) fn task_queue() -> Table {
    let table = TableOf::new(async |x| {
        x.atomix.task_queue::<Item>(&x.path, QueueSettings::default().attempts(1)).await
    })
    .beside(async |tasks, _| {
        let tasks = Tasks::clone(tasks);
        let work = async |_| {
            user_code("a worker");
            Step::Ok(())
        };
        Ok(Background::spawn(async move { tasks.work(work).await }))
    })
    .claims(async |tasks, _| Ok(tasks.inspect().await.map(|tasks| tasks.ready + tasks.in_hand)?));
    rows!(table, |tasks, x| {
        DistributedTaskQueue {
            calls submit_and_wait: tasks.submit_and_wait(&x.value()).await?;
        }
    })
}

/// A task queue without a worker.
pub(super) fn idle_task_queue() -> Table {
    let table = TableOf::new(async |x| {
        x.atomix.task_queue::<Item>(&x.path, QueueSettings::default().attempts(1)).await
    })
    .reset(async |tasks, x| {
        let queue: Queue = x.atomix.queue(&x.path).await?;
        queue.clear().await?;
        for dead in tasks.dead().await? {
            tasks.discard(dead.id).await?;
        }
        // The only attempt fails, so the task is dead.
        queue.push(&x.old()).await?;
        Ok(queue.take().await?.fail().await?)
    })
    .contents(async |tasks, _| Ok(tasks.inspect().await.map(|tasks| (tasks.ready, tasks.dead))?))
    .claims(async |tasks, _| Ok(tasks.inspect().await?.in_hand))
    .order(async |tasks, _| {
        burst(&**tasks, async |tasks: &Tasks, n| Ok(tasks.submit(&n.into()).await?)).await?;
        work_on(tasks, burst_calls()).await
    });
    rows!(table, |tasks, x| {
        DistributedTaskQueue {
            writes submit: tasks.submit(&x.value()).await?;
            writes revive: tasks.revive(dead(tasks).await?).await?;
            writes discard: tasks.discard(dead(tasks).await?).await?;
            calls dead: tasks.dead().await?;
            calls inspect: tasks.inspect().await?;
            waits submit_and_wait: tasks.submit_and_wait(&x.value()).await?;
            waits work: { tasks.submit(&x.value()).await?; work_on(tasks, u64::MAX).await? };
        }
    })
}

async fn dead(tasks: &Tasks) -> Step<Index> {
    Ok(tasks.dead().await?.first().map_or(Index(0), |dead| dead.id))
}

/// Works until it has seen this many tasks. Returns their numbers.
async fn work_on(tasks: &Tasks, count: u64) -> Step<Vec<u64>> {
    let seen = RefCell::new(Vec::new());
    let has_all = Notify::new();
    let worker = async |task: Item| {
        user_code("a worker");
        seen.borrow_mut().push(task.number());
        if seen.borrow().len() as u64 == count {
            has_all.notify_one();
        }
        Step::Ok(())
    };
    tokio::select! {
        Err(error) = tasks.work(worker) => Err(error.into()),
        () = has_all.notified() => Ok(seen.take()),
    }
}
