//! The subcommands that tell what has become of one task: `result`, `follow` and `history`.

use atomix::collections::queue::{NoResult, Outcome, StepInfo, TaskState, TaskStatus};
use atomix::resource::encoding::Any;
use atomix::{Index, QueueError};
use atomix_http::json::{HistoryFacts, StatusFacts};
use serde::Serialize;

use super::AnyTasks;
use crate::args::{ResourceQuery, TaskQuery};
use crate::client::session;
use crate::exit::{Failure, Result, failure, say};
use crate::output::table::{Table, or_dash};
use crate::output::text::{escape, field, name, or_unreadable, shown};

/// Runs `atomix tasks result`.
pub(super) async fn result(task: &TaskQuery) -> Result {
    let result = wait(task, async |tasks, id| tasks.result::<Any>(id).await).await?;
    say!("{}", shown(&result, task.look.json));
    Ok(())
}

/// Runs `atomix tasks follow`.
pub(super) async fn follow(task: &TaskQuery) -> Result {
    wait(task, async |tasks, id| {
        let mut follower = tasks.follow(id);
        while let Some(status) = follower.next().await? {
            say!(
                "{}",
                if task.look.json { json_line(&StatusFacts::from(&status)) } else { text_line(&status) }
            );
        }
        Ok(())
    })
    .await
}

/// Runs a call that waits for a task, in a client that outlasts outages.
async fn wait<T>(
    task: &TaskQuery,
    call: impl AsyncFnOnce(AnyTasks, Index) -> Result<T, QueueError>,
) -> Result<T> {
    let TaskQuery { look: ResourceQuery { at, .. }, id } = task;
    session::with_client(&at.cluster, true, async |atomix| {
        atomix.exists(&at.path).await?.ok_or_else(|| unknown(task))?;
        call(atomix.get(&at.path).await?, Index(*id)).await.map_err(|error| match error {
            QueueError::NoResult(NoResult::NotKept) => unknown(task),
            QueueError::NoResult(why) => failure!("{}", escape(&why.to_string())),
            error => error.into(),
        })
    })
    .await
}

fn unknown(TaskQuery { look, id }: &TaskQuery) -> Failure {
    failure!(
        "{} has kept nothing of task {id}: to keep a task's result, submit it with --keep-result",
        look.at.path
    )
}

fn json_line(facts: &impl Serialize) -> String {
    name(&serde_json::to_string(facts).expect("every value should have a JSON form"))
}

fn text_line(status: &TaskStatus) -> String {
    let state = match (status.outcome, status.state) {
        (Some(Outcome::Done), _) => "done",
        (Some(Outcome::Dead), _) => "dead",
        (Some(_), _) => "removed",
        (None, Some(TaskState::InHand)) => "in hand",
        (None, _) => "waiting",
    };
    let progress = status.progress().transpose().map(|value| field(&or_unreadable(value), false));
    let error = escape(status.error.as_deref().unwrap_or_default());
    format!("{state}\t{}\t{}\t{error}", status.attempts, progress.unwrap_or_default())
}

/// Runs `atomix tasks history`.
pub(super) async fn history(TaskQuery { look: ResourceQuery { at, json }, id }: &TaskQuery) -> Result {
    let history = at.find(async |tasks: AnyTasks| Ok(tasks.history(Index(*id)).await?)).await?;
    let history = history
        .ok_or_else(|| failure!("{} has no task {id}: it may have finished or been removed", at.path))?;
    if *json {
        say!("{}", json_line(&HistoryFacts::from(&history)));
        return Ok(());
    }
    let mut table = Table::new(["step", "handler", "state", "key", "output"]);
    for (handler, steps) in [("main", &history.steps), ("undo", &history.undo_steps)] {
        for step in steps {
            let output = or_dash(step.output().transpose().map(|value| shown(&or_unreadable(value), false)));
            table.row([step.name.clone(), handler.into(), state_of(step).into(), step.key.clone(), output]);
        }
    }
    say!("{}", table.to_string().trim_end());
    Ok(())
}

fn state_of(step: &StepInfo) -> &'static str {
    match (step.is_sleep, step.is_finished) {
        (true, true) => "slept",
        (true, false) => "sleeping",
        (false, true) => "finished",
        (false, false) => "begun",
    }
}
