//! `atomix queue`, `atomix tasks`.

use atomix::collections::queue::{Outcome, QueueChange, QueueSettings, QueueStream, Returned};
use atomix::collections::{DistributedQueue, DistributedTaskQueue};
use atomix::resource::encoding::Any;
use atomix::{Atomix, Index};

use crate::args::{Look, Queue, TaskAt, TaskSettings, Tasks, ValueAt};
use crate::exit::{Exit, Result, bail, ensure, say};
use crate::text::{field, print_values, read, shown};
use crate::{job, session};

/// Longest task that a command can get. Linux limits a variable and its name to 128 KiB.
const TASK_BYTES: usize = 131_000;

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
        Queue::Status(Look { at, json }) => {
            match at.find(async |queue: AnyQueue| Ok(Some(queue.inspect().await?))).await? {
                found if json => {
                    let [ready, in_hand, dead] =
                        found.map_or([0; 3], |found| [found.ready, found.in_hand, found.dead]);
                    say!(r#"{{"ready":{ready},"in_hand":{in_hand},"dead":{dead}}}"#);
                }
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
        Tasks::Run { at, patience, settings, job } => {
            let request = async |atomix: &Atomix| {
                let _configured = open(atomix, &at.path, &settings).await?;
                let queue: AnyQueue = atomix.get(&at.path).await?;
                let taken = match patience.limit() {
                    Some(limit) => queue.take_for(limit).await?,
                    None => Some(queue.take().await?),
                };
                let Some(task) = taken else { bail!("{} has no task", at.path) };
                let (text, attempt) = (shown(&task, false), task.attempts().to_string());
                if text.len() > TASK_BYTES || text.contains('\0') {
                    task.fail().await?;
                    let cause = format!("it has more than {TASK_BYTES} bytes, or a zero byte");
                    let advice = "unless `atomix tasks dead` lists it now, remove it with `atomix queue pop`";
                    bail!("the first task of {} does not fit into ATOMIX_TASK: {cause}; {advice}", at.path);
                }
                Ok((task, vec![("ATOMIX_TASK", Some(text)), ("ATOMIX_TASK_ATTEMPT", Some(attempt))]))
            };
            return job::run(&at, &job, request).await;
        }
        Tasks::Submit { value: ValueAt { at, value, json }, outcome, settings } => {
            let task = read(value.as_deref(), None, json)?;
            session::with(&at.cluster, async |atomix| {
                let tasks = open(atomix, &at.path, &settings).await?;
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
        Tasks::Revive(TaskAt { at, id }) => {
            let is_there = at.find(async |tasks: AnyTasks| Ok(tasks.revive(Index(id)).await?)).await?;
            ensure(is_there, format!("{} has no dead task {id}", at.path))?;
        }
        Tasks::Discard(TaskAt { at, id }) => {
            let is_there = at.find(async |tasks: AnyTasks| Ok(tasks.discard(Index(id)).await?)).await?;
            ensure(is_there, format!("{} has no dead task {id}", at.path))?;
        }
    }
    Ok(Exit::Ok as u8)
}

/// Opens a task queue. Without settings, it accepts those that the queue has.
async fn open(atomix: &Atomix, path: &str, given: &TaskSettings) -> Result<AnyTasks> {
    let none = QueueSettings::default();
    let settings = given.attempts.map_or(none, |attempts| none.attempts(attempts));
    let settings = given.patience.map_or(settings, |patience| settings.patience(patience));
    Ok(if settings == none { atomix.get(path).await? } else { atomix.task_queue(path, settings).await? })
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
        let (id, attempts, task) = (dead.id, dead.attempts, field(&dead.task?, json));
        if json {
            say!(r#"{{"id":{id},"attempts":{attempts},"reason":"{reason}","task":{task}}}"#);
        } else {
            say!("{id}\t{attempts}\t{reason}\t{task}");
        }
    }
    Ok(())
}
