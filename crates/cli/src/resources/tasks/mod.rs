//! `atomix tasks`.
//!
//! | module | content |
//! |---|---|
//! | `submit`, `input` | `submit`, and the lines of its file |
//! | `worker` | `run` and `work` |
//! | `steps`, `report` | `step`, `sleep`, `progress` and `return`; how they reach their worker |
//! | `results` | `result`, `follow` and `history` |
//! | `list`, `forms` | `list`, `show`, `dead` and `status`; how tasks and times are printed |
//! | `manage` | the subcommands that cancel, revive and pause tasks |
//! | `settings` | `configure`, and opening a queue with settings |
//! | `schedule` | `schedule`, `schedules` and `forget-schedule` |

#[cfg(test)]
mod deadlines;
pub(crate) mod forms;
pub(crate) mod input;
mod list;
mod manage;
mod report;
mod results;
mod schedule;
mod settings;
mod steps;
mod submit;
mod worker;

use atomix::collections::DistributedTaskQueue;
use atomix::resource::encoding::Any;

pub(crate) use self::steps::fail_permanently;
use crate::args::Tasks;
use crate::exit::{Exit, Result};

type AnyTasks = DistributedTaskQueue<Any>;

/// Runs `atomix tasks`. Returns the exit code.
pub(crate) async fn run(args: Tasks) -> Result<u8> {
    match args {
        Tasks::Run { at, wait, handler, settings } => {
            return worker::run_one(&at, &wait, &handler, &settings).await;
        }
        Tasks::Work { at, concurrency, undo, handler, settings } => {
            worker::work(&at, concurrency.into(), &handler, undo.as_deref(), &settings).await?;
        }
        Tasks::InHandler(args) => return steps::run(&args).await,
        Tasks::Result(task) => results::result(&task).await?,
        Tasks::Follow(task) => results::follow(&task).await?,
        Tasks::History(task) => results::history(&task).await?,
        Tasks::CancelGroup { at, group } => manage::cancel_group(&at, &group).await?,
        Tasks::SkipUndo { at, id } => manage::skip_undo(&at, id).await?,
        Tasks::RemoveUndoHandler(at) => manage::remove_undo_handler(&at).await?,
        Tasks::Submit(args) => submit::run(&args).await?,
        Tasks::Status(look) => list::status(&look).await?,
        Tasks::List(args) => list::run(&args).await?,
        Tasks::Show { task, json } => list::show(&task, json).await?,
        Tasks::Dead { look, long } => list::dead(&look, long).await?,
        Tasks::Cancel(task) => manage::cancel(&task).await?,
        Tasks::Abort(task) => manage::abort(&task).await?,
        Tasks::RunNow(task) => manage::run_now(&task).await?,
        Tasks::Revive(task) => manage::revive(&task).await?,
        Tasks::Discard(task) => manage::discard(&task).await?,
        Tasks::Pause { at, duration } => manage::pause(&at, duration).await?,
        Tasks::Resume(at) => manage::resume(&at).await?,
        Tasks::Configure(new) => settings::configure(&new.look, &new.settings).await?,
        Tasks::Schedule(args) => schedule::run(&args).await?,
        Tasks::Schedules(look) => schedule::list(&look).await?,
        Tasks::ForgetSchedule { at, name } => schedule::forget(&at, &name).await?,
    }
    Ok(Exit::Ok as u8)
}
