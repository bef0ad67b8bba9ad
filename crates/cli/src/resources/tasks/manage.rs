//! The subcommands that operators use to manage tasks. When the queue rejects a change, `cancel` and `revive`
//! look up the task to explain why.

use atomix::Index;
use atomix::collections::queue::TaskState;

use super::AnyTasks;
use super::forms::Task;
use crate::args::{At, ChosenTask, DeadTasks};
use crate::exit::{Failure, Result, bail, ensure, failure, note, say};
use crate::output::text::excerpt;

impl ChosenTask {
    pub(super) async fn get(&self, tasks: &AnyTasks) -> Result<Option<Task>> {
        Ok(match &self.key {
            Some(key) => tasks.get_by_key(key).await?,
            None => tasks.get(self.index()).await?,
        })
    }

    fn index(&self) -> Index {
        Index(self.id.expect("the argument parser should require a task ID unless a key is given"))
    }
}

/// Returns the error for a task that isn't in the queue.
pub(super) fn absent(chosen: &ChosenTask) -> Failure {
    let path = &chosen.at.path;
    match &chosen.key {
        Some(key) => {
            failure!("{path} has no task with the key `{}` that is waiting or in progress", excerpt(key))
        }
        None => failure!("{path} has no task {}: it may have finished or been removed", chosen.index()),
    }
}

/// Runs `atomix tasks cancel`.
pub(super) async fn cancel(chosen: &ChosenTask) -> Result {
    let is_cancelled = chosen.at.find(async |tasks: AnyTasks| {
        let is_cancelled = match &chosen.key {
            Some(key) => tasks.cancel_by_key(key).await?,
            None => tasks.cancel(chosen.index()).await?,
        };
        if is_cancelled {
            return Ok(true);
        }
        let Some(Task { id, state, .. }) = chosen.get(&tasks).await? else { return Ok(false) };
        match state {
            TaskState::Dead => bail!(
                "task {id} is dead, so it can't be canceled: if you don't need it to run again, remove \
                 it with `atomix tasks discard`"
            ),
            TaskState::InHand => bail!("task {id} is in progress, and only waiting tasks can be canceled"),
            _ => bail!("task {id} changed state while it was being canceled: try again"),
        }
    });
    if is_cancelled.await? { Ok(()) } else { Err(absent(chosen)) }
}

/// Runs `atomix tasks revive`.
pub(super) async fn revive(DeadTasks { at, id, .. }: &DeadTasks) -> Result {
    let Some(id) = id else {
        let (revived, dead) = at.find(async |tasks: AnyTasks| revive_all(&tasks).await).await?;
        say!("{revived}");
        match dead {
            Some(0) => {}
            Some(dead) => note(&format!(
                "tasks that are still dead: {dead}. Either other tasks are using their keys, or they failed \
                 in the meantime"
            )),
            None => {
                note("couldn't check whether any tasks are still dead; run `atomix tasks status` to find out")
            }
        }
        return Ok(());
    };
    let is_there = at.find(async |tasks: AnyTasks| {
        if tasks.revive(Index(*id)).await? {
            return Ok(true);
        }
        // Look up the task's deduplication key to explain the rejection.
        let dead = tasks.get(Index(*id)).await?.filter(|task| task.state == TaskState::Dead);
        let Some(key) = dead.and_then(|task| task.key) else { return Ok(false) };
        let holder = tasks.get_by_key(&key).await.ok().flatten();
        let holder = holder.map_or("another task".into(), |task| format!("task {}", task.id));
        let advice = "retry when that task is done, or cancel it";
        bail!("task {id} can't be revived, because {holder} is using its key `{}`: {advice}", excerpt(&key))
    });
    ensure(is_there.await?, format!("{} has no dead task {id}", at.path))
}

/// Revives all dead tasks. Returns how many were revived, and how many are still dead, if that is known.
pub(super) async fn revive_all(tasks: &AnyTasks) -> Result<(u64, Option<u64>)> {
    let revived = tasks.revive_all().await?;
    // The second number is only a hint. If the query fails, its error would wrongly say that nothing was
    // done.
    Ok((revived, tasks.inspect().await.ok().map(|found| found.dead)))
}

/// Runs `atomix tasks discard`.
pub(super) async fn discard(DeadTasks { at, id, .. }: &DeadTasks) -> Result {
    let Some(id) = id else {
        let discarded = at.find(async |tasks: AnyTasks| Ok(tasks.discard_all().await?)).await?;
        say!("{discarded}");
        return Ok(());
    };
    let is_there = at.find(async |tasks: AnyTasks| Ok(tasks.discard(Index(*id)).await?)).await?;
    ensure(is_there, format!("{} has no dead task {id}", at.path))
}

/// Runs `atomix tasks pause`. Doesn't create the queue, so that a mistyped path can't look like a success.
pub(super) async fn pause(at: &At) -> Result {
    let was_running = at.find(async |tasks: AnyTasks| Ok(Some(tasks.pause().await?))).await?;
    let Some(was_running) = was_running else {
        bail!(
            "there is no task queue at {}: check the path, or create it with `atomix tasks configure`",
            at.path
        )
    };
    if !was_running {
        note(&format!("{} was already paused", at.path));
    }
    Ok(())
}

/// Runs `atomix tasks resume`.
pub(super) async fn resume(at: &At) -> Result {
    if !at.find(async |tasks: AnyTasks| Ok(tasks.resume().await?)).await? {
        note(&format!("{} was not paused", at.path));
    }
    Ok(())
}
