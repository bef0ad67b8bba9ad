//! Contract rows for a task queue's workers, options and schedules.

use std::sync::Arc;
use std::time::Duration;

use atomix::queue::{Failure, Outcome, Schedule, TakenTask, TaskOptions, TaskState};
use atomix::{DistributedTaskQueue, Index, QueueSettings, SessionId};
use tokio::sync::Notify;

use crate::contract::frame::{Input, Item, Step, Table, TableOf, user_code};

type Tasks = DistributedTaskQueue<Item>;

/// Key of the task that each row begins with.
const KEY: &str = "old";

/// A task queue with one task.
fn table() -> TableOf<Tasks> {
    TableOf::new(async |x| x.atomix.get::<Tasks>(&x.path).await)
        .reset(async |tasks, x| {
            tasks.configure(QueueSettings::default().attempts(1_000)).await?;
            x.atomix.queue::<Item>(&x.path).await?.clear().await?;
            tasks.forget_schedule("hourly").await?;
            tasks.resume().await?;
            Ok(tasks.submit_with(&x.old(), TaskOptions::new().key(KEY)).await?)
        })
        .contents(async |tasks, _| {
            Ok(tasks.inspect().await.map(|tasks| (tasks.ready, tasks.settings.get_attempts()))?)
        })
        .claims(async |tasks, _| Ok(tasks.inspect().await?.in_hand))
}

/// The rows for submitting, running and managing tasks.
pub(super) fn tasks() -> Table {
    let table = table();
    rows!(table, |tasks, x| {
        DistributedTaskQueue {
            writes submit_with: tasks.submit_with(&x.value(), TaskOptions::new().delay(x.time()).priority(1)).await?;
            writes submit_tracked: tasks.submit_tracked(&x.value(), TaskOptions::new()).await?;
            writes submit_all: tasks.submit_all([x.value()]).await?;
            writes submit_all_with: tasks.submit_all_with([(x.value(), TaskOptions::new().key("new"))]).await?;
            writes submit_all_explained: tasks.submit_all_explained(&[(x.value(), TaskOptions::new())]).await?;
            writes cancel: tasks.cancel(old(tasks).await?).await?;
            writes cancel_by_key: tasks.cancel_by_key(KEY).await?;
            writes abort: tasks.abort(old(tasks).await?).await?;
            writes abort_by_key: tasks.abort_by_key(KEY).await?;
            calls run_now: tasks.run_now(old(tasks).await?).await?;
            calls run_now_by_key: tasks.run_now_by_key(KEY).await?;
            calls pause_for: tasks.pause_for(x.time()).await?;
            calls resumes_in: tasks.resumes_in().await?;
            calls note_caller_stopping: tasks.note_caller_stopping(SessionId(1)).await?;
            calls submit_and_wait_with: submitted_and_canceled(tasks, x).await?;
            writes configure: tasks.configure(QueueSettings::default().backoff(x.time(), x.time()).time_limit(x.time())).await?;
            calls get: tasks.get(old(tasks).await?).await?;
            calls track: tasks.track(old(tasks).await?).await?;
            calls get_by_key: tasks.get_by_key(KEY).await?;
            calls list: tasks.list(TaskState::Waiting, None).await?;
            calls counts: tasks.counts().await?;
            calls pause: tasks.pause().await?;
            calls resume: tasks.resume().await?;
            calls is_paused: tasks.is_paused().await?;
            calls longest_wait: tasks.longest_wait().await?;
            calls revive_all: tasks.revive_all().await?;
            calls discard_all: tasks.discard_all().await?;
            calls schedules: tasks.schedules().await?;
            calls forget_schedule: tasks.forget_schedule("hourly").await?;
            waits schedule: tasks.schedule("hourly", Schedule::every(x.time()).tolerance(x.time()), &x.value()).await?;
            calls take: taken(tasks).await?;
            calls take_for: { tasks.submit(&x.value()).await?; tasks.take_for(x.time()).await? };
            waits take_for: x.atomix.get::<Tasks>(&format!("{}-empty", x.path)).await?.take_for(x.time()).await?;
        }
        TakenTask {
            calls done: submitted_and_taken(tasks, x).await?.done().await?;
            calls fail: taken(tasks).await?.fail(Failure::retry_after(x.time(), "later")).await?;
            calls give_back: taken(tasks).await?.give_back().await?;
            calls run: taken(tasks).await?.run(async { user_code("a future") }).await?;
            waits lost: taken(tasks).await?.lost().await;
        }
        Attempt {
            calls extend: taken(tasks).await?.attempt().extend(x.time()).await?;
        }
        Worker {
            waits run: tasks.worker().concurrency(2).run(async |_, _| { user_code("a handler"); Ok(()) }).await?;
            waits run_spawned: tasks.worker().run_spawned(async |_, _| { user_code("a handler"); Ok(()) }).await?;
            calls run_spawned_until: stop_during_a_spawned_task(tasks, x.time()).await?;
            calls run_until: stop_during_a_task(tasks, x.time()).await?;
        }
    })
}

