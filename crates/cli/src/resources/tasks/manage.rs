//! The subcommands that operators use to manage tasks. When the queue rejects a change, they look up
//! the task to explain why.

use std::time::Duration;

use atomix::Index;
use atomix::collections::queue::{Outcome, TaskState, TaskStatus};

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

/// Applies a change to the chosen task. If the queue rejects it, fails with the reason that `explain` gives
/// for the task's state.
async fn change(
    chosen: &ChosenTask,
    apply: impl AsyncFn(&AnyTasks) -> Result<bool>,
    explain: fn(TaskState) -> Option<&'static str>,
) -> Result {
    let is_changed = chosen.at.find(async |tasks: AnyTasks| {
        if apply(&tasks).await? {
            return Ok(true);
        }
        let Some(Task { id, state, .. }) = chosen.get(&tasks).await? else { return Ok(false) };
        bail!("task {id} {}", explain(state).unwrap_or("changed state in the meantime: try again"))
    });
    if is_changed.await? { Ok(()) } else { Err(absent(chosen)) }
}

const DEAD: &str = "is dead, so it can't be canceled: if you don't need it to run again, remove it with \
    `atomix tasks discard`";

/// Runs `atomix tasks cancel`.
pub(super) async fn cancel(chosen: &ChosenTask) -> Result {
    let cancel = async |tasks: &AnyTasks| match &chosen.key {
        Some(key) => Ok(tasks.cancel_by_key(key).await?),
        None => Ok(tasks.cancel(chosen.index()).await?),
    };
    let explain = |state| match state {
        TaskState::Dead => Some(DEAD),
        TaskState::InHand => Some("is in progress: to stop it, use `atomix tasks abort`"),
        _ => None,
    };
    change(chosen, cancel, explain).await
}

/// Runs `atomix tasks cancel-group`.
pub(super) async fn cancel_group(at: &At, group: &str) -> Result {
    say!("{}", at.find(async |tasks: AnyTasks| Ok(tasks.cancel_group(group).await?)).await?);
    Ok(())
}

/// Runs `atomix tasks abort`.
pub(super) async fn abort(chosen: &ChosenTask) -> Result {
    let abort = async |tasks: &AnyTasks| match &chosen.key {
        Some(key) => Ok(tasks.abort_by_key(key).await?),
        None => Ok(tasks.abort(chosen.index()).await?),
    };
    change(chosen, abort, |state| (state == TaskState::Dead).then_some(DEAD)).await
}

/// Runs `atomix tasks run-now`.
pub(super) async fn run_now(chosen: &ChosenTask) -> Result {
    let run_now = async |tasks: &AnyTasks| match &chosen.key {
        Some(key) => Ok(tasks.run_now_by_key(key).await?),
        None => Ok(tasks.run_now(chosen.index()).await?),
    };
    let explain = |state| match state {
        TaskState::Dead => Some("is dead: to run it again, use `atomix tasks revive`"),
        TaskState::InHand => Some("is already in progress"),
        _ => None,
    };
    change(chosen, run_now, explain).await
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
        // Look up the task to explain the rejection.
        let dead = tasks.get(Index(*id)).await?.filter(|task| task.state == TaskState::Dead);
        let status = tasks.status(Index(*id)).await.ok().flatten();
        if let Some(TaskStatus { undo: Some(undo), outcome, .. }) = status
            && (undo.attempts > 0 || undo.is_done || outcome != Some(Outcome::Dead))
        {
            bail!("task {id} can't be revived, because it was handed to the undo handler: submit a new task");
        }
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
    ensure(is_there, format!("{} has no dead task {id}, or it still needs undoing", at.path))
}

/// Runs `atomix tasks skip-undo`.
pub(super) async fn skip_undo(at: &At, id: u64) -> Result {
    let is_there = at.find(async |tasks: AnyTasks| Ok(tasks.skip_undo(Index(id)).await?)).await?;
    ensure(is_there, format!("{} has no task {id} that needs undoing", at.path))
}

/// Runs `atomix tasks remove-undo-handler`.
pub(super) async fn remove_undo_handler(at: &At) -> Result {
    let had_one = at.find(async |tasks: AnyTasks| Ok(tasks.remove_undo_handler().await?)).await?;
    ensure(had_one, format!("{} has no undo handler", at.path))
}

/// Runs `atomix tasks pause`. Doesn't create the queue, so that a mistyped path can't look like a success.
pub(super) async fn pause(at: &At, duration: Option<Duration>) -> Result {
    let is_changed = at.find(async |tasks: AnyTasks| match duration {
        Some(duration) => Ok(Some(tasks.pause_for(duration).await?)),
        None => Ok(Some(tasks.pause().await?)),
    });
    let Some(is_changed) = is_changed.await? else {
        bail!(
            "there is no task queue at {}: check the path, or create it with `atomix tasks configure`",
            at.path
        )
    };
    if !is_changed {
        let length = if duration.is_some() { " for at least that long" } else { "" };
        note(&format!("{} was already paused{length}", at.path));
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
