//! `atomix queue`, `atomix tasks`.

use atomix::collections::queue::{Outcome, QueueChange, QueueSettings, QueueStream, Returned};
use atomix::collections::{DistributedQueue, DistributedTaskQueue};
use atomix::resource::encoding::Any;
use atomix::{Atomix, Index};

use crate::args::{Look, Queue, TaskAt, Tasks, ValueAt};
use crate::exit::{Exit, Result, bail, ensure, say};
use crate::text::{field, print_values, read, shown};
use crate::{job, session};

type AnyQueue = DistributedQueue<Any>;
type AnyTasks = DistributedTaskQueue<Any>;

/// Runs `atomix queue`.
pub(crate) async fn run(args: Queue) -> Result {
    match args {
        Queue::Push(ValueAt { at, value, json }) => {
            let item = read(value.as_deref(), None, json)?;
            at.open(async |queue: AnyQueue| Ok(queue.push(&item).await?)).await
        }
        Queue::Pop(look) => item(&look, async |queue| Ok(queue.pop().await?)).await,
        Queue::Peek(look) => item(&look, async |queue| Ok(queue.peek().await?)).await,
        Queue::Status(Look { at, .. }) => {
            match at.find(async |queue: AnyQueue| Ok(Some(queue.inspect().await?))).await? {
                Some(found) => say!("{} ready, {} in hand, {} dead", found.ready, found.in_hand, found.dead),
                None => say!("unused"),
            }
            Ok(())
        }
        Queue::Clear(Look { at, .. }) => at.find(async |queue: AnyQueue| Ok(queue.clear().await?)).await,
        Queue::Watch(Look { at, json }) => {
            let line = |change| match change {
                QueueChange::Added(item) => format!("added\t{}", field(&item, json)),
                QueueChange::Removed(item) => format!("removed\t{}", field(&item, json)),
            };
            let open = async |queue: AnyQueue| Ok(queue.watch().await?);
            let next = async |changes: &mut QueueStream<Any>| changes.next().await.map(line);
            at.follow(["watching", "watch again"], false, open, next).await
        }
    }
}

/// Prints the item that an operation returns. Fails if there is none.
async fn item(
    Look { at, json }: &Look,
    operation: impl AsyncFnOnce(AnyQueue) -> Result<Option<Any>>,
) -> Result {
    let is_any = at.find(async |queue| Ok(print_values(operation(queue).await?.as_slice(), *json))).await?;
    ensure(is_any, format!("{} is empty", at.path))
}

/// Runs `atomix tasks`. Returns the exit code.
pub(crate) async fn run_tasks(args: Tasks) -> Result<u8> {
    match args {
        Tasks::Run { at, patience, job } => {
            let request = async |atomix: &Atomix| {
                let queue: AnyQueue = atomix.get(&at.path).await?;
                let taken = match patience.limit() {
                    Some(limit) => queue.take_for(limit).await?,
                    None => Some(queue.take().await?),
                };
                let Some(task) = taken else { bail!("{} has no task", at.path) };
                let (text, attempt) = (shown(&task, false), task.attempts().to_string());
                Ok((task, vec![("ATOMIX_TASK", Some(text)), ("ATOMIX_TASK_ATTEMPT", Some(attempt))]))
            };
            return job::run(&at, &job, request).await;
        }
        Tasks::Submit { value: ValueAt { at, value, json }, outcome, attempts, patience } => {
            let task = read(value.as_deref(), None, json)?;
            let settings = QueueSettings::default();
            let settings = attempts.map_or(settings, |attempts| settings.attempts(attempts));
            let settings = patience.map_or(settings, |patience| settings.patience(patience));
            session::with(&at.cluster, async |atomix| {
                let tasks: AnyTasks = match (attempts, patience) {
                    (None, None) => atomix.get(&at.path).await?,
                    _ => atomix.task_queue(&at.path, settings).await?,
                };
                if !outcome {
                    return Ok(tasks.submit(&task).await?);
                }
                let outcome = tasks.submit_and_wait(&task).await?;
                let text = match outcome {
                    Outcome::Done => "done",
                    Outcome::Dead => "dead",
                    _ => "removed",
                };
                say!("{text}");
                ensure(outcome == Outcome::Done, format!("the task was not done: it is {text}"))
            })
            .await?;
        }
        Tasks::Dead(Look { at, json }) => at.find(async |tasks| print_dead(tasks, json).await).await?,
        Tasks::Revive(task) => change(&task, async |tasks, id| Ok(tasks.revive(id).await?)).await?,
        Tasks::Discard(task) => change(&task, async |tasks, id| Ok(tasks.discard(id).await?)).await?,
    }
    Ok(Exit::Ok as u8)
}

async fn print_dead(tasks: AnyTasks, json: bool) -> Result {
    for dead in tasks.dead().await? {
        let reason = match dead.returned {
            Some(Returned::GivenBack) => "given back",
            Some(Returned::Failed) => "failed",
            Some(Returned::SessionEnded) => "session ended",
            Some(Returned::TooSlow) => "too slow",
            _ => "unreadable",
        };
        say!("{}\t{}\t{reason}\t{}", dead.id, dead.attempts, field(&dead.task?, json));
    }
    Ok(())
}

/// Changes a dead task. Fails if there is no such task.
async fn change(
    TaskAt { at, id }: &TaskAt,
    change: impl AsyncFnOnce(AnyTasks, Index) -> Result<bool>,
) -> Result {
    let is_there = at.find(async |tasks| change(tasks, Index(*id)).await).await?;
    ensure(is_there, format!("{} has no dead task {id}", at.path))
}