/// The rows for results, progress, undoing and groups.
pub(super) fn task_results() -> Table {
    let table = table();
    rows!(table, |tasks, x| {
        DistributedTaskQueue {
            calls cancel_group: tasks.cancel_group("g").await?;
            calls groups: tasks.groups(None).await?;
            calls status: tasks.status(old(tasks).await?).await?;
            calls history: tasks.history(old(tasks).await?).await?;
            calls result: tasks.result::<Item>(completed(tasks).await?).await?;
            calls skip_undo: tasks.skip_undo(old(tasks).await?).await?;
            calls has_undo_handler: tasks.has_undo_handler().await?;
            calls remove_undo_handler: tasks.remove_undo_handler().await?;
        }
        TakenTask {
            calls done_with: submitted_and_taken(tasks, x).await?.done_with(&x.value()).await?;
        }
        Attempt {
            calls progress: taken(tasks).await?.attempt().progress(&Item::default()).await?;
        }
        TaskFollower {
            calls next: tasks.follow(completed(tasks).await?).next().await?;
        }
    })
}

async fn old(tasks: &Tasks) -> Step<Index> {
    Ok(tasks.get_by_key(KEY).await?.map_or(Index(0), |task| task.id))
}

async fn taken(tasks: &Tasks) -> Step<TakenTask<Item>> {
    tasks.submit(&Item::default()).await?;
    Ok(tasks.take().await?)
}

async fn submitted_and_taken(tasks: &Tasks, x: &Input) -> Step<TakenTask<Item>> {
    tasks.submit_with(&x.value(), TaskOptions::new().priority(1)).await?;
    Ok(tasks.take().await?)
}

/// Completes a task with a result that the queue keeps, and returns the task's ID. The result is small,
/// because results have their own size limit, as progress does.
async fn completed(tasks: &Tasks) -> Step<Index> {
    let options = TaskOptions::new().priority(2).keep_result(Duration::from_secs(600));
    tasks.submit_with(&Item::default(), options).await?;
    let task = tasks.take().await?;
    let id = task.attempt().id();
    task.done_with(&Item::default()).await?;
    Ok(id)
}

/// Waits for the outcome of a task that is canceled right after its submission.
async fn submitted_and_canceled(tasks: &Tasks, x: &Input) -> Step<Outcome> {
    let outcome = tasks.submit_and_wait_with(&x.value(), TaskOptions::new().key("awaited"));
    Ok(tokio::try_join!(outcome, tasks.cancel_by_key("awaited"))?.0)
}

/// Stops a worker whose handler waits for that.
async fn stop_during_a_task(tasks: &Tasks, grace: Duration) -> Step {
    tasks.submit(&Item::default()).await?;
    let has_begun = Notify::new();
    let handler = async |_, attempt: atomix::queue::Attempt| {
        has_begun.notify_one();
        attempt.stopping().await;
        user_code("a handler");
        Ok(())
    };
    Ok(tasks.worker().grace(grace).run_until(has_begun.notified(), handler).await?)
}

async fn stop_during_a_spawned_task(tasks: &Tasks, grace: Duration) -> Step {
    tasks.submit(&Item::default()).await?;
    let has_begun = Arc::new(Notify::new());
    let begins = has_begun.clone();
    let handler = async move |_, attempt: atomix::queue::Attempt| {
        begins.notify_one();
        attempt.stopping().await;
        Ok(())
    };
    Ok(tasks.worker().grace(grace).run_spawned_until(has_begun.notified(), handler).await?)
}
